//! Runs the object store contract on the GCS adapter, against our strict fake and against the parts that emulators
//! implement correctly.

use ankusa_core::ports::contract::blob::{self as contract, BlobTrial};

use crate::support::gcs::emulators::Emulator;
use crate::support::gcs::{Fake, STEP, Surroundings, spec};

/// Returns a trial whose large objects are sent in parts, with a short last part.
fn trial(endpoint: &str) -> BlobTrial {
    let store = Surroundings::new().open(&spec(endpoint));
    BlobTrial { large_bytes: 4 * STEP + 3, ..BlobTrial::of(store) }
}

#[tokio::test]
async fn the_contract_holds_before_a_strict_server() {
    let fake = Fake::start().await;
    fake.state().page_max = 100;
    let trial = trial(&fake.url());
    contract::holds_for(async |_name| {
        // Equivalent to a new bucket.
        fake.state().objects.clear();
        trial.clone()
    })
    .await;
    crate::bucket_log::holds_in(&trial.below("log")).await;
}

/// Checks every property of the contract except those in `wrong`, each under its own name.
#[allow(clippy::print_stdout)]
async fn holds_but(trial: &BlobTrial, wrong: &[&str]) {
    for (name, property) in contract::BLOB_CONTRACT {
        if !wrong.contains(name) {
            println!("contract: {name}");
            property(&trial.below(name)).await;
        }
    }
    let known = |wrong: &&str| contract::BLOB_CONTRACT.iter().any(|(name, _)| name == wrong);
    assert!(wrong.iter().all(known), "{wrong:?}");
}

#[tokio::test]
async fn the_contract_holds_before_fake_gcs_server() {
    let emulator = Emulator::fake_gcs_server().await;
    // It ignores the condition of a resumable upload, so large creates pass only because the adapter avoids those.
    holds_but(&trial(&emulator.url()), &[]).await;
    crate::bucket_log::holds_in(&trial(&emulator.url()).below("log")).await;
}

#[tokio::test]
async fn the_contract_holds_before_gcp_storage_emulator() {
    let emulator = Emulator::gcp_storage_emulator().await;
    // This emulator ignores all preconditions, so a create acts as a put.
    let creates = [
        "an_empty_object_is_an_object",
        "every_character_of_a_key_is_kept",
        "a_create_leaves_another_object_alone",
        "a_large_create_is_a_create",
        "of_creates_at_once_one_wins",
        "a_reader_never_mixes_versions",
    ];
    // It handles one request at a time, and gets slower with each.
    let trial = BlobTrial { many_objects: 40, ..trial(&emulator.url()) };
    holds_but(&trial, &creates).await;
}

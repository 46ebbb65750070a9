//! Contract tests for every object store: the simulated one, the local file system, and each adapter against a server that
//! implements its protocol.
//!
//! Each function tests one property, and [`BLOB_CONTRACT`] lists them. Each receives a [`BlobTrial`] with an exclusive
//! prefix, so all can share one bucket.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::task::JoinSet;

use crate::ports::{Blob, BlobBody, BlobEntry, BlobError, BlobKey};

mod creates;
mod listings;
mod objects;
mod pages;
mod sources;
mod versions;

pub use creates::*;
pub use listings::*;
pub use objects::*;
pub use pages::*;
pub use sources::*;
pub use versions::*;

/// A store under test, and the test parameters.
#[derive(Clone)]
pub struct BlobTrial {
    pub store: Arc<dyn Blob>,
    /// The prefix of every key in this trial: empty for a dedicated store, otherwise ending in `/`.
    pub prefix: String,
    /// The number of objects in the long listing. It should exceed the store's page size, where a test can afford that.
    pub many_objects: usize,
    /// The size of a large object, in bytes. It should need several parts, the last of them short.
    pub large_bytes: usize,
    /// Whether exactly one of several concurrent creates wins. Some emulators do not check and write atomically.
    pub creates_are_atomic: bool,
    /// The [`ODD_KEYS`] that cannot be stored because of the test's server, not the adapter.
    pub keys_not_kept: &'static [&'static str],
}

impl BlobTrial {
    /// Creates a trial for a dedicated store, with every check enabled.
    pub fn of(store: Arc<dyn Blob>) -> Self {
        Self {
            store,
            prefix: String::new(),
            many_objects: 1_050,
            large_bytes: (9 << 20) + 3,
            creates_are_atomic: true,
            keys_not_kept: &[],
        }
    }

    /// Returns the same trial under the sub-prefix `name`.
    #[must_use]
    pub fn below(&self, name: &str) -> Self {
        Self { prefix: format!("{}{name}/", self.prefix), ..self.clone() }
    }

    fn key(&self, key: &str) -> BlobKey {
        BlobKey::new(format!("{}{key}", self.prefix)).expect("the contract asks for legal keys")
    }

    async fn put(&self, key: &str, body: impl Into<BlobBody>) {
        let put = self.store.put(&self.key(key), body.into(), None).await;
        put.unwrap_or_else(|error| panic!("put {key:?}: {error}"));
    }

    async fn create(&self, key: &str, body: impl Into<BlobBody>) -> Result<(), BlobError> {
        self.store.put_if_absent(&self.key(key), body.into(), None).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, BlobError> {
        self.store.get(&self.key(key), None).await
    }

    async fn range(&self, key: &str, offset: u64, length: u64) -> Result<Bytes, BlobError> {
        self.store.get_range(&self.key(key), offset, length, None).await
    }

    async fn delete(&self, key: &str) {
        let deleted = self.store.delete(&self.key(key), None).await;
        deleted.unwrap_or_else(|error| panic!("delete {key:?}: {error}"));
    }

    async fn whole_list(&self, prefix: &str) -> Vec<BlobEntry> {
        let listed = self.store.list(prefix, None).await;
        listed.unwrap_or_else(|error| panic!("list {prefix:?}: {error}"))
    }

    /// Lists a prefix within this trial. Returns each key, without the trial's prefix, and its size.
    async fn list(&self, prefix: &str) -> Vec<(String, u64)> {
        let listed = self.whole_list(&format!("{}{prefix}", self.prefix)).await;
        listed.into_iter().map(|entry| self.own(entry)).collect()
    }

    fn own(&self, entry: BlobEntry) -> (String, u64) {
        let own = entry.key.strip_prefix(&self.prefix);
        (own.expect("what is listed begins with the prefix").to_owned(), entry.bytes)
    }

    /// Writes all objects, with bounded concurrency.
    async fn put_all(&self, objects: BTreeMap<String, Bytes>) {
        let mut puts = JoinSet::new();
        for (key, body) in objects {
            if puts.len() == AT_ONCE {
                puts.join_next().await.expect("there are some").expect("a put does not panic");
            }
            let trial = self.clone();
            puts.spawn(async move { trial.put(&key, body).await });
        }
        while let Some(put) = puts.join_next().await {
            put.expect("a put does not panic");
        }
    }
}

/// The number of concurrent requests that write the long listing.
const AT_ONCE: usize = 16;

/// The test of one property.
pub type BlobProperty = for<'a> fn(&'a BlobTrial) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// All properties, by name.
pub const BLOB_CONTRACT: &[(&str, BlobProperty)] = &[
    ("a_put_object_comes_back", |t| Box::pin(a_put_object_comes_back(t))),
    ("a_put_replaces_what_is_there", |t| Box::pin(a_put_replaces_what_is_there(t))),
    ("a_missing_object_is_not_found", |t| Box::pin(a_missing_object_is_not_found(t))),
    ("a_range_is_what_lies_within", |t| Box::pin(a_range_is_what_lies_within(t))),
    ("a_range_too_long_is_refused", |t| Box::pin(a_range_too_long_is_refused(t))),
    ("what_is_deleted_is_gone", |t| Box::pin(what_is_deleted_is_gone(t))),
    ("an_empty_object_is_an_object", |t| Box::pin(an_empty_object_is_an_object(t))),
    ("what_keys_begin_with_is_no_object", |t| Box::pin(what_keys_begin_with_is_no_object(t))),
    ("a_reader_sees_one_whole_object", |t| Box::pin(a_reader_sees_one_whole_object(t))),
    ("nothing_is_done_past_the_deadline", |t| Box::pin(nothing_is_done_past_the_deadline(t))),
    ("every_character_of_a_key_is_kept", |t| Box::pin(every_character_of_a_key_is_kept(t))),
    ("the_longest_key_is_kept", |t| Box::pin(the_longest_key_is_kept(t))),
    ("a_body_in_pieces_is_one_object", |t| Box::pin(a_body_in_pieces_is_one_object(t))),
    ("a_body_elsewhere_is_one_object", |t| Box::pin(a_body_elsewhere_is_one_object(t))),
    ("a_large_object_comes_back", |t| Box::pin(a_large_object_comes_back(t))),
    ("a_stepwise_write_is_a_write", |t| Box::pin(a_stepwise_write_is_a_write(t))),
    ("a_body_that_cannot_be_read_is_not_written", |t| {
        Box::pin(a_body_that_cannot_be_read_is_not_written(t))
    }),
    ("a_create_writes_where_nothing_is", |t| Box::pin(a_create_writes_where_nothing_is(t))),
    ("a_create_of_the_same_bytes_has_succeeded", |t| {
        Box::pin(a_create_of_the_same_bytes_has_succeeded(t))
    }),
    ("a_create_leaves_another_object_alone", |t| Box::pin(a_create_leaves_another_object_alone(t))),
    ("a_large_create_is_a_create", |t| Box::pin(a_large_create_is_a_create(t))),
    ("of_creates_at_once_one_wins", |t| Box::pin(of_creates_at_once_one_wins(t))),
    ("a_listing_is_in_the_order_of_bytes", |t| Box::pin(a_listing_is_in_the_order_of_bytes(t))),
    ("a_prefix_is_any_text", |t| Box::pin(a_prefix_is_any_text(t))),
    ("a_listing_goes_on_to_its_end", |t| Box::pin(a_listing_goes_on_to_its_end(t))),
    ("a_delimiter_groups_keys", |t| Box::pin(a_delimiter_groups_keys(t))),
    ("a_listing_starts_after_a_name", |t| Box::pin(a_listing_starts_after_a_name(t))),
    ("head_returns_the_size", |t| Box::pin(head_returns_the_size(t))),
    ("a_reader_returns_its_range", |t| Box::pin(a_reader_returns_its_range(t))),
    ("a_reader_never_mixes_versions", |t| Box::pin(a_reader_never_mixes_versions(t))),
];

/// Runs every property on the trial from `new_trial`, which has a dedicated store or a prefix of the property's name.
pub async fn holds_for(new_trial: impl AsyncFn(&'static str) -> BlobTrial) {
    for (name, property) in BLOB_CONTRACT {
        let trial = new_trial(name).await;
        announce(name);
        property(&trial).await;
    }
}

/// Prints the current property, which the test runner shows if the test fails.
#[allow(clippy::print_stdout)]
fn announce(name: &str) {
    println!("contract: {name}");
}

/// Generates pseudorandom bytes whose period is far longer than a part.
fn noise(bytes: usize) -> Vec<u8> {
    let mut state: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut noise = Vec::with_capacity(bytes + 8);
    while noise.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        noise.extend_from_slice(&state.to_le_bytes());
    }
    noise.truncate(bytes);
    noise
}

fn len(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("a length")
}

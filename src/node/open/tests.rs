use std::collections::BTreeMap;
use std::fs;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::keys::{META_FORMAT_VERSION, META_NEXT_SEQ, decimal_value, u64_value};
use ankusa_actors::model::ops::STORE_FORMAT;
use rocksdb::{DB, Options};
use tempfile::TempDir;

use self::Effect::{Created, Kept, Migrated, NoStore, OnlyRead, Rejected};
use super::*;

const OLD_FORMAT: u64 = 1;

/// The result of opening a store, and closing it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Created,
    Migrated,
    /// It was opened, and has the same format.
    Kept,
    // The rest change no file.
    NoStore,
    Rejected,
    OnlyRead,
}

fn node() -> (TempDir, Config) {
    let directory = tempfile::tempdir().unwrap();
    let mut config = Config::default();
    config.node.data_dir = directory.path().to_owned();
    fs::create_dir(config.instance_dir()).unwrap();
    (directory, config)
}

fn write_store(path: &Path, format: u64) {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let db = DB::open_cf(&options, path, Cf::ALL.map(Cf::name)).unwrap();
    db.put(META_NEXT_SEQ, u64_value(1)).unwrap();
    if format != OLD_FORMAT {
        db.put(META_FORMAT_VERSION, decimal_value(format)).unwrap();
    }
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// `format` is `None` for a missing store.
async fn effect(purpose: Purpose, is_own: bool, format: Option<u64>) -> Effect {
    let (directory, config) = node();
    let path = if is_own { store_path(&config) } else { directory.path().join("copy") };
    if let Some(format) = format {
        write_store(&path, format);
    }
    let before = files(&path);

    let store = match open(&config, &path, purpose).await {
        Err(OpenError::Missing(_)) if !path.exists() => return NoStore,
        opened => opened.unwrap(),
    };
    let Ok(kv) = store.open().await else {
        assert!(store.open_and_upgrade().await.is_err(), "{purpose:?}");
        assert!(files(&path) == before, "{purpose:?} has changed a file");
        return if purpose.rules().store == Access::Read { OnlyRead } else { Rejected };
    };
    store.close(kv).await;

    match (format, store.read(Plan::of).unwrap().unwrap().format) {
        (None, _) => Created,
        (before, after) if before == after => Kept,
        (_, after) => {
            assert_eq!(after, Some(STORE_FORMAT));
            Migrated
        }
    }
}

#[tokio::test]
async fn each_purpose_creates_upgrades_and_writes_only_what_it_may() {
    // A missing, an old and a current store: first the node's own, and then a copy.
    #[rustfmt::skip]
    let table = [
        (Purpose::Serve,           [Created, Migrated, Kept],     [Created, Migrated, Kept]),
        (Purpose::Recover,         [Created, Migrated, Kept],     [Created, Migrated, Kept]),
        (Purpose::PreviewRecovery, [NoStore, Rejected, Kept],     [Created, Migrated, Kept]),
        (Purpose::Drain,           [NoStore, Migrated, Kept],     [NoStore, Migrated, Kept]),
        (Purpose::Rescue,          [NoStore, Rejected, Kept],     [Created, Migrated, Kept]),
        (Purpose::Rehearse,        [NoStore, Rejected, Kept],     [NoStore, Migrated, Kept]),
        (Purpose::Download,        [Created, Kept,     Kept],     [Created, Kept,     Kept]),
        (Purpose::Migrate,         [NoStore, Migrated, Kept],     [NoStore, Migrated, Kept]),
        (Purpose::Maintain,        [NoStore, Rejected, Kept],     [NoStore, Rejected, Kept]),
        (Purpose::Inspect,         [NoStore, OnlyRead, OnlyRead], [NoStore, OnlyRead, OnlyRead]),
    ];
    for (purpose, of_own, of_copy) in table {
        for (is_own, effects) in [(true, of_own), (false, of_copy)] {
            let formats = [None, Some(OLD_FORMAT), Some(STORE_FORMAT)];
            for (format, expected) in formats.into_iter().zip(effects) {
                let found = effect(purpose, is_own, format).await;
                assert_eq!(found, expected, "{purpose:?}, own: {is_own}, format: {format:?}");
            }
        }
    }
}

#[tokio::test]
async fn only_the_nodes_own_store_imports_the_files_of_an_elixir_node() {
    let (directory, config) = node();
    let legacy = config.instance_dir().join("rate_limits.json");
    fs::write(&legacy, r#"{"version": 1, "tenants": {}}"#).unwrap();
    let old_copy = directory.path().join("old");
    write_store(&old_copy, OLD_FORMAT);

    for (path, purpose, is_imported) in [
        (directory.path().join("new"), Purpose::PreviewRecovery, false),
        (old_copy, Purpose::Drain, false),
        (store_path(&config), Purpose::Migrate, true),
    ] {
        let store = open(&config, &path, purpose).await.unwrap();
        store.close(store.open().await.unwrap()).await;
        assert_eq!(legacy.exists(), !is_imported, "{purpose:?}");
    }
}

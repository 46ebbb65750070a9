//! Checkpoints of a real database.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::ports::{Checkpoint, Engine, Kv, Lane};
use ankusa_node::rocks::{RocksEngine, RocksOptions};

fn engine(path: &Path) -> RocksEngine {
    RocksEngine::new(path, RocksOptions::default()).backed_up(true)
}

async fn put(kv: &dyn Kv, key: &[u8]) {
    let mut batch = Batch::default();
    batch.put(Cf::Audit, key, b"value");
    kv.apply(batch, Lane::Commit).await.unwrap();
}

async fn copy(checkpoint: &Checkpoint, to: &Path) {
    for (name, file) in checkpoint {
        fs::write(to.join(name), file.read(0..file.bytes()).await.unwrap()).unwrap();
    }
}

#[tokio::test]
async fn a_checkpoint_has_the_unsynced_rows_of_its_moment_and_outlives_a_reopen() {
    let (dir, copied) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let live = engine(&dir.path().join("store"));
    let kv = live.open().await.unwrap();
    put(&*kv, b"before").await;
    let checkpoint = kv.checkpoint().await.unwrap();
    put(&*kv, b"after").await;
    live.close(kv).await;
    let _reopened = live.open().await.unwrap();
    assert!(dir.path().join("store.checkpoint/CURRENT").exists());
    copy(&checkpoint, copied.path()).await;
    let restored = engine(copied.path()).open().await.unwrap();
    let has = |key: &[u8]| restored.get(Cf::Audit, key).unwrap().is_some();
    assert_eq!((has(b"before"), has(b"after")), (true, false));
}

#[tokio::test]
async fn an_unflushed_checkpoint_has_every_row_and_flushes_only_a_long_or_damaged_wal() {
    for case in ["intact", "long", "flipped", "zeroed", "truncated", "deleted"] {
        let (dir, copied) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = dir.path().join("store");
        let kv = engine(&store).open().await.unwrap();
        put(&*kv, b"flushed").await;
        let before: Vec<_> = kv.checkpoint().await.unwrap().into_keys().collect();
        let path = store.join(before.iter().rfind(|name| name.ends_with(".log")).unwrap());
        let wal = fs::File::options().write(true).open(&path).unwrap();
        put(&*kv, b"first").await;
        let end = wal.metadata().unwrap().len();
        put(&*kv, b"later").await;
        match case {
            "long" => put(&*kv, &vec![b'k'; 1 << 20]).await,
            "flipped" => wal.write_all_at(b"?", end - 1).unwrap(),
            "zeroed" => wal.write_all_at(&vec![0; end.try_into().unwrap()], end).unwrap(),
            "truncated" => wal.set_len(end).unwrap(),
            "deleted" => fs::remove_file(path).unwrap(),
            _intact => {}
        }
        let checkpoint = kv.checkpoint_unflushed().await.unwrap();
        assert_eq!(checkpoint.keys().all(|name| before.contains(name)), case == "intact", "{case}");
        copy(&checkpoint, copied.path()).await;
        let restored = engine(copied.path()).open().await.unwrap();
        for key in ["flushed", "first", "later"] {
            assert!(restored.get(Cf::Audit, key.as_bytes()).unwrap().is_some(), "{case}: {key}");
        }
    }
}

#[tokio::test]
async fn a_flipped_bit_in_a_table_a_blob_file_or_the_manifest_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let kv = engine(&dir.path().join("store")).open().await.unwrap();
    let mut batch = Batch::default();
    batch.put(Cf::Hooks, b"small", b"value");
    batch.put(Cf::Hooks, b"large", &[7; 64 << 10]);
    kv.apply(batch, Lane::Commit).await.unwrap();
    let mut kinds = 0;
    for (name, file) in kv.checkpoint().await.unwrap() {
        assert!(file.is_intact().await.unwrap(), "{name}");
        if ![".sst", ".blob", "MANIFEST-"].iter().any(|kind| name.contains(kind)) {
            continue;
        }
        kinds += 1;
        let path = dir.path().join("store.checkpoint").join(&name);
        let (bytes, disk) =
            (fs::read(&path).unwrap(), fs::File::options().write(true).open(path).unwrap());
        // A blob file's header has no checksum for its column family and its compression type.
        for (at, byte) in
            (0..).zip(bytes).filter(|(at, _)| !(name.contains(".blob") && [8, 13].contains(at)))
        {
            disk.write_all_at(&[byte ^ 0x10], at).unwrap();
            assert!(!file.is_intact().await.unwrap(), "{name} at {at}");
            disk.write_all_at(&[byte], at).unwrap();
        }
    }
    assert!(kinds >= 3);
}

#[tokio::test]
async fn a_store_on_its_own_file_system_keeps_the_checkpoint_inside_it() {
    let (dir, volume) = (tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap());
    std::os::unix::fs::symlink(volume.path(), dir.path().join("store")).unwrap();
    let crosses_devices = fs::write(volume.path().join("probe"), b"")
        .and_then(|()| fs::hard_link(volume.path().join("probe"), dir.path().join("probe")))
        .is_err();
    let kv = engine(&dir.path().join("store")).open().await.unwrap();
    put(&*kv, b"row").await;
    let _checkpoint = kv.checkpoint().await.unwrap();
    assert_eq!(volume.path().join("store.checkpoint/CURRENT").exists(), crosses_devices);
}

#[tokio::test]
async fn many_checkpoints_keep_the_manifest_short_and_sealed() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let kv = engine(&store).open().await.unwrap();
    let current = || fs::read_to_string(store.join("CURRENT")).unwrap();
    let first = current();
    // The manifest records each file's smallest and largest key.
    let mut rounds = 0;
    while current() == first {
        put(&*kv, &[b'k'; 16 << 10]).await;
        drop(kv.checkpoint().await.unwrap());
        rounds += 1;
        assert!(rounds < 100, "the manifest is never rewritten");
    }
    let checkpoint = kv.checkpoint().await.unwrap();
    let sealed = checkpoint.keys().find(|name| name.starts_with("MANIFEST-")).unwrap();
    assert!(fs::read_to_string(store.join("SEAL")).unwrap().contains(sealed));
    drop(kv);
    assert!(engine(&store).open().await.is_ok());
}

/// Makes `link` fail with `errno` in this thread, and in those that it starts.
#[allow(unsafe_code, reason = "installs a seccomp filter")]
fn deny_links(errno: i32) {
    #[cfg(target_arch = "x86_64")]
    let link = libc::SYS_link;
    #[cfg(not(target_arch = "x86_64"))]
    let link = libc::SYS_linkat;
    let (load_call, skip_if_equal, result) = (0x20, 0x15, 0x06);
    let step = |code, jt, k| libc::sock_filter { code, jt, jf: 0, k };
    let mut filter = [
        step(load_call, 0, 0),
        step(skip_if_equal, 2, link.try_into().unwrap()),
        step(skip_if_equal, 1, libc::SYS_linkat.try_into().unwrap()),
        step(result, 0, libc::SECCOMP_RET_ALLOW),
        step(result, 0, libc::SECCOMP_RET_ERRNO | errno.cast_unsigned()),
    ];
    let program = libc::sock_fprog { len: 5, filter: filter.as_mut_ptr() };
    // SAFETY: the program is valid for the duration of the call.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64), 0);
        assert_eq!(
            libc::prctl(
                libc::PR_SET_SECCOMP,
                u64::from(libc::SECCOMP_MODE_FILTER),
                &raw const program
            ),
            0
        );
    }
}

async fn checkpoint_without_links() {
    let (dir, copied) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = dir.path().join("store");
    let kv = engine(&store).open().await.unwrap();
    put(&*kv, b"before").await;
    let checkpoint = kv.checkpoint().await.unwrap();
    let tables: Vec<_> = checkpoint.keys().filter(|name| name.ends_with(".sst")).cloned().collect();
    assert!(!store.join("store.checkpoint").join(&tables[0]).exists(), "tables are not copied");
    put(&*kv, b"after").await;
    copy(&checkpoint, copied.path()).await;
    let restored = engine(copied.path()).open().await.unwrap();
    let has = |key: &[u8]| restored.get(Cf::Audit, key).unwrap().is_some();
    assert_eq!((has(b"before"), has(b"after")), (true, false));

    drop(checkpoint);
    put(&*kv, b"before").await;
    for _ in 0..3_000 {
        // The checkpoint is released in the background.
        if kv.rewrite_files(Cf::Audit).await.is_ok() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    assert!(
        tables.iter().any(|name| !store.join(name).exists()),
        "obsolete files are deleted again"
    );
}

#[test]
fn a_volume_without_hard_links_has_checkpoints_too() {
    for errno in [libc::ENOTSUP, libc::EPERM, libc::ENOSYS] {
        let test = std::thread::spawn(move || {
            deny_links(errno);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(checkpoint_without_links());
        });
        test.join().unwrap();
    }
}

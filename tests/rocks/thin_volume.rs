//! A store on a thin ext4 volume: a loop device on a sparse file in a tmpfs, which is the pool. While the pool is full, a
//! write succeeds and its fsync fails.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{Engine, Kv, Lane};
use ankusa_node::rocks::{RocksEngine, RocksOptions, WriteBuffers};
use rustix::fs::{Advice, fadvise};
use tempfile::TempDir;

/// The rows that are synced before the pool fills. They end inside a block, which the failed write continues.
const SYNCED_ROWS: u8 = 5;
const SYNCED_VALUE: [u8; 900] = [b's'; 900];

/// More than one request of the loop device holds (1,280 KiB). The first request begins in a block that the pool has, so
/// it is a short write, which the loop driver of Linux 6.18 reports as a success. The second request fails.
const FAILED_VALUE_BYTES: usize = 1_500_000;

struct ThinVolume {
    dir: TempDir,
}

impl ThinVolume {
    /// Returns `None`, and reports a skip, on a machine that cannot mount the volume.
    fn mount(block_bytes: u32, options: &str) -> Option<Self> {
        let volume = Self { dir: tempfile::tempdir().unwrap() };
        // The trim returns only the free blocks to the pool. The journal keeps its space, so only writes of data fail.
        let script = format!(
            "mkdir pool volume
             mount -t tmpfs -o size=72m pool pool
             truncate -s 64M pool/image
             mkfs.ext4 -q -b {block_bytes} -J size=4 pool/image
             fallocate -l 64M pool/image
             mount -o loop,{options} pool/image volume
             fstrim volume"
        );
        if let Err(reason) = volume.run(&script) {
            // libtest would capture `eprintln!`.
            let line = format!("\nSKIPPED thin-volume: {}\n", reason.replace('\n', " "));
            io::stderr().write_all(line.as_bytes()).unwrap();
            return None;
        }
        Some(volume)
    }

    fn run(&self, script: &str) -> Result<(), String> {
        let script = format!("PATH=$PATH:/usr/sbin:/sbin\n{script}");
        let output =
            Command::new("sh").args(["-ec", &script]).current_dir(&self.dir).output().unwrap();
        if output.status.success() {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Syncs some rows, fills the pool, and fails the fsync of another row.
    async fn fail_fsync(&self, kv: &dyn Kv) {
        for key in 0..SYNCED_ROWS {
            put(kv, key, &SYNCED_VALUE).await;
            kv.sync().await.unwrap();
        }

        // So far, the block of the store's directory is only in the journal. If the kernel wrote it while the pool is full,
        // ext4 would abort the journal.
        self.run("sync --file-system volume").unwrap();

        let mut filler = File::create(self.path("pool/filler")).unwrap();
        io::copy(&mut io::repeat(1), &mut filler).unwrap_err();
        put(kv, SYNCED_ROWS, &vec![b'u'; FAILED_VALUE_BYTES]).await;
        kv.sync().await.unwrap_err();
    }

    /// Opens a store and fails an fsync. Then evicts the WAL's pages, and frees the pool.
    async fn store_after_failed_fsync(&self) -> RocksEngine {
        let engine = RocksEngine::new(self.path("volume/store"), RocksOptions::default());
        let kv = engine.open().await.unwrap();
        self.fail_fsync(&*kv).await;

        evict_files(engine.path());
        fs::remove_file(self.path("pool/filler")).unwrap();
        engine.close(kv).await;
        engine
    }
}

impl Drop for ThinVolume {
    fn drop(&mut self) {
        // The unmount also detaches the loop device.
        let _ = self.run("umount -l volume || true; umount -l pool");
    }
}

async fn put(kv: &dyn Kv, key: u8, value: &[u8]) {
    let mut batch = Batch::default();
    batch.put(Cf::Hooks, &[key], value);
    kv.apply(batch, Lane::Commit).await.unwrap();
}

fn evict_files(directory: &Path) {
    for entry in fs::read_dir(directory).unwrap() {
        let file = File::open(entry.unwrap().path()).unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    }
}

async fn assert_opens_with_the_synced_rows(engine: &RocksEngine) {
    let kv = engine.open().await.unwrap();
    for key in 0..SYNCED_ROWS {
        assert_eq!(kv.get(Cf::Hooks, &[key]).unwrap().as_deref(), Some(&SYNCED_VALUE[..]));
    }
    assert!(kv.get(Cf::Hooks, &[SYNCED_ROWS]).unwrap().is_none());
    engine.close(kv).await;
}

#[tokio::test]
async fn a_wal_whose_failed_blocks_were_evicted_opens_with_every_synced_row() {
    // With blocks of 1 KiB, one page holds both synced rows and failed blocks, and cannot be read either.
    for block_bytes in [4_096, 1_024] {
        let Some(volume) = ThinVolume::mount(block_bytes, "defaults") else { return };
        let engine = volume.store_after_failed_fsync().await;
        assert_opens_with_the_synced_rows(&engine).await;
        assert!(engine.last_open().cut.is_some());
    }
}

#[tokio::test]
async fn after_a_failed_fsync_no_table_is_flushed_until_the_reopen() {
    let Some(volume) = ThinVolume::mount(4_096, "defaults") else { return };
    // RocksDB recovers only if the largest write buffer fits on the volume.
    let write_buffers = WriteBuffers::of_each(|_| 1 << 20);
    let options = RocksOptions { write_buffers, ..RocksOptions::default() };
    let engine = RocksEngine::new(volume.path("volume/store"), options);
    let kv = engine.open().await.unwrap();
    volume.fail_fsync(&*kv).await;
    fs::remove_file(volume.path("pool/filler")).unwrap();

    // RocksDB tries its own recovery every five seconds.
    tokio::time::sleep(Duration::from_secs(7)).await;
    let names = fs::read_dir(engine.path()).unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(names.filter(|path| path.extension() == Some("sst".as_ref())).count(), 0);
    assert!(kv.get(Cf::Hooks, &[SYNCED_ROWS]).unwrap().is_some());
    engine.close(kv).await;
}

#[tokio::test]
async fn the_error_of_an_aborted_journal_names_a_step_that_works() {
    let Some(volume) = ThinVolume::mount(4_096, "data_err=abort") else { return };
    let engine = volume.store_after_failed_fsync().await;

    let step = "unmount the volume, mount it again";
    let probe = engine.probe_disk().await.unwrap_err();
    assert!(probe.detail.contains(step), "{probe}");
    let Err(open) = engine.open().await else { panic!("the store opened") };
    assert!(open.class != FailureClass::Corruption && open.detail.contains(step), "{open}");

    volume.run("umount volume; mount -o loop pool/image volume").unwrap();
    assert_opens_with_the_synced_rows(&engine).await;
}

#[tokio::test]
async fn another_read_error_discards_no_row_that_only_awaits_its_fsync() {
    let Some(volume) = ThinVolume::mount(4_096, "defaults") else { return };
    let engine = RocksEngine::new(volume.path("volume/store"), RocksOptions::default());
    let kv = engine.open().await.unwrap();
    put(&*kv, 0, &[b'u'; 16_000]).await;

    // The copy is a killed node's store, whose blocks are still a delayed allocation. Its seal cannot be read at first.
    volume.run("cp -r volume/store volume/copy").unwrap();
    engine.close(kv).await;
    let copy = RocksEngine::new(volume.path("volume/copy"), RocksOptions::default());
    volume.run("cd volume; mv copy/SEAL .; mkdir copy/SEAL").unwrap();
    assert_eq!(copy.open().await.err().map(|error| error.class), Some(FailureClass::IoError));

    volume.run("cd volume; rmdir copy/SEAL; mv SEAL copy").unwrap();
    let kv = copy.open().await.unwrap();
    assert!(kv.get(Cf::Hooks, &[0]).unwrap().is_some());
    copy.close(kv).await;
}

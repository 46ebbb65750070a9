//! A real ext4 on a loop device, with its image on an XFS that supports reflinks. Cloning the image is nearly instant and
//! captures the disk at that moment. Mounting the clone replays the journal, like a boot after a power cut.

use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::ioctl_ficlone;

use crate::disks::keeper::{Keeper, Rights};
use crate::harness::drill::{CannotInject, OrCannot};

/// Sizes in MiB of the disk, and of the XFS that holds it and one clone. mkfs.xfs requires at least 300 MiB.
const DISK_MIB: u64 = 256;
const HOST_MIB: u64 = 1_024;

/// Sets up the mounts below the given directory, then executes one command per line of standard input.
///
/// No image is stored on a file system that also holds one of these mount points. Such a pair would keep each other alive
/// after the process is killed, and leak the loop devices.
const SCRIPT: &str = r#"
set -e
cd "$0"
mkdir memory host live
mount -t tmpfs -o "size=$(($2 + 16))m,mode=0700" tmpfs memory
truncate -s "$2M" memory/host.img
mkfs.xfs -q -m reflink=1 memory/host.img
mount -o loop memory/host.img host
truncate -s "$1M" host/disk.img
mkfs.ext4 -q -F host/disk.img
mount -o loop host/disk.img live
set +e
echo mounted
while read -r line; do
  if said=$(eval "$line" 2>&1); then echo ok; else echo "failed: $(echo "$said" | tr '\n' ' ')"; fi
done
"#;

/// An ext4 disk that supports snapshots.
pub struct Snapshots {
    keeper: Keeper,
    host: PathBuf,
    live: PathBuf,
    taken: u64,
}

/// A clone of the disk.
#[derive(Debug)]
pub struct Snapshot {
    file: String,
}

impl Snapshots {
    /// Mounts a new disk below the directory `at`.
    ///
    /// # Errors
    /// When the required privileges, loop devices or programs are missing.
    pub fn mount(at: &Path) -> Result<Self, CannotInject> {
        let words = [
            "sh".into(),
            "-c".into(),
            SCRIPT.into(),
            at.into(),
            DISK_MIB.to_string().into(),
            HOST_MIB.to_string().into(),
        ];
        let keeper = Keeper::start(Rights::Roots, &words)?;
        let (host, live) = (keeper.path(&at.join("host")), keeper.path(&at.join("live")));
        Ok(Self { keeper, host, live, taken: 0 })
    }

    /// Returns the path of the mounted disk.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.live
    }

    /// Takes a snapshot of the disk.
    ///
    /// # Errors
    /// When the image cannot be cloned.
    pub fn take(&mut self) -> Result<Snapshot, CannotInject> {
        self.taken += 1;
        let file = format!("disk-{}.img", self.taken);
        let disk = File::open(self.host.join("disk.img")).or_cannot("open the disk's image")?;
        let clone = File::create(self.host.join(&file)).or_cannot("make another image")?;
        ioctl_ficlone(&clone, &disk).or_cannot("clone the disk's image")?;
        Ok(Snapshot { file })
    }

    /// Unmounts the disk and mounts the snapshot instead. The disk must not be in use.
    ///
    /// # Errors
    /// When the disk is in use, or the snapshot cannot be mounted.
    pub fn put(&mut self, Snapshot { file }: Snapshot) -> Result<(), CannotInject> {
        self.tell("umount live")?;
        self.tell(&format!("mv host/{file} host/disk.img"))?;
        self.tell("mount -o loop host/disk.img live")
    }

    fn tell(&mut self, command: &str) -> Result<(), CannotInject> {
        match self.keeper.ask(command)?.as_str() {
            "ok" => Ok(()),
            failed => Err(CannotInject(format!("{command}: {failed}"))),
        }
    }
}

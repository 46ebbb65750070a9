//! Restores and opens the copy of a peer's store in its [`CopyDirectory`].

use std::path::PathBuf;

use ankusa_actors::node::{NodeOptions, Ports};
use ankusa_actors::rescue::{Scratch, ScratchError};
use async_trait::async_trait;
use tokio::sync::watch;

use crate::front::starting::BootPhase;
use crate::node::assembly::NodeAssembly;
use crate::node::boot::TreeInputs;
use crate::node::boot::restore::{self, RestoreOutcome};
use crate::node::open::{OpenError, Purpose, open};
use crate::node::parts;
use crate::node::rescue::copy::{CopyDirectory, STORE, VolumeSpace};
use crate::offline::cpu;
use crate::rocks::Contents;

pub(super) struct CopyOnDisk<'a> {
    pub(super) directory: &'a CopyDirectory,
    pub(super) assembly: &'a NodeAssembly,
    /// The free space that the local node needs.
    pub(super) floor_bytes: u64,
    pub(super) stop: &'a watch::Receiver<bool>,
}

impl CopyOnDisk<'_> {
    fn store(&self) -> PathBuf {
        self.directory.path().join(STORE)
    }

    async fn ports(&self) -> Result<Ports, OpenError> {
        let opened = open(&self.assembly.config, &self.store(), Purpose::Rescue).await?;
        Ok(self.assembly.ports(opened, cpu()))
    }
}

#[async_trait]
impl Scratch for CopyOnDisk<'_> {
    async fn kept(&self) -> Result<Option<Ports>, ScratchError> {
        let is_complete = matches!(Contents::of(&self.store()), Ok(Contents::Database));
        Ok(if is_complete { Some(self.ports().await?) } else { None })
    }

    async fn restore(&self, options: &NodeOptions) -> Result<Ports, ScratchError> {
        let store = self.store();
        let ports = self.ports().await?;

        // The download must not take the space of the local node.
        let bytes = ankusa_actors::rescue::backup_bytes(options, &ports.cpu).await;
        VolumeSpace::of(self.directory.path()).check(bytes, self.floor_bytes)?;

        let inputs = TreeInputs {
            ports: ports.clone(),
            settings: parts::settings(&self.assembly.config),
            options: options.clone(),
        };
        let phase = watch::Sender::new(BootPhase::Preparing);
        match restore::at_boot(&store, inputs, &self.assembly.sources, &phase, self.stop).await? {
            RestoreOutcome::Ready | RestoreOutcome::PrimaryIsCorrupt => Ok(ports),
            RestoreOutcome::Interrupted => Err("interrupted during the restore".into()),
        }
    }

    async fn discard(&self) -> Result<(), ScratchError> {
        Ok(self.directory.clear().await?)
    }
}

//! Backups on a simulated disk and buckets.

mod access;
mod checkpoint;
mod damage;
mod fallback;
mod lifecycle;
mod lineage;
mod requests;
mod retention;
mod targets;
mod verifier;

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::backup::{BackupError, BackupHandle, BackupSettings, BackupSetup, list_backups};
use ankusa_actors::model::backup::Manifest;
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::{BlobFault, SimBlob, SimEntropy};
use ankusa_actors::ports::{BlobError, BlobVerb};

use crate::common::{Bench, attention, millis};

const LATEST: &str = "backup/LATEST";

struct Rig {
    bench: Bench,
    primary: Arc<SimBlob>,
    node: Node,
}

fn down(verb: BlobVerb) -> BlobFault {
    BlobFault::refuse(verb, BlobError::Transport("down".to_owned())).until_healed()
}

fn latest(blob: &SimBlob) -> Manifest {
    let objects = blob.objects();
    let id = str::from_utf8(&objects[LATEST]).unwrap();
    Manifest::decode(&objects[&format!("backup/{id}/manifest.json")], None).unwrap().manifest
}

/// The key of the file of the latest backup that contains `text`.
fn key_with(blob: &SimBlob, text: &str) -> Option<String> {
    let (objects, keys) = (blob.objects(), latest(blob).files.into_iter().map(|file| file.key));
    keys.into_iter().find(|key| String::from_utf8_lossy(&objects[key]).contains(text))
}

/// The shared files uploaded since the last call.
fn shared_uploads(blob: &SimBlob) -> usize {
    blob.take_journal()
        .iter()
        .filter(|line| line.starts_with("put") && line.contains("/sst/"))
        .count()
}

fn code<T>(result: &Result<T, BackupError>) -> String {
    result.as_ref().map_or_else(BackupError::code, |_| "ok".to_owned())
}

impl Rig {
    async fn start(settings: BackupSettings) -> Self {
        Self::on(Bench::default(), &SimBlob::empty(), None, settings).await
    }

    async fn on(
        mut bench: Bench,
        primary: &Arc<SimBlob>,
        secondary: Option<&Arc<SimBlob>>,
        settings: BackupSettings,
    ) -> Self {
        let secondary = secondary.map(|blob| blob.clone() as _);
        bench.options.backup = Some(BackupSetup { primary: primary.clone(), secondary, settings });
        let node = bench.start().await;
        // The run at the start.
        millis(100).await;
        Self { node, bench, primary: Arc::clone(primary) }
    }

    /// A node with another store on the same bucket.
    async fn neighbour(&self) -> Self {
        let mut bench = Bench::default();
        bench.entropy = Arc::new(SimEntropy::seeded(99));
        Self::on(bench, &self.primary, None, BackupSettings::default()).await
    }

    fn backup(&self) -> &BackupHandle {
        &self.node.addresses().backup
    }

    async fn accept(&self, body: &str) {
        self.bench.acked(&self.node, "acme", body).await;
    }

    /// The code of a run's result.
    async fn run(&self) -> String {
        code(&self.backup().run_now().await)
    }

    /// The code of each target's verification.
    async fn verify(&self) -> Vec<String> {
        let verifications = self.backup().verify(&Default::default()).await;
        verifications.iter().map(|verification| code(&verification.result)).collect()
    }

    /// Stops the node, and starts it on the same volume and primary.
    async fn restart(self, change: impl FnOnce(&mut Bench)) -> Self {
        let Self { mut bench, primary, node } = self;
        assert!(node.stop(Duration::from_secs(60)).await);
        change(&mut bench);
        let settings = bench.options.backup.take().unwrap().settings;
        Self::on(bench, &primary, None, settings).await
    }

    /// The id and the column `kept_as` of each backup, newest first.
    async fn kept(&self) -> Vec<(String, String)> {
        let listed = list_backups(self.backup().targets()).await;
        listed
            .backups
            .into_iter()
            .map(|backup| (backup.id.to_string(), backup.kept_as.unwrap()))
            .collect()
    }

    async fn shows(&self, kind: &str) -> bool {
        let admin = self.node.handles().admin.clone();
        attention(&admin).await.iter().any(|item| item.kind == kind)
    }

    fn events(&self, text: &str) -> usize {
        self.bench.events.lines().iter().filter(|line| line.contains(text)).count()
    }
}

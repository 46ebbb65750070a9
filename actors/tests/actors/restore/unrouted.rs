//! Surviving hooks whose source is unknown or unreadable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ankusa_actors::dispatch::ReplayStep;
use ankusa_actors::edge::SourceChange;
use ankusa_actors::model::counters::Field;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::ports::sim::{SimBlob, SimSink};
use ankusa_actors::sources::{BuildSource, Source, StoreSetup};
use serde_json::{from_value, json};

use super::{Host, source};

/// Builds the source only while it is readable.
struct Builder([Arc<SimSink>; 2], Arc<AtomicBool>);

impl BuildSource for Builder {
    fn build(&self, _: &str, _: &SourceSpec) -> Result<Source, String> {
        self.1.load(Ordering::Relaxed).then(|| source(&self.0)).ok_or("no CA file".to_owned())
    }
}

fn with_stored_source(mut host: Host, is_readable: &Arc<AtomicBool>) -> Host {
    let builder = Arc::new(Builder(host.sinks.clone(), Arc::clone(is_readable)));
    host.bench.sources = Arc::default();
    host.bench.stored_sources = Some(StoreSetup { builder, max_sources: 1 });
    host
}

async fn create_source(host: &Host) {
    let spec = Box::new(from_value(json!({"sinks": [{"type": "log"}]})).unwrap());
    let change = SourceChange::Create { name: SourceName::new("acme", "src").unwrap(), spec };
    host.node().addresses().sources.change(change).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn hooks_of_an_unknown_source_are_dead_letters_whose_replay_reaches_every_sink() {
    let a = Host::first().await;
    let backup = a.backup().await;
    a.archive("1 2 3").await;
    let b = with_stored_source(a.next("a").delivering(), &Arc::new(true.into()));
    let b = b.restored(&backup).await;
    assert_eq!((b.delivered().await.as_str(), b.admin().counter(Field::Dead)), ("", Ok(3)));
    create_source(&b).await;
    b.node().addresses().dispatch.replay(ReplayStep::default()).await.unwrap();
    assert_eq!((b.delivered().await.as_str(), b.bench.stored()), ("1 2 3", vec![]));
}

#[tokio::test(start_paused = true)]
async fn hooks_of_an_unreadable_source_wait_and_precede_newer_ones() {
    let is_readable = Arc::new(AtomicBool::new(true));
    let a = with_stored_source(Host::new(&SimBlob::empty(), "a"), &is_readable).started().await;
    create_source(&a).await;
    let backup = a.backup().await;
    a.archive("1 2 3").await;
    is_readable.store(false, Ordering::Relaxed);
    let b = with_stored_source(a.next("a").delivering(), &is_readable).restored(&backup).await;
    assert_eq!((b.delivered().await.as_str(), b.admin().counter(Field::Pending)), ("", Ok(3)));
    is_readable.store(true, Ordering::Relaxed);
    let b = b.started().await;
    b.accept("4").await;
    assert_eq!(b.delivered().await, "1 2 3 4");
}

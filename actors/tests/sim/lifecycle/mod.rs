//! Lifecycle events in a complete node: a seeded simulation with faults, and directed scenarios.

mod scenarios;
mod seeded;

use std::sync::Arc;

use ankusa_actors::edge::{SourceChange, SourceStoreHandle};
use ankusa_actors::lifecycle::LifecycleSink;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::ports::sim::SimDisk;
use ankusa_actors::ports::{Delivery, Sink};
use ankusa_actors::sources::{BuildSource, Source, StoreSetup};
use ankusa_actors::tree::Addresses;
use serde_json::{Value, from_value, json};

use crate::common::{Bench, open_source};
use crate::process::Process;

struct Builder;

impl BuildSource for Builder {
    fn build(&self, id: &str, spec: &SourceSpec) -> Result<Source, String> {
        Ok(open_source(id, &spec.tenant, &[]))
    }
}

/// A node with API-managed sources and lifecycle sinks.
struct World {
    bench: Bench,
    process: Process,
}

impl World {
    async fn new(mut bench: Bench, sinks: Vec<Arc<dyn Sink>>) -> Self {
        bench.settings.roles.dispatch = true;
        bench.stored_sources = Some(StoreSetup { builder: Arc::new(Builder), max_sources: 1_000 });
        let sinks = sinks.into_iter().enumerate().map(|(at, sink)| LifecycleSink::new(at, sink));
        bench.options.lifecycle = Some(sinks.collect());
        let mut world = Self { process: Process::new(&bench), bench };
        world.boot().await.unwrap();
        world
    }

    fn addresses(&self) -> &Addresses {
        self.process.node().addresses()
    }

    async fn boot(&mut self) -> Result<(), String> {
        self.process.try_boot(&self.bench).await
    }

    async fn end(&mut self, how: impl FnOnce(&SimDisk)) {
        self.process.end(&self.bench, how).await;
    }
}

#[derive(Clone, Copy)]
enum Verb {
    Create,
    Replace,
    Delete,
}

/// Changes the source with this id, and returns whether the change was acknowledged.
async fn change(sources: &SourceStoreHandle, verb: Verb, id: &str) -> bool {
    let (tenant, name) = id.split_once('.').unwrap();
    let name = SourceName::new(tenant, name).unwrap();
    let spec = Box::new(from_value(json!({"sinks": [{"type": "log"}]})).unwrap());
    let change = match verb {
        Verb::Create => SourceChange::Create { name, spec },
        Verb::Replace => SourceChange::Replace { name, spec, expected: None },
        Verb::Delete => SourceChange::Delete { name, expected: None },
    };
    sources.change(change).await.is_ok()
}

fn event_of(delivery: &Delivery) -> Value {
    serde_json::from_slice(&delivery.envelope.body).unwrap()
}

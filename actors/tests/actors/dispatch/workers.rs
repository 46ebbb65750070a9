//! Dispatch on its own worker threads.

use ankusa_actors::dispatch::DispatchMsg;
use tokio::runtime::{Builder, Runtime};

use crate::dispatch::world::{World, secs};

/// Builds a runtime that runs only inside `block_on`.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

#[test]
fn it_runs_there_alone_after_a_crash_too_and_no_ack_waits_for_them() {
    let (main, own) = (runtime(), runtime());
    let mut world = main.block_on(async { World::new(&[1]) });
    world.dispatch_workers = Some(own.handle().clone());
    let node = main.block_on(world.start());
    for (delivered, body) in ["one", "two"].into_iter().enumerate() {
        main.block_on(secs(1));
        main.block_on(world.send(&node, body));
        main.block_on(secs(1));
        assert_eq!(world.probe().attempts().len(), delivered);
        own.block_on(secs(10));
        assert_eq!(world.probe().attempts().len(), delivered + 1);
        node.addresses().dispatch.slot().cast(DispatchMsg::Crash);
        own.block_on(secs(1));
    }
}

//! A recovery whose log is larger than the volume.

use serde_json::json;

use super::{UNAVAILABLE, World};
use crate::common::secs;

#[tokio::test(start_paused = true)]
async fn the_running_node_replays_what_did_not_fit_before_it_accepts_new_hooks() {
    for restarts in [false, true] {
        let mut world = World::new().await;
        world.set_sink_down(true);
        let backup = world.checkpoint();
        for body in ["a", "b", "c"] {
            world.accept(body).await;
        }
        world.lose_host(Some(&backup)).await;
        world.set_sink_down(false);
        world.bench.disk.resize(1 << 20, 1 << 41);
        world.boot().await;
        secs(10).await;
        assert_eq!(
            (world.bench.stored(), json!(world.admin().status())["intake"]["hold"].as_str()),
            (vec![], Some("replaying"))
        );
        if restarts {
            world.stop().await;
            world.bench.disk.resize(1 << 40, 1 << 41);
            world.boot().await;
        } else {
            // The volume has space again, but the log cannot be read.
            world.log.stop();
            world.bench.disk.resize(1 << 40, 1 << 41);
            secs(10).await;
            assert_eq!(world.send("early").await, UNAVAILABLE);
        }
        world.heal().await;
        secs(5).await;
        world.accept("d").await;
        secs(1).await;
        assert_eq!(world.delivered(), ["a", "b", "c", "d"]);
        let advice = world.admin().restore_report().unwrap().advice;
        assert!(advice.contains("No hook is known to be lost"), "{advice}");
    }
}

//! The facts that other parts of the node report to the health monitor.

use ankusa_actors::admin::Admin;
use ankusa_actors::monitor::ReportChannels;

use crate::common::{Bench, attention, secs};

const REPORTED_KINDS: [&str; 3] = ["object_store_faulty", "reload_failed", "socket_unused"];

/// Reports a problem of each of [`REPORTED_KINDS`], or its end.
fn report(reports: &ReportChannels, has_problems: bool) {
    reports.note_reload(!has_problems);
    reports.note_unused_sockets(Vec::from_iter(has_problems.then(|| "127.0.0.1:80".to_owned())));
    reports.note_object_store_fault("segments", has_problems.then(|| "a stale read".to_owned()));

    // The probe of another object store does not end the fault of the first.
    reports.note_object_store_fault("backup", None);
}

async fn listed(admin: &Admin) -> Vec<&'static str> {
    let items = attention(admin).await;
    REPORTED_KINDS.into_iter().filter(|kind| items.iter().any(|item| item.kind == *kind)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_report_is_listed_immediately_and_survives_a_crash_or_the_absence_of_the_monitor() {
    for is_monitored in [true, false] {
        let mut bench = Bench::default();
        bench.is_monitored = is_monitored;
        let node = bench.start().await;
        let admin = node.handles().admin.clone();
        secs(1).await;

        for (has_problems, expected) in [(true, &REPORTED_KINDS[..]), (false, &[])] {
            report(&node.handles().reports, has_problems);

            // The first crash precedes the monitor's next tick, and the second follows it.
            for _ in 0..2 {
                assert_eq!(node.addresses().board.crash("health"), is_monitored);
                assert_eq!(listed(&admin).await, expected);
                secs(20).await;
                assert_eq!(listed(&admin).await, expected);
            }
        }
    }
}

//! No task or thread may panic unnoticed. An actor starts its tasks with `supervision::Tasks`, and every other start is listed here.

use super::source::{Failure, Source, follows};

const STARTS: &[&[&str]] = &[
    &["tokio", "::", "spawn"],
    &["task", "::", "spawn"],
    &["runtime", ".", "spawn"],
    &["handle", ".", "spawn"],
    &["current", "(", ")", ".", "spawn"],
    &["concurrency", "::", "spawn"],
    &["thread", "::", "spawn"],
    &["thread", "::", "Builder"],
    &["JoinSet"],
];

const LISTED: &[&str] = &[
    // Linked to an actor.
    "actors/src/supervision/tasks.rs",
    "io/src/front/http/listener.rs",
    // Loops that continue after a panic.
    "blob/src/bucket_log.rs",
    "io/src/host/jumps.rs",
    "io/src/redis_sources/mod.rs",
    "io/src/sinks/broker/publisher.rs",
    "src/telemetry/logs.rs",
    "src/telemetry/trace/export.rs",
    // Maintenance continues. The end of another thread fails a write, which reopens the store.
    "io/src/rocks/threads.rs",
    // The simulation's counterpart of those threads.
    "core/src/ports/sim/lanes.rs",
    // The owner waits for the result, and a panic is an error there.
    "actors/src/archive/read_ahead.rs",
    "actors/src/backup/actor.rs",
    "actors/src/catch_up/poller.rs",
    "actors/src/erase/jobs.rs",
    "actors/src/erase/state.rs",
    "actors/src/replay/redrive.rs",
    "actors/src/replay/resend/job.rs",
    "blob/src/azure/blocks.rs",
    "blob/src/oci/multipart.rs",
    "blob/src/bucket_log/writer.rs",
    "core/src/ports/contract/blob.rs",
    "core/src/ports/contract/blob/creates.rs",
    "src/front/api/jobs.rs",
    "src/front/api/payloads.rs",
    "io/src/rocks/open.rs",
    // Only reads and parses lines, and then ends its process.
    "src/offline/rescue/child.rs",
    // A panic fails one connection or request.
    "io/src/front/http/connections.rs",
    "io/src/front/http/http2.rs",
    "io/src/front/http/http2/abandoned.rs",
    "io/src/redis_sources/peers.rs",
    "io/src/sinks/redis/servers.rs",
    // The listeners of the boot. After a panic, clients wait in the accept queue until the tree starts. The check
    // for a second node continues.
    "src/node/boot/mod.rs",
    "src/node/listeners.rs",
    // No hook depends on these: an early refresh, advice, and the removal of unused clients and uploads.
    "blob/src/refreshing.rs",
    "blob/src/upload_guard.rs",
    "io/src/kafka/closing.rs",
    "io/src/sinks/kafka/topic.rs",
    "io/src/sinks/nats/stream.rs",
    "io/src/sinks/pool.rs",
];

pub(crate) fn tasks_are_supervised(sources: &[Source]) -> Vec<Failure> {
    let is_in_the_node = |path: &str| {
        ["core/", "actors/", "blob/", "io/", "src/"].iter().any(|root| path.starts_with(root))
            && !path.starts_with("src/cli/")
            && !path.ends_with("_interleavings.rs")
    };
    let check = |source: &Source| {
        let tokens = &source.shipped().tokens;
        let start = (0..tokens.len()).find(|at| STARTS.iter().any(|it| follows(tokens, *at, it)));
        let (line, advice) = match (start, LISTED.contains(&source.path.as_str())) {
            (Some(at), false) => (
                tokens[at].line,
                "use `supervision::Tasks`, or list this file in tests/tidy/tasks.rs",
            ),
            (None, true) => (1, "remove this file from tests/tidy/tasks.rs"),
            _ => return None,
        };
        Some(source.failure(line, "tasks", advice))
    };
    sources
        .iter()
        .filter(|it| it.is_rust() && !it.is_test() && is_in_the_node(&it.path))
        .filter_map(check)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::source::file;
    use super::*;

    #[test]
    fn exactly_the_listed_files_start_tasks() {
        let fails = |path, code| !tasks_are_supervised(&[file(path, code)]).is_empty();
        for code in ["tokio::spawn(a);", "use tokio::task::JoinSet;", "std::thread::spawn(a);"] {
            assert!(fails("src/a.rs", code));
            assert!(
                !["src/cli/a.rs", "src/a/tests.rs", LISTED[0]].iter().any(|it| fails(it, code))
            );
        }
        assert!(!fails("src/a.rs", "tasks.spawn(\"a\", a);"));
        assert!(fails(LISTED[0], ""));
    }
}

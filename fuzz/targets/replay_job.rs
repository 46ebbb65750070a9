//! Replay job rows and requests: decoding never panics, and a decoded or requested job survives re-encoding.
#![no_main]

use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::replay::{JobChange, JobRequest, JobSpec, ReplayJob};
use libfuzzer_sys::fuzz_target;

const NOW_MS: u64 = 1_700_000_000_000;

fuzz_target!(|bytes: &[u8]| {
    let requested = serde_json::from_slice(bytes).ok().and_then(|request| {
        let _ = JobChange::read(&request).map(|change| change.patch());
        let spec = JobRequest::read(&request).ok()?.spec(NOW_MS, 31_000).ok()?;
        // Without its search, the job is stored as an archive job.
        let spec = JobSpec { kind: spec.kind.stored(), ..spec };
        Some(ReplayJob::new(HookId::v7(NOW_MS, 7), spec, NOW_MS))
    });
    if let Some(job) = requested.or_else(|| ReplayJob::decode(bytes).ok()) {
        assert_eq!(ReplayJob::decode(&job.encode()).as_ref(), Ok(&job));
        let _ = job.has_valid_cursor();
    }
});

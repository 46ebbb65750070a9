//! List pages that fail, repeat, loop or arrive out of order. A partial listing must never be taken for a complete one.
//!
//! One node fills a bucket whose listings have several pages. Then, for each fault:
//!
//! * A node on an empty volume fetches hooks by day scan, verifies and reconciles. Each result is complete or an error: a
//!   fetch never returns "not found". Once the fault ends, reconcile catalogues every segment.
//! * A successor with the first node's name boots on an empty volume and takes hooks. Once the fault ends it archives them,
//!   and no object of its predecessor has been overwritten or deleted.

use ankusa_drills_check::Bucket;
use serde_json::Value;

use crate::harness::archive::memory_s3::{ListFault, MemoryS3};
use crate::harness::archive::routes::{Fetched, bad_objects, fetch, job};
use crate::harness::archive::{self, BucketReader};
use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::scratch::Scratch;
use crate::harness::stage::{Stage, on_a_runtime};

const FAULTS: [ListFault; 7] = [
    ListFault::Fails,
    ListFault::Truncated,
    ListFault::Repeats,
    ListFault::Loops,
    ListFault::Skips,
    ListFault::Descends,
    ListFault::Reversed,
];

const SEGMENTS: usize = 6;

/// The number of hooks that a successor takes.
const SUCCESSOR_HOOKS: u64 = 10;

/// Runs the drill.
///
/// # Errors
/// The drill could not inject its faults.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let s3 = MemoryS3::start().await?;
        let mut stage = Stage::plain("list_faults", options, Scratch::in_memory()?).await?;
        stage.archive = Some(BucketReader::of_memory(s3.objects.clone()));
        let (writer, bucket) = archive::fill(&mut stage, &s3.config(), SEGMENTS).await?;
        stage.stop(writer, "after filling the bucket").await?;
        let filled = s3.objects.all();
        // Every running node writes a record of itself under `nodes/`.
        let data = || s3.objects.all().into_iter().filter(|(key, _)| !key.starts_with("nodes/"));
        let archived: Vec<_> = data().collect();
        let (mut rounds, mut faulty_pages) = (0, 0);
        while stage.goes_on(rounds, 1) {
            rounds += 1;
            for fault in FAULTS {
                let mut found = Vec::new();
                faulty_pages += read(options, &s3, fault, &bucket, &mut found).await?;
                if !data().eq(archived.iter().cloned()) {
                    found.push("a node that only reads changed the bucket".to_owned());
                }
                succeed(options, &s3, fault, &bucket, &mut found).await?;
                s3.objects.reset(filled.clone());
                for finding in found {
                    stage.report.violated_as("I8", format!("{fault:?}: {finding}"));
                }
            }
        }
        stage.report.count("faulty_pages", faulty_pages);
        Ok(stage.conclude(rounds))
    })
}

/// Reads the archive during a fault. Returns the number of pages that the fault affected.
async fn read(
    options: &DrillOptions,
    s3: &MemoryS3,
    fault: ListFault,
    bucket: &Bucket,
    found: &mut Vec<String>,
) -> Result<u64, CannotInject> {
    let (_volume, node) = archive::on_empty_volume(options, &s3.config(), "reader").await?;
    s3.break_listings(Some(fault));
    // The order within a page carries no information, so that fault must be harmless.
    let may_fail = fault != ListFault::Reversed;
    for (id, body) in bucket.segments.keys().flat_map(|stem| archive::ends(bucket, stem)) {
        let fetched = fetch(&node, &id).await?;
        if fetched != Fetched::Body(body) && !(may_fail && fetched == Fetched::Unavailable) {
            found.push(format!("fetching hook {id} returned {fetched:?}"));
        }
    }
    let counts_all = |result: &Value, fields: &[&str]| {
        let counted: u64 = fields.iter().filter_map(|field| result.get(field)?.as_u64()).sum();
        usize::try_from(counted) == Ok(bucket.segments.len()) && bad_objects(result).is_empty()
    };
    let reconcile = ("reconcile?all=true", &["catalogued", "present"][..]);
    for (name, fields) in [("verify", &["segments"][..]), reconcile] {
        let result = job(&node, name).await?;
        if !result.as_ref().map_or(may_fail, |done| counts_all(done, fields)) {
            found.push(format!("{name} returned {result:?}"));
        }
    }
    let faulty_pages = s3.break_listings(None);
    if faulty_pages == 0 {
        return Err(CannotInject(format!("cannot inject {fault:?}: no listing had a second page")));
    }
    let result = job(&node, reconcile.0).await?;
    if !result.as_ref().is_ok_and(|done| counts_all(done, reconcile.1)) {
        found.push(format!("after the fault, reconcile returned {result:?}"));
    }
    Ok(faulty_pages)
}

/// Boots a successor during a fault, and checks the bucket once it has archived.
async fn succeed(
    options: &DrillOptions,
    s3: &MemoryS3,
    fault: ListFault,
    bucket: &Bucket,
    found: &mut Vec<String>,
) -> Result<(), CannotInject> {
    s3.break_listings(Some(fault));
    let (volume, node) = archive::on_empty_volume(options, &s3.config(), archive::NODE).await?;
    volume.send(1, SUCCESSOR_HOOKS).await;
    let _may_fail = job(&node, "flush").await?;
    s3.break_listings(None);
    if let Err(error) = job(&node, "flush").await? {
        found.push(format!("after the fault, the successor's flush returned {error}"));
    }
    let verified = job(&node, "verify").await?;
    if !verified.as_ref().is_ok_and(|done| bad_objects(done).is_empty()) {
        found.push(format!("the successor's verify returned {verified:?}"));
    }
    node.kill()?;
    let mut after = BucketReader::of_memory(s3.objects.clone());
    after.bucket = bucket.clone();
    after.read().await?;
    let new = after.bucket.segments.iter().filter(|(stem, _)| !bucket.segments.contains_key(*stem));
    let archived: usize = new.map(|(_, segment)| segment.frames.len()).sum();
    if u64::try_from(archived) != Ok(SUCCESSOR_HOOKS) {
        found.push(format!("the successor archived {archived} of {SUCCESSOR_HOOKS} hooks"));
    }
    found.extend(after.bucket.faults);
    Ok(())
}

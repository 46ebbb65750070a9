//! Advice for a bucket that keeps deleted objects. The node replaces backups all day, so their old versions add up on the bill.

use serde_json::json;

use crate::config::{Block, Config, NamedStore};

/// The time for which the advised rule keeps an old version.
const KEEP_DAYS: u32 = 7;

/// Returns the warning for a bucket that is known to keep old versions.
pub(super) fn warning(prefix: &str) -> String {
    format!(
        "the bucket keeps, and bills, every deleted object as an old version. Unless it has one, add {}",
        rule(prefix)
    )
}

/// Describes the rule that expires the old versions below `prefix`. The node's current objects are not affected. At S3, one
/// configuration replaces all rules, so this one also removes unfinished uploads, which the manual asks of every bucket.
pub(super) fn rule(prefix: &str) -> String {
    let of_s3 = json!({"Rules": [{
        "ID": "ankusa", "Status": "Enabled", "Filter": {"Prefix": prefix},
        "NoncurrentVersionExpiration": {"NoncurrentDays": KEEP_DAYS}, "Expiration": {"ExpiredObjectDeleteMarker": true},
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1},
    }]});
    let of_b2 = json!({"fileNamePrefix": prefix, "daysFromHidingToDeleting": KEEP_DAYS, "daysFromUploadingToHiding": null});
    format!(
        "a lifecycle rule for old versions, beside its other rules. At S3: {of_s3}. At Backblaze B2: {of_b2}. At OCI: the action \
         DELETE with the target previous-object-versions"
    )
}

/// Whether the store is at Backblaze B2, where every new bucket keeps old versions.
pub(super) fn is_of_backblaze(named: &NamedStore<'_>) -> bool {
    let Block::S3(spec) = &named.store.block else { return false };
    spec.endpoint
        .as_deref()
        .is_some_and(|url| url.trim_end_matches('/').ends_with(".backblazeb2.com"))
}

/// Returns the warning for the object store of `init` that its provider's defaults justify without a test.
pub(super) fn of_defaults(config: &Config) -> Option<String> {
    config.object_stores().iter().find_map(|named| match &named.store.block {
        Block::Gcs(spec) => Some(format!(
            "by default, Google Cloud Storage keeps, and bills, every deleted object for 7 days. To turn that off, run \
             `gcloud storage buckets update gs://{} --clear-soft-delete`",
            spec.bucket
        )),
        Block::Local(_) | Block::S3(_) | Block::Azure(_) | Block::Oci(_) => is_of_backblaze(named).then(|| warning(named.prefix)),
    })
}

#[cfg(test)]
#[test]
fn a_provider_whose_new_buckets_keep_deleted_objects_gets_its_advice() {
    let advice = |storage: &str| {
        let text = format!("storage: {{key_prefix: node-a/, {storage}}}");
        of_defaults(
            &Config::parse(&text, "test.yml", &std::iter::empty::<(&str, &str)>().collect())
                .unwrap(),
        )
    };
    let backblaze = "type: s3, s3: {bucket: hooks, region: us-west-004, endpoint: 'https://s3.us-west-004.backblazeb2.com'}";
    assert!(advice(backblaze).unwrap().contains(r#""fileNamePrefix":"node-a/""#));
    assert!(
        advice("type: gcs, gcs: {bucket: hooks}")
            .unwrap()
            .contains("gs://hooks --clear-soft-delete")
    );
    assert_eq!(advice("type: s3, s3: {bucket: hooks, region: eu-west-1}"), None);
}

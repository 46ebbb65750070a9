//! Finds *collisions*: hooks that were dropped as duplicates, although they may be other events than their originals.
//!
//! The [dedupe key](crate::model::dedupe) keeps most events apart. It cannot if they differ only in a time, if several accounts
//! use one range of event ids, or with `dedupe_per_endpoint: false`. To report these, each source keeps the digests of a sample
//! of its hooks. The sample has every hook of a quiet source, and a wrong key of a busy one soon hits it.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::dedupe::DedupeRule;
use crate::model::digest::sha256;
use crate::model::ids::HookId;
use crate::model::subpath::Subpath;

const MAX_SAMPLES: usize = 256;

/// A source adds at most `BURST` samples in `BURST_MINUTES`.
const BURST: usize = 64;
const BURST_MINUTES: u32 = 15;

/// A provider stops retrying after a 2xx, so this many changes of one hook are events, in whatever fields they differ.
const MANY_CHANGES: u32 = 20;

/// A larger body does not stay in memory during its commit, and is not parsed.
const MAX_BODY_BYTES: usize = 64 << 10;

/// The collisions that one body has shown.
pub(crate) struct NewCollisions {
    pub(crate) hooks: u64,
    /// The earliest time at which one may have arrived.
    pub(crate) from_ms: u64,
}

/// The parts of a hook that are compared.
pub(crate) enum ComparedBody {
    /// It is parsed only if the hook is sampled.
    Complete {
        bytes: Bytes,
        endpoint_header: Option<Bytes>,
        subpath: Option<String>,
        query: Option<String>,
    },
    Abridged {
        bytes: Bytes,
        endpoint: Option<String>,
    },
}

impl ComparedBody {
    pub(crate) fn of(
        body: &Bytes,
        headers: &[(Bytes, Bytes)],
        query: Option<&str>,
        rule: &DedupeRule,
    ) -> Self {
        let header = rule.endpoint_header(headers);
        let subpath = Subpath::in_headers(headers).map(Subpath::as_str);
        if body.len() <= MAX_BODY_BYTES {
            return Self::Complete {
                bytes: body.clone(),
                endpoint_header: header.cloned(),
                subpath: subpath.map(str::to_owned),
                query: query.map(str::to_owned),
            };
        }
        let endpoint = rule.endpoint(header, subpath, query, body);
        Self::Abridged { bytes: DedupeRule::abridge(body).into(), endpoint }
    }

    fn bytes(&self) -> &[u8] {
        let (Self::Complete { bytes, .. } | Self::Abridged { bytes, .. }) = self;
        bytes
    }

    fn content(&self, rule: &DedupeRule) -> Option<u64> {
        rule.retry_content(self.bytes())
    }

    fn endpoint(&self, rule: &DedupeRule) -> u32 {
        let endpoint = match self {
            Self::Complete { bytes, endpoint_header, subpath, query } => {
                rule.endpoint(endpoint_header.as_ref(), subpath.as_deref(), query.as_deref(), bytes)
            }
            Self::Abridged { endpoint, .. } => endpoint.clone(),
        };
        endpoint.map_or(0, |endpoint| digest(endpoint.as_bytes()))
    }
}

fn digest(bytes: &[u8]) -> u32 {
    sha256(bytes).first_chunk().copied().map_or(0, u32::from_be_bytes)
}

#[derive(Debug, Serialize, Deserialize)]
struct BodySample {
    /// The last 48 bits of the original's id, which are random.
    hook: u64,
    /// Since the Unix epoch.
    minute: u32,
    /// The digest of the latest body with this key.
    bytes: u32,
    /// The digest of the first body's [content](DedupeRule::retry_content). Older samples have another digest, as `content`.
    #[serde(rename = "content_v2", default, skip_serializing_if = "Option::is_none")]
    content: Option<u64>,
    /// The duplicates with new bytes whose content did not show a collision.
    changes: u32,
    /// The digest of the first hook's [endpoint](DedupeRule::endpoint), or 0 if it has none. Older samples lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    endpoint: Option<u32>,
}

impl BodySample {
    /// Returns false if the content of either body is unknown.
    fn has_other_content(&self, body: &ComparedBody, rule: &DedupeRule) -> bool {
        matches!((self.content, body.content(rule)), (Some(first), Some(new)) if first != new)
    }
}

/// The samples of one source, newest first. This is a stored format, and so is the computation of its digests.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct BodySamples(VecDeque<BodySample>);

impl BodySamples {
    /// Adds the body of the hook `original` if it `is_new`, or else of a duplicate. Whichever comes first is the sample.
    pub(crate) fn add(
        &mut self,
        original: HookId,
        is_new: bool,
        body: &ComparedBody,
        rule: &DedupeRule,
        now_ms: u64,
    ) -> Option<NewCollisions> {
        let minute = u32::try_from(now_ms / 60_000).ok()?;
        let is_busy = self.is_busy(minute);
        if is_new && is_busy {
            return None;
        }

        let hook = u64::from_str_radix(original.as_str().rsplit('-').next()?, 16).ok()?;
        let Some(sample) = self.0.iter_mut().find(|sample| sample.hook == hook) else {
            if !is_busy {
                let bytes = digest(body.bytes());
                let content = body.content(rule);
                let endpoint = Some(body.endpoint(rule));
                self.0.truncate(MAX_SAMPLES - 1);
                self.0.push_front(BodySample {
                    hook,
                    minute,
                    bytes,
                    content,
                    changes: 0,
                    endpoint,
                });
            }
            return None;
        };

        // The copy for another endpoint is no retry, even if its body is the same.
        if sample.endpoint.is_some_and(|first| first != body.endpoint(rule)) {
            return Some(NewCollisions { hooks: 1, from_ms: now_ms });
        }

        // A copy of the latest body is a retry.
        let bytes = digest(body.bytes());
        if sample.bytes == bytes {
            return None;
        }
        sample.bytes = bytes;

        if sample.changes >= MANY_CHANGES || sample.has_other_content(body, rule) {
            return Some(NewCollisions { hooks: 1, from_ms: now_ms });
        }

        // The change may still be a retry. At the limit, the earlier changes count as collisions too.
        sample.changes += 1;
        if sample.changes < MANY_CHANGES {
            return None;
        }
        Some(NewCollisions { hooks: MANY_CHANGES.into(), from_ms: original.at_ms() })
    }

    /// Whether the source has added [`BURST`] samples within the last [`BURST_MINUTES`].
    fn is_busy(&self, minute: u32) -> bool {
        self.0.get(BURST - 1).is_some_and(|sample| sample.minute.abs_diff(minute) < BURST_MINUTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::dedupe::DedupeSpec;
    use crate::model::source::SourceSpec;

    fn add(
        bodies: &mut BodySamples,
        (hook, is_new): (u64, bool),
        body: String,
        minute: u64,
    ) -> u64 {
        let rule = serde_json::from_str::<DedupeSpec>(r#""github""#).unwrap().build().unwrap();
        let (id, body) =
            (HookId::v7(0, hook.into()), ComparedBody::of(&body.into(), &[], None, &rule));
        bodies.add(id, is_new, &body, &rule, minute * 60_000).map_or(0, |found| found.hooks)
    }

    #[test]
    fn hooks_with_one_key_are_counted_unless_they_are_retries() {
        let large = format!("{0}N{0}", " ".repeat(MAX_BODY_BYTES));
        for (body, hooks, expected) in [
            (r#"{"n":N}"#, 2, 1),
            (r#"{"n":N}"#, 120, 119),
            (r#"{"n":1}"#, 120, 0),
            (r#"{"timestamp":N}"#, 20, 0),
            (r#"{"timestamp":N}"#, 120, 119),
            (&large, 3, 2),
            (&large.replace('N', "1"), 3, 0),
            (&large, 120, 119),
        ] {
            let mut bodies = BodySamples::default();
            let send =
                |n: u64| add(&mut bodies, (7, n == 0), body.replace('N', &n.to_string()), n * 20);
            assert_eq!((0..hooks).map(send).sum::<u64>(), expected, "{}", body.trim());
        }
    }

    #[test]
    fn a_burst_of_a_quiet_source_is_sampled_completely() {
        let mut bodies = BodySamples::default();
        (0..30).for_each(|n| _ = add(&mut bodies, (n, true), "created".to_owned(), 0));
        let paid = (16..30).map(|n| add(&mut bodies, (n, false), "paid".to_owned(), 1));
        assert_eq!(paid.sum::<u64>(), 14);
    }

    #[test]
    fn a_busy_source_is_sampled_within_a_bound() {
        let mut bodies = BodySamples::default();
        let mut send = |n: u64| {
            add(&mut bodies, (n, true), "created".to_owned(), n / 10)
                + add(&mut bodies, (n, false), "paid".to_owned(), n / 10)
        };
        assert_eq!((0..1_500).map(&mut send).sum::<u64>(), 640);
        assert_eq!(bodies.0.len(), MAX_SAMPLES);
    }

    #[test]
    fn the_row_keeps_its_format() {
        assert_eq!(DedupeRule::abridge(b"123456789"), "9 3421780262");
        let golden = include_str!("../../../tests/golden/bodies_with_endpoint.json").trim();
        let mut bodies = BodySamples::default();
        add(&mut bodies, (7, true), r#"{"b":1,"attempt":1,"a":2}"#.to_owned(), 5);
        assert_eq!(serde_json::to_string(&bodies).unwrap(), golden);

        // The content of an older sample is unknown.
        for (row, expected) in [(golden, 1), (include_str!("../../../tests/golden/bodies.json"), 0)]
        {
            let mut bodies = serde_json::from_str(row).unwrap();
            assert_eq!(add(&mut bodies, (7, false), "{}".to_owned(), 6), expected);
        }
    }

    #[test]
    fn the_copy_for_another_endpoint_is_counted_and_a_retry_with_another_body_is_not() {
        let rule = serde_json::from_str::<DedupeSpec>(r#""stripe""#).unwrap().build().unwrap();
        let source: SourceSpec = serde_json::from_str(r#"{"verify":{"type":"stripe"}}"#).unwrap();
        let rule = rule.for_source(&source);
        for padding in [String::new(), " ".repeat(MAX_BODY_BYTES)] {
            let mut bodies = BodySamples::default();
            let mut is_counted = |version: &str, query: &'static str, pending: u32| {
                let body = format!(r#"{{"api_version":"{version}","n":{pending}}}{padding}"#);
                let body = ComparedBody::of(&body.into(), &[], Some(query), &rule);
                bodies.add(HookId::v7(0, 7), false, &body, &rule, 0).is_some()
            };
            assert!(!is_counted("old", "", 2));
            assert!(is_counted("new", "", 2));
            assert!(is_counted("old", "version=new", 2));
            assert!(!is_counted("old", "", 1));
        }
    }
}

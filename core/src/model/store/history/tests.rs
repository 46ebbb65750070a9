use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::model::digest::hex;
use crate::model::envelope::VerificationStatus;

const AT_MS: u64 = 1_688_169_000_086;

fn id() -> HookId {
    HookId::v7(AT_MS, 0x1234)
}

fn summary() -> Summary<'static> {
    Summary {
        source_id: "gh",
        tenant: "acme",
        event_type: Some("push"),
        dedupe_key: Some(b"\xff"),
        size: 300,
        verification: Some(VerificationStatus::Failed),
        failure: Some("bad".into()),
        replay_id: None,
        sinks: vec![SinkSummary { index: 1, id: "ci".into(), is_selected: true, digest: None }],
        subpath: None,
    }
}

fn attempt(number: u32, replay_id: Option<&str>) -> Attempt<'_> {
    let (status, error, response) = (Some(500), Some("no"), None);
    Attempt {
        sink_id: "ci",
        number,
        at_ms: 128,
        took_ms: 5,
        status,
        error,
        response,
        replay_id,
        reply: None,
    }
}

#[test]
fn the_rows_have_their_golden_bytes() {
    let key = |part| HistoryKey { id: id(), seq: Seq(7), part };
    for (part, end) in [
        (Part::Summary, ""),
        (Part::End { sink: 1 }, "0001"),
        (Record::attempt(id(), 1, &attempt(3, Some("r"))).part, "0001454349e402"),
    ] {
        let golden = format!("6801890eb6ac9670008000000000001234{:016x}{end}", 7);
        assert_eq!(hex(&key(part).encode()), golden);
        assert_eq!(HistoryKey::decode(&key(part).encode()), Some(key(part)));
    }
    let value = summary().encode();
    assert_eq!(hex(&value), "010367680561636d65057075736802ffac02020462616400010103636901");
    assert_eq!(Summary::decode(&value), Some(summary()));
    let value = attempt(3, Some("r")).encode();
    assert_eq!(hex(&value), "0103636903800105f403036e6f000272");
    assert_eq!(Attempt::decode(&value), Some(attempt(3, Some("r"))));
    let end = End { ending: Ending::Evicted, at_ms: u64::MAX };
    assert_eq!(hex(&end.encode()), "0101ffffffffffffffffff01");
    assert_eq!(End::decode(&end.encode()), Some(end));
}

#[test]
fn a_subpath_and_a_reply_follow_the_bytes_of_a_row_without_them() {
    let with_subpath = Summary { subpath: Some("/a".into()), ..summary() };
    let value = with_subpath.encode();
    assert_eq!(hex(&value), hex(&summary().encode()) + "032f61");
    assert_eq!(Summary::decode(&value), Some(with_subpath));

    let with_reply = Attempt { reply: Some("late"), ..attempt(1, None) };
    let value = with_reply.encode();
    assert_eq!(hex(&value), hex(&attempt(1, None).encode()) + "056c617465");
    assert_eq!(Attempt::decode(&value), Some(with_reply));
}

#[test]
fn a_run_keeps_its_first_attempt_and_the_last_nine() {
    let key = |number, replay_id| {
        let part = Record::attempt(id(), 0, &attempt(number, replay_id)).part;
        HistoryKey { id: id(), seq: Seq(1), part }.encode()
    };
    let kept: BTreeSet<_> = [1].into_iter().chain(32..=40).map(|it| key(it, None)).collect();
    assert_eq!(kept.len(), 10);
    assert_eq!((1..=40).map(|number| key(number, None)).collect::<BTreeSet<_>>(), kept);
    assert!(!kept.contains(&key(1, Some("r"))));
}

#[test]
fn a_time_range_includes_both_ends() {
    let key = HistoryKey { id: id(), seq: Seq(u64::MAX), part: Part::Summary }.encode();
    assert!(HistoryKey::of_hook(id()).contains(&key));
    assert!(HistoryKey::between(AT_MS, AT_MS).contains(&key));
    assert!(HistoryKey::between(0, u64::MAX).contains(&key));
    assert!(!HistoryKey::between(0, AT_MS - 1).contains(&key));
    assert!(!HistoryKey::between(AT_MS + 1, u64::MAX).contains(&key));
    assert!(!HistoryKey::between(1 << 48, u64::MAX).contains(&key));
}

proptest! {
    #[test]
    fn a_truncated_value_is_rejected(len in 0..summary().encode().len()) {
        let value = summary().encode();
        prop_assert_eq!(Summary::decode(&value[..len]), None);
    }
}

#[test]
fn an_older_release_reads_a_superseded_delivery_as_purged() {
    let golden = b"\x01\x00\x07\x03id";
    assert_eq!(End::encode_superseded(7, "id"), golden);
    assert_eq!(End::successor_in(golden), Some("id"));

    let purged = End { ending: Ending::Purged, at_ms: 7 };
    assert_eq!(End::decode(golden), Some(purged));
    assert_eq!(End::successor_in(&purged.encode()), None);
}

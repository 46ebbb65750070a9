//! The archive checks: a bucket with two segments, and one thing broken at a time.

use std::collections::BTreeMap;

use ankusa_drills_check::{Bucket, Digest, Family, Moment, Outcome, Request};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::scene::{Scene, body, digest, envelope, etf, id, key};

const DIRECTORY: &str = "archive/v1/dt=2023-06-30/n";
const MANIFEST: &str = "archive/v1/dt=2023-06-30/n/_manifest.json";

/// A store whose hooks were all delivered and reclaimed, and the objects of its bucket.
struct Archived {
    scene: Scene,
    objects: BTreeMap<String, Vec<u8>>,
}

fn name(seq: u64, extension: &str) -> String {
    format!("{DIRECTORY}/seg-{seq:020}-{seq:020}.{extension}")
}

fn catalogue_key(seq: u64) -> (Family, Vec<u8>) {
    (Family::Archive, key(b'S', &[&seq.to_be_bytes()]))
}

fn sealed(parts: &[&[u8]]) -> Vec<u8> {
    let covered = parts.concat();
    [covered.as_slice(), &Sha256::digest(&covered)].concat()
}

fn int(number: impl TryInto<i64, Error: std::fmt::Debug>) -> Vec<u8> {
    etf::int(number.try_into().unwrap())
}

fn index(hook: u64, length: usize, seq: u64) -> Vec<u8> {
    let entry = [etf::binary(id(hook).as_bytes()), vec![104, 3], int(12), int(length), int(seq)];
    sealed(&[b"ANKIDX\x01\0\0\0\x01\x83t\0\0\0\x01", &entry.concat()])
}

impl Archived {
    /// Hooks 1 and 2, each in a segment of its own.
    fn new() -> Self {
        let mut scene = Scene::in_order();
        scene.rows.retain(|(family, _), _| *family == Family::Default);
        (scene.requests, scene.deliveries) = (Vec::new(), Vec::new());
        let mut archived = Self { scene, objects: BTreeMap::new() };
        for seq in [1, 2] {
            let outcome = Outcome::Acked { id: id(seq) };
            archived.scene.requests.push(Request {
                source: "acme".into(),
                body: digest(seq),
                outcome,
            });
            let delivery = ankusa_drills_check::Delivery {
                id: id(seq),
                body: digest(seq),
                attempt: 1,
                accepted: true,
            };
            archived.scene.deliveries.push(delivery);
            archived.add(seq, seq);
        }
        archived
    }

    /// Archives a hook under a seq, with its manifest and catalogue row.
    fn add(&mut self, hook: u64, seq: u64) {
        let payload = envelope(hook, "acme", &body(hook));
        let shift = |crc: u32, _| if crc & 1 == 1 { (crc >> 1) ^ 0xEDB8_8320 } else { crc >> 1 };
        let crc = !payload.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift));
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let segment = sealed(&[b"ANKSEG\x01\x01\0\0\0\x01", &length, &crc.to_be_bytes(), &payload]);
        let text = |text: String| etf::binary(text.as_bytes());
        let row = etf::map(&[
            ("key", text(name(seq, "seg"))),
            ("idx_key", text(name(seq, "idx"))),
            ("first_seq", int(seq)),
            ("last_seq", int(seq)),
            ("min_id", text(id(hook))),
            ("max_id", text(id(hook))),
            ("count", int(1)),
            ("bytes", int(segment.len())),
            ("sha256", text(Digest::of(&segment[..segment.len() - 32]).to_string())),
        ]);
        self.scene.rows.insert(catalogue_key(seq), etf::term(&row));
        let manifest = json!({"format": 1, "dt": "2023-06-30", "node": "n", "segments": seq,
            "bytes": seq * u64::try_from(segment.len()).unwrap(), "first_seq": 1, "last_seq": seq,
            "min_id": id(1), "max_id": id(hook.max(seq.min(2)))});
        self.objects.insert(MANIFEST.to_owned(), manifest.to_string().into_bytes());
        self.objects.insert(name(seq, "idx"), index(hook, 8 + payload.len(), seq));
        self.objects.insert(name(seq, "seg"), segment);
    }

    /// Reads the objects and returns the violations, without their key prefix.
    fn verdict(&mut self) -> String {
        let bucket = self.scene.bucket.get_or_insert_with(Bucket::default);
        self.objects.iter().for_each(|(key, bytes)| bucket.update(key, bytes));
        bucket.check_present(|key| self.objects.contains_key(key));
        self.scene.verdict().join("\n").replace(DIRECTORY, "").replace("0000000000000000000", "")
    }
}

#[test]
fn a_consistent_archive_passes() {
    let mut archived = Archived::new();
    archived.scene.moment = Moment::Drained;
    assert_eq!(archived.verdict(), "");
}

#[test]
fn each_archive_fault_is_reported() {
    type Break = fn(&mut Archived);
    let faults: [(Break, &str); 10] = [
        (|a| drop(a.objects.remove(&name(2, "seg"))), "was accepted and is not archived"),
        (|a| drop(a.objects.remove(&name(2, "idx"))), "it or its index is missing"),
        (|a| drop(a.objects.remove(MANIFEST)), "the manifest of  is None"),
        (|a| drop(a.scene.rows.remove(&catalogue_key(1))), "/seg-1-1.seg is not catalogued"),
        (
            |a| drop(a.objects.insert(name(2, "idx"), index(2, 9, 2))),
            "does not describe its segment",
        ),
        (|a| a.objects.get_mut(&name(1, "seg")).unwrap()[30] ^= 1, "does not match its SHA-256"),
        (|a| a.scene.requests[1].outcome = Outcome::Refused, "was refused, and it is archived"),
        (|a| a.add(3, 3), "is archived with the body"),
        (|a| a.add(2, 3), "is archived twice"),
        (|a| a.add(2, 9), "seq 9 is archived and the next seq is 9"),
    ];
    for (break_it, expected) in faults {
        let mut archived = Archived::new();
        break_it(&mut archived);
        let verdict = archived.verdict();
        assert!(verdict.contains(expected), "{expected}: {verdict}");
    }
}

#[test]
fn a_segment_must_not_change_or_disappear() {
    let mut archived = Archived::new();
    archived.verdict();
    archived.add(1, 2);
    archived.objects.remove(&name(1, "idx"));
    let verdict = archived.verdict();
    assert!(verdict.contains("I8: /seg-2-2.seg was overwritten with other bytes"), "{verdict}");
    assert!(verdict.contains("I8: /seg-1-1.idx has disappeared"), "{verdict}");
}

#[test]
fn only_a_crash_may_leave_the_newest_segment_uncatalogued() {
    let mut archived = Archived::new();
    archived.scene.rows.remove(&catalogue_key(2));
    archived.scene.deliveries.pop();
    archived.scene.requests[1].outcome = Outcome::Unknown;
    assert_eq!(archived.verdict(), "");
    archived.scene.moment = Moment::Drained;
    assert_eq!(archived.verdict(), "I8: /seg-2-2.seg is not catalogued");
}

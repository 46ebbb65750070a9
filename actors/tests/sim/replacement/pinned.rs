//! Sequences that once failed, one for each cause.

use ankusa_drills_replacement::{Log, Sequence};

#[track_caller]
fn passes(sequence: &Sequence) {
    assert_eq!(super::run(sequence).0.findings, []);
}

#[test]
fn a_second_restore_finds_the_archived_hooks_of_a_first_host_whose_clock_is_behind() {
    passes(&Sequence::generate_with(3_668, Log::Kafka).only(&[5, 6, 39, 48, 51, 52, 60, 78]));
}

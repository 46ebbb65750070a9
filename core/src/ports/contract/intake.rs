//! Contract tests for every intake log: the simulated one, Kafka, and the log in a bucket on each object store.

use bytes::Bytes;
use futures_util::future::join_all;

use crate::model::intake::LogRecord;
use crate::ports::IntakeLog;

/// Returns one record for each character.
pub fn records(values: &str) -> Vec<LogRecord> {
    let record = |value: char| LogRecord {
        key: "node".into(),
        headers: vec![
            ("name".into(), Bytes::from_static(b"\0\xff")),
            ("empty".into(), Bytes::new()),
        ],
        value: value.to_string().into(),
    };
    values.chars().map(record).collect()
}

/// Reads from `from` to the end, two records at a time.
pub async fn read(log: &dyn IntakeLog, mut from: u64) -> (Vec<u64>, Vec<LogRecord>) {
    let end = log.positions(0).await.unwrap().end;
    let mut all = Vec::new();
    while from < end {
        let page = log.read(0, from, 2).await.unwrap();
        assert!(page.next > from && page.records.len() <= 2, "{page:?}");
        assert!(page.records.iter().all(|(position, _)| (from..page.next).contains(position)));
        from = page.next;
        all.extend(page.records);
    }
    all.into_iter().unzip()
}

/// `first` and `second` are two clients of one empty log.
pub async fn holds_for(first: &dyn IntakeLog, second: &dyn IntakeLog) {
    first.check_access(0).await.unwrap();
    second.check_access(0).await.unwrap();
    let identity = first.identity().await.unwrap();
    let empty = second.positions(0).await.unwrap();
    assert_eq!(empty.earliest, empty.end, "the check of access adds no record");

    let mut end = empty.end;
    for (log, values) in [(first, "abc"), (second, "d"), (first, "ef")] {
        let appended = log.append(0, records(values)).await.unwrap();
        assert_eq!(end + appended.positions, appended.highest + 1, "no position is unexplained");
        end = appended.highest + 1;
    }
    assert_eq!(second.positions(0).await.unwrap().end, end);
    let (positions, all) = read(second, empty.earliest).await;
    assert_eq!(all, records("abcdef"));
    assert!(positions.is_sorted_by(|a, b| a < b));
    assert_eq!(read(first, positions[1]).await.1, records("bcdef"));
    assert_eq!(first.read(0, end, 2).await.unwrap().records, []);
    assert!(first.read(0, end + 1, 2).await.is_err(), "a read never jumps");

    let overlapping = ["gh", "i", "jkl"].map(|values| first.publish(0, records(values)));
    let highest = join_all(overlapping).await.into_iter().map(Result::unwrap).max();
    let (positions, mut all) = read(second, end).await;
    all.sort_by(|a, b| a.value.cmp(&b.value));
    assert_eq!(all, records("ghijkl"));
    assert!(positions.last().copied() <= highest);
    assert_eq!(second.identity().await.unwrap(), identity);
}

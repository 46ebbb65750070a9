//! The decisions of the notifier, without a node. The simulation has the actor, with restarts and failing URLs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::time::{Instant, advance};

use super::entries::{EntryTracker, ListReading};
use super::message::{MAX_NAME_BYTES, MAX_TITLE_BYTES, Message, MessageContext, MessageEvent};
use super::periods::Periods;
use super::plain_text::{plain, plain_step};
use super::recipient::Recipient;
use super::record::{COPY_BYTES, MAX_ENTRIES, Notice};
use super::{NotifyEndpoint, NotifyFailure, NotifyRecord, NotifyTarget};
use crate::health::Severity::{Critical, Warning};
use crate::health::{DependencyState, Incident, Kind, Problem, Severity};
use crate::model::units::millis;

const GOLDEN: &[u8] = include_bytes!("../../../tests/golden/notified.txt");

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;

/// The tests confirm the messages themselves.
struct Unused;

#[async_trait]
impl NotifyEndpoint for Unused {
    async fn request(&self, _message: Bytes) -> Result<(), NotifyFailure> {
        Ok(())
    }
}

/// A tracker with one URL.
struct Chat {
    tracker: EntryTracker,
    target: NotifyTarget,
    recipient: Recipient,
    periods: Periods,
    started: Instant,
    is_complete: bool,
    dismissed_ms: BTreeMap<String, u64>,
    /// The URL rejects each message whose text has this.
    rejects: Option<&'static str>,
}

fn incident(thing: &str, severity: Severity) -> Incident {
    Incident {
        severity,
        thing: thing.to_owned(),
        title: format!("{thing} is failing"),
        effects: vec!["Hooks wait.".to_owned()],
        next: "Run `ankusa ctl retry`.".to_owned(),
        view: None,
        items: Vec::new(),
        dismiss: Vec::new(),
        all_kinds: BTreeSet::new(),
    }
}

fn state(entry: &Incident) -> DependencyState {
    let problems =
        entry.all_kinds.iter().map(|&kind| Problem { kind, cause: None, doubtful: None });
    DependencyState { severity: entry.severity, problems: problems.collect() }
}

impl Chat {
    fn new(min_severity: Severity) -> Self {
        Self {
            tracker: EntryTracker::default(),
            target: NotifyTarget {
                fingerprint: "chat".to_owned(),
                min_severity,
                merges_by_id: false,
                endpoint: Arc::new(Unused),
            },
            recipient: Recipient::new(),
            periods: Periods::new(Duration::from_secs(900)),
            started: Instant::now(),
            is_complete: true,
            dismissed_ms: BTreeMap::new(),
            rejects: None,
        }
    }

    /// Reads this list for `seconds`, and returns the confirmed messages. The list names only its first ten entries.
    async fn run(&mut self, seconds: u64, list: &[Incident]) -> Vec<Message> {
        let mut messages = Vec::new();
        for _ in 0..seconds / 10 {
            advance(self.periods.read_every).await;
            let now_ms = millis(self.started.elapsed());
            let context = MessageContext { node: "a", now_ms, periods: &self.periods };
            let reading = ListReading {
                listed: list.iter().take(10).cloned().collect(),
                states: list.iter().map(|entry| (entry.thing.clone(), state(entry))).collect(),
                dismissed_ms: self.dismissed_ms.clone(),
                is_complete: self.is_complete,
            };
            self.tracker.observe(reading, &context);
            self.tracker.address(std::slice::from_ref(&self.target));

            while let Some(due) =
                self.recipient.choose(self.tracker.due(&self.target, &context), &self.periods)
            {
                if self.rejects.is_some_and(|text| due.message.text.contains(text)) {
                    self.recipient.failed(&due.key, NotifyFailure::new("400"), &self.periods);
                } else {
                    self.recipient.succeeded(&due.key, &self.periods);
                    self.tracker.confirm("chat", &due, now_ms);
                    messages.push(due.message);
                }
            }
        }
        messages
    }

    /// Like [`Self::run`], but returns the first line of each message.
    async fn headings(&mut self, seconds: u64, list: &[Incident]) -> Vec<String> {
        let messages = self.run(seconds, list).await;
        messages.iter().map(|message| message.text.lines().next().unwrap().to_owned()).collect()
    }
}

const NONE: [&str; 0] = [];

#[tokio::test(start_paused = true)]
async fn an_entry_is_reported_when_it_lasts_rises_stays_critical_falls_and_ends() {
    let warning = [incident("W", Warning)];
    let critical = [incident("W", Critical)];
    let mut chat = Chat::new(Warning);

    assert_eq!(chat.headings(MINUTE, &warning).await, NONE);
    assert_eq!(chat.headings(HOUR, &[]).await, NONE);

    let begun = chat.run(25 * HOUR, &warning).await;
    let texts: Vec<_> = begun.iter().map(|message| &message.text).collect();
    assert_eq!(texts, ["Warning on a: W is failing\nHooks wait.\nNext: Run `ankusa ctl retry`."]);
    assert_eq!(chat.headings(10, &critical).await, ["CRITICAL on a: W is failing"]);
    assert_eq!(
        chat.headings(47 * HOUR, &critical).await,
        ["Still CRITICAL on a after 2 days: W is failing"]
    );
    assert_eq!(chat.headings(HOUR, &warning).await, ["No longer critical on a: W is failing"]);

    let ended = chat.run(HOUR, &[]).await;
    assert_eq!(ended[0].text, "Resolved on a after 3 days. It was reported as: W is failing");
    assert_eq!((ended.len(), &ended[0].id), (1, &begun[0].id));
}

#[tokio::test(start_paused = true)]
async fn a_url_for_critical_entries_gets_no_warning_and_is_resolved_when_the_entry_falls() {
    let mut pager = Chat::new(Critical);
    let mut events = Vec::new();
    for list in [
        vec![incident("W", Warning)],
        vec![incident("W", Critical)],
        vec![incident("W", Warning)],
        vec![],
    ] {
        events
            .push(Vec::from_iter(pager.run(HOUR, &list).await.iter().map(|message| message.event)));
    }
    assert_eq!(
        events,
        [vec![], vec![MessageEvent::Critical], vec![MessageEvent::Resolved], vec![]]
    );
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_reading_or_a_restart_ends_no_entry() {
    let critical = [incident("W", Critical)];
    let mut chat = Chat::new(Warning);
    chat.run(10, &critical).await;

    chat.is_complete = false;
    assert_eq!(chat.headings(HOUR, &[]).await, NONE);
    chat.is_complete = true;

    // After a restart, the entry is absent at first, and then a warning for five minutes.
    let record = std::mem::take(&mut chat.tracker).record;
    chat.tracker.inherit(record);
    assert_eq!(chat.headings(2 * MINUTE, &[]).await, NONE);
    assert_eq!(chat.headings(5 * MINUTE, &[incident("W", Warning)]).await, NONE);
    assert_eq!(chat.headings(MINUTE, &critical).await, NONE);
    assert_eq!(chat.headings(2 * MINUTE, &[]).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_open_entry_is_reported_again_for_each_later_fault() {
    let with = |kinds: &[Kind]| {
        [Incident { all_kinds: kinds.iter().copied().collect(), ..incident("W", Critical) }]
    };
    let old_fault = with(&[Kind::DeadLetters]);
    let outage = with(&[Kind::DeadLetters, Kind::SinksLate]);
    let page = ["CRITICAL on a: W is failing"];
    let mut chat = Chat::new(Critical);
    assert_eq!(chat.headings(MINUTE, &old_fault).await, page);

    // Soon after a message, the next one waits.
    assert_eq!(chat.headings(50 * MINUTE, &outage).await, NONE);
    assert_eq!(chat.headings(3 * HOUR, &outage).await, page);

    // A brief problem is not reported, and a lasting one is, also after a restart.
    for (seconds, list) in [(MINUTE, &old_fault), (30, &outage), (HOUR, &old_fault)] {
        assert_eq!(chat.headings(seconds, list).await, NONE);
    }
    let record = std::mem::take(&mut chat.tracker).record;
    chat.tracker.inherit(record);
    let other_fault = with(&[Kind::DeadLetters, Kind::HooksMissing]);
    assert_eq!(chat.headings(2 * MINUTE, &other_fault).await, page);

    // A restart repeats no problem that has been reported.
    let record = std::mem::take(&mut chat.tracker).record;
    chat.tracker.inherit(record);
    assert_eq!(chat.headings(3 * HOUR, &other_fault).await, NONE);
}

#[tokio::test(start_paused = true)]
async fn a_pager_that_merges_by_id_gets_a_new_alert_for_a_further_problem() {
    let with = |kinds: &[Kind]| {
        [Incident { all_kinds: kinds.iter().copied().collect(), ..incident("W", Critical) }]
    };
    let mut pager = Chat::new(Critical);
    pager.target.merges_by_id = true;
    let mut events = async |seconds, kinds: &[Kind]| {
        Vec::from_iter(pager.run(seconds, &with(kinds)).await.iter().map(|message| message.event))
    };

    use MessageEvent::{Critical as Page, Reminder, Resolved};
    assert_eq!(events(25 * HOUR, &[Kind::DeadLetters]).await, [Page, Reminder]);
    assert_eq!(events(3 * HOUR, &[Kind::DeadLetters, Kind::SinksLate]).await, [Resolved, Page]);
}

#[tokio::test(start_paused = true)]
async fn only_an_end_that_a_dismissal_has_caused_is_called_a_dismissal() {
    let critical = [incident("W", Critical)];
    let dismissed =
        "Dismissed on a after 2 hours, which repairs nothing. It was reported as: W is failing";
    let lowered = "No longer critical on a, after a dismissal: W is failing";
    for (still_open_s, restarts, rest, heading) in [
        (0, false, vec![], dismissed),
        (0, true, vec![], dismissed),
        (0, false, vec![incident("W", Warning)], lowered),
        (HOUR, false, vec![], "Resolved on a after 3 hours. It was reported as: W is failing"),
    ] {
        let mut chat = Chat::new(Warning);
        chat.run(2 * HOUR + MINUTE, &critical).await;
        chat.dismissed_ms.insert("W".to_owned(), millis(chat.started.elapsed()));
        chat.run(still_open_s, &critical).await;
        if restarts {
            let record = std::mem::take(&mut chat.tracker).record;
            chat.tracker.inherit(record);
        }
        assert_eq!(chat.headings(HOUR, &rest).await, [heading]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_flaps_for_a_day_causes_a_few_messages_and_one_end() {
    let mut chat = Chat::new(Warning);
    let mut messages = Vec::new();
    for _ in 0..72 {
        messages.extend(chat.run(2 * MINUTE, &[incident("W", Critical)]).await);
        messages.extend(chat.run(18 * MINUTE, &[]).await);
    }
    assert_eq!(messages.len(), 7);
    let remark = "It has come back 3 times, so its end is reported after 60 minutes without it.";
    assert!(messages[6].text.ends_with(remark), "{}", messages[6].text);

    assert_eq!(chat.run(7 * HOUR, &[]).await[0].event, MessageEvent::Resolved);
    assert_eq!(chat.tracker.record, NotifyRecord::default());
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_limited_and_neither_delays_a_critical_entry_nor_ends_one_that_it_hides() {
    let mut chat = Chat::new(Warning);
    let first = incident("First", Warning);
    let mut messages = chat.run(2 * MINUTE, std::slice::from_ref(&first)).await;

    // Every three minutes, ten other entries fill the list.
    let mut list = Vec::new();
    for round in 0..20 {
        list = (0..10).map(|number| incident(&format!("{round}-{number}"), Warning)).collect();
        list.push(first.clone());
        messages.extend(chat.run(3 * MINUTE, &list).await);
        assert!(chat.tracker.record.entries.len() <= MAX_ENTRIES);
    }
    assert!((20..=41).contains(&messages.len()), "{}", messages.len());
    assert_eq!(messages.iter().filter(|message| message.text.contains("First")).count(), 1);

    list.insert(0, incident("Disk", Critical));
    assert!(chat.headings(10, &list).await.contains(&"CRITICAL on a: Disk is failing".to_owned()));

    // Every entry that the URL shows gets its end.
    messages.extend(chat.run(3 * HOUR, &[]).await);
    let last_events: BTreeMap<_, _> =
        messages.iter().map(|message| (&message.id, message.event)).collect();
    assert!(last_events.values().all(|event| *event == MessageEvent::Resolved), "{last_events:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rejected_message_holds_up_no_other_and_its_end_still_arrives() {
    let mut chat = Chat::new(Warning);
    chat.rejects = Some("Odd");
    let list = [incident("Odd", Critical), incident("W", Warning)];
    assert_eq!(chat.headings(HOUR, &list).await, ["Warning on a: W is failing"]);
    assert_eq!(chat.recipient.error(), Some("400"));

    assert_eq!(chat.headings(HOUR, &list[1..]).await, NONE);
    chat.rejects = None;
    assert_eq!(
        chat.run(2 * MINUTE, &list[1..]).await[0].text,
        "Resolved on a after 60 minutes. It was reported as: Odd is failing\nThe message about its beginning may not have arrived."
    );
    assert_eq!(chat.recipient.error(), None);
}

#[tokio::test(start_paused = true)]
async fn a_url_that_requests_a_long_wait_is_listed_and_gets_at_most_fifteen_minutes() {
    for (requested_s, granted_s) in [(10 * MINUTE, 10 * MINUTE), (24 * HOUR, 15 * MINUTE)] {
        let mut chat = Chat::new(Warning);
        let retry_after = Duration::from_secs(requested_s);
        let failure = NotifyFailure { retry_after, ..NotifyFailure::new("429") };
        chat.recipient.failed("other", failure, &chat.periods);
        assert_eq!(chat.recipient.error(), Some("429"));

        let list = [incident("W", Critical)];
        assert_eq!(chat.headings(granted_s - MINUTE, &list).await, NONE);
        assert_eq!(chat.headings(MINUTE, &list).await.len(), 1);
    }
}

#[test]
fn a_short_delivery_target_shortens_the_periods_and_a_long_one_does_not_extend_them() {
    let reminder_s =
        |late_after_s| Periods::new(Duration::from_secs(late_after_s)).remind_every.as_secs();
    assert_eq!([225, 900, 86_400].map(reminder_s), [6 * HOUR, 24 * HOUR, 24 * HOUR]);
    assert_eq!(Periods::new(Duration::from_millis(1)).heartbeat_every, Duration::from_secs(1));

    // A late backlog is critical again one target after a restart.
    let late_after = Duration::from_secs(3);
    assert!(Periods::new(late_after).quiet_after_restart > late_after);
}

#[test]
fn foreign_text_has_no_mention_link_or_markup() {
    for (text, expected) in [
        ("<!channel> <@U1> @everyone &commat;all", "＜!channel＞ ＜＠U1＞ ＠everyone ＆commat;all"),
        (
            "[a](https://evil.example/x) www.evil.com_",
            "[a] (https[:]//evil[.]example/x) www[.]evil[.]com＿",
        ),
        ("*a* __b__ ~c~ ||d|| # e", "＊a＊ ＿＿b＿＿ ～c～ ｜｜d｜｜ ＃ e"),
        ("a\nb\u{202e}c ```d", "a b c '''d"),
        ("`ankusa see evil.com` `ankusa @all`", "'ankusa see evil[.]com' 'ankusa ＠all'"),
    ] {
        assert_eq!(plain(text, 200), expected);
        assert_eq!(plain_step(text, 200), expected);
    }
    assert_eq!(plain("`ankusa ctl purge` evil.com_a", 200), "'ankusa ctl purge' evil[.]com_a");
    for argument in ["rejections evil.com", "attention dismiss path_rejecting:/evil.com"] {
        assert!(plain_step(&format!("`ankusa ctl {argument}`"), 200).ends_with("evil[.]com'"));
    }

    for own in [
        "Run `ankusa ctl dlq replay --source acme.shop --sink my_worker`. Then wait.",
        "The bucket s3://hooks is failing (no route to 10.0.0.1:443). 1.5 GiB is free.",
        "Check http.prefix, verify.type, health.notify[0] and health.late_after_ms.",
    ] {
        assert_eq!(plain_step(own, 200), own);
    }
    assert_eq!(plain_step("Run `ankusa ctl retry`.", 20), "Run …");

    let id = "my_shop_0123456789abcdef0123456789abcdef";
    crate::secret_ids::add(id, &serde_json::from_str("{}").unwrap());
    let step = "Run `ankusa ctl dlq replay --source ID` for /webhooks/ID/in.";
    assert_eq!(
        plain_step(&step.replace("ID", id), 200),
        step.replace("ID", "my_shop_HIDDEN3eb1bd43")
    );
}

#[tokio::test(start_paused = true)]
async fn the_longest_text_fits_into_a_message_of_discord() {
    let long = "x".repeat(5_000);
    let entry = Incident {
        title: long.clone(),
        effects: vec![long.clone(); 10],
        next: long.clone(),
        ..incident(&long, Critical)
    };
    let mut chat = Chat::new(Warning);
    for _ in 0..2 {
        chat.run(10, std::slice::from_ref(&entry)).await;
        chat.run(HOUR, &[]).await;
    }

    let text = &chat.run(10, &[entry]).await[0].text;
    assert!(
        text.contains("It has come back") && text.len() + MAX_NAME_BYTES + 50 <= 2_000,
        "{}",
        text.len()
    );
}

#[test]
fn the_record_keeps_its_format_and_survives_a_torn_copy() {
    let record = NotifyRecord::decode(GOLDEN).unwrap();
    let copy = record.encode();
    assert_eq!((copy.len(), copy.trim_ascii_end()), (COPY_BYTES, GOLDEN.trim_ascii_end()));

    let torn = String::from_utf8(copy.clone()).unwrap().replace("true", "false");
    let torn = &torn.as_bytes()[..COPY_BYTES];
    assert_eq!(NotifyRecord::decode(torn), None);
    assert_eq!(NotifyRecord::decode(&[torn, &copy].concat()), Some(record));
}

#[test]
fn the_largest_record_fits_into_a_copy_and_a_larger_one_is_rejected() {
    let mut record = NotifyRecord::decode(GOLDEN).unwrap();
    let (_, mut entry) = record.entries.pop_first().unwrap();
    let notice = Notice {
        due: Some(Critical),
        is_confirmed: false,
        shown: Some(Critical),
        shown_ms: u64::MAX,
    };
    entry.problems = u64::MAX;
    entry.title = "\"".repeat(MAX_TITLE_BYTES);
    entry.thing = "\"".repeat(MAX_NAME_BYTES);
    entry.notices = (0..8).map(|number| (format!("{number:016}"), notice.clone())).collect();
    record.entries =
        (0..MAX_ENTRIES).map(|number| (format!("{number:016}"), entry.clone())).collect();
    assert_eq!(NotifyRecord::decode(&record.encode()).as_ref(), Some(&record));

    record.entries.insert("more".to_owned(), entry);
    assert_eq!(NotifyRecord::decode(&record.encode()), None);
}

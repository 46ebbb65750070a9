//! The advice for lost hooks, and the stored form of a dismissal that lasts until the filters change.

use serde_json::Value;

use super::{NOW_MS, source};
use crate::admin::Backlog;
use crate::health::{Health, Kind, SinkStatus, SourceHealth};
use crate::store::losses::{Dismissal, Loss, LossKey};
use crate::tallies::requests::{MANY_UNSELECTED, RequestTally, SinkProblems};

fn only_step(health: Health) -> String {
    let open = health.evaluate().findings.open;
    assert_eq!(open.len(), 1, "{open:?}");
    open[0].step()
}

/// Returns a source for each of the three findings that depend on the fingerprint of a filter.
fn sources_with_filter_findings(fingerprint: u64) -> Vec<SourceHealth> {
    let [mut matching_none, mut misfiltered, mut unselected] =
        ["a", "b", "c"].map(|id| source(id, RequestTally::default()));

    let selections = &mut matching_none.tally.selections;
    selections.fingerprint = fingerprint;
    selections.has_matched = true;
    selections.unmatched = MANY_UNSELECTED;

    let problems = SinkProblems { fingerprint, mismatched: 1, ..SinkProblems::default() };
    misfiltered.filter_problems = vec![("dev".into(), problems)];

    unselected.tally.selections.fingerprint = fingerprint;
    unselected.unselected = vec![("dev".into(), MANY_UNSELECTED)];

    vec![matching_none, misfiltered, unselected]
}

#[test]
fn the_dismissal_of_a_filter_keeps_its_format_and_lasts_until_the_filter_changes() {
    let golden: Value =
        serde_json::from_str(include_str!("../../../../tests/golden/health.json")).unwrap();
    let row = golden["m:dismissed:github\0sinks_misfiltered\0dev"].to_string();
    let reading = |fingerprint| Health {
        now_ms: NOW_MS,
        sources: sources_with_filter_findings(fingerprint),
        ..Health::default()
    };

    let findings = reading(9).evaluate().findings.open;
    assert_eq!(findings.len(), 3, "{findings:?}");
    for finding in &findings {
        let dismissal = Dismissal { seen: finding.extent.unwrap(), at_ms: 8 };
        assert_eq!(serde_json::to_string(&dismissal).unwrap(), row, "{}", finding.id());
    }

    let stored: Dismissal = serde_json::from_str(&row).unwrap();
    for (fingerprint, open) in [(8, 3), (9, 0), (10, 3)] {
        let dismissals = findings.iter().map(|finding| (finding.key.clone(), stored)).collect();
        let health = Health { dismissals, ..reading(fingerprint) }.evaluate();
        assert_eq!(health.findings.open.len(), open, "{fingerprint}");
    }
}

#[test]
fn the_dead_letters_of_a_removed_sink_are_resent_to_another() {
    let backlog = Backlog { dead: 1, ..Backlog::default() };
    let command =
        "Once the worker accepts them, run `ankusa ctl resend --outcome dead --source a --sink dev";

    let mut health = Health::default();
    let (source_id, sink_id) = ("a".into(), "dev".into());
    let sink = SinkStatus { source_id, sink_id, backlog: Some(backlog), ..SinkStatus::default() };
    health.sinks.sinks.push(sink);
    assert_eq!(only_step(health), format!("{command}`."));

    let mut health = Health::default();
    health.sources.push(source("a", RequestTally::default()));
    health.orphans.insert(("a".into(), "dev".into()), backlog);
    assert_eq!(only_step(health), format!("{command} --to-sink NAME`, because that sink is gone."));
}

#[test]
fn the_step_for_the_dead_letters_of_a_missing_source_is_to_add_it() {
    let mut health = Health::default();
    health.orphans.insert(("a".into(), "*".into()), Backlog { dead: 1, ..Backlog::default() });
    let step = "Add the source, reload, and run `ankusa ctl resend --outcome dead --source a`.";
    assert_eq!(only_step(health), step);
}

#[test]
fn dead_letters_have_a_deadline_if_the_node_evicts_them() {
    for (dead_letter_days, has_deadline) in [(Some(30), true), (None, false)] {
        let mut health = Health { dead_letter_days, ..Health::default() };
        let backlog = Backlog { dead: 1, first_dead_ms: Some(0), ..Backlog::default() };
        health.orphans.insert(("a".into(), "dev".into()), backlog);
        let detail = health.evaluate().findings.items(|_| true).remove(0).detail;
        assert_eq!(detail.contains("Resend before: 1970-01-31"), has_deadline, "{detail}");
    }
}

#[test]
fn deleted_deliveries_are_resent_as_undelivered_only_with_history() {
    let step = |kind: Kind, keeps_history| {
        let mut health = Health { keeps_history, ..Health::default() };
        health.losses.add(LossKey::new("a", kind.name(), "dev"), Loss::at(1));
        only_step(health)
    };

    for kind in [Kind::DeadLettersEvicted, Kind::HooksExpired, Kind::HooksExpiredEarly] {
        for (keeps_history, flag) in [(true, "--undelivered "), (false, "")] {
            let expected = format!(
                "Once the worker accepts them, run `ankusa ctl resend {flag}--source a --sink dev` with their period as \
                 --since and --until. Only the provider can resend a hook that is older than archive.retention_days. \
                 Then run `ankusa ctl attention dismiss {}:a/dev`.",
                kind.name()
            );
            assert_eq!(step(kind, keeps_history), expected);
        }
    }
    assert_eq!(step(Kind::HooksMissing, false), Kind::HooksMissing.next_step());
}

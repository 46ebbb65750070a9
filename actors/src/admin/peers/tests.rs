use serde_json::Value;

use super::*;

const WORKER: &str = "the worker at w:80";

fn member(node: &str, state: State, incidents: &[(&str, &[&str])]) -> Member {
    let incident = |(thing, kinds): &(&str, &[&str])| json!({"is_critical": true, "thing": thing, "title": format!("{thing} fails"), "kinds": kinds});
    let member = json!({
        "node": node, "prefix": "", "is_self": false, "state": state, "is_ready": state == State::Alive, "written_ms": 1,
        "silent_ms": 0, "incidents": incidents.iter().map(incident).collect::<Value>(),
    });
    serde_json::from_value(member).unwrap()
}

/// The view of the node with this index.
fn view(nodes: &[Member], own: usize) -> Fleet {
    let mut view =
        Fleet { nodes: nodes.to_vec(), is_settled: true, every_ms: 10_000, ..Fleet::default() };
    view.nodes[own].is_self = true;
    view
}

fn at_ms(now_ms: u64) -> ReportTime {
    ReportTime { now_ms, target: Duration::from_secs(900) }
}

fn titles(report: &FleetReport) -> Vec<&str> {
    report.incidents.iter().map(|it| it.title.as_str()).collect()
}

#[test]
fn a_shared_thing_is_one_entry_with_its_worst_severity_from_any_number_of_nodes() {
    let failing = |n| member(&format!("n{n:02}"), State::Alive, &[(WORKER, &["sinks_late"])]);
    let mut nodes: Vec<_> = (0..50).map(failing).collect();
    nodes.push(member("gone", State::Silent, &[("the disk", &["not_ready"])]));
    let own = [brief(Severity::Warning, WORKER, "Slow", &["sinks_failing:a/b".to_owned()])];
    let [a, b] = [0, 1].map(|at| FleetReport::new(&view(&nodes, at), &own, at_ms(1), &|_| true));
    assert_eq!((titles(&a), a.incidents[0].severity), (vec!["n00: Slow"], Severity::Critical));
    assert_eq!(a.incidents[0].effects[1], "Also on n02, n03, n04 and 45 more nodes.");
    assert_eq!(a.nodes[0].node, "gone");

    let other = FleetReport { id: "other".to_owned(), ..a.clone() };
    let merged = FleetReport::merge([a, other, b]);
    assert_eq!(
        (merged.len(), merged[0].nodes.len(), titles(&merged[0])),
        (2, 51, vec!["n00: Slow"])
    );
    assert_eq!(merged[0].nodes.iter().filter(|it| it.is_self).count(), 2);
}

#[test]
fn many_incidents_of_peers_are_counted_and_hide_none_of_this_node() {
    let failing = |n: u8| member(&n.to_string(), State::Alive, &[(&n.to_string(), &["disk_low"])]);
    let own = [brief(Severity::Warning, "the disk", "Low", &["disk_low".to_owned()])];
    let report =
        FleetReport::new(&view(&Vec::from_iter((0..50).map(failing)), 0), &own, at_ms(1), &|_| {
            true
        });
    assert_eq!(titles(&report)[9..], ["40 more incidents on other nodes", "0: Low"]);
}

#[test]
fn an_incident_of_a_peer_needs_the_scope_of_every_kind() {
    let incidents: [(&str, &[&str]); 3] = [
        ("x", &["sinks_late"]),
        ("y", &["sinks_late", "dead_letters"]),
        ("z", &["of_a_later_release"]),
    ];
    let view = view(&[member("a", State::Alive, &[]), member("b", State::Alive, &incidents)], 0);
    assert_eq!(FleetReport::new(&view, &[], at_ms(1), &|_| true).incidents.len(), 3);
    let report = FleetReport::new(&view, &[], at_ms(1), &|kind| kind.scope() != "queue:read");
    assert_eq!((titles(&report), report.nodes[0].incidents.len()), (vec!["b: x fails"], 1));
}

#[test]
fn a_partial_or_stale_view_states_that_and_a_stale_one_has_no_ready_node() {
    let mut view = view(&[member("a", State::Alive, &[]), member("b", State::Alive, &[])], 0);
    let report = |view: &Fleet, now_ms| FleetReport::new(view, &[], at_ms(now_ms), &|_| true);
    assert!(report(&view, 60_000).unchecked.is_empty());
    let stale = report(&view, 120_001);
    assert!(stale.unchecked.contains("The view of a has not been updated for 2 minutes"));
    assert!(stale.nodes.iter().all(|it| it.state == NodeState::Unknown));
    view.nodes[1].state = State::Unknown;
    assert!(report(&view, 1).unchecked.contains("a has no current status of b"));
    assert_eq!(report(&Fleet::default(), 1).unchecked.len(), 1);
}

#[test]
fn a_silent_node_keeps_its_incidents_only_while_it_writes() {
    let silent =
        Member { silent_ms: 60_000, ..member("b", State::Silent, &[("x", &["store_corrupt"])]) };
    let view = view(&[member("a", State::Alive, &[]), silent], 0);
    let shown = |now_ms| FleetReport::new(&view, &[], at_ms(now_ms), &|_| true).incidents.len();
    assert_eq!([10_000, 60_000].map(shown), [1, 0]);
}

#[test]
fn a_node_that_has_left_is_stopped_for_one_delivery_target_and_then_retired() {
    let row_after = |silent_ms| {
        let left = Member { silent_ms, ..member("b", State::Retired, &[]) };
        NodeReport::new(&left, at_ms(1), &|_| true)
    };

    let rows = [899_999, 900_000].map(row_after);
    assert_eq!(rows.each_ref().map(|row| row.state), [NodeState::Stopped, NodeState::Retired]);
    assert!(rows[1].note.as_ref().unwrap().contains("without access to the bucket"));
}

#[test]
fn a_lost_node_that_all_survivors_report_is_counted_once_in_its_own_row() {
    let nodes = [("a", State::Alive), ("b", State::Alive), ("c", State::Silent)]
        .map(|it| member(it.0, it.1, &[]));
    let merged = FleetReport::merge([(0, Severity::Warning), (1, Severity::Critical)].map(
        |(at, severity)| {
            let own =
                [brief(severity, "the node c", severity.name(), &["peer_silent:c".to_owned()])];
            FleetReport::new(&view(&nodes, at), &own, at_ms(1), &|_| true)
        },
    ));
    assert_eq!(titles(&merged[0]), ["critical"]);
    assert_eq!(Vec::from_iter(merged[0].current().map(|it| &it.0.node)), ["c"]);
}

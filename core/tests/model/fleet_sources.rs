//! The comparison of two nodes' sources through their statuses.

use ankusa_core::model::backup::SigningKeys;
use ankusa_core::model::fleet::ComparedNode::{Own, Peer};
use ankusa_core::model::fleet::{
    MismatchedPart, OwnSources, SettingDigests, SinkOutline, SourceComparison, SourceOutline,
    Status,
};
use ankusa_core::model::source::SourceSpec;
use serde_json::{Value, from_value, json};

use crate::fleet::{GOLDEN, KEY, decode};

/// Returns the outline of a source whose sinks have names.
fn outline(spec: &Value) -> SourceOutline {
    let spec: SourceSpec = from_value(spec.clone()).unwrap();
    let compared = spec.protocol().unwrap().answers.compared;
    let settings = |sink| {
        let mut settings = SettingDigests::new();
        for (key, hash) in compared.hashes(sink) {
            settings.entry(key.to_owned()).or_default().insert(hash);
        }
        settings
    };

    let sinks = spec.sinks.iter().enumerate().map(|(index, sink)| {
        let outline = SinkOutline { is_paused: false, settings: settings(Some(index)) };
        (sink.name().unwrap().to_owned(), outline)
    });
    SourceOutline { is_unreadable: false, settings: settings(None), sinks: sinks.collect() }
}

/// Returns a usual source, with `value` at the JSON pointer.
fn shop_with(pointer: &str, value: Value) -> SourceOutline {
    let worker =
        json!({"type": "http", "name": "worker", "url": "https://a.example/", "secret": "a"});
    let mut spec = json!({"verify": {"type": "stripe", "secret": "old"}, "sinks": [worker]});
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    spec.pointer_mut(parent).unwrap()[key] = value;
    outline(&spec)
}

fn shop() -> SourceOutline {
    shop_with("/tenant", json!("default"))
}

fn node(shop: SourceOutline, keys: &[&str]) -> OwnSources {
    OwnSources::new([("shop".to_owned(), shop)], &SigningKeys::new(keys.iter().copied()))
}

/// Compares as two nodes do: the peer lists the groups that it has found unequal.
fn compare(own: &OwnSources, peer: &OwnSources) -> SourceComparison {
    let unequal = peer.compare(&own.summary(&[]).unwrap()).unwrap().unequal;
    own.compare(&peer.summary(&unequal).unwrap()).unwrap()
}

fn parts(own: SourceOutline, peer: SourceOutline) -> Vec<MismatchedPart> {
    let comparison = compare(&node(own, &[KEY]), &node(peer, &[KEY]));
    assert!(comparison.unlisted.is_empty());
    comparison.mismatches.into_iter().map(|mismatch| mismatch.part).collect()
}

#[test]
fn the_digests_are_those_of_the_golden_status() {
    let golden = decode(GOLDEN.lines().nth(2).unwrap()).unwrap().sources.unwrap();
    let mut shop = outline(&json!({
        "verify": {"type": "github", "secret": ["new", "old"]}, "event_type": "github",
        "dedupe_per_endpoint": true,
        "sinks": [{"type": "log", "name": "audit", "filter": {"json.a": 1}}],
    }));
    shop.sinks.get_mut("audit").unwrap().is_paused = true;

    let wanted = Vec::from_iter(golden.groups.keys().copied());
    assert_eq!(node(shop, &[KEY]).summary(&wanted), Some(golden));
}

#[test]
fn a_setting_that_decides_the_result_of_a_hook_is_named() {
    for (pointer, value, keys) in [
        ("/verify/secret", json!(["new", "newer"]), "verify.secret"),
        ("/verify/type", json!("github"), "verify"),
        ("/dedupe", json!({"header": "x-id"}), "dedupe dedupe_per_endpoint"),
        ("/on_verify_failure", json!("quarantine"), "on_verify_failure"),
        ("/sinks/0/filter", json!({"json.a": 1}), "sinks.worker.filter"),
        ("/sinks/0/ordered", json!(true), "sinks.worker.ordered"),
        ("/sinks/0/delay_ms", json!(4_000), "sinks.worker.delay_ms"),
    ] {
        let expected = keys.split(' ').map(|key| MismatchedPart::Setting { key: key.to_owned() });
        assert_eq!(parts(shop(), shop_with(pointer, value)), Vec::from_iter(expected));
    }
}

#[test]
fn a_rotation_and_the_settings_of_a_host_are_no_mismatch() {
    for (pointer, value) in [
        ("/verify/secret", json!(["new", "old"])),
        ("/verify/tolerance_seconds", json!(600)),
        ("/subpaths", json!(false)),
        ("/sinks/0/url", json!("https://b.example/other")),
        ("/sinks/0/secret", json!("b")),
        ("/sinks/0/headers", json!({"x-node": "b"})),
        ("/sinks/0/timeout_ms", json!(9)),
        ("/sinks/0/delay_ms", json!(0)),
    ] {
        assert_eq!(parts(shop(), shop_with(pointer, value)), [], "{pointer}");
    }
    assert_eq!(
        parts(shop(), SourceOutline { is_unreadable: true, ..SourceOutline::default() }),
        []
    );
}

#[test]
fn a_sink_or_a_pause_of_one_node_is_named_with_that_node() {
    let sink =
        |sink_id: &str, only_on| MismatchedPart::Sink { sink_id: sink_id.to_owned(), only_on };
    let renamed = shop_with("/sinks/0/name", json!("billing"));
    assert_eq!(parts(shop(), renamed), [sink("billing", Peer), sink("worker", Own)]);

    let mut paused = shop();
    paused.sinks.get_mut("worker").unwrap().is_paused = true;
    assert_eq!(
        parts(shop(), paused),
        [MismatchedPart::Pause { sink_id: "worker".to_owned(), only_on: Peer }]
    );
}

#[test]
fn digests_depend_on_the_signing_key_and_are_comparable_during_its_rotation() {
    let before = node(shop(), &["old", "new"]);
    let after = node(shop(), &["new", "old"]);
    assert_eq!(compare(&before, &after), SourceComparison::default());

    let groups = Vec::from_iter(before.summary(&[]).unwrap().groups.into_keys());
    let [with_old, with_new] = [&before, &after].map(|node| node.summary(&groups).unwrap());
    assert_ne!(with_old.groups, with_new.groups);
    let [old_settings, new_settings] =
        [&with_old, &with_new].map(|summary| &summary.listed[&groups[0]]["shop"].settings);
    assert_ne!(old_settings["verify.secret"], new_settings["verify.secret"]);
    assert_eq!(node(shop(), &["other"]).compare(&with_old), None);
}

#[test]
fn one_missing_source_among_thousands_is_named_and_every_status_fits() {
    let keys = SigningKeys::new([KEY]);
    let shop = shop();
    let node = |count| {
        OwnSources::new((0..count).map(|number| (format!("t{number}.shop"), shop.clone())), &keys)
    };
    let all = node(3_000);

    let mismatches = compare(&all, &node(2_999)).mismatches;
    assert_eq!(
        Vec::from_iter(mismatches.iter().map(|mismatch| &mismatch.source_id)),
        ["t2999.shop"]
    );

    // A node without sources names as many as its peer can list, and the peer names all.
    let none = node(0);
    let partial = compare(&none, &all);
    assert!(partial.mismatches.len() > 100 && !partial.unlisted.is_empty());
    assert_eq!(compare(&all, &none).mismatches.len(), 3_000);
    assert!(
        Status { sources: all.summary(&partial.unequal), ..Status::default() }
            .encode(&keys)
            .is_some()
    );
}

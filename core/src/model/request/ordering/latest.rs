//! Finds the hooks that supersede each other at a sink with `latest`.

use super::{LaneRules, OrderBy, hash};
use crate::model::dedupe::query_content;
use crate::model::envelope::Envelope;
use crate::model::subpath::Subpath;

impl LaneRules {
    /// Whether the sink at this position has `latest`.
    pub fn is_latest(&self, sink: usize) -> bool {
        self.options.get(sink).is_some_and(|options| options.latest)
    }

    /// Whether any sink has `latest`.
    pub fn has_latest(&self) -> bool {
        self.options.iter().any(|options| options.latest)
    }

    /// Returns the hook's *series*: a hash that it shares with the hooks that it can supersede. They have the same lane, tenant,
    /// event type and subpath. `None` if the hook lacks a value of its lane, or the sink lacks `latest`. A query
    /// [divides](Self::series_of_query) the series further.
    ///
    /// This applies the current rule, and not the lane of a stored row: an earlier rule may have put several branches in one lane.
    pub fn series(&self, sink: usize, hook: &Envelope, event_type: &str) -> Option<u128> {
        let first = self.of_sink(sink).filter(|_| self.is_latest(sink))?;
        let values = self.values(sink, first, &hook.headers, &hook.body);
        if *first != OrderBy::Source && values.iter().any(Vec::is_empty) {
            return None;
        }

        let lane = self.lane_of_values(&hook.source_id, sink.try_into().ok()?, &values);
        let subpath = Subpath::of_hook(hook).map_or("", Subpath::as_str);
        let texts = [hook.tenant(), subpath, event_type].join("\0");
        Some(hash(&[&lane.to_be_bytes(), texts.as_bytes()]))
    }

    /// Returns the part of `series` that has the hook's query, or `None` if the hook has no query that names an endpoint.
    ///
    /// The provider's id of the webhook does not count: a webhook that is created again still updates the same state.
    pub fn series_of_query(series: u128, hook: &Envelope) -> Option<u128> {
        let query = query_content(hook.query.as_deref()?);
        (!query.is_empty()).then(|| hash(&[&series.to_be_bytes(), &query]))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::model::ids::HookId;
    use crate::model::sink_spec::SinkSpec;

    fn rules(ordered: &Value) -> LaneRules {
        let written = json!({"type": "log", "name": "deploy", "ordered": ordered});
        let sink: SinkSpec = from_value(written.clone()).unwrap();
        assert_eq!(json!(sink), written);
        LaneRules::of(&[sink])
    }

    fn hook(body: &'static str) -> Envelope {
        Envelope::new(HookId::v7(1, 2), "src", body)
    }

    #[test]
    fn a_series_needs_every_value_and_distinguishes_each() {
        let rules = rules(&json!({"by": [{"json": "repo"}, {"json": "ref"}], "latest": true}));
        let series = |body| rules.series(0, &hook(body), "push");

        let main = series(r#"{"repo":1,"ref":23}"#);
        assert_eq!(series(r#"{"ref":23,"repo":1,"after":"b"}"#), main);
        assert_eq!(series("payload=%7B%22repo%22:1,%22ref%22:23%7D"), main);
        assert_eq!([series(r#"{"repo":1}"#), series(r#"{"ref":23}"#)], [None, None]);

        let push = hook(r#"{"repo":1,"ref":23}"#);
        let of_tenant = Envelope { tenant_id: Some("acme".to_owned()), ..push.clone() };
        let to_subpath = Envelope {
            path: "/webhooks/src/staging".to_owned(),
            headers: vec![Subpath::parse("/staging").unwrap().unwrap().header()],
            ..push.clone()
        };
        for other in [
            series(r#"{"repo":12,"ref":3}"#),
            rules.series(0, &push, "delete"),
            rules.series(0, &of_tenant, "push"),
            rules.series(0, &to_subpath, "push"),
        ] {
            assert!(other.is_some() && other != main);
        }
    }

    #[test]
    fn the_hash_of_a_query_is_stable_and_ignores_its_order_and_the_attempt() {
        let series = |query: Option<&str>| {
            let hook = Envelope { query: query.map(str::to_owned), ..hook("") };
            LaneRules::series_of_query(0x23c0_45c0_b7a6_8510_8780_e15d_56b0_1475, &hook)
        };

        // The series' 16 bytes, then `env=live&site=shop`.
        let shop = Some(0x2676_c0e4_d3ec_f1a9_aaec_f80c_ee8c_adf0);
        assert_eq!(series(Some("env=live&site=shop")), shop);
        assert_eq!(series(Some("site=shop&attempt=2&env=live")), shop);
        assert_ne!(series(Some("env=live&site=admin")), shop);
        assert_eq!([None, Some(""), Some("timestamp=1")].map(series), [None; 3]);
    }

    #[test]
    fn adding_latest_keeps_the_lanes() {
        let by = json!({"json": "ref"});
        let plain = rules(&json!({"by": by}));
        let latest = rules(&json!({"by": by, "latest": true}));

        let push = hook(r#"{"ref":"main"}"#);
        assert_eq!(latest.lanes("src", &[], &push.body), plain.lanes("src", &[], &push.body));
        assert_eq!(plain.series(0, &push, ""), None);
    }

    #[test]
    fn the_hashes_are_stable() {
        let list = rules(&json!({"by": [{"json": "a"}, {"json": "b"}]}));
        // printf 'src\1deploy\0%s\0%s' 1 2 | sha256sum
        assert_eq!(
            list.lanes("src", &[], br#"{"a":1,"b":2}"#),
            [Some(0x43bf_11f9_c34b_93df_2d95_e8a6_0cf9_4cce)]
        );

        let whole_source = rules(&json!({"by": "source", "latest": true}));
        // The lane's 16 bytes, then `default\0\0push`.
        assert_eq!(
            whole_source.series(0, &hook(""), "push"),
            Some(0x23c0_45c0_b7a6_8510_8780_e15d_56b0_1475)
        );
    }
}

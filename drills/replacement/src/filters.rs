//! The sources with filters, and their hooks. The sinks of each hook are listed by hand.

use serde_json::{Value, json};

use crate::generate::Rng;
use crate::load::sink;

/// The ordered sink of both sources.
pub(crate) const ORDERED_SINK: &str = "second";

/// The end of a body, and the sinks that get it.
const CASES: [(&str, &[&str]); 6] = [
    (r#""type":"order.paid","sum":10}"#, &["first", ORDERED_SINK]),
    (r#""sum":100}"#, &["first"]),
    (r#""type":"order.sent","sum":9}"#, &[ORDERED_SINK]),
    (r#""type":"user.added","sum":9}"#, &[]),
    (r#""type":null}"#, &[]),
    (r#""type":"order.placed","sum":11}"#, &["first", ORDERED_SINK]),
];

/// The sinks of both sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sinks {
    #[default]
    Original,
    /// The ordered sink comes first, and does not select `order.sent`.
    Narrowed,
    /// Only the ordered sink exists.
    Fewer,
}

pub(crate) fn filtered_sources(url: &str, sinks: Sinks, has_archive: bool) -> Value {
    let (mut first, mut ordered) = (sink(url, "first"), sink(url, ORDERED_SINK));
    first["filter"] = json!({"json.sum": {"gte": 10}});
    ordered["filter"] = json!({"event_type": {"prefix": if sinks == Sinks::Narrowed { "order.p" } else { "order." }}});
    ordered["ordered"] = json!(true);
    let source = |unmatched| {
        let sinks = match sinks {
            Sinks::Original => vec![&first, &ordered],
            Sinks::Narrowed => vec![&ordered, &first],
            Sinks::Fewer => vec![&ordered],
        };
        json!({"trust_url_tenant": true, "event_type": {"json": "type"}, "unmatched": unmatched, "sinks": sinks})
    };
    json!({"archive": source(if has_archive { "archive" } else { "discard" }), "discard": source("discard")})
}

/// A hook for one of these sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Filtered {
    pub(crate) discards: bool,
    case: usize,
    /// The sinks of the node that receives it.
    sinks: Sinks,
}

impl Filtered {
    pub(crate) fn draw(rng: &mut Rng, has_archive: bool, sinks: Sinks) -> Self {
        Self { discards: !has_archive || rng.one_in(3), case: rng.below(CASES.len()), sinks }
    }

    pub(crate) const fn source(self) -> &'static str {
        if self.discards { "discard" } else { "archive" }
    }

    pub(crate) fn body(self, name: &str) -> String {
        format!(r#"{{"name":"{name}",{}"#, CASES[self.case].0)
    }

    pub(crate) fn sinks(self) -> &'static [&'static str] {
        match (self.sinks, CASES[self.case]) {
            (Sinks::Narrowed, (body, _)) if body.contains("order.sent") => &[],
            (Sinks::Fewer, (_, ["first", rest @ ..])) => rest,
            (_, (_, sinks)) => sinks,
        }
    }

    /// The name under which its ack is counted.
    pub(crate) fn result(self) -> &'static str {
        match self.sinks() {
            [] if self.discards => "filtered_discarded",
            [] => "filtered_unmatched",
            _ => "filtered_selected",
        }
    }
}

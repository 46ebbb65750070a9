//! Reports the gaps of a search, an export or a replay: the ranges whose hooks the node no longer has, or never kept.

use serde_json::Value;

use super::super::print_error;
use super::render::{cell, field};

/// Prints one element of a response's `missing`. `prefix` names the node.
pub(super) fn report(prefix: &str, gap: &Value) {
    let [from, to] = ["from", "to"].map(|name| field(name, &gap[name]));
    let from = if gap["from"] == 0 { String::new() } else { format!("from {from} ") };
    print_error(format_args!(
        "{prefix}incomplete: hooks received {from}until {to} may be missing: {}",
        cell(&gap["reason"])
    ));
}

/// Prints a response's `discarding_sources`.
pub(super) fn report_discarding(prefix: &str, sources: &Value) {
    if sources.as_array().is_some_and(|sources| !sources.is_empty()) {
        print_error(format_args!(
            "{prefix}warning: the hooks that these sources discard are not included (unmatched: discard): {}",
            cell(sources)
        ));
    }
}

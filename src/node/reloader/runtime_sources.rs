//! Checks that the runtime sources still work with the `egress` rules and the destinations of a reloaded file.

use ankusa_actors::model::sink_change::{SinkChange, SinkSummary};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::sources::{BuildSource, Source, SourceSet};

use crate::sources::SourceRules;

/// The most sources that a message names.
const NAMED_SOURCES: usize = 10;

/// Returns a description of each way in which `rules` would break the `running` sources.
pub(super) fn broken_by(rules: &SourceRules, running: &SourceSet) -> Vec<String> {
    let mut denied = Vec::new();
    let mut without_destination = Vec::new();
    for stored in running.stored.values() {
        let source = &stored.source;
        let mut spec = stored.spec.clone();
        rules.resolve(&mut spec);

        // A source that already lacks its destination must not block the reload that repairs another.
        match rules.build(&source.id, &spec) {
            Err(why) => denied.push((source.id.as_str(), why)),
            Ok(_) if destination_problem(source).is_some() => {}
            Ok(new) => {
                let problem =
                    destination_problem(&new).or_else(|| effect_on_backlog(&stored.spec, &spec));
                without_destination.extend(problem.map(|why| (&*source.id, why)));
            }
        }
    }

    let mut problems = Vec::new();
    if let [(first, why), others @ ..] = denied.as_slice() {
        problems.push(format!(
            "egress: with these rules, the hooks of the runtime source {first} ({why}) and of {} more get 503",
            others.len()
        ));
    }
    if let [(_, why), ..] = without_destination.as_slice() {
        let named = without_destination.iter().take(NAMED_SOURCES).map(|(id, _)| *id);
        let mut ids = Vec::from_iter(named).join(", ");
        if let more @ 1.. = without_destination.len().saturating_sub(NAMED_SOURCES) {
            ids += &format!(" and {more} more");
        }
        problems.push(format!(
            "destinations: this file stops the deliveries of these runtime sources: {ids} ({why})"
        ));
    }
    problems
}

/// A destination that becomes a log takes over no waiting deliveries.
fn effect_on_backlog(before: &SourceSpec, after: &SourceSpec) -> Option<String> {
    let [before, after] = [before, after].map(SinkSummary::of_source);
    SinkChange::new(&before, &after).possible_effects().pop().map(|effect| effect.text)
}

fn destination_problem(source: &Source) -> Option<String> {
    source.answers.destinations.values().find_map(|used| used.problem.clone())
}

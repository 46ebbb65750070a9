//! Checks that the runtime sources still work with the `egress` rules and the destinations of a reloaded file.

use ankusa_actors::sources::{BuildSource, Source, SourceSet, StoredSource};

use crate::sources::SourceRules;

/// The most sources that a message names.
const NAMED_SOURCES: usize = 10;

/// Returns a description of each way in which `rules` would break the `running` sources.
pub(super) fn broken_by(rules: &SourceRules, running: &SourceSet) -> Vec<String> {
    let mut denied = Vec::new();
    let mut without_destination = Vec::new();
    for stored in running.stored.values() {
        let StoredSource { spec, source, .. } = stored.as_ref();
        let mut spec = spec.clone();
        rules.resolve(&mut spec);

        // A source that already lacks its destination must not block the reload that repairs another.
        match rules.build(&source.id, &spec) {
            Err(why) => denied.push((source.id.as_str(), why)),
            Ok(_) if destination_problem(source).is_some() => {}
            Ok(new) => {
                without_destination.extend(destination_problem(&new).map(|why| (&*source.id, why)));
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
            "destinations: with this file, the deliveries of these runtime sources wait: {ids} ({why})"
        ));
    }
    problems
}

fn destination_problem(source: &Source) -> Option<String> {
    source.answers.destinations.values().find_map(|used| used.problem.clone())
}

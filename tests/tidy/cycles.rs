//! Rules against import cycles in `actors/src`.

use std::collections::{BTreeMap, BTreeSet};

use super::paths::{PathUse, paths};
use super::source::{Failure, Source};

const RULE: &str = "cycles";
const ROOT: &str = "actors/src/";

/// The one permitted import from `dispatch` in `queue`: the type of a released public field.
const EXCEPTION: (&str, &str) =
    ("actors/src/queue/batcher/args.rs", "crate::dispatch::DispatchHandle");

/// A module path below the crate root.
type Module = Vec<String>;

pub(crate) fn queue_does_not_import_dispatch(sources: &[Source]) -> Vec<Failure> {
    let mut failures = Vec::new();
    for source in modules_of(sources, "queue").into_values() {
        for path in paths(source, ROOT) {
            let is_dispatch = path.segment(0) == "crate" && path.segment(1) == "dispatch";
            if is_dispatch && (source.path.as_str(), path.text().as_str()) != EXCEPTION {
                let what = format!("`{}`: queue must not import dispatch", path.text());
                failures.push(source.failure(path.line, RULE, what));
            }
        }
    }
    failures
}

/// Sibling modules of `dispatch`, files or directories, form no cycle. A module may use its parents and its children.
pub(crate) fn dispatch_has_no_import_cycle(sources: &[Source]) -> Vec<Failure> {
    let modules = modules_of(sources, "dispatch");
    let mut edges = BTreeMap::new();
    for (from, source) in &modules {
        for path in paths(source, ROOT) {
            let Some(to) = defining_module(&modules, &path) else { continue };
            if let Some(split) = from.iter().zip(to).position(|(from, to)| from != to) {
                let sibling = |module: &Module| module.get(..=split).unwrap_or_default().join("::");
                edges.entry((sibling(from), sibling(to))).or_insert((*source, path.line));
            }
        }
    }
    let pairs: Vec<_> = edges.keys().collect();
    let cyclic = edges.iter().filter(|((from, to), _)| reaches(&pairs, to, from));
    let failures = cyclic.map(|((from, to), (source, line))| {
        source.failure(*line, RULE, format!("`{from}` imports `{to}`, which depends on it"))
    });
    failures.collect()
}

/// The files of a top-level module, without tests.
fn modules_of<'a>(sources: &'a [Source], top: &str) -> BTreeMap<Module, &'a Source> {
    let shipped = sources.iter().filter(|source| !source.is_test());
    let modules = shipped.filter_map(|source| Some((source.module_below(ROOT)?, source)));
    modules.filter(|(module, _)| module.first().is_some_and(|first| first == top)).collect()
}

/// The module that defines the item that `path` names, following one re-export.
fn defining_module<'a>(
    modules: &'a BTreeMap<Module, &Source>,
    path: &PathUse,
) -> Option<&'a Module> {
    let named = |path: &PathUse| {
        let below = path.segments.get(1..).filter(|_| path.segment(0) == "crate")?;
        modules.iter().rfind(|(module, _)| below.starts_with(module))
    };
    let (module, source) = named(path)?;
    let item = path.segments.get(module.len() + 1);
    let import = paths(source, ROOT).into_iter().find(|import| import.segments.last() == item);
    let reexported = import.and_then(|mut import| {
        if import.segment(0) != "crate" {
            let prefix = ["crate".to_owned()].into_iter().chain(module.iter().cloned());
            import.segments = prefix.chain(import.segments).collect();
        }
        named(&import)
    });
    Some(reexported.map_or(module, |(module, _)| module))
}

fn reaches(edges: &[&(String, String)], start: &str, goal: &str) -> bool {
    let (mut pending, mut seen) = (vec![start], BTreeSet::new());
    while let Some(module) = pending.pop() {
        if seen.insert(module) {
            pending
                .extend(edges.iter().filter(|(from, _)| from == module).map(|(_, to)| to.as_str()));
        }
    }
    seen.contains(goal)
}

#[cfg(test)]
mod tests {
    use super::super::source::file;
    use super::*;

    fn failing_files(rule: fn(&[Source]) -> Vec<Failure>, files: &[(&str, &str)]) -> Vec<String> {
        let sources: Vec<_> =
            files.iter().map(|(path, text)| file(&format!("{ROOT}{path}"), text)).collect();
        rule(&sources).iter().map(|failure| failure.path.replace(ROOT, "")).collect()
    }

    #[test]
    fn only_the_batcher_arguments_may_name_the_dispatch_handle() {
        let check =
            |path, text| failing_files(queue_does_not_import_dispatch, &[(path, text)]).len();
        assert_eq!(check("queue/batcher/args.rs", "use crate::dispatch::DispatchHandle;"), 0);
        assert_eq!(check("queue/batcher/args.rs", "use crate::dispatch::Linger;"), 1);
        assert_eq!(check("queue/syncer.rs", "use crate::dispatch::DispatchHandle;"), 1);
    }

    #[test]
    fn cycles_are_found_across_directories_and_through_re_exports() {
        let check = |last| {
            let files = [
                ("dispatch/mod.rs", "pub use a::x::X; pub struct Own;"),
                ("dispatch/a/x.rs", "use crate::dispatch::b::B;"),
                ("dispatch/a/y.rs", ""),
                ("dispatch/b.rs", last),
            ];
            failing_files(dispatch_has_no_import_cycle, &files)
        };
        assert_eq!(check("use super::Own;"), [""; 0]);
        for import in ["use super::a::x::X;", "use super::a::y::Y;", "use super::X;"] {
            assert_eq!(check(import), ["dispatch/a/x.rs", "dispatch/b.rs"], "{import}");
        }
    }
}

//! Rules against import cycles in `actors/src`.

use std::collections::{BTreeMap, BTreeSet};

use super::paths::{PathUse, paths};
use super::source::{Failure, Source};

const RULE: &str = "cycles";
const ROOT: &str = "actors/src/";

/// The modules of `actors/src`, from the bottom up. Each imports only earlier ones, so there is no cycle.
pub(crate) const ORDER: &[&str] = &[
    "model",
    "ports",
    "canary",
    "sync",
    "supervision",
    "secret_ids",
    "spans",
    "steady",
    "last_error",
    "lifetimes",
    "purpose",
    "bulk",
    "tallies",
    "sources",
    "store",
    "migrate",
    "audit",
    "lifecycle",
    "claim_check",
    "queue",
    "dispatch",
    "direct",
    "edge",
    "backup",
    "archive",
    "survivors",
    "presence",
    "fleet",
    "intake",
    "upkeep",
    "history",
    "replay",
    "catch_up",
    "erase",
    "restore",
    "monitor",
    "settings",
    "health",
    "api",
    "admin",
    "handles",
    "drain",
    "notify",
    "peers",
    "tree",
    "node",
    "rescue",
];

/// A module path below the crate root.
type Module = Vec<String>;

/// To call a higher module, the lower one defines a function type, such as `queue::Subscriber`, and the tree connects them.
pub(crate) fn actors_import_only_lower_modules(sources: &[Source]) -> Vec<Failure> {
    let rank = |module: &str| ORDER.iter().position(|listed| *listed == module);
    let mut failures = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let module = source.module_below(ROOT).unwrap_or_default();
        let Some(top) = module.first() else { continue };
        let Some(own) = rank(top) else {
            let what = format!("`{top}` is missing from ORDER in tests/tidy/cycles.rs");
            failures.push(source.failure(1, RULE, what));
            continue;
        };
        for path in paths(source, ROOT) {
            let (other, text) = (path.segment(1), path.text());
            let is_upward = path.segment(0) == "crate" && rank(other) > Some(own);
            if is_upward {
                let what = format!("`{text}`: `{top}` is below `{other}`, and must not import it");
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
    use super::super::source::{file, told};
    use super::*;

    fn failing_files(rule: fn(&[Source]) -> Vec<Failure>, files: &[(&str, &str)]) -> Vec<String> {
        let sources: Vec<_> =
            files.iter().map(|(path, text)| file(&format!("{ROOT}{path}"), text)).collect();
        rule(&sources).iter().map(|failure| failure.path.replace(ROOT, "")).collect()
    }

    #[test]
    fn a_module_imports_only_itself_and_lower_modules() {
        let text = "use crate::store::StoreHandle;\nuse super::Ledger;\nuse crate::{upkeep::Dlq, SIM};\n\
                    fn f() { super::super::intake::read(); }\n\
                    #[cfg(test)]\nmod tests { use crate::node::Node; }\n";
        let check = |path| actors_import_only_lower_modules(&[file(path, text)]);
        assert_eq!(
            told(&check("actors/src/queue/writer.rs")),
            [
                (3, "`crate::upkeep::Dlq`: `queue` is below `upkeep`, and must not import it"),
                (4, "`crate::intake::read`: `queue` is below `intake`, and must not import it"),
            ]
        );
        for path in ["actors/src/tree/core.rs", "actors/src/queue/tests.rs", "src/queue/a.rs"] {
            assert_eq!(check(path), [], "{path}");
        }
    }

    #[test]
    fn a_module_that_is_not_in_the_order_fails() {
        let check = |path| actors_import_only_lower_modules(&[file(path, "")]);
        for path in ["actors/src/billing/mod.rs", "actors/src/billing.rs"] {
            assert_eq!(
                told(&check(path)),
                [(1, "`billing` is missing from ORDER in tests/tidy/cycles.rs")]
            );
        }
        assert_eq!(check("actors/src/lib.rs"), []);
    }

    #[test]
    fn only_the_batcher_arguments_may_name_the_dispatch_handle() {
        let check =
            |path, text| failing_files(actors_import_only_lower_modules, &[(path, text)]).len();
        assert_eq!(check("queue/batcher.rs", "use crate::dispatch::Linger;"), 1);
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

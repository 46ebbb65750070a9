//! Checks the repository's rules by reading the sources: allowed imports, maximum file and function lengths, the header of
//! every actor, and forbidden words.
//!
//! Uses only `std`, so that `make check` compiles this file alone in seconds. Each failure names the file, the line, the
//! rule and the fix. The rules are functions over a list of files. Each is tested on good and bad snippets, so that none
//! can pass vacuously.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::path::{Path, PathBuf};
use std::{env, fs};

use source::{Failure, Source};

#[path = "tidy/actors.rs"]
mod actors;
#[path = "tidy/cycles.rs"]
mod cycles;
#[path = "tidy/docs.rs"]
mod docs;
#[path = "tidy/homes.rs"]
mod homes;
#[path = "tidy/imports.rs"]
mod imports;
#[path = "tidy/manifests.rs"]
mod manifests;
#[path = "tidy/paths.rs"]
mod paths;
#[path = "tidy/sizes.rs"]
mod sizes;
#[path = "tidy/source.rs"]
mod source;
#[path = "tidy/tasks.rs"]
mod tasks;
#[path = "tidy/types.rs"]
mod types;
#[path = "tidy/words.rs"]
mod words;

type Rule = fn(&[Source]) -> Vec<Failure>;

const RULES: &[Rule] = &[
    imports::model_is_pure,
    imports::rooms_of_actors_keep_to_their_imports,
    imports::supervision_uses_ractor_and_tokio_alone,
    imports::adapters_know_no_other_adapter_and_no_actor,
    imports::front_and_node_use_processes_through_handles,
    imports::drills_see_the_node_from_outside,
    cycles::actors_import_only_lower_modules,
    cycles::dispatch_has_no_import_cycle,
    sizes::files_are_short,
    sizes::functions_fit_a_screen,
    actors::actor_files_say_who_they_are,
    actors::every_select_is_biased,
    tasks::tasks_are_supervised,
    manifests::panics_unwind_and_canaries_stay_behind_features,
    manifests::canaries_are_declared_in_their_own_files,
    words::forbidden_words_and_options_are_absent,
    homes::singleton_rows_are_in_their_table,
    types::decisions_read_types,
    docs::links_resolve,
    docs::pointers_resolve,
    docs::the_index_lists_every_page,
];

#[test]
fn the_tree_keeps_its_rules() {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| ".".to_owned()));
    let sources = tracked_files(&root);
    for landmark in ["Cargo.toml", "actors/src/lib.rs", "src/main.rs"] {
        assert!(
            sources.iter().any(|source| source.path == landmark),
            "{landmark} was not read: wrong folder?"
        );
    }

    let mut failures: Vec<Failure> = RULES.iter().flat_map(|rule| rule(&sources)).collect();
    failures.sort();
    let list: String = failures.iter().map(|failure| format!("\n  {failure}")).collect();
    assert!(failures.is_empty(), "{} failures:{list}\n", failures.len());
}

/// Reads every text file of the checkout, except `.git`, symbolic links and the paths listed in the root `.gitignore`.
fn tracked_files(root: &Path) -> Vec<Source> {
    let ignored: Vec<String> = fs::read_to_string(root.join(".gitignore"))
        .unwrap_or_default()
        .lines()
        .map(|line| line.trim_matches('/').to_owned())
        .filter(|line| !line.is_empty())
        .chain([".git".to_owned()])
        .collect();
    let mut sources = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder)).unwrap() {
            let entry = entry.unwrap();
            let path = folder.join(entry.file_name());
            let name = path.to_string_lossy().replace('\\', "/");
            let kind = entry.file_type().unwrap();
            if ignored.contains(&name) || kind.is_symlink() {
                continue;
            }
            if kind.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "png") {
                // An image has no text to check, but a page can link to it.
                sources.push(Source::new(name, String::new()));
            } else if let Ok(text) = fs::read_to_string(entry.path()) {
                sources.push(Source::new(name, text));
            }
        }
    }
    sources
}

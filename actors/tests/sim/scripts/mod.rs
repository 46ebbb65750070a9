//! Stories: scripts of commands to a complete node on a simulated disk, with their exact expected output.
//!
//! Each story is a file in `stories`. `UPDATE_GOLDENFILES=1` writes the actual output into it; review that before
//! committing. After every block the invariants must hold for both the visible rows and the durable rows.

mod show;
mod stage;
mod teller;

use std::path::{Path, PathBuf};

use teller::Teller;

fn stories() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sim/scripts/stories");
    let entries = std::fs::read_dir(folder).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[test]
fn every_story_goes_as_it_is_told() {
    let stories = stories();
    assert!(stories.len() >= 30, "{} stories", stories.len());
    let only = std::env::var("ANKUSA_STORY").ok();
    let mut broken = Vec::new();
    for path in stories {
        let name = path.file_stem().unwrap().to_str().unwrap();
        if only.as_ref().is_none_or(|only| only == name) {
            eprintln!("{name}");
            assert!(
                std::fs::read_to_string(&path).unwrap().contains("---"),
                "{name} tells nothing"
            );
            if let Err(why) = goldenscript::run(&mut Teller::default(), &path) {
                broken.push(format!("{name}: {why}"));
            }
        }
    }
    assert_eq!(broken, Vec::<String>::new());
}

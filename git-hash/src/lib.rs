//! Finds the commit that a binary is built from.
//!
//! This is a macro because a build script that runs again recompiles its whole package, including the library. A macro
//! makes only the crate that calls it depend on the commit.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use proc_macro::TokenStream;

/// Expands to an `Option<&'static str>`: the variable `ANKUSA_COMMIT` unless it is empty, or else the abbreviated commit of
/// the calling package's checkout. `None` if the package is not the root of a checkout, or git is missing.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let head = git(&root, &["rev-parse", "--short=8", "HEAD"]);
    let branch = git(&root, &["symbolic-ref", "--quiet", "HEAD"]);
    // Cargo recompiles a crate when a file that it includes has changed. Each commit and checkout changes one of these.
    let mut includes = String::new();
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = git(&root, &["rev-parse", "--git-path", name]).map(|path| root.join(path));
        if let Some(path) = path.as_deref().filter(|path| path.is_file()).and_then(Path::to_str) {
            includes.push_str(&format!("const _: &[u8] = include_bytes!({path:?});"));
        }
    }
    let given = r#"option_env!("ANKUSA_COMMIT").filter(|commit| !commit.is_empty())"#;
    format!("{{ {includes} {given}.or({head:?}) }}").parse().unwrap_or_default()
}

/// Returns the output of a git command that succeeds in the checkout at `root`.
fn git(root: &Path, args: &[&str]) -> Option<String> {
    // With the directory named, git does not search above it, where an unpacked archive could find another repository.
    let output =
        Command::new("git").current_dir(root).arg("--git-dir=.git").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

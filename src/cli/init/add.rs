//! `ankusa init --add`: adds sources to an existing configuration.
//!
//! The node may restart at any time, so the file is never invalid: the secrets are created first, and the checked text then
//! replaces the file atomically. After an error, the new secrets are removed again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ankusa_actors::model::sink_spec::SinkKind;

use super::layout::{DIRECTORY_MODE, FILE_MODE, check_nameable, exists};
use super::notify::with_public_address;
use super::replace::{FileAccess, NewPaths, ReplaceableFile};
use super::{MAY_BE_COMMITTED, MUST_STAY_SECRET, provider_steps, row, secrets};
use crate::cli::output::shell_word;
use crate::cli::print_error;
use crate::config::{Config, ConfigError, ConfigText, Environment, TextOrigin};
use crate::host::file_user::other_user;
use crate::sources::provider_block::{
    NameLookup, ProviderSource, SINK_SECRET, file_name, missing_egress, variables, with_file,
};

/// Changes the file at `path`, and returns the instructions.
pub(super) fn run(path: &Path, sources: &[ProviderSource]) -> io::Result<String> {
    let (file, mut text) = open(path)?;
    let (config, earlier_errors) = load(path, &text)?;
    if let Some(ProviderSource { id, .. }) =
        sources.iter().find(|source| config.sources.contains_key(&source.id))
    {
        return Err(io::Error::other(format!(
            "it already has a source {id}; give the new one another id, as in --provider {id}_2=NAME"
        )));
    }
    check_workers(&config, sources)?;

    // Edit the text in memory.
    let mut entries: String = sources.iter().map(ProviderSource::text).collect();
    let secrets = SecretFiles::choose(path, text.as_str(), &entries)?;
    for (variable, secret) in &secrets.by_variable {
        entries = with_file(&entries, variable, secret);
    }
    if let Some(address) = config.http.public_address() {
        entries = with_public_address(&entries, address);
    }
    text.add_sources(&entries).map_err(io::Error::other)?;
    let egress = add_egress(&mut text, &config, sources)?;
    let has_credential = sources.iter().any(ProviderSource::has_credential);
    if has_credential {
        text.replace_comment(MAY_BE_COMMITTED, MUST_STAY_SECRET).map_err(io::Error::other)?;
    }

    // The check reads the secrets, so they come first.
    let owner = other_user(&config.instance_dir().join("store"));
    let owner = owner.unwrap_or(FileAccess::of(&file.opened).owner);
    let new_paths = secrets.create(sources, FileAccess { owner, mode: FILE_MODE })?;

    // Errors that the file already had may only mean that this shell lacks the node's variables.
    let (_, mut errors) = load(path, &text)?;
    errors.retain(|error| !earlier_errors.contains(error));
    if !errors.is_empty() {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        return Err(io::Error::other(format!(
            "the result would be invalid:\n{}",
            errors.join("\n")
        )));
    }

    file.replace(text.as_str())?;
    new_paths.keep();
    if has_credential {
        print_error(format_args!("warning: {MUST_STAY_SECRET}"));
    }
    for error in earlier_errors {
        print_error(format_args!(
            "warning: the file already had an error, unless this shell lacks the node's variables: {error}"
        ));
    }

    let mut report = format!("Changed {}.\n", shell_word(path.display()));
    report.extend(egress.map(|section| row("New section", section)));
    if sources.iter().any(|source| source.worker.is_some()) {
        report += &row("Worker's secret", secrets.file(SINK_SECRET).display());
    }
    for source in sources.iter().filter(|source| source.worker.is_none()) {
        report += &row("No worker", format_args!("the hooks of {} are only logged", source.id));
    }
    report += &provider_steps(&config, sources, |variable| secrets.file(variable));
    Ok(report + &next_steps(path, &config, sources))
}

/// Locks and reads the file at `path`.
pub(super) fn open(path: &Path) -> io::Result<(ReplaceableFile, ConfigText)> {
    let file = ReplaceableFile::open(path).map_err(|error| {
        if error.kind() == ErrorKind::NotFound {
            io::Error::other(
                "it does not exist; name the file with --config, or create one without --add",
            )
        } else {
            error
        }
    })?;
    let text = ConfigText::read(&file.file).map_err(io::Error::other)?;
    Ok((file, text))
}

/// Next to sources that have a worker, one that only logs its hooks is a mistake that would lose them.
fn check_workers(config: &Config, sources: &[ProviderSource]) -> io::Result<()> {
    let mut sinks = config.sources.values().flat_map(|source| &source.sinks);
    if sinks.any(|sink| matches!(sink.kind(), SinkKind::Http(_)))
        && let Some(ProviderSource { id, .. }) =
            sources.iter().find(|source| source.worker.is_none())
    {
        return Err(io::Error::other(format!(
            "it delivers to a worker, but the hooks of {id} would only be logged; add --worker URL"
        )));
    }
    Ok(())
}

fn load(path: &Path, text: &ConfigText) -> io::Result<(Config, Vec<ConfigError>)> {
    Config::with_errors(text.as_str(), TextOrigin::File(path), &Environment::of_the_process())
        .map_err(|errors| io::Error::other(format!("it has errors:\n{errors}")))
}

/// Adds the section `egress` if the workers need it, and returns it.
fn add_egress(
    text: &mut ConfigText,
    config: &Config,
    sources: &[ProviderSource],
) -> io::Result<Option<String>> {
    let workers = sources.iter().flat_map(|source| &source.worker);
    let Some(section) = missing_egress(&config.egress, workers, NameLookup::Resolve) else {
        return Ok(None);
    };

    if config.has_chosen_egress() {
        return Err(io::Error::other(format!(
            "its egress rules do not reach the worker; add these rules, and run the command again: {section}"
        )));
    }
    text.add_section(&section).map_err(io::Error::other)?;
    Ok(Some(section))
}

/// The files for new secrets.
pub(super) struct SecretFiles {
    directory: PathBuf,
    pub(super) by_variable: BTreeMap<String, PathBuf>,
    /// The access of a secret in `directory` that the configuration already names, and that the node can therefore read.
    proven_access: Option<FileAccess>,
}

impl SecretFiles {
    /// Chooses a file for each variable in `entries`. `text` is the configuration at `path`. Creates nothing.
    pub(super) fn choose(path: &Path, text: &str, entries: &str) -> io::Result<Self> {
        let references = text.split("${file:").skip(1).filter_map(|rest| rest.split_once('}'));
        let named: BTreeSet<PathBuf> = references.map(|(file, _)| file.into()).collect();
        let directory = secrets_dir(path, &named)?;
        check_nameable(&directory)?;

        // All sources share the worker's secret, but a new source must not get the secret of another.
        let mut by_variable = BTreeMap::new();
        for variable in variables(entries) {
            let name = file_name(variable);
            let mut file = directory.join(&name);
            let mut number = 1_u32;
            while variable != SINK_SECRET && named.contains(&file) {
                number += 1;
                file = directory.join(format!("{name}-{number}"));
            }
            by_variable.insert(variable.to_owned(), file);
        }

        let mut neighbours = named.iter().filter(|file| file.parent() == Some(&directory));
        let neighbour = neighbours.find_map(|file| file.metadata().ok());
        Ok(Self { directory, by_variable, proven_access: neighbour.as_ref().map(FileAccess::of) })
    }

    pub(super) fn file(&self, variable: &str) -> PathBuf {
        self.by_variable.get(variable).cloned().unwrap_or_default()
    }

    /// Writes a fresh secret to each file that does not exist.
    pub(super) fn create(
        &self,
        sources: &[ProviderSource],
        default: FileAccess,
    ) -> io::Result<NewPaths> {
        let access = self.proven_access.unwrap_or(default);
        let mut new_paths = NewPaths::default();
        if !exists(&self.directory) {
            new_paths.create_dir(&self.directory, FileAccess { mode: DIRECTORY_MODE, ..access })?;
            new_paths.create_file(&self.directory.join(".gitignore"), "*\n", access)?;
        }

        for (variable, file) in &self.by_variable {
            if !exists(file) {
                let secret = secrets::fresh(variable, sources)?;
                new_paths.create_file(file, &format!("{secret}\n"), access)?;
            } else if !file.is_file() {
                return Err(io::Error::other(format!("{} is not a regular file", file.display())));
            } else if variable != SINK_SECRET {
                print_error(format_args!("note: {} exists, and keeps its secret", file.display()));
            }
        }
        Ok(new_paths)
    }
}

/// Returns the directory of `init` that has some of the `named` files, or else the one that `init` would create.
fn secrets_dir(config: &Path, named: &BTreeSet<PathBuf>) -> io::Result<PathBuf> {
    let is_of_init = |directory: &&Path| {
        directory.extension().is_some_and(|end| end.to_string_lossy().starts_with("secrets"))
    };
    let directories: Vec<&Path> =
        named.iter().filter_map(|file| file.parent()).filter(is_of_init).collect();
    if let Some(directory) = directories.iter().find(|directory| directory.is_dir()) {
        return Ok(directory.to_path_buf());
    }

    // The node sees other paths than this process, so it would not find new files either.
    if let Some(missing) = directories.first() {
        return Err(io::Error::other(format!(
            "its secrets are in {}, which this user cannot find; run the command where the node runs, such as in its container",
            missing.display()
        )));
    }
    Ok(std::path::absolute(config)?.with_extension("secrets"))
}

fn next_steps(path: &Path, config: &Config, sources: &[ProviderSource]) -> String {
    let path = shell_word(path.display());
    let mut text =
        "Reload before you give a provider its URL. Until then, its hooks get 404.\n".to_owned();
    if config.intake.peers {
        text += "Copy the file and the new secrets to each peer, and reload it too.\n";
    }
    if config.backup.enabled {
        text += "Renew your copy of the file and its secrets off this host.\n";
    }

    let _ = writeln!(text, "\nNext:\n  ankusa check-config --production --config {path}");
    let _ = writeln!(text, "  ankusa ctl reload --config {path}");
    if let Some(source) = sources.iter().find(|source| source.can_be_tested()) {
        let _ = writeln!(text, "  ankusa send {} --config {path}", source.id);
    }
    text
}

//! `ankusa init --add --store`: adds an object store to an existing configuration.
//!
//! The node's next start depends on that store, so the command first does what the node will do, with the node's variables and
//! file access. Replacing the file is the last step. After an error, the new keys and any new directory are removed again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};

use ankusa_actors::model::claim;
use ankusa_actors::ports::BlobScope;

use super::add::{SecretFiles, open};
use super::layout::{DIRECTORY_MODE, FILE_MODE, check_nameable, exists};
use super::replace::{FileAccess, NewPaths};
use super::row;
use super::secrets::KEK;
use super::service::{NodeUser, NodeVariables, as_node};
use super::store::{LOCAL_COMMENT, StoreArg};
use super::store_test::{self, UnusableStore, UsableStore};
use crate::cli::check_config::{file_access, sandbox};
use crate::cli::output::shell_word;
use crate::cli::{old_versions, print_error, run_to_completion};
use crate::config::sections::backup::on_store_disk;
use crate::config::{
    Config, ConfigText, Environment, MergedKeys, Needs, Role, SourceStoreType, TextOrigin, WalType,
};
use crate::host::file_user::remove_empty_directories;
use crate::sources::provider_block::with_file;
use crate::sources::recommended;

const BACKUP_KEY: &str = "BACKUP_KEY";

/// The keys without which the store would not be used. They replace the file's own values, and no variable may override them.
const REQUIRED: [&str; 11] = [
    "storage.type",
    "storage.key_prefix",
    "storage.local",
    "storage.s3",
    "storage.gcs",
    "storage.azure",
    "storage.oci",
    "wal.type",
    "intake.type",
    "backup.enabled",
    "backup.store",
];

const BACKUPS_ONLY: &str = "the bucket has no conditional writes, so it gets only the backups. The archive stays on this host, and \
    there is no intake log: a lost host loses the archive, and the hooks since the last backup";

/// Changes the file at `path`, and returns the instructions. `env_file` is the value of `--env-file`.
pub(super) fn run(path: &Path, store: &StoreArg, env_file: Option<&Path>) -> io::Result<String> {
    // This may execute the program again, so it must precede all work.
    let variables = NodeVariables::apply(path, env_file)?;

    // The user will restart the node, so an error that the file already has is a reason to stop too.
    let (file, text) = open(path)?;
    if text.as_str().trim().is_empty() {
        return Err(io::Error::other("it is empty; remove it, and create one without --add"));
    }
    let before = load(path, &text, "it has errors", &variables)?;
    check_can_be_added(&before)?;

    // The checks read the keys and write to the directory, so these come first.
    let user = NodeUser::of(&before);
    let owner = user.as_ref().map_or(FileAccess::of(&file.opened).owner, |user| user.owner);
    let access = FileAccess { owner, mode: FILE_MODE };
    let (keys, mut new_paths) = create_keys(path, &text, &before, access)?;
    let new_directory = create_directory(store, &mut new_paths, access)?;

    let addition = StoreAddition { path, text, before, store, keys, variables };
    let changed = as_node(user.as_ref(), || addition.tested());
    // A local store keeps the directories of the test's objects.
    new_directory.into_iter().for_each(remove_empty_directories);
    let changed = changed?;

    file.replace(changed.text.as_str())?;
    new_paths.keep();
    for warning in addition.warnings(&changed) {
        print_error(format_args!("warning: {warning}"));
    }
    Ok(addition.summary(&changed) + &addition.next_steps(&changed.config))
}

fn load(
    path: &Path,
    text: &ConfigText,
    problem: &str,
    variables: &NodeVariables,
) -> io::Result<Config> {
    let loaded = Config::checked(
        Needs::All,
        text.as_str(),
        TextOrigin::File(path),
        &Environment::of_the_process(),
    );
    loaded.map(|(config, _warnings)| config).map_err(|errors| {
        let mut message = format!("{problem}:\n{errors}");
        if text.as_str().split("${").skip(1).any(|reference| !reference.starts_with("file:")) {
            let _ = write!(message, "\n{}", variables.explanation());
        }
        io::Error::other(message)
    })
}

fn check_can_be_added(config: &Config) -> io::Result<()> {
    let stores = config.object_stores();
    for named in stores.iter().filter(|named| named.scope != BlobScope::Claims) {
        if let Some(place) = named.store.place() {
            return Err(io::Error::other(format!(
                "{} already names {place}; to change that, see docs/operate/storage.md#move-the-archive",
                named.key
            )));
        }
    }

    let has_local_claims = config
        .local_root()
        .join(claim::PREFIX)
        .read_dir()
        .is_ok_and(|mut all| all.next().is_some());
    let problem = if !config.has_store() || config.wal.kind == WalType::None {
        "this node queues no hooks, so it has nothing to back up".to_owned()
    } else if config.wal.kind == WalType::Dual {
        "it already has an intake log; set storage by hand, as in docs/operate/storage.md"
            .to_owned()
    } else if has_local_claims
        && stores.iter().any(|named| named.scope == BlobScope::Claims && named.key == "storage")
    {
        "the claims in the data directory could no longer be read; to keep them there, first add `claim_check: {store: {type: local}}`".to_owned()
    } else if let Some((name, key)) = Environment::of_the_process().override_within(&REQUIRED) {
        format!(
            "the variable {name} would override the new {key}; remove it from the node's variables"
        )
    } else {
        return Ok(());
    };
    Err(io::Error::other(problem))
}

/// Creates the keys that the configuration lacks, and returns their files by variable.
fn create_keys(
    path: &Path,
    text: &ConfigText,
    config: &Config,
    access: FileAccess,
) -> io::Result<(BTreeMap<String, PathBuf>, NewPaths)> {
    // Every node that shares sources in Redis would need the key first.
    let needs_kek = config.secrets.kek.is_none()
        && config.secrets.kek_provider.is_none()
        && config.source_store.kind != SourceStoreType::Redis;
    let wanted = [(BACKUP_KEY, config.backup.signing_key.is_none()), (KEK, needs_kek)];
    let missing = wanted.into_iter().filter(|(_, is_missing)| *is_missing);
    let references: String =
        missing.map(|(variable, _)| format!("\"${{{variable}}}\"\n")).collect();
    if references.is_empty() {
        return Ok(Default::default());
    }

    let secrets = SecretFiles::choose(path, text.as_str(), &references)?;
    let new_paths = secrets.create(&[], access)?;
    Ok((secrets.by_variable, new_paths))
}

/// Creates the directory of a local store, unless it exists. A missing parent suggests that its volume is not mounted.
fn create_directory<'a>(
    store: &'a StoreArg,
    new_paths: &mut NewPaths,
    access: FileAccess,
) -> io::Result<Option<&'a Path>> {
    let Some(directory) = store.directory.as_deref() else { return Ok(None) };
    check_nameable(directory)?;
    if exists(directory) {
        return Ok(None);
    }
    new_paths.create_dir(directory, FileAccess { mode: DIRECTORY_MODE, ..access })?;
    new_paths.create_file(&directory.join(".gitignore"), "*\n", access)?;
    Ok(Some(directory))
}

/// A configuration, and the object store that it is to get.
struct StoreAddition<'a> {
    path: &'a Path,
    text: ConfigText,
    before: Config,
    store: &'a StoreArg,
    /// The files of the new keys, by variable.
    keys: BTreeMap<String, PathBuf>,
    variables: NodeVariables,
}

/// The valid result of an edit.
struct ChangedFile {
    text: ConfigText,
    config: Config,
    keys: MergedKeys,
    warnings: Vec<String>,
}

impl StoreAddition<'_> {
    /// Tests the store, and returns the file that suits it.
    fn tested(&self) -> io::Result<ChangedFile> {
        let complete = self.edited(&self.store.settings())?;
        if self.store.directory.is_some()
            && let Some(problem) = sandbox::problem(&complete.config, self.path)
        {
            return Err(io::Error::other(problem));
        }

        let UsableStore { has_conditional_writes, mut warnings } = self.test(&complete.config)?;
        if has_conditional_writes {
            return Ok(ChangedFile { warnings, ..complete });
        }

        warnings.push(BACKUPS_ONLY.to_owned());
        Ok(ChangedFile { warnings, ..self.edited(&self.store.backup_settings())? })
    }

    fn edited(&self, settings: &str) -> io::Result<ChangedFile> {
        // The comment of `init` marks the place of `storage`, and becomes that of the settings.
        let mut text = self.text.clone();
        let comment = settings.split_once("\nstorage:").map_or("", |(comment, _)| comment);
        let replaced = if text.has_section("storage") {
            text.replace_comment(LOCAL_COMMENT, comment)
        } else {
            text.replace_with_section(LOCAL_COMMENT, &format!("{comment}\nstorage: {{}}"))
        };
        replaced.map_err(io::Error::other)?;

        let mut settings = settings.to_owned();
        if !self.keys.contains_key(KEK) {
            settings = recommended::without_section(&settings, "secrets");
        }
        for (variable, file) in &self.keys {
            settings = with_file(&settings, variable, file);
        }
        let keys = text.merge(&settings, &REQUIRED).map_err(io::Error::other)?;
        let config =
            load(self.path, &text, "the node could not start with the result", &self.variables)?;
        Ok(ChangedFile { text, config, keys, warnings: Vec::new() })
    }

    fn test(&self, config: &Config) -> io::Result<UsableStore> {
        let store = &config.storage.store;
        let shown = store.shown(&config.local_root());
        let credentials = store.credentials(&Environment::of_the_process().of_stores());
        let source = credentials.map(|report| format!(" (credentials: {})", report.source));
        print_error(format_args!("note: testing {shown}{}", source.as_deref().unwrap_or_default()));

        run_to_completion(store_test::test(config))?.map_err(|unusable| {
            io::Error::other(match unusable {
                UnusableStore::NameInUse(key) => format!(
                    "the name is in use: {shown} already has {key}.\n\
                     If another node wrote it, end the URL with another name, such as /node-b. To replace that node instead, see \
                     docs/operate/lost-host.md\n\
                     If this node wrote it, put back the configuration that had this store, and restart. Without that file, see \
                     docs/reference/command-line.md#add-an-object-store"
                ),
                UnusableStore::Failed(report) => {
                    let mut lines = vec![format!("{shown} failed the test:"), report];
                    lines.extend(self.store.endpoint_hint());
                    lines.extend(file_access::of_backups(config));
                    lines.extend(source.map(|_| self.variables.explanation()));
                    lines.join("\n")
                }
            })
        })
    }

    /// Returns the warnings that the change causes.
    fn warnings(&self, changed: &ChangedFile) -> Vec<String> {
        let config = &changed.config;
        let mut warnings = config.warnings();
        warnings.extend(config.store_warnings(&Environment::of_the_process()));
        warnings.extend(file_access::of_backups(config));
        if self.store.directory.is_some() {
            warnings.extend(on_store_disk(config));
        }

        warnings.extend(old_versions::of_defaults(config));
        warnings.extend(changed.warnings.iter().cloned());

        let mut known = BTreeSet::from_iter(self.before.warnings());
        warnings.retain(|warning| known.insert(warning.clone()));
        warnings
    }

    fn summary(&self, changed: &ChangedFile) -> String {
        let ChangedFile { config, keys, .. } = changed;
        let mut text = format!("Changed {}.\n", shell_word(self.path.display()));
        let store = config.backup.store.as_ref().unwrap_or(&config.storage.store);
        text += &row("Object store", store.shown(&config.local_root()));
        text.extend(config.intake.node_id.iter().map(|name| row("Node's name", name)));
        for (name, variable) in [("Backup key", BACKUP_KEY), ("Secrets' key", KEK)] {
            text.extend(self.keys.get(variable).map(|file| row(name, file.display())));
        }

        // Every file with a local archive loses its storage.type.
        let replaced: Vec<&str> =
            keys.replaced.iter().map(String::as_str).filter(|key| *key != "storage.type").collect();
        if !replaced.is_empty() {
            text += &row("Replaced", replaced.join(", "));
        }
        if !keys.kept.is_empty() {
            text += &row("Kept your", keys.kept.join(", "));
        }
        text
    }

    fn next_steps(&self, config: &Config) -> String {
        let path = shell_word(self.path.display());
        let mut text =
            "\nNext:\n  Restart the node. A reload does not apply this change.\n".to_owned();
        if self.variables.is_of_service {
            text += "    systemctl restart ankusa\n";
        } else if self.variables.file.is_none() && self.store.directory.is_none() {
            text += "  The test used the credentials of this shell, so give the node the same.\n";
        }

        // The node moves its archive only to a bucket.
        match &self.store.directory {
            _ if config.backup.store.is_some() || !self.before.has_role(Role::Storage) => {}
            None => {
                text += "  The node then moves its archive to the bucket. `ankusa ctl status` shows the progress.\n";
            }
            Some(directory) => {
                let prefix = &config.storage.key_prefix;
                let from = shell_word(config.local_root().join(prefix).join("archive").display());
                let to = shell_word(directory.join(prefix).display());
                let _ = writeln!(
                    text,
                    "  If the node has archived hooks, copy them. Until then, it reports them as missing."
                );
                let _ = writeln!(
                    text,
                    "    cp -an {from} {to}\n    ankusa ctl archive reconcile --config {path}"
                );
            }
        }

        let variables = self.variables.as_option();
        let _ = writeln!(
            text,
            "  Test a restore.\n    ankusa backup rehearse --config {path}{variables}"
        );
        text + "  Renew your copy of the file, its secrets and the node's variables off this host. A new host needs them.\n"
    }
}

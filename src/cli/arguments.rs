//! Arguments that several commands share.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ankusa_actors::ports::BlobScope;
use ankusa_actors::secret_ids;
use clap::error::{ContextKind, ContextValue};
use clap::{Args, Command};

use super::node_user::{self, Opens};
use super::{env_file, print_error};
use crate::config::{
    Config, ConfigError, ConfigErrors, DEFAULT_PATH, EXIT_CONFIG, Environment, Needs,
};

/// The file that `ankusa init` writes.
const LOCAL_PATH: &str = "./ankusa.yml";

/// The location of the configuration file.
#[derive(Debug, Args)]
pub(super) struct ConfigFile {
    /// The configuration file. Default: /etc/ankusa/ankusa.yml or, if that does not exist, ./ankusa.yml
    #[arg(long = "config", env = "ANKUSA_CONFIG", hide_env_values = true, global = true)]
    #[arg(value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
}

impl ConfigFile {
    pub(super) fn path(&self) -> &Path {
        if let Some(named) = &self.config {
            named
        } else if self.lacks_default() && Path::new(LOCAL_PATH).exists() {
            Path::new(LOCAL_PATH)
        } else {
            Path::new(DEFAULT_PATH)
        }
    }

    /// Whether no file is named, and the default one does not exist.
    pub(super) fn lacks_default(&self) -> bool {
        self.config.is_none() && is_default_missing()
    }

    /// Loads the configuration. On failure, prints every error and returns the exit code.
    pub(super) fn load(&self) -> Result<Config, ExitCode> {
        Config::load(self.path(), &Environment::of_the_process()).map_err(invalid)
    }

    /// Like [`Self::load`]. Also returns the warnings about how the file and the environment are written.
    pub(super) fn load_with_warnings(&self) -> Result<(Config, Vec<String>), ExitCode> {
        Config::load_with_warnings(self.path(), &Environment::of_the_process()).map_err(invalid)
    }

    /// Like [`Self::load_with_warnings`], only to check the file. See [`Needs::AllThatExists`].
    pub(super) fn load_without_secrets(&self) -> Result<(Config, Vec<String>), ExitCode> {
        Config::load_for(Needs::AllThatExists, self.path(), &Environment::of_the_process())
            .map_err(invalid)
    }

    /// Like [`Self::load`], for an offline command. It works without the secrets that the command does not use. The
    /// node may have overrides that this process lacks, so it prints the locations that the command will use. Root
    /// then creates files [as the node's user](node_user), so no thread may have been started.
    pub(super) fn load_for(&self, needs: Needs) -> Result<Config, ExitCode> {
        self.load_to_write(needs, Opens::Nothing)
    }

    /// Like [`Self::load_for`], for a command that may write to a store.
    pub(super) fn load_to_write(&self, needs: Needs, opens: Opens) -> Result<Config, ExitCode> {
        let loaded = Config::load_for(needs, self.path(), &Environment::of_the_process());
        let (config, _) = loaded.map_err(|errors| {
            let lacks_variable = errors.unset_variables().next().is_some();
            let code = invalid(errors);
            if lacks_variable {
                print_error("note: --env-file FILE reads the node's variables from a file");
            }
            code
        })?;

        // Without the node's variables, this command could work on another store than the node does.
        if let Some(warning) = env_file::unapplied_warning(self.path()) {
            print_error(format_args!("warning: {warning}"));
        } else if let Some(unset) =
            config.unexpanded.iter().find(|error| matches!(error, ConfigError::Unset { .. }))
        {
            print_error(format_args!(
                "warning: {unset}. This command does not need it, but the node's other variables may change the \
                 locations below: pass them with --env-file FILE"
            ));
        }
        print_locations(&config, needs);

        node_user::switch_for(&config, needs, opens);
        Ok(config)
    }

    /// Like [`Self::load_for`], for a command that opens the intake log.
    pub(super) fn load_for_log(&self) -> Result<Config, ExitCode> {
        // The secrets that are needed depend on the type of the log, which only the file shows.
        let loaded = Config::load_for(Needs::Intake, self.path(), &Environment::of_the_process());
        let is_bucket = loaded.is_ok_and(|(config, _)| config.bucket_log().is_some());
        self.load_for(if is_bucket { Needs::BucketLog } else { Needs::Intake })
    }

    /// Loads only the keys that locate the node, which needs none of its secrets. Fails like [`Self::load`].
    pub(super) fn locate(&self) -> Result<Config, ExitCode> {
        Config::locate(self.path(), &Environment::of_the_process()).map_err(invalid)
    }
}

fn is_default_missing() -> bool {
    matches!(Path::new(DEFAULT_PATH).try_exists(), Ok(false))
}

/// Prints the node's store, and the object stores and the intake log that `needs` covers, to standard error.
pub(super) fn print_locations(config: &Config, needs: Needs) {
    let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
    if config.has_store() {
        let store = absolute(config.instance_dir().join("store"));
        print_error(format_args!("note: node's store: {}", store.display()));
    }

    let root = absolute(config.local_root());
    let uses_only_backups = matches!(needs, Needs::Backups | Needs::BucketLog);
    for named in config.object_stores() {
        if !needs.covers(&named.key) || (uses_only_backups && named.scope != BlobScope::Backup) {
            continue;
        }
        let shown = named.store.shown(&root);
        let prefix = if named.scope == BlobScope::Claims {
            "where claims use no key prefix".to_owned()
        } else {
            format!("key prefix {:?}", named.prefix)
        };
        print_error(format_args!("note: {}: {shown}, {prefix}", named.name));
    }

    if let Some(settings) = config.intake_settings()
        && needs.covers("intake")
    {
        let log = match config.bucket_log() {
            Some(bucket) => format!("{}intake/ in the backup store", bucket.key_prefix),
            None => format!("topic {}", config.intake.topic()),
        };
        print_error(format_args!("note: intake log: {log}, node id {}", settings.node_id));
    }
}

/// Prints the errors, with advice for those that a new installation meets, and returns the exit code.
pub(super) fn invalid(errors: ConfigErrors) -> ExitCode {
    let text = errors.to_string();
    print_error(secret_ids::hide(&text));

    if text.starts_with(DEFAULT_PATH) && is_default_missing() {
        print_error(format_args!(
            "note: for a new node, run `ankusa init --config {DEFAULT_PATH}`, or copy the package's sample from \
             /usr/share/ankusa/ankusa.yml. For an existing node, put its file there or name it with --config"
        ));
    }

    if let Some((_, name)) = errors.unset_variables().find(|(key, _)| *key == "intake.node_id") {
        print_error(format_args!(
            "note: each node needs its own name, such as {name}=node-a. The packaged service reads that line from \
             /etc/ankusa/environment, and a command reads that file with --env-file"
        ));
    }
    ExitCode::from(EXIT_CONFIG)
}

/// Returns an error that names the intended command, if the unknown one exists with `ctl` added or removed.
pub(super) fn correction(root: &Command, args: &[String], error: &clap::Error) -> Option<String> {
    let ContextValue::String(unknown) = error.get(ContextKind::InvalidSubcommand)? else {
        return None;
    };

    // Collect the names of the commands up to the unknown one, without the options between them.
    let mut words = Vec::new();
    let mut command = root;
    for word in args.iter().take_while(|word| *word != unknown) {
        if let Some(found) = command.find_subcommand(word) {
            words.push(word.as_str());
            command = found;
        }
    }
    words.push(unknown);

    let other = match words.strip_prefix(&["ctl"]) {
        Some(without_ctl) => without_ctl.to_vec(),
        None => [&["ctl"], &words[..]].concat(),
    };
    // Suggest only a command that exists.
    other.iter().try_fold(root, |command, word| command.find_subcommand(word))?;
    Some(format!(
        "error: `ankusa {}` is not a command; write `ankusa {}`",
        words.join(" "),
        other.join(" ")
    ))
}

/// Moves the options that precede the command behind it, so that `ankusa --config FILE ctl status` works too.
pub(super) fn command_first(mut args: Vec<String>) -> Vec<String> {
    // Count the words before the command. Each option except `--json` is assumed to have a value.
    let mut leading = 0;
    while let Some(arg) = args.get(leading) {
        match arg.as_str() {
            "--help" | "--version" | "--" => break,
            "--json" => leading += 1,
            option if option.starts_with("--") => {
                leading += if option.contains('=') { 1 } else { 2 };
            }
            _command => break,
        }
    }

    if let Some(up_to_command) = args.get_mut(..=leading) {
        up_to_command.rotate_right(1);
    }
    args
}

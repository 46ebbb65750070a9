//! `ankusa init`: writes a configuration with the recommended settings and fresh secrets, or adds a source or an object
//! store to one.

mod add;
mod add_store;
mod layout;
mod notify;
mod peers;
mod providers;
mod replace;
mod secrets;
mod service;
mod store;
mod store_test;

use std::collections::BTreeSet;
use std::fmt::{Display, Write};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ankusa_actors::model::egress::EgressConfig;
use clap::{ArgGroup, Args};

use super::output::shell_word;
use super::{EXIT_USAGE, print_error, print_result};
use crate::config::sections::backup::on_store_disk;
use crate::config::{Config, Environment, urls};
use crate::sources::provider_block::{
    self, NameLookup, PrintedSources, ProviderSource, SINK_SECRET, missing_egress, quoted,
    with_file,
};
use crate::sources::{as_provider, recommended};
use layout::FileLayout;
use notify::{NotifyArgs, NotifyUrls};
use providers::{ProviderArg, ProviderParser, WorkerArg};
use store::{LOCAL_COMMENT, StoreArg};

const TEMPLATE: &str = include_str!("init/node.yml");

/// The two versions of a sentence in the first line. `--add` finds the first in the files of earlier releases too.
const MAY_BE_COMMITTED: &str = "Its secrets are in the files that it names, so you can commit it.";
const MUST_STAY_SECRET: &str = "Do not commit or share this file: it can contain a secret, such as a source's random id or a token in a worker's URL.";

/// For a data directory whose path leaves no room for the name of the control socket.
const SHORT_SOCKET: &str = "\
# The default path, under data_dir, is too long for a Unix socket. Replace this with a short absolute path.
control: {socket: ./ankusa.sock}
";

const HTTP: &str = "\
# Providers post to /webhooks/ID, through an HTTPS proxy on this host. For a proxy elsewhere, use the ip 0.0.0.0.
http: {ip: 127.0.0.1, port: 4000, trusted_proxies: [127.0.0.1]}
";

const EGRESS_HINT: &str = "\
# A sink needs HTTPS and a public address. To deliver to a worker on this host, uncomment this line and the sink worker.
#egress: {allow_http: true, allow: [127.0.0.1]}

";

const EXISTING_WORKER: &str = "
If a provider and your worker already share a secret, write that secret into the source's file below, before the start.
The worker then stays unchanged, except as noted. Only a worker that verifies the node's own signature needs worker-secret.
";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("addition").args(["provider", "store"]).multiple(true)))]
pub(super) struct InitArgs {
    /// A provider. Case and hyphens are ignored. For a provider that is not listed, start from hmac, bearer, basic or none. ID
    /// is the id of its source, by default NAME. Can be repeated. Default: a Standard Webhooks source with the id demo
    #[arg(long, value_name = "[ID=]NAME", value_delimiter = ',', value_parser = ProviderParser)]
    provider: Vec<ProviderArg>,
    /// Deliver every hook to the worker at this URL: add the sink `worker` to each source, and the egress rule that the URL
    /// needs. ID=URL gives one source its own worker, and can be repeated. Default: write hooks to the log
    #[arg(long, value_name = "[ID=]URL", value_parser = WorkerArg::parse)]
    worker: Vec<WorkerArg>,
    /// Keep signed backups for seven days, the intake log and the archive here, so that a lost host can be replaced:
    /// s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, `https://ACCOUNT.blob.core.windows.net/CONTAINER/PREFIX`,
    /// oci://BUCKET@NAMESPACE/PREFIX?region=REGION, or a directory on another volume, whose parent must exist. A query can set
    /// auth, endpoint, path_style and region. The last part of PREFIX is also intake.node_id, which is otherwise node-a.
    /// Default: only an archive, in the data directory
    #[arg(long, value_name = "URL", value_parser = StoreArg::parse)]
    store: Option<StoreArg>,
    /// Write one file for several nodes behind a load balancer, which deliver the hooks of a lost node. Each node reads its
    /// name from the variable NODE, and uses PREFIX/NAME in the store
    #[arg(long, requires = "store")]
    peers: bool,
    #[command(flatten)]
    notify: NotifyArgs,
    /// Add the source of --provider, or the object store of --store, to the existing file, and create its secrets. The file
    /// keeps its comments, other keys, mode and owner. The object store is tested first, with only the variables of --env-file, or of
    /// the file `environment` next to the configuration, if there is one
    #[arg(long, requires = "addition")]
    #[arg(conflicts_with_all = ["peers", "data_dir", "notify", "heartbeat", "public_url", "print"])]
    add: bool,
    /// Only print the provider's source, indented for the section `sources` of an existing file. Its secrets are files if
    /// that file has a directory for them, and otherwise variables
    #[arg(long, requires = "provider", conflicts_with_all = ["store", "peers", "data_dir"])]
    print: bool,
    /// The file to create, or to change with --add
    #[arg(long, env = "ANKUSA_CONFIG", hide_env_values = true, value_name = "FILE")]
    #[arg(default_value = "ankusa.yml")]
    config: PathBuf,
    /// The directory of the store. Default: ANKUSA_DATA_DIR, else /var/lib/ankusa for a file under /etc, else data next to ankusa.yml, or NAME.data next to NAME.yml
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// `env_file` is the value of `--env-file`.
pub(super) fn run(args: &InitArgs, env_file: Option<&Path>) -> ExitCode {
    if args.add && args.store.is_some() && !(args.provider.is_empty() && args.worker.is_empty()) {
        print_error("error: --add takes either --store, or --provider and --worker; run it twice");
        return ExitCode::from(EXIT_USAGE);
    }

    let checked = providers::check(&args.provider, &args.worker);
    let notify = match checked.and_then(|()| args.notify.check(args.peers)) {
        Ok(notify) => notify,
        Err(error) => {
            print_error(format_args!("error: {error}"));
            return ExitCode::from(EXIT_USAGE);
        }
    };

    let done = providers::sources(&args.provider, &args.worker).and_then(|sources| {
        if args.print {
            Ok(print_sources(args, &sources))
        } else if let Some(store) = args.store.as_ref().filter(|_| args.add) {
            add_store::run(&args.config, store, env_file)
        } else if args.add {
            add::run(&args.config, &sources)
        } else {
            write(args, &sources, &notify)
        }
    });
    let error = match done {
        Ok(text) => return print_result(&text),
        Err(error) => error,
    };

    let path = args.config.display();
    if args.add {
        print_error(format_args!("{path} was not changed: {error}"));
    } else if error.kind() == io::ErrorKind::AlreadyExists {
        print_error(format_args!(
            "{path} exists and was not changed; name a new file with --config, or add to it with --add --provider NAME or --add --store URL"
        ));
    } else {
        print_error(format_args!("cannot write {path}: {error}"));
    }
    ExitCode::FAILURE
}

/// Returns the name of a variable's file. If the new file's `sources` are only one, the name leaves out the provider.
fn file_name(variable: &str, sources: &[ProviderSource]) -> String {
    if let [only] = sources {
        if only.variables().first() == Some(&variable) {
            return "provider-secret".to_owned();
        }
        if variable.ends_with("_VERIFY_TOKEN") {
            return "verify-token".to_owned();
        }
    }
    provider_block::file_name(variable)
}

/// Returns the sources, and prints what they need to standard error. Their secrets are files if those of the configuration are.
fn print_sources(args: &InitArgs, sources: &[ProviderSource]) -> String {
    let secrets_dir = args.config.with_extension("secrets").canonicalize().ok();
    let printed = PrintedSources::new(sources, secrets_dir.as_deref());
    for note in &printed.notes {
        print_error(format_args!("note: {note}"));
    }
    printed.text
}

/// Creates the files, and returns the instructions.
fn write(args: &InitArgs, sources: &[ProviderSource], notify: &NotifyUrls) -> io::Result<String> {
    // Choose the paths. The variable would override any other directory at the start.
    let of_variable = std::env::var_os("ANKUSA_DATA_DIR").filter(|value| !value.is_empty());
    let of_variable = of_variable.map(std::path::absolute).transpose()?;
    let data_dir = args.data_dir.as_deref().or(of_variable.as_deref());
    let store_dir = args.store.as_ref().and_then(|store| store.directory.clone());
    let mut layout = FileLayout::new(&args.config, data_dir, store_dir)?;

    // Replace each variable with a file that has a fresh secret. Only the node's name stays a variable.
    let mut text = configuration(args, sources, notify, &layout);
    let variables: BTreeSet<String> = provider_block::variables(&text).map(str::to_owned).collect();
    for variable in variables.into_iter().filter(|name| name != peers::VARIABLE) {
        let value = secrets::fresh(&variable, sources)?;
        let file = layout.add_secret(&file_name(&variable, sources), value);
        text = with_file(&text, &variable, &file);
    }
    let text = notify.add_to(&text, &mut layout);

    let mut warnings = layout.create(&text, || check_written(args, notify))?;

    if let Some(other) = of_variable.filter(|other| *other != layout.data_dir) {
        warnings.push(format!(
            "ANKUSA_DATA_DIR overrides the file, so the node would use {} instead; unset it before the start",
            other.display()
        ));
    }
    warnings.extend(layout.warnings().into_iter().map(str::to_owned));
    warnings.extend(args.store.as_ref().and_then(StoreArg::endpoint_hint));
    warnings.extend(notify.warning(&layout));
    if let Some(note) = notify.note() {
        print_error(format_args!("note: {note}"));
    }
    for warning in warnings {
        print_error(format_args!("warning: {warning}"));
    }

    Ok(locations(args, sources, notify, &layout) + &next_steps(args, sources, notify, &layout))
}

/// Loads the new file, because only the node's own checks know every rule for the name of a bucket or the address of a
/// worker. Prints its notes, and returns its warnings.
fn check_written(args: &InitArgs, notify: &NotifyUrls) -> io::Result<Vec<String>> {
    let mut warnings = Vec::new();
    if args.store.is_none() && args.worker.is_empty() && notify.all().next().is_none() {
        return Ok(warnings);
    }

    let config = Config::load(&args.config, &peers::environment());
    let config = config.map_err(|errors| io::Error::other(errors.to_string()))?;
    for note in as_provider::notes(&config) {
        print_error(format_args!("note: {note}"));
    }

    warnings.extend(super::check_config::sandbox::problem(&config, &args.config));
    warnings.extend(super::check_config::file_access::of_backups(&config));
    if args.store.is_some() {
        warnings.extend(on_store_disk(&config));
        warnings.extend(super::old_versions::of_defaults(&config));
    }
    Ok(warnings)
}

/// Returns the file, with a variable for each secret.
fn configuration(
    args: &InitArgs,
    sources: &[ProviderSource],
    notify: &NotifyUrls,
    layout: &FileLayout,
) -> String {
    let storage = match &args.store {
        None => LOCAL_COMMENT.to_owned(),
        Some(store) if args.peers => peers::storage(store, recommended::with_store()),
        Some(store) => store.settings(),
    };
    let workers = sources.iter().flat_map(|source| &source.worker);
    let egress = match missing_egress(
        &EgressConfig::default(),
        workers.chain(notify.all()),
        NameLookup::Resolve,
    ) {
        Some(rule) => {
            format!("# Without this, sinks reach only public addresses over HTTPS.\n{rule}\n\n")
        }
        None if args.worker.is_empty() => EGRESS_HINT.to_owned(),
        None => String::new(),
    };

    // A value can contain `@`, so the template is split before any is inserted.
    let filled = TEMPLATE.split('@').map(|part| match part {
        "COMMIT" if sources.iter().any(ProviderSource::has_credential) => {
            MUST_STAY_SECRET.to_owned()
        }
        "COMMIT" => MAY_BE_COMMITTED.to_owned(),
        "DATA_DIR" => quoted(&layout.data_dir.to_string_lossy()),
        "CONTROL" => if layout.has_room_for_socket() { "" } else { SHORT_SOCKET }.to_owned(),
        "HTTP" => if args.peers { peers::HTTP } else { HTTP }.to_owned(),
        "SETTINGS" => format!("{storage}\n{}", recommended::for_every_node()),
        "EGRESS" => egress.clone(),
        "SOURCES" => sources.iter().map(ProviderSource::text).collect(),
        text => text.to_owned(),
    });
    filled.collect()
}

/// Lists where the data, the listeners and the secrets are.
fn locations(
    args: &InitArgs,
    sources: &[ProviderSource],
    notify: &NotifyUrls,
    layout: &FileLayout,
) -> String {
    // Variables can move the ports.
    let mut located =
        Config::locate(&args.config, &Environment::of_the_process()).unwrap_or_default();
    located.http.public_url = notify.public_address().map(str::to_owned);
    let file = |variable: &str| layout.secrets_dir.join(file_name(variable, sources));

    let mut text = format!("Wrote {}.\n", shell_word(args.config.display()));
    text += &row("Data", layout.data_dir.display());
    text += &row("Console", urls::console(&located.admin, located.admin.port));
    text += &row("Console's token", file("ADMIN_TOKEN").display());
    text += &row("Worker's secret", file(SINK_SECRET).display());
    if !args.provider.is_empty() {
        text += EXISTING_WORKER;
    }
    text + &provider_steps(&located, sources, file)
}

fn row(name: &str, place: impl Display) -> String {
    format!("  {name:<17}{place}\n")
}

/// Lists the URL and the secrets of each source, and how to set up its provider. `file` returns the file of a variable.
fn provider_steps(
    located: &Config,
    sources: &[ProviderSource],
    file: impl Fn(&str) -> PathBuf,
) -> String {
    let public_address = located.http.public_address();
    let mut text = String::new();
    for source in sources {
        let _ = writeln!(text, "\nSource {}:", source.id);
        let url = match public_address {
            Some(address) => address.to_owned() + &urls::ingest_path(&located.http, &source.id),
            None => urls::ingest(&located.http, located.http.port, &source.id),
        };
        text += &row("URL", url);
        for variable in source.variables() {
            text += &row("Secret", file(variable).display());
        }
        text.extend(source.instructions().into_iter().map(|line| format!("  {line}\n")));
    }
    match public_address {
        Some(address) => notify::with_public_address(&text, address),
        None => text + "\nGive each provider the same path at your public HTTPS address.\n",
    }
}

fn next_steps(
    args: &InitArgs,
    sources: &[ProviderSource],
    notify: &NotifyUrls,
    layout: &FileLayout,
) -> String {
    let path = shell_word(args.config.display());
    let mut text = String::new();
    if args.store.is_some() {
        let _ = writeln!(
            text,
            "Keep a copy of {path} and {} off this host. Without backup-key, no backup can be verified.",
            shell_word(layout.secrets_dir.display())
        );
    }

    text += &if args.peers { peers::steps(args, notify, layout) } else { "\nNext:\n".to_owned() };
    if args.store.is_some() {
        let _ = writeln!(text, "  ankusa check-config --production --config {path}");
        let _ =
            writeln!(text, "  ankusa blob-check --config {path}    # with the node's credentials");
    }
    if notify.has_chat() {
        let _ = writeln!(text, "  ankusa check-config --test-notify --config {path}");
    }

    // A start as root would create a store that the service cannot open.
    let user =
        if layout.is_of_service() { "    # as the node's user, or start its service" } else { "" };
    let _ = writeln!(text, "  ankusa start --config {path} &{user}");
    if let Some(source) = sources.iter().find(|source| source.can_be_tested()) {
        let _ = writeln!(text, "  ankusa send {} --config {path}", source.id);
    }
    text
}

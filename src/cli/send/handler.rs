//! `ankusa send --to`: sends hooks to a handler as their provider would, without a node.
//!
//! The handler may not be idempotent. Therefore:
//!
//! * No request is repeated. Each hook has its own connection, because a sink repeats a request if a reused connection closes.
//! * All hooks of a file are read and checked before the first is sent.
//! * The command ends when its output closes. Otherwise it would outlive its `ssh` session, and each such leftover would send
//!   the handler of a later session another copy of every hook.

use std::collections::BTreeSet;
use std::fs::FileType;
use std::io::{BufReader, Cursor, Read, stdin};
use std::os::unix::fs::FileTypeExt;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use ankusa_actors::model::sink_spec::{HttpSinkSpec, SinkSpecError, SinkTls};
use ankusa_actors::model::units::millis;
use ankusa_actors::model::verify::Resigner;
use ankusa_actors::ports::{Attempted, Clock, Outcome};
use tokio::sync::mpsc;

use super::SendArgs;
use super::recorded::{HookReader, RecordedHook, is_recorded};
use super::signing::{HandlerSigning, LocalSource, OutgoingHook};
use crate::cli::arguments::invalid;
use crate::cli::listen::{AttemptLine, in_terms_of_options, provider_secret, sink_to};
use crate::cli::output::output_closed;
use crate::cli::{EXIT_USAGE, print, print_error, report_write_error, try_to_completion};
use crate::config::{Config, Environment, Needs};
use crate::host::HostClock;
use crate::sinks::as_provider::check_conflicts;
use crate::sources::test_request::Sample;

/// The default of `--timeout`, in milliseconds. A breakpoint holds the request.
const DEFAULT_TIMEOUT_MS: u64 = 3_600_000;

/// The longest `--timeout`, in milliseconds.
const MAX_TIMEOUT_MS: u64 = 24 * 3_600_000;

/// The size limit of the hooks that wait for the end of the input, in bytes.
const MAX_WAITING_BYTES: usize = 1 << 30;

/// The memory of a waiting hook in addition to its stored headers and its body, in bytes.
const OVERHEAD_BYTES: usize = 4 << 10;

/// The interval between tries to reach a handler that is restarting.
const RECONNECT_EVERY: Duration = Duration::from_millis(500);

/// The time for which a followed hook's connection must stay open before the hook is sent. It covers the round trip in which
/// `ssh` finds that the handler is down.
const WATCH_CONNECTION: Duration = Duration::from_millis(500);

/// A hook that follows a response within this time needs no such wait.
const BACK_TO_BACK: Duration = Duration::from_millis(50);

const OUTPUT_CLOSED: &str = "stopped, because standard output is closed";

/// The origin of the hooks.
enum HookInput<'a> {
    StandardInput,
    /// The recorded hooks in `--body`.
    Saved(&'a str),
    TestHook(&'a LocalSource),
}

pub(super) fn run(args: &SendArgs, url: &str) -> ExitCode {
    let usage = |why: String| {
        print_error(why);
        ExitCode::from(EXIT_USAGE)
    };
    let config = match args.url_end.is_some().then(|| load_config(args)).transpose() {
        Ok(config) => config,
        Err(code) => return code,
    };
    let signing = match signing(args, config) {
        Ok(signing) => signing,
        Err(why) => return usage(why),
    };
    let parts = select_input(args, &signing)
        .and_then(|input| Ok((HandlerClient::new(args, url, &input)?, input)));
    let (mut handler, input) = match parts {
        Ok(parts) => parts,
        Err(why) => return usage(why),
    };

    let sending = async {
        match input {
            HookInput::StandardInput => handler.send_recorded(stdin(), &signing).await,
            HookInput::Saved(text) => {
                handler.send_recorded(Cursor::new(text.to_owned()), &signing).await
            }
            HookInput::TestHook(source) => {
                let hook = test_hook(args, source)?;
                handler.check(&hook)?;
                handler.send(&hook, WhenUnreachable::Fail).await
            }
        }
    };
    let sent = try_to_completion(async {
        tokio::select! {
            // A reader that leaves after the last line, as `head` may, does not change the exit code.
            biased;
            sent = sending => sent,
            () = output_closed() => Err(OUTPUT_CLOSED.to_owned()),
        }
    });
    sent.and_then(|()| handler.verdict()).unwrap_or_else(|why| {
        print_error(why);
        ExitCode::FAILURE
    })
}

/// On failure, prints every error and returns the exit code.
fn load_config(args: &SendArgs) -> Result<Config, ExitCode> {
    let path = args.config.path();
    let loaded = Config::load_for(Needs::Sending, path, &Environment::of_the_process());
    loaded.map(|(config, _warnings)| config).map_err(|errors| {
        let code = invalid(errors);
        print_error("note: with --provider instead of SOURCE, the command needs no configuration");
        code
    })
}

fn signing(args: &SendArgs, config: Option<Config>) -> Result<HandlerSigning, String> {
    let secret = provider_secret(args.provider_secret_file.as_deref())?;
    let source = match (config, args.provider) {
        (Some(config), _) => {
            Some(LocalSource::of_config(config, args.source(), secret.as_deref())?)
        }
        (None, Some(name)) => Some(LocalSource::of_provider(name, secret.as_deref())?),
        (None, None) => None,
    };
    Ok(HandlerSigning { secret, source })
}

fn select_input<'a>(
    args: &'a SendArgs,
    signing: &'a HandlerSigning,
) -> Result<HookInput<'a>, String> {
    let changes_hook = args.event_type.is_some() || args.key.is_some() || args.tenant.is_some();
    if let Some(text) = args.body.as_deref().filter(|text| is_recorded(text.as_bytes())) {
        if changes_hook {
            return Err(
                "with --to, a saved hook takes no --type, --key or --tenant; edit the file".into(),
            );
        }
        return Ok(HookInput::Saved(text));
    }

    if args.url_end.is_none() && args.body.is_none() && !changes_hook {
        // A terminal and /dev/null are devices. An empty pipe is not, so a failed export never becomes a test hook.
        if !input_type().is_some_and(|input| input.is_char_device()) {
            return Ok(HookInput::StandardInput);
        }
        if args.provider.is_none() {
            return Err("pipe the output of `ankusa ctl export` into this command, or add an option such as --provider stripe for a test hook".into());
        }
    }

    let source = signing
        .source
        .as_ref()
        .ok_or("a test hook needs SOURCE, or an option such as --provider stripe")?;
    if args.url_end.is_some() && args.body.is_none() && !changes_hook && is_input_redirected() {
        print_error("note: sending a test hook; to send the hooks on standard input, omit SOURCE");
    }
    Ok(HookInput::TestHook(source))
}

fn input_type() -> Option<FileType> {
    Some(std::fs::metadata("/dev/stdin").ok()?.file_type())
}

fn is_input_redirected() -> bool {
    input_type().is_some_and(|input| input.is_file() || input.is_fifo())
}

fn test_hook(args: &SendArgs, source: &LocalSource) -> Result<OutgoingHook, String> {
    let mut sample = Sample { is_for_handler: true, ..args.sample()? };

    // The user of `--provider` has no configuration in which to name the place of the type.
    let without_place = args.provider.filter(|_| !source.reads_event_type());
    let ignored_type = sample.event_type.take_if(|_| without_place.is_some());
    let hook = source.test_hook(args.tenant.as_deref(), &args.key(), &sample)?;

    if let Some(provider) = without_place
        && ignored_type.is_some()
    {
        print_error(format_args!(
            "note: --type is ignored, because its place in a hook of {provider} is unknown; to send a certain event, use --body FILE and --header"
        ));
    }
    Ok(hook)
}

/// Reads recorded hooks on a thread, because the command must notice a closed output while a read blocks. The thread may never
/// end, so it is not one of the runtime's, which would delay the exit.
struct ReaderThread {
    hooks: mpsc::Receiver<RecordedHook>,
    thread: thread::JoinHandle<Result<(), String>>,
}

impl ReaderThread {
    fn start(input: impl Read + Send + 'static) -> Self {
        let (sender, hooks) = mpsc::channel(1);
        let thread = thread::spawn(move || {
            for hook in HookReader::new(BufReader::new(input))? {
                sender.blocking_send(hook?).map_err(|error| error.to_string())?;
            }
            Ok(())
        });
        Self { hooks, thread }
    }

    /// Returns the error that has ended `hooks`, if any.
    fn finish(self) -> Result<(), String> {
        self.thread.join().map_err(|_panic| "cannot read the hooks")?
    }
}

/// Names the `masked` places of a hook that are not `noted` yet, except the signature that it gets anew.
fn note_masks(mut masked: Vec<String>, hook: &OutgoingHook, noted: &mut BTreeSet<String>) {
    let renewed = hook.signer.as_ref().and_then(Resigner::header).unwrap_or_default();
    masked.retain(|place| {
        !place.trim_prefix("header.").eq_ignore_ascii_case(renewed) && noted.insert(place.clone())
    });
    if !masked.is_empty() {
        print_error(format_args!(
            "note: the export has masked {}; if the handler needs that, export with --with-credentials",
            masked.join(", ").escape_debug()
        ));
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenUnreachable {
    Fail,
    /// The handler may be restarting after an edit.
    Wait,
}

/// The handler at `--to`, and its results so far.
struct HandlerClient {
    spec: HttpSinkSpec,
    timeout_ms: u64,
    sent: u64,
    failed: u64,
    /// The time of the last response, unless a hook has got none since.
    responded_at: Option<Instant>,
}

fn describe(error: &SinkSpecError) -> String {
    if error.key.starts_with("tls") {
        format!("--ca-file: {}", error.problem)
    } else {
        in_terms_of_options(error)
    }
}

impl HandlerClient {
    fn new(args: &SendArgs, url: &str, input: &HookInput<'_>) -> Result<Self, String> {
        let timeout_ms = args.timeout.unwrap_or(DEFAULT_TIMEOUT_MS);
        if !(1..=MAX_TIMEOUT_MS).contains(&timeout_ms) {
            return Err("--timeout must be 1ms to 24h".to_owned());
        }

        let mut spec = HttpSinkSpec { as_provider: true, ..HttpSinkSpec::new(url) };
        let with_authority = |file| SinkTls { ca_file: Some(file), ..SinkTls::default() };
        spec.tls = args.ca_file.clone().map(with_authority);

        // A test hook has these headers too, but no hook forwards `Host` or a login. A sink cannot set `webhook-id`.
        spec.headers = args.headers().collect();
        if let HookInput::TestHook(_) = input {
            spec.headers.retain(|name, _| !name.starts_with("webhook-"));
        }

        // An invalid option is reported before the command waits for its input.
        sink_to(&spec).map_err(|error| describe(&error))?;
        Ok(Self { spec, timeout_ms, sent: 0, failed: 0, responded_at: None })
    }

    /// Rejects options that would replace the hook's signature.
    fn check(&self, hook: &OutgoingHook) -> Result<(), String> {
        let Some(signer) = &hook.signer else { return Ok(()) };
        check_conflicts(&self.spec, signer).map_err(|error| describe(&error))
    }

    /// Sends each followed hook as it arrives, and the others at the end of `input`, because an export is newest first.
    async fn send_recorded(
        &mut self,
        input: impl Read + Send + 'static,
        signing: &HandlerSigning,
    ) -> Result<(), String> {
        let mut waiting = Vec::new();
        let mut waiting_bytes = 0;
        let mut has_noted_unsigned = false;
        let mut noted_masks = BTreeSet::new();

        let mut reader = ReaderThread::start(input);
        while let Some(mut recorded) = reader.hooks.recv().await {
            let (line, is_followed) = (recorded.line, recorded.is_followed);
            if !has_noted_unsigned && signing.lacks_only_verification(&recorded) {
                print_error(format_args!(
                    r#"note: line {line} is sent unsigned, like every line without a verification; to sign one, add "verification": {{"status": "ok"}} to it, and use --provider"#
                ));
                has_noted_unsigned = true;
            }

            let order = (recorded.envelope.received_at_ms, recorded.seq, recorded.envelope.id);
            let masked = std::mem::take(&mut recorded.masked);
            let hook = signing.prepare(recorded).and_then(|hook| self.check(&hook).map(|()| hook));
            let hook = hook.map_err(|why| format!("line {line}: {why}"))?;
            note_masks(masked, &hook, &mut noted_masks);

            if is_followed {
                self.send(&hook, WhenUnreachable::Wait).await?;
                continue;
            }
            waiting_bytes += size_in_memory(&hook);
            if waiting_bytes > MAX_WAITING_BYTES {
                return Err(format!(
                    "line {line}: the hooks need more than {MAX_WAITING_BYTES} bytes of memory; export a shorter range of time"
                ));
            }
            waiting.push((order, hook));
        }
        reader.finish()?;

        waiting.sort_by_key(|(order, _)| *order);
        for (_, hook) in &waiting {
            self.send(hook, WhenUnreachable::Fail).await?;
        }
        Ok(())
    }

    /// Sends one hook, and prints the result.
    ///
    /// # Errors
    /// No further hook can be sent or reported.
    async fn send(
        &mut self,
        hook: &OutgoingHook,
        when_unreachable: WhenUnreachable,
    ) -> Result<(), String> {
        let sink = sink_to(&self.spec).map_err(|error| describe(&error))?;
        let sink = sink.with_timeout_ms(self.timeout_ms);
        let id = hook.delivery.envelope.id;

        let mut has_waited = false;
        let connection = loop {
            let reason = match sink.connect(self.time_to_watch(when_unreachable)).await {
                Ok(connection) => break connection,
                Err(reason) => reason,
            };
            if when_unreachable == WhenUnreachable::Fail {
                return Err(format!("cannot send {id} or any later hook: {reason}"));
            }
            if !has_waited {
                print_error(format_args!("{id} is waiting for the handler: {reason}"));
            }
            has_waited = true;
            tokio::time::sleep(RECONNECT_EVERY).await;
        };

        let started = Instant::now();
        let attempted = sink.attempt_on(connection, &hook.delivery, hook.signer.as_ref()).await;
        self.responded_at = attempted.status.map(|_| Instant::now());
        self.report(hook, &attempted, started.elapsed())
    }

    /// A handler that has only just responded is running, so a backlog of followed hooks is not slowed down.
    fn time_to_watch(&self, when_unreachable: WhenUnreachable) -> Duration {
        let is_running = self.responded_at.is_some_and(|at| at.elapsed() < BACK_TO_BACK);
        let watches = when_unreachable == WhenUnreachable::Wait && !is_running;
        if watches { WATCH_CONNECTION } else { Duration::ZERO }
    }

    fn report(
        &mut self,
        hook: &OutgoingHook,
        attempted: &Attempted,
        duration: Duration,
    ) -> Result<(), String> {
        let id = hook.delivery.envelope.id.as_str();
        let line = AttemptLine {
            at_ms: HostClock.now_ms(),
            node: "",
            id,
            event_type: hook.delivery.event_type(),
            attempt: 1,
            attempted,
            duration_ms: millis(duration),
        };
        if print(&format!("{}\n", line.text())).inspect_err(report_write_error).is_err() {
            return Err(OUTPUT_CLOSED.to_owned());
        }

        self.sent += 1;
        if attempted.outcome != Outcome::Ok {
            self.failed += 1;
            if let Some(response) = &attempted.response {
                print_error(format_args!("{id}: the handler responded: {}", response.trim_end()));
            }
        }
        Ok(())
    }

    /// An empty input is a failure, so that a test does not pass because its export has failed.
    fn verdict(&self) -> Result<ExitCode, String> {
        match (self.sent, self.failed) {
            (0, _) => Err("the input has no hook; for a test hook instead, use --provider ID with --type TYPE or --body FILE".to_owned()),
            (_, 0) => Ok(ExitCode::SUCCESS),
            (1, _) => Ok(ExitCode::FAILURE),
            (sent, failed) => Err(format!("{failed} of {sent} hooks failed")),
        }
    }
}

fn size_in_memory(hook: &OutgoingHook) -> usize {
    let envelope = &hook.delivery.envelope;
    let headers = envelope.headers.iter().map(|(name, value)| name.len() + value.len());
    OVERHEAD_BYTES + envelope.body.len() + headers.sum::<usize>()
}

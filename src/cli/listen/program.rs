//! Runs the program of `ankusa listen` for one hook.
//!
//! * No shell is involved, and the hook's text is only on standard input and in the values of [`VARIABLES`].
//! * The program has its own process group. A Ctrl-C therefore does not reach it, and a timeout reaches its children.
//! * The run ends when the program exits. A daemon that it has started continues.
//! * Its output goes to standard error, which the command has [detached](crate::cli::output::detach).

mod output;

use std::ffi::{OsStr, OsString};
use std::future::pending;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use ankusa_actors::model::delivery::MAX_RESPONSE_TEXT_BYTES;
use ankusa_actors::model::failure_cause::{FailureCause, PROGRAM_FAILED};
use ankusa_actors::ports::{Attempted, Delivery, Outcome};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::{sleep, timeout};

use self::output::ProgramOutput;
use super::args::SECRET_VARIABLES;
use crate::cli::output::prompt;

/// The names have no `ANKUSA_`, because an `ankusa` that the program calls would read them as configuration keys.
const VARIABLES: [&str; 4] = ["HOOK_ID", "HOOK_SOURCE", "HOOK_EVENT_TYPE", "HOOK_ATTEMPT"];

/// The time between SIGTERM and SIGKILL after a timeout.
const KILL_GRACE: Duration = Duration::from_secs(5);
const KILL_POLL: Duration = Duration::from_millis(50);

/// The longest wait for the end of the output after the exit. A daemon may keep the pipe open.
const OUTPUT_GRACE: Duration = Duration::from_millis(200);

const ELLIPSIS: &str = "...";

pub(super) struct Program {
    path: OsString,
    arguments: Vec<OsString>,
    timeout: Duration,
    /// Receives the lines of the output.
    pass_on: fn(&str),
}

/// Kills the processes of a run if it is dropped, as at a second signal.
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    fn of(child: &Child) -> Self {
        Self(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)))
    }

    /// Lets the processes that remain continue.
    fn release(mut self) {
        self.0 = None;
    }

    /// Sends SIGTERM, and waits for at most [`KILL_GRACE`]. The drop then sends SIGKILL.
    async fn terminate(self, child: &mut Child) {
        let Some(group) = self.0 else { return };
        let _ = kill_process_group(group, Signal::TERM);

        let ended = async {
            let _ = child.wait().await;
            while test_kill_process_group(group).is_ok() {
                sleep(KILL_POLL).await;
            }
        };
        let _ = timeout(KILL_GRACE, ended).await;
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Program {
    /// # Errors
    /// There is no such executable file.
    pub(super) fn new(
        path: &OsStr,
        arguments: &[OsString],
        timeout: Duration,
    ) -> Result<Self, String> {
        let shown = path.display();
        if path.as_encoded_bytes().contains(&b'/') {
            if !is_executable(Path::new(path)) {
                return Err(format!(
                    "{shown} is not an executable file; check the path, and run chmod +x"
                ));
            }
        } else if let Some(directories) = std::env::var_os("PATH")
            && !std::env::split_paths(&directories)
                .any(|directory| is_executable(&directory.join(path)))
        {
            return Err(format!(
                "{shown} is not in PATH; write ./{shown} for a file here, and each argument as a word of its own"
            ));
        }
        Ok(Self { path: path.to_owned(), arguments: arguments.to_vec(), timeout, pass_on: prompt })
    }

    /// The longest duration of [`Self::run`].
    pub(super) fn longest_run(&self) -> Duration {
        self.timeout + KILL_GRACE + OUTPUT_GRACE
    }

    /// A program that cannot start is a failed attempt too, so that the node can report the cause.
    pub(super) async fn run(&self, delivery: &Delivery) -> Attempted {
        let (mut child, mut output) = match self.spawn(delivery) {
            Ok(spawned) => spawned,
            Err(error) => {
                let advice = "a script needs a first line such as #!/bin/sh, and Unix line ends";
                return failure(&format!("cannot start: {error}; {advice}"), &[]);
            }
        };
        let input = child.stdin.take();

        // The pipes are served during the whole run, so that neither can block the program.
        let serve_pipes = async {
            tokio::join!(write_body(input, &delivery.envelope.body), output.read_to_end());
            pending::<!>().await
        };
        let status = tokio::select! {
            biased;
            status = self.wait(&mut child) => status,
            never = serve_pipes => match never {},
        };

        let _ = timeout(OUTPUT_GRACE, output.read_to_end()).await;
        let tail = output.end_run();

        // A daemon that writes to a closed pipe gets SIGPIPE, so its later output is read too.
        tokio::spawn(async move { output.read_to_end().await });

        match status {
            Some(Ok(status)) if status.success() => (Outcome::Ok, None).into(),
            Some(Ok(status)) => failure(&format!("failed with {status}"), &tail),
            Some(Err(error)) => failure(&format!("failed with {error}"), &tail),
            None => {
                let seconds = self.timeout.as_secs_f64();
                failure(&format!("was stopped by the --timeout of {seconds} s"), &tail)
            }
        }
    }

    /// Returns the process, and the reader of its standard output and standard error.
    fn spawn(&self, delivery: &Delivery) -> io::Result<(Child, ProgramOutput)> {
        let (sender, receiver) = pipe::pipe()?;
        let sender = sender.into_blocking_fd()?;

        let hook = &delivery.envelope;
        let event_type = delivery.event_type().unwrap_or_default().replace(char::is_control, " ");
        let values =
            [hook.id.to_string(), hook.source_id.clone(), event_type, delivery.attempt.to_string()];

        let mut command = Command::new(&self.path);
        command.args(&self.arguments).envs(VARIABLES.into_iter().zip(values)).process_group(0);
        command.stdin(Stdio::piped()).stdout(sender.try_clone()?).stderr(sender);
        for variable in SECRET_VARIABLES {
            command.env_remove(variable);
        }
        Ok((command.spawn()?, ProgramOutput::new(receiver, hook.id, self.pass_on)))
    }

    /// Returns `None` after a timeout.
    async fn wait(&self, child: &mut Child) -> Option<io::Result<ExitStatus>> {
        let group = ProcessGroup::of(child);
        let status = timeout(self.timeout, child.wait()).await.ok();
        match status {
            Some(_) => group.release(),
            None => group.terminate(child).await,
        }
        status
    }
}

/// `event` continues [`PROGRAM_FAILED`].
fn failure(event: &str, output: &[u8]) -> Attempted {
    let outcome = Outcome::Retry(format!("{PROGRAM_FAILED}{event}"));
    let mut attempted = Attempted::from((outcome, last_words(output)));
    attempted.cause = Some(FailureCause::ProgramFailed);
    attempted
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// Writes the body and closes the pipe. The program need not read it.
async fn write_body(input: Option<ChildStdin>, body: &[u8]) {
    if let Some(mut input) = input {
        let _ = input.write_all(body).await;
    }
}

/// Returns the end of the output as one line that history stores completely.
fn last_words(output: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(output);
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    if line.len() <= MAX_RESPONSE_TEXT_BYTES {
        return (!line.is_empty()).then_some(line);
    }

    let start = line.ceil_char_boundary(line.len() + ELLIPSIS.len() - MAX_RESPONSE_TEXT_BYTES);
    Some(format!("{ELLIPSIS}{}", &line[start..]))
}

#[cfg(test)]
mod tests {
    use ankusa_actors::model::delivery::response_text;
    use ankusa_actors::model::envelope::Envelope;
    use ankusa_actors::model::ids::HookId;

    use super::*;

    /// Runs a script for a hook whose body is larger than a pipe.
    async fn run(script: &str, timeout_secs: u64) -> Attempted {
        let arguments = ["-c".into(), script.into()];
        let program = Program::new("sh".as_ref(), &arguments, Duration::from_secs(timeout_secs));
        let hook = Envelope::new(HookId::v7(1, 2), "demo", vec![b'x'; 1 << 20]);
        Program { pass_on: |_| {}, ..program.unwrap() }.run(&Delivery::new(hook)).await
    }

    /// Whether the process with this id, which the output of a run ends with, is alive.
    fn is_alive(attempted: &Attempted) -> bool {
        let id = attempted.response.as_deref().unwrap().rsplit(' ').next().unwrap();
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat"));
        stat.is_ok_and(|stat| !stat.contains(") Z "))
    }

    #[tokio::test]
    async fn neither_an_unread_body_nor_much_output_blocks_it_and_the_end_is_kept() {
        let failed = run("yes é | head -n 1000000; echo 'the disk is full' >&2; exit 3", 600).await;
        let reason = "the program failed with exit status: 3".to_owned();
        assert_eq!(failed.outcome, Outcome::Retry(reason));

        let response = failed.response.unwrap();
        assert!(
            response.starts_with("...") && response.ends_with("é the disk is full"),
            "{response}"
        );
        assert_eq!(response_text(&response), Some(response));
    }

    #[tokio::test]
    async fn a_timeout_ends_a_child_that_ignores_sigterm() {
        let failed = run("trap '' TERM; sleep 600 & echo $!; wait", 3).await;
        let reason = "the program was stopped by the --timeout of 3 s".to_owned();
        assert_eq!(failed.outcome, Outcome::Retry(reason));
        for _ in 0..600 {
            if !is_alive(&failed) {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
        panic!("the child has survived");
    }

    #[tokio::test]
    async fn a_daemon_outlives_the_run() {
        let failed = run("sleep 600 & echo $!; exit 1", 300).await;
        assert_eq!(failed.cause, Some(FailureCause::ProgramFailed));
        assert!(is_alive(&failed));
        run(&format!("kill {}", failed.response.unwrap()), 300).await;
    }

    #[tokio::test]
    async fn the_node_learns_that_a_script_cannot_start() {
        let directory = tempfile::tempdir().unwrap();
        let script = directory.path().join("deploy");
        std::fs::write(&script, "#!/bin/sh\r\n").unwrap();
        std::fs::set_permissions(&script, PermissionsExt::from_mode(0o700)).unwrap();

        let program = Program::new(script.as_ref(), &[], Duration::MAX).unwrap();
        let failed = program.run(&Delivery::new(Envelope::new(HookId::v7(1, 2), "demo", ""))).await;
        let Outcome::Retry(reason) = failed.outcome else { panic!("{failed:?}") };
        assert!(reason.ends_with("Unix line ends"), "{reason}");
        assert_eq!(FailureCause::of_reason(&reason), FailureCause::ProgramFailed);
    }

    #[test]
    fn a_missing_program_is_an_error() {
        for (path, advice) in [("/etc/passwd", "chmod +x"), ("make deploy", "a word of its own")] {
            let error = Program::new(path.as_ref(), &[], Duration::ZERO).err().unwrap();
            assert!(error.contains(advice), "{error}");
        }
    }
}

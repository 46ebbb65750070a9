//! `ankusa listen`: receives the hooks of a pull sink from one or more nodes, and delivers them to a worker through the
//! HTTP sink, or to a program.

mod args;
mod client;
mod handler;
mod line;
mod program;
mod relay;

use std::cell::Cell;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::sleep;

pub(super) use self::args::{
    ListenArgs, PROVIDER_VARIABLE, in_terms_of_options, provider_secret, sink_to,
};
use self::client::QueueClient;
use self::handler::Handler;
pub(super) use self::line::AttemptLine;
use self::relay::Relay;
use super::{EXIT_USAGE, output, print_error};
use crate::host::signals::StopSignals;

/// The time from a stop to the exit, if a node does not respond. A running program gets its time in addition.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(args: &ListenArgs) -> ExitCode {
    let (queues, handler) = match args.queues().and_then(|queues| Ok((queues, args.handler()?))) {
        Ok(parts) => parts,
        Err(error) => {
            print_error(error);
            return ExitCode::from(EXIT_USAGE);
        }
    };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = runtime.and_then(|runtime| {
        let ended = runtime.block_on(listen(args, &queues, &handler));
        // Dropping the runtime would wait for a DNS lookup, which is slow on a host that is offline.
        runtime.shutdown_background();
        ended
    });
    let code = ended.unwrap_or_else(|error| {
        print_error(format_args!("cannot listen: {error}"));
        ExitCode::FAILURE
    });
    output::flush();
    code
}

/// Runs one relay for each node, until a signal or one of the relays stops them all.
async fn listen(
    args: &ListenArgs,
    queues: &[QueueClient],
    handler: &Handler,
) -> std::io::Result<ExitCode> {
    let mut signals = StopSignals::listen()?;

    // A program's output can fill the pipe of a stalled reader. A blocked write would then stop every run, and its lease.
    if matches!(handler, Handler::Program(_)) {
        output::detach()?;
    }

    let (stop, _) = watch::channel(false);
    let has_delivered = &Cell::new(false);
    let relays =
        queues.iter().map(|queue| Relay { args, queue, handler, stop: &stop, has_delivered }.run());

    let stop_timeout = match handler {
        Handler::Worker(_) => STOP_TIMEOUT,
        Handler::Program(program) => program.longest_run() + STOP_TIMEOUT,
    };

    // After a stop, the relays return their leases. A further signal or the time limit ends the wait for that.
    let abandoned = async {
        tokio::select! {
            () = signals.received() => {}
            () = stopped(&stop) => {}
        }
        stop.send_replace(true);
        tokio::select! {
            () = signals.received() => {}
            () = sleep(stop_timeout) => {}
        }
    };

    let succeeded = tokio::select! {
        results = join_all(relays) => results.into_iter().all(|succeeded| succeeded),
        () = abandoned => {
            print_error("stopped without returning every hook; each reappears when its lease ends");
            false
        }
    };
    Ok(if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Waits until a stop has been requested.
async fn stopped(stop: &watch::Sender<bool>) {
    // The sender outlives this call, so the wait cannot fail.
    let _ = stop.subscribe().wait_for(|is_stopped| *is_stopped).await;
}

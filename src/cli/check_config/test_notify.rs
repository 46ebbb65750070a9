//! `ankusa check-config --test-notify`: sends a test message to each URL of `health.notify`, without a node.
//!
//! It does not request the heartbeat URL, which would tell the service that the node is healthy.

use std::process::ExitCode;
use std::sync::Arc;

use ankusa_actors::ports::Clock;

use crate::cli::{print_error, print_result, try_to_completion};
use crate::config::Config;
use crate::config::key::element;
use crate::config::sections::health::NOTIFY;
use crate::host::HostClock;
use crate::sources::SourceRules;

/// The part of a server's response that is shown.
const RESPONSE_CHARS: usize = 200;

/// Exits 1 unless every URL has confirmed the message.
pub(super) fn run(config: &Config) -> ExitCode {
    if config.health.notify.is_empty() {
        print_error(format_args!(
            "{NOTIFY} has no URL; under health, write notify: [{{url: URL}}]"
        ));
        return ExitCode::FAILURE;
    }

    try_to_completion(send(config)).unwrap_or_else(|error| {
        print_error(error);
        ExitCode::FAILURE
    })
}

async fn send(config: &Config) -> Result<ExitCode, String> {
    let clock: Arc<dyn Clock> = Arc::new(HostClock);
    let rules = SourceRules::new(config, &clock).map_err(|error| error.to_string())?;
    let setup = rules.notify_setup(config).map_err(|errors| errors.to_string())?;

    let mut report = String::new();
    let mut has_failed = false;
    for (index, target) in setup.targets.iter().enumerate() {
        let key = element(NOTIFY, index);
        let Err(failure) = target.send_test(&setup.node).await else {
            report += &format!("{key}: sent\n");
            continue;
        };

        has_failed = true;
        report += &format!("{key}: FAILED: {}\n", failure.reason);
        if let Some(response) = failure.response {
            let start: String = response.trim().chars().take(RESPONSE_CHARS).collect();
            report += &format!("  response: {start:?}\n");
        }
    }

    let printed = print_result(&report);
    Ok(if has_failed { ExitCode::FAILURE } else { printed })
}

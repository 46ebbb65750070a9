//! Sends one batch and replies to each of its attempts.

use std::ops::Range;

use ankusa_actors::ports::BrokerEvent;
use tokio::sync::watch;
use tokio::time::Instant;

use super::publisher::PublisherSettings;
use super::queue::QueuedMessage;
use super::wait::BrokerProgress;
use super::{BrokerClient, ErrorClass, Message, PublishError, Published};

/// A batch that the broker rejects as a whole is halved until the invalid message is alone. The splits are limited to
/// about two such searches, so that a batch of invalid messages does not cost two requests for each.
pub(super) async fn send(
    client: &dyn BrokerClient,
    settings: &PublisherSettings,
    batch: Vec<QueuedMessage>,
    started_at: Instant,
    progress: &watch::Sender<BrokerProgress>,
) {
    let start = |entry: QueuedMessage| {
        let _ = entry.sent.send(started_at);
        (entry.message, entry.reply)
    };
    let (messages, replies): (Vec<_>, Vec<_>) = batch.into_iter().map(start).unzip();
    let mut replies = replies.into_iter();

    let splits_per_search = messages.len().next_power_of_two().ilog2() + 1;
    let mut splits_left = 2 * splits_per_search;
    // The top of the stack is the earliest part, so messages are sent and answered in order.
    let mut parts = vec![Range { start: 0, end: messages.len() }];
    while let Some(range) = parts.pop() {
        let part = messages.get(range.clone()).unwrap_or_default();
        let published = publish(client, settings, part).await;
        if is_response(&published) {
            progress.send_modify(|progress| progress.responded(started_at, Instant::now()));
        }

        let results = match published {
            Ok(results) => results,
            Err(error) if error.class != ErrorClass::Permanent => vec![Err(error); part.len()],
            Err(error) if splits_left == 0 => {
                vec![Err(PublishError::transient(format!("batch_rejected: {error}"))); part.len()]
            }
            Err(_invalid) => {
                splits_left -= 1;
                settings.reporter.emit(BrokerEvent::Bisected);
                let middle = range.start.midpoint(range.end);
                parts.extend([middle..range.end, range.start..middle]);
                continue;
            }
        };

        for (result, reply) in results.into_iter().zip(&mut replies) {
            // The attempt may have timed out.
            let _ = reply.send(result);
        }
    }
}

/// Whether the result shows that the broker is up.
fn is_response(published: &Result<Vec<Published>, PublishError>) -> bool {
    let is_rejection = |error: &PublishError| error.class != ErrorClass::Transient;
    match published {
        Ok(results) => results.iter().any(|result| match result {
            Ok(()) => true,
            Err(error) => is_rejection(error),
        }),
        Err(error) => is_rejection(error),
    }
}

/// Returns exactly one result for each message.
async fn publish(
    client: &dyn BrokerClient,
    settings: &PublisherSettings,
    messages: &[Message],
) -> Result<Vec<Published>, PublishError> {
    if settings.is_batcher() {
        settings.reporter.emit(BrokerEvent::Request { entries: messages.len() as u64 });
    }
    if let [message] = messages {
        return Ok(vec![client.publish(message).await]);
    }

    let results = client.publish_batch(messages).await?;
    if results.len() != messages.len() {
        let got = results.len();
        let sent = messages.len();
        return Err(PublishError::transient(format!("received {got} results for {sent} messages")));
    }
    Ok(results)
}

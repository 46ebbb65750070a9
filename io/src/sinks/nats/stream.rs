//! Queries a stream: for the subject of a message, and for settings with which it discards acknowledged messages.

use std::collections::HashSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use serde_json::Value;
use tokio::time::timeout;
use tracing::{debug, warn};

use ankusa_actors::ports::lock;

/// The server does not respond to a request that the user may not send.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct StreamInspector {
    /// Each stream is checked once, after its first acknowledgement.
    checked: Mutex<HashSet<String>>,
    /// A read of a message got no response.
    cannot_read: AtomicBool,
}

impl StreamInspector {
    /// Whether the message `seq` of `stream` is known to have this subject.
    pub(super) async fn has_subject(
        &self,
        client: &async_nats::Client,
        stream: &str,
        seq: u64,
        subject: &str,
    ) -> bool {
        if self.cannot_read.load(Relaxed) {
            return false;
        }

        let body = format!(r#"{{"seq":{seq}}}"#);
        let read = client.request(format!("$JS.API.STREAM.MSG.GET.{stream}"), body.into());
        let Ok(Ok(read)) = timeout(READ_TIMEOUT, read).await else {
            self.cannot_read.store(true, Relaxed);
            return false;
        };
        serde_json::from_slice::<Value>(&read.payload)
            .is_ok_and(|response| response["message"]["subject"] == subject)
    }

    /// Starts the check in the background. A user without the permission for it gets no warning.
    pub(super) fn check(&self, client: &async_nats::Client, stream: String) {
        if !lock(&self.checked).insert(stream.clone()) {
            return;
        }
        let client = client.clone();
        tokio::spawn(async move {
            match client.request(format!("$JS.API.STREAM.INFO.{stream}"), "".into()).await {
                Ok(info) => {
                    let info = serde_json::from_slice(&info.payload).unwrap_or_default();
                    for problem in problems(&info) {
                        warn!(
                            stream,
                            "the JetStream stream can discard delivered hooks: {problem}"
                        );
                    }
                }
                Err(error) => debug!(stream, %error, "cannot read the settings of the stream"),
            }
        });
    }
}

/// Returns each way in which the stream that `info` describes can discard an acknowledged message.
fn problems(info: &Value) -> Vec<&'static str> {
    let config = &info["config"];
    let has_limit = |key: &str| config[key].as_i64().is_some_and(|limit| limit > 0);
    let mut problems = Vec::new();

    if config["retention"] == "interest" {
        problems.push(if info["state"]["consumer_count"] == 0 {
            "its retention is interest and it has no consumer, so it stores nothing. Create a durable consumer"
        } else {
            "its retention is interest, so it does not store a subject that no consumer's filter matches. Check that \
             each sink's subject has a durable consumer"
        });
    }

    if has_limit("max_msgs_per_subject") && config["discard_new_per_subject"] != true {
        problems.push(
            "it keeps only the last max_msgs_per_subject messages, and all hooks of a sink have one subject. Remove \
             that limit",
        );
    }
    if (has_limit("max_msgs") || has_limit("max_bytes")) && config["discard"] == "old" {
        problems.push(
            "at max_msgs or max_bytes it deletes the oldest messages, even unread ones. Set discard to new, so that \
             hooks wait in the node",
        );
    }

    if config["storage"] == "memory" {
        problems.push(
            "its storage is memory, which a restart of its servers empties. Use file storage",
        );
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_settings_that_discard_messages_are_problems() {
        for (config, consumers, count) in [
            (
                json!({"retention": "limits", "max_msgs": -1, "discard": "old", "storage": "file"}),
                0,
                0,
            ),
            (json!({"retention": "interest"}), 0, 1),
            (json!({"retention": "interest"}), 1, 1),
            (json!({"max_msgs_per_subject": 1, "discard": "new"}), 0, 1),
            (json!({"max_msgs_per_subject": 1, "discard_new_per_subject": true}), 0, 0),
            (json!({"max_bytes": 1, "discard": "old", "storage": "memory"}), 0, 2),
            (json!({"max_bytes": 1, "discard": "new"}), 0, 0),
        ] {
            let info = json!({"config": config, "state": {"consumer_count": consumers}});
            assert_eq!(problems(&info).len(), count, "{info}");
        }
    }
}

//! Runs an authorized request against dispatch.

use std::sync::Arc;

use ankusa_actors::admin::Backlog;
use ankusa_actors::dispatch::{DispatchHandle, PullError};
use ankusa_actors::health::ReadyReader;
use ankusa_actors::model::pull::QueueName;
use ankusa_actors::node::Handles;
use ankusa_actors::ports::Cpu;
use ankusa_actors::sources::{Found, SourceTable};
use ankusa_actors::upkeep::backlog_counter::BacklogHandle;
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::error::Fault;
use super::messages::{self, is_requested, selected};
use super::request::{Action, BatchEntry, Call, List, Receive};
use crate::config::PullTokenConfig;

/// Hooks of more bytes than this are encoded on a blocking thread, where they cannot delay an ack.
const INLINE_BYTES: usize = 256 * 1024;

const COUNTS: [&str; 3] = [
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesDelayed",
    "ApproximateNumberOfMessagesNotVisible",
];

const EMPTY_RESPONSE: Bytes = Bytes::from_static(b"{}");

/// The actors that the pull port reaches.
#[derive(Clone)]
pub(crate) struct PullActors {
    pub(super) ready: ReadyReader,
    pub(super) stopping: watch::Receiver<bool>,
    dispatch: DispatchHandle,
    backlogs: BacklogHandle,
    sources: SourceTable,
}

impl PullActors {
    pub(crate) fn of(handles: &Handles) -> Self {
        Self {
            ready: handles.health.ready.clone(),
            stopping: handles.stopping.clone(),
            dispatch: handles.admin.dispatch.clone(),
            backlogs: handles.admin.backlogs.clone(),
            sources: handles.admin.sources.table().clone(),
        }
    }
}

pub(super) struct Queues {
    pub(super) actors: PullActors,
    pub(super) cpu: Arc<dyn Cpu>,
    pub(super) instance: Arc<str>,
    /// Raised when the listener stops.
    pub(super) closing: watch::Receiver<bool>,
}

/// The client of a request.
pub(super) struct Consumer {
    /// The scheme and host by which it reached the node.
    pub(super) base_url: String,
    pub(super) region: String,
    pub(super) token: PullTokenConfig,
}

impl Queues {
    /// Returns the body of the response.
    pub(super) async fn run(&self, call: Call, consumer: &Consumer) -> Result<Bytes, Fault> {
        let Call { queue, action } = call;
        if let Action::List(request) = &action {
            return Ok(self.list(request, consumer)?.to_string().into());
        }

        // Every other action addresses one queue.
        let queue = queue.ok_or(PullError::NoQueue)?;
        // A consumer may give up on a queue that does not exist, so a source that is still loading must not look like one.
        if self.actors.sources.look(|set| matches!(set.find(&queue.source_id), Found::Unreadable)) {
            return Err(Fault::unavailable());
        }

        let body = match action {
            Action::Receive(request) => return self.receive(queue, request).await,
            Action::Decide(decision) => {
                let mut results = self.actors.dispatch.decide(queue, vec![decision]).await?;
                results.pop().ok_or_else(Fault::unavailable)??;
                return Ok(EMPTY_RESPONSE);
            }
            Action::DecideBatch(entries) => self.decide_batch(queue, entries).await?,
            Action::Url => {
                let url = format!("{}/{queue}", consumer.base_url);
                self.actors.dispatch.queue_status(queue).await?;
                json!({"QueueUrl": url})
            }
            Action::Attributes(names) => self.attributes(&queue, &names, consumer).await?,
            Action::List(_) => return Err(PullError::NoQueue.into()),
        };
        Ok(body.to_string().into())
    }

    /// Lists the enabled queues that the consumer's token covers, by name.
    fn list(
        &self,
        List { prefix, after, max }: &List,
        consumer: &Consumer,
    ) -> Result<Value, Fault> {
        let set = self.actors.sources.now();
        if set.is_loading {
            return Err(Fault::unavailable());
        }

        let mut names = Vec::new();
        for source in set.sources.iter().filter(|source| !source.switches.is_off) {
            for (index, sink) in source.sinks.iter().enumerate() {
                if source.switches.sinks_off.contains(&index) || sink.pulled().is_none() {
                    continue;
                }
                let Some(sink) = sink.name() else { continue };

                let queue = QueueName { source_id: source.id.clone(), sink: sink.to_owned() };
                let name = queue.to_string();
                let has_prefix = name.starts_with(prefix) || sink.starts_with(prefix);
                if name > *after && has_prefix && consumer.token.covers(&queue) {
                    names.push(name);
                }
            }
        }
        names.sort_unstable();

        // The last name of a page is the token for the next one.
        let urls = names.iter().take(*max).map(|name| format!("{}/{name}", consumer.base_url));
        let mut body = json!({"QueueUrls": urls.collect::<Vec<_>>()});
        if names.len() > *max {
            body["NextToken"] = json!(names[*max - 1]);
        }
        Ok(body)
    }

    async fn receive(&self, queue: QueueName, request: Receive) -> Result<Bytes, Fault> {
        // A stop ends a long poll with an empty response.
        let mut closing = self.closing.clone();
        let Receive { max, wait, visibility_ms, .. } = request;
        let received = tokio::select! {
            biased;
            received = self.actors.dispatch.receive(queue.clone(), max, wait, visibility_ms) => received,
            _ = closing.wait_for(|closing| *closing) => return Ok(EMPTY_RESPONSE),
        }?;
        if received.messages.is_empty() {
            return Ok(EMPTY_RESPONSE);
        }

        // The messages also depend on the sink's ordering and on the source's signer.
        let ordered = self.actors.sources.look(|set| {
            let source = set.sources.get(&queue.source_id)?;
            let at =
                source.sinks.iter().position(|sink| sink.name() == Some(queue.sink.as_str()))?;
            source.lanes.of_sink(at).cloned()
        });
        let signer = self
            .actors
            .sources
            .look(|set| set.sources.get(&queue.source_id)?.answers.resigner.clone());

        let bytes: usize =
            received.messages.iter().map(|message| message.delivery.envelope.body.len()).sum();
        let instance = Arc::clone(&self.instance);
        let encode = move || {
            messages::encode(received, &request, &instance, ordered.as_ref(), signer.as_deref())
                .ok()
        };
        let body = if bytes > INLINE_BYTES {
            self.cpu.run_blocking(encode).await.flatten()
        } else {
            encode()
        };
        body.ok_or_else(Fault::unavailable)
    }

    async fn decide_batch(
        &self,
        queue: QueueName,
        entries: Vec<BatchEntry>,
    ) -> Result<Value, Fault> {
        // An invalid entry fails here, and the others go to dispatch together.
        let mut ids = Vec::new();
        let mut decisions = Vec::new();
        let mut failed = Vec::new();
        for BatchEntry { id, decision } in entries {
            match decision {
                Ok(decision) => {
                    ids.push(id);
                    decisions.push(decision);
                }
                Err(fault) => failed.push(fault.entry(&id)),
            }
        }

        let results = self.actors.dispatch.decide(queue, decisions).await?;
        let mut successful = Vec::new();
        for (id, result) in ids.into_iter().zip(results) {
            match result {
                Ok(()) => successful.push(json!({"Id": id})),
                Err(error) => failed.push(Fault::from(error).entry(&id)),
            }
        }
        Ok(json!({"Successful": successful, "Failed": failed}))
    }

    async fn attributes(
        &self,
        queue: &QueueName,
        names: &[String],
        consumer: &Consumer,
    ) -> Result<Value, Fault> {
        let status = self.actors.dispatch.queue_status(queue.clone()).await?;

        // Counting the backlog reads the store. At SQS, a retry waits by staying invisible, so a backoff counts like a lease.
        let needs_counts = COUNTS.iter().any(|name| is_requested(names, name));
        let backlog = if needs_counts { self.backlog(queue).await? } else { Backlog::default() };
        let not_visible = status.leases + backlog.in_backoff;
        let visible = backlog.rows.saturating_sub(not_visible + backlog.delayed);

        let seconds = |ms: u64| ms.div_ceil(1_000);
        let attributes = [
            ("ApproximateNumberOfMessages", Some(visible)),
            ("ApproximateNumberOfMessagesNotVisible", Some(not_visible)),
            ("ApproximateNumberOfMessagesDelayed", Some(backlog.delayed)),
            ("VisibilityTimeout", Some(seconds(status.policy.visibility_timeout_ms))),
            ("MessageRetentionPeriod", status.policy.expire_after_ms.map(seconds)),
            ("DelaySeconds", Some(seconds(self.delay_ms(queue)))),
            ("ReceiveMessageWaitTimeSeconds", Some(0)),
        ];
        let attributes =
            attributes.map(|(name, value)| (name, value.map(|number| number.to_string())));
        let arn = format!("arn:aws:sqs:{}:{}:{}", consumer.region, queue.source_id, queue.sink);

        let mut attributes = selected(attributes, names);
        attributes.extend(selected([("QueueArn", Some(arn))], names));
        Ok(json!({"Attributes": attributes}))
    }

    /// Returns the `delay_ms` of the queue's sink.
    fn delay_ms(&self, queue: &QueueName) -> u64 {
        let delay_ms = self.actors.sources.look(|set| {
            let mut sinks = set.sources.get(&queue.source_id)?.sinks.iter();
            sinks.find(|sink| sink.name() == Some(queue.sink.as_str()))?.policy().delay_ms
        });
        delay_ms.unwrap_or(0)
    }

    async fn backlog(&self, queue: &QueueName) -> Result<Backlog, Fault> {
        let PullActors { backlogs, sources, .. } = &self.actors;
        let backlog = backlogs.of_sink(&sources.now(), &queue.source_id, &queue.sink).await;
        backlog.ok_or_else(Fault::unavailable)
    }
}

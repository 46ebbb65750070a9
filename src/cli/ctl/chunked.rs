//! Repeats a request with its cursor until nothing remains, and reports progress.

use ankusa_actors::api::bulk::StepQuery;
use ankusa_actors::api::{Json, Operation};
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::super::print_error;
use super::call::{ApiCall, LONG_TIMEOUT};
use super::client::NodeClient;
use super::error::CtlError;

/// The response of an operation that continues at a cursor.
pub(super) trait Chunked: DeserializeOwned {
    fn take_cursor(&mut self) -> Option<String>;

    /// Adds the counts of the earlier responses.
    fn add(&mut self, earlier: &Self);

    /// The work that is done, such as `3 deliveries deleted`. `None` if nothing has changed.
    fn progress(&self) -> Option<String>;
}

/// The last response of an operation, with the counts of all. It is printed without the fields that continue the operation.
pub(super) struct Totals<T>(pub(super) T);

impl<T: Serialize> Serialize for Totals<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut fields = json!(self.0);
        if let Value::Object(fields) = &mut fields {
            fields.retain(|name, _| name != "next_cursor" && name != "more");
        }
        fields.serialize(to)
    }
}

/// One run of an operation on one node.
#[derive(Clone, Copy)]
pub(super) struct ChunkedRun<'a> {
    client: &'a NodeClient,
    dry_run: bool,
    /// The start of each progress line. It names the node if there are several.
    label: &'a str,
}

impl<'a> ChunkedRun<'a> {
    pub(super) const fn real(client: &'a NodeClient, label: &'a str) -> Self {
        Self { client, dry_run: false, label }
    }

    /// A dry run prints no progress.
    pub(super) const fn dry(client: &'a NodeClient) -> Self {
        Self { client, dry_run: true, label: "" }
    }

    /// Runs the operation to completion. An error includes the work that is done: it is not undone, and rerunning the command
    /// does the rest.
    pub(super) async fn totals<T: Chunked, O: Operation<Response = Json<T>>>(
        self,
        call: impl Fn(StepQuery) -> ApiCall<O>,
    ) -> Result<T, CtlError> {
        let Self { client, dry_run, label } = self;
        let progress = |totals: &T| totals.progress().filter(|_| !dry_run);
        let mut earlier: Option<T> = None;
        let mut cursor = None;
        loop {
            let response =
                call(StepQuery { cursor, dry_run }).timeout(LONG_TIMEOUT).fetch(client).await;
            let mut totals = match (response, earlier.as_ref().and_then(progress)) {
                (Ok(reply), _) => reply.into_typed(),
                (Err(error), Some(done)) => {
                    return Err(format!("{error}; before that: {done}").into());
                }
                (Err(error), None) => return Err(error.into()),
            };
            if let Some(earlier) = &earlier {
                totals.add(earlier);
            }

            cursor = totals.take_cursor();
            if cursor.is_none() {
                return Ok(totals);
            }
            if let Some(done) = progress(&totals) {
                print_error(format_args!("{label}so far: {done}"));
            }
            earlier = Some(totals);
        }
    }
}

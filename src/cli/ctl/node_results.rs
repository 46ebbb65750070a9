//! The results of one command on several nodes.
//!
//! A node that fails is reported on standard error, and the other nodes' results are printed anyway. With `--json` the
//! output is `{"nodes": [{"url", "result"} or {"url", "error"}]}`, in the order of the options.

use std::process::ExitCode;

use ankusa_actors::api::node::GetHealth;
use ankusa_actors::api::{Json, Operation};
use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::super::{print_error, print_result};
use super::attention;
use super::call::ApiCall;
use super::client::NodeClient;
use super::error::CtlError;
use super::render::{self, OutputShape};
use super::reply::Reply;

/// Each node's result, in the order of the options.
pub(super) struct NodeResults<'a, T>(pub(super) Vec<(&'a NodeClient, Result<T, CtlError>)>);

/// The output with `--json`.
#[derive(Serialize)]
pub(super) struct NodesOutput<'a, T> {
    nodes: Vec<NodeOutput<'a, T>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum NodeOutput<'a, T> {
    Result { url: String, result: &'a T },
    Error { url: String, error: String },
}

/// A row of a table that covers several nodes.
#[derive(Serialize)]
pub(super) struct NodeRow<'a, Row> {
    pub(super) node: String,
    #[serde(flatten)]
    pub(super) row: &'a Row,
}

pub(super) fn heading(node: &NodeClient) -> String {
    format!("== {node}\n")
}

/// Returns the text of an error without the node's URL, which the output adds to every error.
pub(super) fn error_text(node: &NodeClient, error: &CtlError) -> String {
    error.to_string().trim_prefix(&format!("{node}: ")).to_owned()
}

impl<'a, T: DeserializeOwned> NodeResults<'a, Reply<T>> {
    /// Sends the same request to all nodes.
    pub(super) async fn of_call<O>(nodes: &'a [NodeClient], call: &ApiCall<O>) -> Self
    where
        O: Operation<Response = Json<T>>,
    {
        Self::of(nodes, async |node| Ok(call.fetch(node).await?)).await
    }
}

impl<'a, T> NodeResults<'a, T> {
    /// Runs `request` for all nodes concurrently.
    pub(super) async fn of(
        nodes: &'a [NodeClient],
        request: impl AsyncFn(&NodeClient) -> Result<T, CtlError>,
    ) -> Self {
        let request = &request;
        let results = join_all(nodes.iter().map(|node| async move {
            // A frozen node accepts connections, and would delay the other results by a long timeout.
            ApiCall::<GetHealth>::new().send(node).await?;
            request(node).await
        }));
        Self(nodes.iter().zip(results.await).collect())
    }

    /// Returns the successful results.
    pub(super) fn results(&self) -> impl Iterator<Item = (&'a NodeClient, &T)> {
        self.0.iter().filter_map(|(node, result)| Some((*node, result.as_ref().ok()?)))
    }

    pub(super) fn errors(&self) -> impl Iterator<Item = (&'a NodeClient, &CtlError)> {
        self.0.iter().filter_map(|(node, result)| Some((*node, result.as_ref().err()?)))
    }

    /// The rows that `of_result` finds in each result, each with its node.
    pub(super) fn rows<Row>(&self, of_result: impl Fn(&T) -> &[Row]) -> Vec<NodeRow<'_, Row>> {
        let mut rows = Vec::new();
        for (node, result) in self.results() {
            rows.extend(
                of_result(result).iter().map(|row| NodeRow { node: node.to_string(), row }),
            );
        }
        rows
    }

    /// Prints the errors that `is_failure` selects, and returns whether there was one.
    pub(super) fn report(&self, is_failure: impl Fn(&CtlError) -> bool) -> bool {
        let failures = Vec::from_iter(self.errors().filter(|(_, error)| is_failure(error)));
        for (node, error) in &failures {
            print_error(format_args!("{node}: {}", error_text(node, error)));
        }
        !failures.is_empty()
    }

    pub(super) fn output(&self) -> NodesOutput<'_, T> {
        let nodes = self.0.iter().map(|(node, result)| match result {
            Ok(result) => NodeOutput::Result { url: node.to_string(), result },
            Err(error) => {
                NodeOutput::Error { url: node.to_string(), error: error_text(node, error) }
            }
        });
        NodesOutput { nodes: nodes.collect() }
    }
}

impl<T: Serialize> NodeResults<'_, T> {
    /// Prints the results and the errors. Any error makes the command fail.
    pub(super) fn show(&self, json: bool, text: impl Fn(&Self) -> String) -> ExitCode {
        self.show_with(json.then(|| self.output()), text)
    }

    /// Like [`Self::show`], with another output for `--json`.
    pub(super) fn show_with(
        &self,
        json: Option<impl Serialize>,
        text: impl Fn(&Self) -> String,
    ) -> ExitCode {
        let printed = match json {
            Some(output) => print_result(&format!("{}\n", json!(output))),
            None if self.results().next().is_some() => attention::print(&text(self)),
            None => ExitCode::FAILURE,
        };
        if self.report(|_| true) { ExitCode::FAILURE } else { printed }
    }

    /// Formats each result below the name of its node.
    pub(super) fn sections(&self) -> String {
        let section =
            |(node, result)| heading(node) + &render::response(OutputShape::Facts, &json!(result));
        Vec::from_iter(self.results().map(section)).join("\n")
    }
}

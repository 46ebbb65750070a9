//! `ankusa ctl tree`, `ctl ready` and `ctl metrics`, which print one response each.

use std::process::ExitCode;

use ankusa_actors::api::node::{GetMetrics, GetReady, GetTree};

use super::call::{ApiCall, stream};
use super::client::NodeClient;
use super::error::CtlError;
use super::render::OutputShape;

pub(super) async fn tree(client: &NodeClient, json: bool) -> Result<ExitCode, CtlError> {
    ApiCall::<GetTree>::new().show(client, OutputShape::Tree, json).await
}

pub(super) async fn ready(client: &NodeClient, json: bool) -> Result<ExitCode, CtlError> {
    ApiCall::<GetReady>::new().show(client, OutputShape::Facts, json).await
}

pub(super) async fn metrics(client: &NodeClient) -> Result<ExitCode, CtlError> {
    let response = ApiCall::<GetMetrics>::new().send(client).await?;
    stream(response).await
}

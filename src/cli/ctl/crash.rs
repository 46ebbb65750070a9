//! `ankusa ctl crash`.

use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::supervision::ROOT_ID;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::super::{print_error, print_remark, print_result};
use super::client::NodeClient;
use super::jobs::object;
use super::named::look_up;
use super::render::{error_response, printable};
use super::sources::render_value;
use super::untyped::{UntypedCall, with_query};
use super::{reply, socket};

/// The longest wait for a crash that the node has reported as pending.
const PENDING_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The response of `GET /v1/tree`.
#[derive(Deserialize)]
struct SupervisionTree {
    children: Vec<TreeChild>,
}

#[derive(Deserialize)]
struct TreeChild {
    id: String,
    restarts: u64,
    last_failure: Option<String>,
}

impl SupervisionTree {
    async fn fetch(client: &NodeClient) -> Option<Self> {
        reply::read(&look_up(client, "/v1/tree".to_owned()).await.ok()?).ok()
    }

    fn child(&self, id: &str) -> Option<&TreeChild> {
        self.children.iter().find(|child| child.id == id)
    }

    /// Explains the error `no_such_child` for `id`.
    fn explain_missing(&self, id: &str) -> String {
        if self.child(id).is_some() {
            return format!("{id} is not running now; see `ankusa ctl tree`");
        }
        let ids: Vec<_> = self.children.iter().map(|child| child.id.as_str()).collect();
        format!("the actors of this node are: {ROOT_ID}, {}", ids.join(", "))
    }
}

/// Exits 0 if the node has accepted the request, even if the actor has not crashed yet: a repeat would crash it twice.
pub(super) async fn run(client: &NodeClient, name: &str, json: bool) -> Result<ExitCode, String> {
    let tree_before = SupervisionTree::fetch(client).await;
    let call = UntypedCall::post(with_query("/v1/crash", [("child", Some(name.to_owned()))]));
    let response = call.send(client).await?;
    let status = response.status();
    let mut body = Value::Object(object(response).await?);
    let id = body["child"].as_str().unwrap_or(name).to_owned();

    if status != StatusCode::OK {
        if json {
            print_remark(&render_value(&body, json));
        } else {
            print_error(error_response(status, &body));
        }
        if let Some(tree) = tree_before.filter(|_| body["error"] == "no_such_child") {
            print_error(printable(&tree.explain_missing(&id)));
        }
        return Ok(ExitCode::FAILURE);
    }

    if body["status"] == "pending" {
        let before = tree_before.as_ref().and_then(|tree| tree.child(&id));
        let crash = async {
            while !has_crashed(client, &id, before).await {
                sleep(POLL_INTERVAL).await;
            }
        };
        match timeout(PENDING_WAIT, crash).await {
            Ok(()) => body["status"] = json!("crashed"),
            Err(_elapsed) => print_error(format_args!(
                "warning: {} has not crashed yet. It first finishes its earlier work; `ankusa ctl tree` shows the restart",
                printable(&id)
            )),
        }
    }
    Ok(print_result(&render_value(&body, json)))
}

/// Whether the actor `id` has crashed since the tree showed it as `before`.
async fn has_crashed(client: &NodeClient, id: &str, before: Option<&TreeChild>) -> bool {
    // No supervisor restarts the root, so its crash ends the process.
    if let (ROOT_ID, NodeClient::Socket(path)) = (id, client) {
        return socket::connect(path).await.is_err();
    }

    let tree = SupervisionTree::fetch(client).await;
    let now = tree.as_ref().and_then(|tree| tree.child(id));
    before
        .zip(now)
        .is_some_and(|(before, now)| now.restarts > before.restarts && now.last_failure.is_some())
}

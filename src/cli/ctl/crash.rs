//! `ankusa ctl crash`.

use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::node::{GetTree, SupervisionTree, TreeChild};
use ankusa_actors::api::process::{CrashActor, CrashQuery, CrashStatus};
use ankusa_actors::supervision::ROOT_ID;
use tokio::time::{sleep, timeout};

use super::super::print_error;
use super::call::ApiCall;
use super::client::NodeClient;
use super::error::CtlError;
use super::render::{self, OutputShape, printable};
use super::{report, socket};

/// The longest wait for a crash that the node has reported as pending.
const PENDING_WAIT: Duration = Duration::from_secs(5);
/// The tree only explains the result, so a slow node must not delay the crash for long.
const TREE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Exits 0 if the node has accepted the request, even if the actor has not crashed yet: a repeat would crash it twice.
pub(super) async fn run(client: &NodeClient, name: &str, json: bool) -> Result<ExitCode, CtlError> {
    let tree_before = fetch_tree(client).await;
    let call = ApiCall::<CrashActor>::new().query(&CrashQuery { child: name.to_owned() });
    let mut crash = match call.fetch(client).await.map_err(CtlError::from) {
        Ok(crash) => crash.into_typed(),
        Err(error) => {
            let failed = report(&error, json);
            if let (Some(ApiError::NoSuchChild { child }), Some(tree)) = (error.api(), tree_before)
            {
                print_error(printable(&explain_missing(&tree, child)));
            }
            return Ok(failed);
        }
    };

    if crash.status == CrashStatus::Pending {
        let before = tree_before.as_ref().and_then(|tree| find_child(tree, &crash.child));
        let crashed = async {
            while !has_crashed(client, &crash.child, before).await {
                sleep(POLL_INTERVAL).await;
            }
        };
        match timeout(PENDING_WAIT, crashed).await {
            Ok(()) => crash.status = CrashStatus::Crashed,
            Err(_elapsed) => print_error(format_args!(
                "warning: {} has not crashed yet. It first finishes its earlier work; `ankusa ctl tree` shows the restart",
                printable(&crash.child)
            )),
        }
    }
    Ok(render::print(&crash, OutputShape::Facts, json))
}

/// Whether the actor `id` has crashed since the tree showed it as `before`.
async fn has_crashed(client: &NodeClient, id: &str, before: Option<&TreeChild>) -> bool {
    // No supervisor restarts the root, so its crash ends the process.
    if let (ROOT_ID, NodeClient::Socket(path)) = (id, client) {
        return socket::connect(path).await.is_err();
    }

    let tree = fetch_tree(client).await;
    let now = tree.as_ref().and_then(|tree| find_child(tree, id));
    before
        .zip(now)
        .is_some_and(|(before, now)| now.restarts > before.restarts && now.last_failure.is_some())
}

async fn fetch_tree(client: &NodeClient) -> Option<SupervisionTree> {
    Some(ApiCall::<GetTree>::new().timeout(TREE_TIMEOUT).fetch(client).await.ok()?.into_typed())
}

fn find_child<'a>(tree: &'a SupervisionTree, id: &str) -> Option<&'a TreeChild> {
    tree.children.iter().find(|child| child.id == id)
}

/// Explains the error `no_such_child` for `id`.
fn explain_missing(tree: &SupervisionTree, id: &str) -> String {
    if find_child(tree, id).is_some() {
        return format!("{id} is not running now; see `ankusa ctl tree`");
    }
    let ids: Vec<_> = tree.children.iter().map(|child| child.id.as_str()).collect();
    format!("the actors of this node are: {ROOT_ID}, {}", ids.join(", "))
}

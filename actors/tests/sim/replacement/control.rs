//! The requests of a provider and of the operator, as the listeners pass them to the actors.

use ankusa_actors::admin::Admin;
use ankusa_actors::archive::NodeFilter;
use ankusa_actors::edge::{Answer, Outgoing, RequestHead, SourceChange};
use ankusa_actors::health::Probe;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::node::Handles;
use ankusa_drills_replacement::{API_TENANT, Ctl, Request, SharedLedger, api_source};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::sources::RECEIVER;
use crate::common::jobs::JsonJobs;

pub async fn send(handles: Handles, request: Request, ledger: SharedLedger) {
    let head = RequestHead {
        method: "POST".to_owned(),
        path: request.path,
        query: None,
        headers: request
            .header
            .into_iter()
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
        content_length: None,
        remote: None,
        peer: None,
    };
    let Outgoing { answer, durability, .. } = match handles.ingest.admit(&head) {
        Ok(admitted) => handles.receive(admitted, head, request.body.into()).await,
        Err(answer) => answer.into(),
    };
    if let Answer::Send { status, body, .. } = answer {
        ledger.enter().responded(request.number, status, durability, body.as_bytes());
    }
}

pub async fn ctl(
    admin: Admin,
    request: Ctl,
) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
    match request {
        Ctl::Status => return Ok(json!(admin.status())),
        Ctl::Attention => {
            return Ok(json!(admin.check(Probe::Skip).await.findings.items(|_| true)));
        }
        Ctl::EraseStatus(tenant) => return Ok(json!(admin.erase_status(tenant)?)),
        Ctl::Replays => return Ok(json!(admin.replays()?)),
        Ctl::BackUp => drop(admin.backup.run_now().await?),
        Ctl::TakeOver => drop(admin.backup.take_over().await?),
        Ctl::Erase(tenant) => drop(admin.erase_tenant(tenant).await?),
        Ctl::StartReplay(job) => drop(admin.start_job(&job).await?),
        Ctl::ResumeReplay(id) => {
            admin.change_job(&id, &json!({"state": "running"})).await?;
        }
        Ctl::Flush => admin.archive.flush(&watch::Sender::default()).await?,
        Ctl::Reconcile => {
            let (compactor, report) = (&admin.archive, watch::Sender::default());
            admin.writable_archive()?.reconcile(compactor, &NodeFilter::Own, &report).await?;
        }
        Ctl::PutSource(name) => {
            let mut spec = api_source(&format!("{RECEIVER}/api"));
            spec["tenant"] = json!(API_TENANT);
            let (name, spec) =
                (SourceName::new(API_TENANT, name).unwrap(), serde_json::from_value(spec)?);
            let change = if admin.sources()?.stored.contains_key(&name) {
                SourceChange::Replace { name, spec, expected: None }
            } else {
                SourceChange::Create { name, spec }
            };
            admin.change_source(change).await?;
        }
    }
    Ok(Value::Null)
}

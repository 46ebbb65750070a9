//! `/health` and `/ready`.

use serde_json::{Map, Value, json};

use super::Admin;
use crate::backup::NOT_CURRENT;
use crate::model::failure::FailureClass;

impl Admin {
    /// Liveness: `ok` while the process can respond, regardless of the store's state.
    pub fn health(&self) -> Value {
        json!({
            "status": "ok",
            "instance": self.settings.instance,
            "version": self.version,
            "roles": self.handles.role_names,
        })
    }

    /// Liveness for the ingest port, which omits the version and roles.
    pub fn ingest_health(&self) -> Value {
        json!({"status": "ok", "instance": self.settings.instance})
    }

    /// Readiness: whether a hook sent now would be accepted. The body has a key for each check, `ok` or `failing`, and in
    /// `reasons` one of the eight failure classes for each that fails. The check `dlq` appears only while it fails, with
    /// its own reasons and with `advice`. The check `backup` appears with `backup.max_age_ms`, and affects the status only
    /// with `backup.require_fresh`. It also fails, with `advice`, if the store is not current. `store` is `none` if no ack depends on a store. The check `sinks` appears in
    /// direct mode.
    pub async fn ready(&self) -> (bool, Value) {
        let draining = *self.handles.stopping.borrow();
        let mut answer = Map::new();
        let mut checks = Vec::new();
        if self.has_store() && self.handles.direct.is_none() {
            checks.extend(self.store_checks().await);
        } else {
            answer.insert("store".to_owned(), json!("none"));
        }
        checks.extend(self.intake_check());
        if let Some(direct) = &self.handles.direct {
            checks.push(("sinks", direct.failure().await));
        }
        let dlq = self.handles.dlq.full();
        checks.extend(dlq.map(|why| ("dlq", Some(why.as_str()))));
        let mut is_ready = checks.iter().all(|(_, failure)| failure.is_none());
        let backup = &self.handles.backup;
        let (superseded, is_fresh) =
            ((!backup.superseded_in().is_empty()).then_some(NOT_CURRENT), backup.is_fresh());
        match (&superseded, is_fresh) {
            (Some(_), _) => checks.push(("backup", Some("not_current"))),
            (None, Some(is_fresh)) => checks.push(("backup", (!is_fresh).then_some("stale"))),
            (None, None) => {}
        }
        let needs_fresh = backup.settings().is_some_and(|settings| settings.require_fresh);
        is_ready &= !backup.is_superseded() && (is_fresh != Some(false) || !needs_fresh);
        let status = match (draining, is_ready) {
            (true, _) => "draining",
            (false, true) => "ready",
            (false, false) => "unavailable",
        };
        answer.insert("status".to_owned(), json!(status));
        answer.insert("instance".to_owned(), json!(self.settings.instance));
        let mut reasons = Map::new();
        for (check, failure) in checks {
            let value = if failure.is_none() { "ok" } else { "failing" };
            answer.insert(check.to_owned(), json!(value));
            if let Some(reason) = failure {
                reasons.insert(check.to_owned(), json!(reason));
            }
        }
        if !reasons.is_empty() {
            answer.insert("reasons".to_owned(), Value::Object(reasons));
        }
        if let Some(advice) = dlq.map(|why| why.advice()).or(superseded.map(str::to_owned)) {
            answer.insert("advice".to_owned(), json!(advice));
        }
        (status == "ready", Value::Object(answer))
    }

    async fn store_checks(&self) -> [(&'static str, Option<&'static str>); 2] {
        let store = self.handles.readiness.store_failure().await;
        let store = store.or_else(|| self.handles.writer.blocked());
        let disk = (!self.handles.store.state().accepting).then_some(FailureClass::NoSpace);
        [("store", store.map(FailureClass::as_str)), ("disk", disk.map(FailureClass::as_str))]
    }
}

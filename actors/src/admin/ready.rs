//! `/health` and `/ready`.

use serde_json::{Value, json};

use super::{Admin, VERSION};

impl Admin {
    /// Liveness: `ok` while the process can respond, regardless of the store's state.
    pub fn liveness(&self) -> Value {
        json!({
            "status": "ok",
            "instance": self.settings.instance,
            "version": VERSION,
            "roles": self.roles,
        })
    }

    /// See [`ReadyReader::read`](crate::health::ReadyReader::read).
    pub async fn ready(&self) -> (bool, Value) {
        self.health.ready.read().await
    }
}

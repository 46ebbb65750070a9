//! Released items that the node itself does not use. They remain for programs that were written against a release.

use std::ops::Range;

use crate::model::handshake::{Handshake, Reply};
use crate::model::ids::TenantOrd;
use crate::model::keys::DueKey;
use crate::model::verify::Request;

impl Handshake {
    /// Like [`Self::on_verified_request`], for a POST without headers.
    pub fn on_verified(&self, body: &[u8]) -> Option<Reply> {
        let headers: &[(&str, &str)] = &[];
        let request = Request { method: "POST", path: "", query: None, headers, body, peer: None };
        self.on_verified_request(&request)
    }
}

impl DueKey {
    /// A tenant's rows due by `until_ms`, inclusive.
    pub fn due_by(tenant: TenantOrd, until_ms: u64) -> Range<Vec<u8>> {
        Self::due_between(tenant, 0, until_ms)
    }
}

//! Requests one of the node's own source URLs through its proxy. [`crate::front::ingest`] answers.

use ankusa_actors::model::http_answer::status_reason;
use ankusa_actors::model::sink_spec::{SinkSpecError, SinkTls};
use ankusa_actors::model::url_check;
use bytes::Bytes;
use http::header::{ACCEPT, USER_AGENT};
use http::{HeaderValue, Request, StatusCode};

use super::endpoint::GuardedEndpoint;
use super::outbound::Outbound;
use super::target::parse_url;

/// More than a node's answer has.
const MAX_BODY_BYTES: usize = 256;

pub struct PublicUrlClient {
    pub address: String,
    /// `http.prefix`, without a trailing slash.
    prefix: String,
    has_tenant_in_path: bool,
    outbound: Outbound,
}

impl PublicUrlClient {
    /// # Errors
    /// The address is invalid, or denied by the egress rules.
    pub fn new(
        address: &str,
        prefix: String,
        has_tenant_in_path: bool,
        outbound: &Outbound,
    ) -> Result<Self, SinkSpecError> {
        let outbound = outbound.with_same_routes();
        GuardedEndpoint::new(&parse_url(address)?, SinkTls::default(), &outbound)?;
        Ok(Self { address: address.to_owned(), prefix, has_tenant_in_path, outbound })
    }

    /// Succeeds if a node answers at a source's URL. The request is a GET, so that it runs nothing if a wrong route leads it
    /// to a handler.
    pub async fn request_source(&self, tenant: &str, source_id: &str) -> Result<(), String> {
        let Self { address, prefix, .. } = self;
        let tenant = if self.has_tenant_in_path { format!("/{tenant}") } else { String::new() };
        let query = url_check::query(rand::random());
        let endpoint = parse_url(&format!("{address}{prefix}{tenant}/{source_id}?{query}"))
            .and_then(|url| GuardedEndpoint::new(&url, SinkTls::default(), &self.outbound));
        let endpoint = endpoint.map_err(|error| error.problem)?;

        let mut request = Request::new(Bytes::new());
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static("*/*"));
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("ankusa"));
        let (head, body) = endpoint.fetch(request, MAX_BODY_BYTES).await?;

        if head.status != StatusCode::OK {
            return Err(status_reason(head.status.as_u16()).replacen("worker", "the server", 1));
        }
        let is_of_node = url_check::answer(&query)
            .is_some_and(|answer| answer.to_string().as_bytes() == body.trim_ascii());
        if is_of_node {
            Ok(())
        } else {
            Err("the server answered 200, but it is not a node".to_owned())
        }
    }
}

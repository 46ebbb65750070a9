//! Fetches public keys and confirms subscriptions. It uses the egress guard, the proxy and the connector of the HTTP sink.

use std::fmt;

use ankusa_actors::model::sink_spec::SinkTls;
use ankusa_actors::ports::KeyClient;
use async_trait::async_trait;
use bytes::Bytes;
use http::header::{ACCEPT, USER_AGENT};
use http::{HeaderValue, Request};
use url::Url;

use super::egress::check_url;
use super::endpoint::GuardedEndpoint;
use super::outbound::Outbound;

pub struct HttpKeyClient(Outbound);

impl HttpKeyClient {
    pub fn new(outbound: &Outbound) -> Self {
        Self(outbound.with_same_routes())
    }

    /// Checks `url` against the egress rules, as far as is possible without a DNS lookup.
    pub fn check(&self, url: &Url) -> Result<(), String> {
        check_url(self.0.egress(), url)
    }
}

impl fmt::Debug for HttpKeyClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HttpKeyClient")
    }
}

#[async_trait]
impl KeyClient for HttpKeyClient {
    async fn get(&self, url: &str, max_bytes: usize) -> Result<(u16, Vec<u8>), String> {
        let url = Url::parse(url).map_err(|error| format!("invalid URL: {error}"))?;
        let endpoint = GuardedEndpoint::new(&url, SinkTls::default(), &self.0)
            .map_err(|error| error.problem)?;
        let mut request = Request::new(Bytes::new());
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static("*/*"));
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("ankusa"));
        // A body that is cut off is returned as it is. No part of a key set or a certificate can be parsed.
        let (head, bytes) = endpoint.fetch(request, max_bytes).await?;
        Ok((head.status.as_u16(), bytes))
    }
}

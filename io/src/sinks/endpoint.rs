//! Occasional requests for keys, tokens and APIs. Like deliveries, they pass the egress rules and the proxy, and follow no
//! redirect.

use std::sync::Arc;

use ankusa_actors::model::sink_spec::{SinkSpecError, SinkTls};
use bytes::Bytes;
use http::header::HOST;
use http::response::Parts;
use http::{HeaderValue, Request, Uri};
use http_body_util::Full;
use url::Url;

use super::connector::Route;
use super::egress::check_url;
use super::failure::RequestFailure;
use super::outbound::Outbound;
use super::pool::ConnectionPool;
use super::target::host_and_target;
use super::urls;

pub(super) struct GuardedEndpoint {
    pool: Arc<ConnectionPool>,
    route: Route,
    target: Uri,
    host: HeaderValue,
    is_tls: bool,
    /// `host:port`, for failure reasons.
    pub(super) authority: String,
}

impl GuardedEndpoint {
    /// # Errors
    /// The URL is denied or invalid (key `url`), or a file of `tls` is unusable.
    pub(super) fn new(url: &Url, tls: SinkTls, outbound: &Outbound) -> Result<Self, SinkSpecError> {
        check_url(outbound.egress(), url).map_err(|denied| SinkSpecError::new("url", denied))?;
        let route = outbound.route(url, false);
        let (host, target) = host_and_target(url, &route)?;
        let pool = outbound.pool(url, tls, route.clone())?;
        let is_tls = url.scheme() == "https";
        Ok(Self { pool, route, target, host, is_tls, authority: urls::authority(url) })
    }

    /// Sends the method, headers and body of `request`. Returns the response's head, and its body up to the frame that
    /// reaches `max_bytes`, or up to an error. The connection is not kept.
    ///
    /// # Errors
    /// The reason that there is no response.
    pub(super) async fn fetch(
        &self,
        mut request: Request<Bytes>,
        max_bytes: usize,
    ) -> Result<(Parts, Vec<u8>), String> {
        *request.uri_mut() = self.target.clone();
        // `host` should come first (RFC 9110, section 7.2).
        let others = std::mem::take(request.headers_mut());
        request.headers_mut().insert(HOST, self.host.clone());
        request.headers_mut().extend(others);
        if let Route::Forward(proxy) = &self.route {
            proxy.authorize(request.headers_mut());
        }

        let sent = self.pool.send_on_new(|| request.clone().map(Full::new)).await;
        let (response, mut connection) =
            sent.map_err(|error| RequestFailure::of(&*error, &self.authority, self.is_tls).reason)?;

        let (head, mut body) = response.into_parts();
        let mut bytes = Vec::new();
        connection.read_start(&mut body, max_bytes, &mut bytes).await;
        Ok((head, bytes))
    }
}

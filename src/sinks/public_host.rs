//! An HTTP sink's `keep_host`: the worker gets the host and the scheme of the URL that the provider has called.

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::failure_cause::RequestPart;
use ankusa_actors::model::forward::SCHEME_HEADER;
use http::header::{
    ALT_SVC, CONNECTION, CONTENT_LENGTH, DATE, HOST, HeaderValue, LOCATION, SERVER,
};
use http::response::Parts;
use http::{HeaderMap, StatusCode};
use url::{Host, Position, Url};

use super::egress::is_localhost;

/// Whether the URL leads to the host on which it is requested.
pub(crate) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback() || address.is_unspecified(),
        Some(Host::Ipv6(address)) => address.to_canonical().is_loopback(),
        Some(Host::Domain(name)) => is_localhost(name),
        None => false,
    }
}

/// Returns the hook's `Host`, unless that is invalid, or is only the local address at which a proxy reaches the node.
pub(super) fn host_of(hook: &Envelope) -> Option<&str> {
    let host = str::from_utf8(hook.header(HOST.as_str())?).ok()?;
    (!is_loopback(&parse_host(host)?)).then_some(host)
}

fn parse_host(host: &str) -> Option<Url> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte);
    if host.bytes().all(is_plain) { Url::parse(&format!("http://{host}")).ok() } else { None }
}

/// Returns the scheme with which the provider has called the first proxy.
pub(super) fn scheme_of(hook: &Envelope) -> Option<&str> {
    first_value(hook.header(SCHEME_HEADER)?)
}

/// Each proxy of a chain appends its own value to a header.
pub(super) fn first_value(header: &[u8]) -> Option<&str> {
    let first = str::from_utf8(header).ok()?.split(',').next()?.trim();
    (!first.is_empty()).then_some(first)
}

/// Adds both headers to a request, unless the sink has set them.
pub(super) fn add_headers(hook: &Envelope, headers: &mut HeaderMap) {
    for (name, value) in [("host", host_of(hook)), (SCHEME_HEADER, scheme_of(hook))] {
        if let Some(Ok(value)) = value.map(str::as_bytes).map(HeaderValue::from_bytes) {
            headers.entry(name).or_insert(value);
        }
    }
}

/// Returns the header that would have avoided a redirect to the same path with another scheme or host.
pub(super) fn lacked_for_redirect<B>(
    request: &http::Request<B>,
    is_tls: bool,
    response: &Parts,
) -> Option<RequestPart> {
    let location = Url::parse(response.headers.get(LOCATION)?.to_str().ok()?).ok()?;
    if location.path() != request.uri().path() {
        return None;
    }

    let sent = |name| first_value(request.headers().get(name)?.as_bytes());
    if location.scheme() == "https" && !is_tls && sent(SCHEME_HEADER) != Some("https") {
        return Some(RequestPart::Scheme);
    }
    (parse_host(sent("host")?)?.host() != location.host()).then_some(RequestPart::Host)
}

/// Whether this is Caddy's response for a host that it does not serve: an empty 200 without any header of a handler.
pub(super) fn is_without_site(response: &Parts) -> bool {
    let headers = &response.headers;
    let has_only = |name, value: &str| headers.get_all(name).iter().eq([value]);
    let of_caddy = [SERVER, CONTENT_LENGTH, DATE, ALT_SVC, CONNECTION];

    response.status == StatusCode::OK
        && has_only(SERVER, "Caddy")
        && has_only(CONTENT_LENGTH, "0")
        && headers.keys().all(|name| of_caddy.contains(name))
}

/// Returns the host and the port of a URL, as `Host` has them.
pub(crate) fn host_in(url: &Url) -> &str {
    &url[Position::BeforeHost..Position::AfterPort]
}

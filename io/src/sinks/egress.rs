//! Enforces the [`Egress`] rules: an IP literal is checked when the URL is parsed, and a name when it is resolved.
//!
//! The resolver returns only permitted addresses and the HTTP client connects to exactly those, so DNS rebinding has no
//! effect. The client does not call the resolver for a literal, so [`check_url`] must see every URL first. Forms such as
//! `0x7f.1` and `2130706433` are normalized by the same URL parser that the client uses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::vec;

use async_trait::async_trait;
use hyper_util::client::legacy::connect::dns::Name;
use tower::Service;
use url::{Host, Url};

use ankusa_actors::model::egress::{Denied, Egress};
use ankusa_actors::model::public_host::is_localhost;

/// The maximum number of denied addresses in a failure reason.
const NAMED_ADDRESSES: usize = 3;

const PLAIN_HTTP: &str = "plain http, unless egress.allow_http is true";

/// Resolves a host name to its addresses.
#[async_trait]
pub trait Lookup: Send + Sync + 'static {
    async fn lookup(&self, host: &str) -> io::Result<Vec<IpAddr>>;
}

/// The system resolver: `/etc/hosts`, `/etc/resolv.conf` and any other configured source.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemLookup;

#[async_trait]
impl Lookup for SystemLookup {
    async fn lookup(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        Ok(tokio::net::lookup_host((host, 0)).await?.map(|address| address.ip()).collect())
    }
}

/// Checks `url` against the egress rules, as far as is possible without a DNS lookup.
///
/// # Errors
/// A message that starts with `egress denied` and ends with every setting that the URL needs.
pub fn check_url(egress: &Egress, url: &Url) -> Result<(), String> {
    let needs_http = url.scheme() != "https" && !egress.allows_http();
    let addresses = fixed_addresses(url);

    // One permitted address is enough.
    let checks = addresses.iter().map(|address| egress.check(*address));
    let denied = checks.reduce(|first, other| other.or(first)).and_then(Result::err);

    let problem = match (needs_http, denied) {
        (false, None) => return Ok(()),
        (false, Some(denied)) => format!("{denied}, unless egress.allow lists this IP address"),
        (true, Some(denied)) => {
            let allow: Vec<_> = addresses.iter().map(|address| format!("\"{address}\"")).collect();
            format!(
                "plain http, and {denied}; this URL needs egress: {{allow_http: true, allow: [{}]}}",
                allow.join(", ")
            )
        }
        // Most names without TLS are private, and only a delivery would show that.
        (true, None) if addresses.is_empty() && !egress.allows_private() => format!(
            "{PLAIN_HTTP}; if the name has a private address, this URL needs egress: {{allow_http: true, allow_private: true}}"
        ),
        (true, None) => PLAIN_HTTP.to_owned(),
    };
    Err(format!("egress denied: {problem}"))
}

/// Returns the addresses of a URL's host, if they do not depend on the resolver.
fn fixed_addresses(url: &Url) -> Vec<IpAddr> {
    match url.host() {
        Some(Host::Ipv4(address)) => vec![address.into()],
        // `egress.allow` accepts a mapped address only as IPv4, so the error must show that form.
        Some(Host::Ipv6(address)) => vec![address.to_canonical()],
        Some(Host::Domain(name)) if is_localhost(name) => {
            vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
        }
        Some(Host::Domain(_)) | None => Vec::new(),
    }
}

/// A name has no usable address. A DNS change can fix each of these errors, so none is permanent.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResolveError {
    #[error("cannot resolve {host}: {error}")]
    Failed { host: String, error: io::Error },
    #[error("cannot resolve {host}: it has no address")]
    NoAddress { host: String },
    #[error("egress denied: {host} resolves only to {denied}")]
    Denied { host: String, denied: String },
}

/// Resolves names for the HTTP client, and filters out denied addresses.
#[derive(Clone)]
pub(super) struct GuardedResolver {
    pub(super) egress: Arc<Egress>,
    pub(super) lookup: Arc<dyn Lookup>,
}

impl GuardedResolver {
    /// Returns the permitted addresses of `host`, at least one.
    pub(super) async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, ResolveError> {
        let found = self.lookup.lookup(host).await;
        let found = found.map_err(|error| ResolveError::Failed { host: host.into(), error })?;
        permitted(&self.egress, host, &found)
    }
}

impl Service<Name> for GuardedResolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = ResolveError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, ResolveError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ResolveError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolver = self.clone();
        Box::pin(async move {
            let permitted = resolver.resolve(name.as_str()).await?;
            // Port 0 means the port of the URL.
            let addresses = permitted.into_iter().map(|address| SocketAddr::new(address, 0));
            Ok(addresses.collect::<Vec<_>>().into_iter())
        })
    }
}

/// Returns the reason that `egress` denies every address of `host`. Returns `None` if the name cannot be resolved.
pub async fn denial(egress: &Egress, lookup: &dyn Lookup, host: &str) -> Option<String> {
    let found = lookup.lookup(host).await.ok().filter(|found| !found.is_empty())?;
    permitted(egress, host, &found).err().map(|error| error.to_string())
}

/// Returns the addresses in `found` that `egress` permits, or the reason that there is none.
fn permitted(egress: &Egress, host: &str, found: &[IpAddr]) -> Result<Vec<IpAddr>, ResolveError> {
    let permitted: Vec<IpAddr> =
        found.iter().copied().filter(|address| egress.check(*address).is_ok()).collect();
    if !permitted.is_empty() {
        return Ok(permitted);
    }

    let denied: Vec<Denied> =
        found.iter().filter_map(|address| egress.check(address.to_canonical()).err()).collect();
    if denied.is_empty() {
        return Err(ResolveError::NoAddress { host: host.into() });
    }

    let named: Vec<String> = denied.iter().take(NAMED_ADDRESSES).map(Denied::to_string).collect();
    let more = denied.len().saturating_sub(NAMED_ADDRESSES);
    let denied =
        if more == 0 { named.join(", ") } else { format!("{} and {more} more", named.join(", ")) };
    Err(ResolveError::Denied { host: host.into(), denied })
}

//! The headers `Host` and `X-Forwarded-Proto` of a test hook. A real hook has those of the public URL, and a sink with
//! `keep_host` passes them on, so a test hook with others could reach another site of the worker's web server.

use ankusa_actors::model::forward::SCHEME_HEADER;
use ankusa_actors::model::public_host::is_loopback;
use url::Url;

use crate::sources::test_request::{PublicHost, TestRequest};

const HOST: &str = "host";

const UNKNOWN_HOST: &str = "the hook lacked the public host, which keep_host passes to the worker with a real hook. If the \
    worker needs it, set http.public_url, or add --header 'Host: PUBLIC_NAME' --header 'X-Forwarded-Proto: https'";

/// Adds the headers that `hook` lacks for a request to `url`, which `is_chosen` by the user or else is the ingest port. Returns a
/// note that can explain a rejected delivery, if a worker gets the host and the user has not named that.
pub(super) fn add(hook: &mut TestRequest, url: &Url, is_chosen: bool) -> Option<String> {
    let headers = &mut hook.headers;
    let has = |wanted: &str| headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(wanted));
    let (has_host, has_scheme) = (has(HOST), has(SCHEME_HEADER));
    if has_host {
        return None;
    }

    // Any other URL may be that of the proxy, which needs its own name.
    let is_local = !is_chosen || is_loopback(url);
    match hook.public_host.as_ref().filter(|_| is_local) {
        Some(PublicHost::Known { scheme, host }) => {
            headers.push((HOST.to_owned(), host.clone()));
            if !has_scheme {
                headers.push((SCHEME_HEADER.to_owned(), scheme.clone()));
            }
            Some(format!(
                "the hook had the public host {host}, which keep_host passes to the worker"
            ))
        }
        unknown => {
            headers.push((HOST.to_owned(), url.authority().to_owned()));
            unknown.map(|_| UNKNOWN_HOST.to_owned())
        }
    }
}

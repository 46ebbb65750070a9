//! The parts of a worker's or a proxy's URL.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::HeaderValue;
use percent_encoding::percent_decode_str;
use url::Url;

/// Returns the URL's scheme, host and port.
pub(super) fn origin(url: &Url) -> Url {
    let mut origin = url.clone();
    // These calls fail only for a URL that cannot have credentials.
    let _ = origin.set_username("");
    let _ = origin.set_password(None);
    origin.set_path("/");
    origin.set_query(None);
    origin.set_fragment(None);
    origin
}

/// Returns `host:port`.
pub(super) fn authority(url: &Url) -> String {
    let port = url.port_or_known_default().unwrap_or_default();
    format!("{}:{port}", url.host_str().unwrap_or_default())
}

/// Returns the Basic authorization for the URL's credentials, if it has any.
pub(super) fn basic_authorization(url: &Url) -> Option<HeaderValue> {
    let user = url.username();
    let password = url.password();
    if user.is_empty() && password.is_none() {
        return None;
    }

    let decoded = |text| percent_decode_str(text).collect::<Vec<u8>>();
    let credentials = [decoded(user), decoded(password.unwrap_or_default())].join(&b':');
    let value = format!("Basic {}", STANDARD.encode(credentials));
    let mut value = HeaderValue::from_maybe_shared(Bytes::from(value)).ok()?;
    value.set_sensitive(true);
    Some(value)
}

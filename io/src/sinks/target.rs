//! The URL of a request, and the form in which it is sent.

use http::{HeaderValue, Uri};
use url::{Position, Url};

use ankusa_actors::model::sink_spec::SinkSpecError;

use super::connector::Route;

pub(super) fn parse_url(text: &str) -> Result<Url, SinkSpecError> {
    let invalid = |problem: String| SinkSpecError::new("url", problem);
    let remedy = if !text.contains("://") {
        "; start it with https:// or http://"
    } else if text.contains('@') {
        "; percent-encode special characters in a password"
    } else {
        ""
    };
    let url =
        Url::parse(text).map_err(|error| invalid(format!("is not a URL: {error}{remedy}")))?;

    match url.scheme() {
        "http" | "https" => Ok(url),
        // Without `://`, what was parsed as the scheme may be a user name or a token.
        _ if !text.contains("://") => {
            Err(invalid("must start with https:// or http://".to_owned()))
        }
        scheme => {
            Err(invalid(format!("has the scheme {scheme}: only https and http are delivered to")))
        }
    }
}

/// Returns the `host` header and the request target.
pub(super) fn host_and_target(
    url: &Url,
    route: &Route,
) -> Result<(HeaderValue, Uri), SinkSpecError> {
    let host = &url[Position::BeforeHost..Position::AfterPort];
    let path = &url[Position::BeforePath..Position::AfterQuery];
    let absolute = format!("{}://{host}{path}", url.scheme());
    let parse = || -> Result<_, http::Error> {
        // Parsed for every route, because it validates the host.
        let absolute = absolute.parse::<Uri>()?;
        let target = if matches!(route, Route::Forward(_)) { absolute } else { path.parse()? };
        Ok((host.parse()?, target))
    };
    parse().map_err(|error| SinkSpecError::new("url", format!("cannot be sent: {error}")))
}

//! An HTTP sink's `as_provider`: gives each request the provider's method, subpath, query, and signature or token.

use std::borrow::Cow;
use std::sync::Arc;

use ankusa_actors::model::envelope::{Envelope, VerificationStatus, VerificationTerm};
use ankusa_actors::model::forward::SCHEME_HEADER;
use ankusa_actors::model::public_host::host_of;
use ankusa_actors::model::sink_spec::{HttpSinkMethod, HttpSinkSpec, SinkSpecError};
use ankusa_actors::model::subpath::Subpath;
use ankusa_actors::model::verify::{Proof, Resigner, Target};
use ankusa_actors::ports::{Delivery, Outcome};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use url::{Url, form_urlencoded};

use super::public_host::{self, first_value, host_in};
use super::target::parse_url;
use super::urls;

/// The statuses with which handlers reject a signature.
pub(super) const REJECTIONS: [u16; 3] = [400, 401, 403];

/// The statuses of a handler that is busy or down, and so has not judged the signature.
const UNAVAILABLE: [u16; 5] = [408, 429, 502, 503, 504];

/// The bytes that a request line cannot have in its query, besides those that are not ASCII.
const UNSAFE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>');

const FORWARDED_HOST: &str = "x-forwarded-host";

/// The headers from which frameworks rebuild a request's origin, and its path. A proxy has set them for the node's URL.
const OF_NODE_ORIGIN: [&str; 6] = [
    "forwarded",
    FORWARDED_HOST,
    "x-forwarded-port",
    SCHEME_HEADER,
    "x-forwarded-scheme",
    "x-forwarded-ssl",
];
const OF_NODE_PATH: [&str; 2] = ["x-forwarded-prefix", "x-original-url"];

/// The parts of the public URL that the sink's `headers` describe.
struct DescribedUrl {
    scheme: Option<String>,
    host: Option<String>,
    prefix: String,
}

impl DescribedUrl {
    fn of(spec: &HttpSinkSpec) -> Self {
        let prefix = configured(spec, "x-forwarded-prefix").unwrap_or_default();
        Self {
            scheme: configured(spec, SCHEME_HEADER).map(str::to_owned),
            host: configured(spec, FORWARDED_HOST).or(configured(spec, "host")).map(str::to_owned),
            prefix: prefix.trim_end_matches('/').to_owned(),
        }
    }
}

pub(super) struct AsProvider {
    /// `None` in `ankusa listen`, where each hook brings its own.
    pub(super) signer: Option<Arc<Resigner>>,
    url: Url,
    described: DescribedUrl,
    keeps_host: bool,
    /// The request target without the query.
    target: String,
    keeps_method: bool,
}

/// One request as the provider would send it.
pub(super) struct ProviderRequest<'a> {
    pub(super) method: Method,
    /// `None` if it is the sink's.
    pub(super) target: Option<Uri>,
    pub(super) proof: Proof<'a>,
    /// Whether the source's scheme is that of Svix.
    pub(super) is_svix: bool,
    /// The signer, or the reason that `proof` is empty.
    pub(super) signer: Result<&'a Resigner, &'static str>,
    /// Whether it is signed for another URL than the first request.
    is_for_other_url: bool,
    keeps_host: bool,
}

/// A response that a wrong signature may have caused. Of an attempt's failures, the greatest determines its outcome, so a
/// hook is a dead letter only if no secret could deliver it later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HandlerFailure {
    /// One of [`REJECTIONS`] that is in `permanent_statuses`.
    PermanentRejection,
    /// Another of [`REJECTIONS`].
    Rejection,
    /// Any other status in `permanent_statuses`.
    Permanent,
    /// Any other status, such as 500. The handler may have accepted the signature, and run.
    Unclear,
}

impl HandlerFailure {
    /// Returns `None` if no other signature can have a better outcome.
    pub(super) fn of(status: u16, outcome: &Outcome) -> Option<Self> {
        let is_rejection = REJECTIONS.contains(&status);
        match outcome {
            Outcome::Ok | Outcome::RetryAfter { .. } | Outcome::Deferred { .. } => None,
            Outcome::Permanent(_) if status < 300 => None,
            Outcome::Permanent(_) if is_rejection => Some(Self::PermanentRejection),
            Outcome::Permanent(_) => Some(Self::Permanent),
            Outcome::Retry(_) if is_rejection => Some(Self::Rejection),
            Outcome::Retry(_) if status < 300 || UNAVAILABLE.contains(&status) => None,
            Outcome::Retry(_) => Some(Self::Unclear),
        }
    }

    pub(super) fn is_rejection(self) -> bool {
        self <= Self::Rejection
    }

    /// Whether the attempt with this number continues with `next`.
    pub(super) fn justifies(self, next: &ProviderRequest<'_>, attempt: u32) -> bool {
        match self {
            Self::PermanentRejection | Self::Rejection => true,
            Self::Permanent => !next.is_for_other_url,
            // A handler with one secret runs once at most. One that accepts several would run for each, so only every
            // second attempt tries them.
            Self::Unclear => !next.is_for_other_url && attempt % 2 == 1,
        }
    }
}

impl AsProvider {
    /// # Errors
    /// Another key of the sink conflicts with `as_provider`.
    pub(super) fn new(
        spec: &HttpSinkSpec,
        url: &Url,
        target: &Uri,
        signer: Option<Arc<Resigner>>,
    ) -> Result<Self, SinkSpecError> {
        if spec.transform.is_some() {
            let problem = "cannot be combined with transform: the node signs only the bytes that it has verified";
            return Err(SinkSpecError::new("as_provider", problem));
        }
        if let Some(signer) = &signer {
            check_conflicts(spec, signer)?;
        }

        Ok(Self {
            described: DescribedUrl::of(spec),
            keeps_host: spec.keep_host,
            signer,
            url: url.clone(),
            target: target.to_string().split('?').next().unwrap_or_default().to_owned(),
            keeps_method: spec.method == HttpSinkMethod::Post,
        })
    }

    /// Returns the requests to try, one for each secret and URL that needs its own. `method` is the sink's.
    ///
    /// # Errors
    /// HTTP does not allow the hook's method or query.
    pub(super) fn requests<'a>(
        &self,
        delivery: &Delivery,
        signer: Option<&'a Resigner>,
        method: &Method,
        now_ms: u64,
    ) -> Result<Vec<ProviderRequest<'a>>, http::Error> {
        let hook = &delivery.envelope;
        let subpath = delivery.subpath();
        let with_subpath = |base| match subpath {
            Some(subpath) => Cow::Owned(subpath.append_to(base)),
            None => Cow::Borrowed(base),
        };

        let method = if self.keeps_method { hook.method.parse()? } else { method.clone() };
        let query = hook.query.as_deref().map(|query| self.with_own_query(query));
        let is_svix = signer.is_some_and(Resigner::is_svix);
        let signer = signer.ok_or("the hook was not verified");
        let path = with_subpath(self.url.path());

        // Most schemes ignore the URL.
        let signs_url = signer.is_ok_and(Resigner::signs_url);
        let urls = if signs_url { self.signed_urls(delivery) } else { vec![String::new()] };

        let mut requests = Vec::new();
        for url in &urls {
            let url = with_subpath(url.as_str());
            let target = Target {
                method: method.as_str(),
                url: &url,
                path: &path,
                query: query.as_deref().or(self.url.query()),
            };

            // A hook that cannot be signed is still sent, once and without a proof.
            let (proofs, signer) = match signer.and_then(|signer| signer.sign(hook, target, now_ms))
            {
                Ok(proofs) => (proofs, signer),
                Err(reason) => (vec![Proof::default()], Err(reason)),
            };

            let is_for_other_url = !requests.is_empty();
            for proof in proofs {
                let query = proof.query.as_deref().or(query.as_deref());
                let target = self.request_target(subpath, query)?;
                let method = method.clone();
                requests.push(ProviderRequest {
                    method,
                    target,
                    proof,
                    is_svix,
                    signer,
                    is_for_other_url,
                    keeps_host: self.keeps_host,
                });
            }
            if signer.is_err() {
                break;
            }
        }
        Ok(requests)
    }

    /// Returns the URLs that a handler may check a signature against, without the query. The first is the most likely.
    fn signed_urls(&self, delivery: &Delivery) -> Vec<String> {
        let DescribedUrl { scheme, host, prefix } = &self.described;
        let hook = self.keeps_host.then_some(&*delivery.envelope);
        let path = self.url.path();

        // A handler rebuilds its URL from the request's headers. Not every framework reads the prefix.
        let own_scheme = self.url.scheme();
        let scheme =
            scheme.as_deref().or(hook.and_then(public_host::scheme_of)).unwrap_or(own_scheme);
        let sent_host = hook.and_then(host_of).unwrap_or(host_in(&self.url));
        let forwarded_host = hook.and_then(|hook| first_value(hook.header(FORWARDED_HOST)?));
        let host = host.as_deref().or(forwarded_host).unwrap_or(sent_host);
        let mut urls = vec![format!("{scheme}://{host}{prefix}{path}")];

        // Or it has the URL that the provider calls in its settings, or it ignores the headers of a proxy.
        let unprefixed = format!("{scheme}://{host}{path}");
        let registered = self.signer.as_deref().and_then(Resigner::registered_url);
        let unproxied = self.keeps_host.then(|| format!("{own_scheme}://{sent_host}{path}"));
        for url in
            [Some(unprefixed), registered.map(str::to_owned), unproxied].into_iter().flatten()
        {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        urls
    }

    /// Returns `None` if the target is the sink's. `query` includes the sink's own.
    fn request_target(
        &self,
        subpath: Option<Subpath<'_>>,
        query: Option<&str>,
    ) -> Result<Option<Uri>, http::Error> {
        let mut target = match subpath {
            Some(subpath) => subpath.append_to(&self.target),
            None if query.is_some() => self.target.clone(),
            None => return Ok(None),
        };
        if let Some(query) = query.or(self.url.query()) {
            target.push('?');
            target.push_str(query);
        }
        Ok(Some(target.parse()?))
    }

    /// Whether a hook's stored spelling applies. `ankusa listen` gets a spelling from the node only if it does.
    pub(super) fn keeps_header_case(&self) -> bool {
        self.signer.as_deref().is_none_or(Resigner::keeps_header_case)
    }

    /// Appends the provider's query to the sink's. Few signatures cover it, so it cannot replace a parameter of the sink.
    fn with_own_query(&self, query: &str) -> String {
        let replaces_own = |pair: &str| {
            let mut sent = form_urlencoded::parse(pair.as_bytes());
            sent.any(|(name, _)| self.url.query_pairs().any(|(own, _)| overlap(&own, &name)))
        };
        let query = Cow::from(utf8_percent_encode(query, UNSAFE));
        let kept = query.split('&').filter(|pair| !replaces_own(pair));
        let pairs = self.url.query().into_iter().chain(kept);
        pairs.collect::<Vec<_>>().join("&")
    }
}

impl ProviderRequest<'_> {
    /// Replaces the provider's own signature among the forwarded `headers`.
    pub(super) fn add_proof(&self, headers: &mut HeaderMap) {
        if self.signer.is_ok_and(Resigner::signs_url) {
            let of_origin = OF_NODE_ORIGIN.into_iter().filter(|_| !self.keeps_host);
            for name in of_origin.chain(OF_NODE_PATH) {
                headers.remove(name);
            }
        }
        for (name, value) in &self.proof.headers {
            let value = HeaderValue::from_maybe_shared(value.clone());
            if let (Ok(name), Ok(mut value)) = (HeaderName::try_from(*name), value) {
                value.set_sensitive(true);
                headers.insert(name, value);
            }
        }
    }
}

/// Whether a hook's source has verified it, with either result.
pub(super) fn was_checked(hook: &Envelope) -> bool {
    let result = hook.verification.as_deref().and_then(|term| VerificationTerm::decode(term).ok());
    result.is_some_and(|result| result.status != VerificationStatus::Skipped)
}

/// Whether a framework may let one of two parameters replace the other. For PHP, `a.b` and `a_b[]` both set `a_b`.
fn overlap(first: &str, second: &str) -> bool {
    let folded = |name: &str| name.trim_start().replace(['.', ' '], "_").to_lowercase();
    let first = folded(first);
    let second = folded(second);
    first.split('[').zip(second.split('[')).all(|(first, second)| first == second)
}

/// Returns the value of a header that the sink sets.
fn configured<'a>(spec: &'a HttpSinkSpec, name: &str) -> Option<&'a str> {
    let (_, value) = spec.headers.iter().find(|(header, _)| header.eq_ignore_ascii_case(name))?;
    Some(value)
}

/// Rejects settings that would replace the provider's signature, or give it to a hook that the node has not verified.
pub fn check_conflicts(spec: &HttpSinkSpec, signer: &Resigner) -> Result<(), SinkSpecError> {
    if spec.signer()?.is_some_and(|own| signer.accepts(&own)) {
        let problem = "must differ from the provider's secret: it also signs hooks that the node has not verified; remove it";
        return Err(SinkSpecError::new("secret", problem));
    }

    let url = parse_url(&spec.url)?;
    if let Some(signed) = signer.parameter()
        && let Some((name, _)) = url.query_pairs().find(|(name, _)| overlap(signed, name))
    {
        let problem =
            format!("cannot have the parameter {name}: as_provider adds it to verified hooks");
        return Err(SinkSpecError::new("url", problem));
    }

    // Three keys of a sink can set the header that has the signature.
    let name = signer.header().unwrap_or_default().to_ascii_lowercase();
    let has_login = urls::basic_authorization(&url).is_some();
    let key = match name.as_str() {
        _ if configured(spec, &name).is_some() => format!("headers.{name}"),
        "authorization" if spec.auth.is_some() => "auth".to_owned(),
        "authorization" if has_login => "url".to_owned(),
        _other => return Ok(()),
    };
    Err(SinkSpecError::new(key, format!("cannot set the header {name}: as_provider sets it")))
}

//! Signs a stored hook again, for a sink with `as_provider`.
//!
//! A new signature must claim no more than the provider's did. Therefore:
//!
//! * A hook is signed only if its stored result shows that the source's current scheme verified it, or if the current
//!   settings verify it as of its arrival. Both depend only on the hook, so the rule also holds after a forced release, a
//!   restore, a recovery and a replay.
//! * The body never changes, and a proof inside the body, which covers only a part of it, never becomes a header.
//! * The signed text has the same header values that the verifier read, apart from the times.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::OnceLock;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};

use super::descriptor::{Parse, Timestamp, TimestampFormat, TimestampSource};
use super::sign::{Proof, SignError, lists_signatures, sign};
use super::signature::MAX_BODY_BYTES;
use super::signed_time::SignedTime;
use super::template::Piece;
use super::variants::Variants;
use super::{
    CUSTOM_SCHEME, EVIDENCE_HEADER, Judge, Keys, Request, SecretSpec, SignatureVerifier, Verifier,
    VerifySpec, VerifySpecError, VerifyType,
};
use crate::model::digest::hmac_sha256;
use crate::model::envelope::{Envelope, VerificationStatus, VerificationTerm};
use crate::model::ids::HookId;
use crate::model::standard_webhooks::Signer;
use crate::model::stored_headers::StoredHeaders;

/// The header of the node's own signature.
const OWN_HEADER: &str = "webhook-signature";

/// The length of a [hint](Resigner::hint).
const HINT_DIGITS: usize = 4;

/// Paddle's libraries allow five seconds from a timestamp that is rounded down.
const PADDLE_LIFETIME_MS: u64 = 4_000;

/// A signed time that is further from the hook's arrival is stale, or is not the time of sending. It stays as it is.
const RECENT_MS: u64 = 900_000;

/// The request line of an attempt.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub method: &'a str,
    /// Without the query.
    pub url: &'a str,
    pub path: &'a str,
    pub query: Option<&'a str>,
}

/// The signer of one source.
#[derive(Debug)]
pub struct Resigner {
    verify: VerifySpec,
    verifier: Verifier,
    /// One verifier for each secret, if there are several and a request can have only one.
    alternatives: Vec<Verifier>,
    /// See [`Self::passed`].
    passed: Bytes,
    /// The limit on the decompressed body of a hook that has not been verified yet.
    max_body_bytes: usize,
    keeps_header_case: bool,
    /// The same for every hook, and built for the first.
    shown_settings: OnceLock<ShownSettings>,
}

/// The keys of a `verify` block that [`Instructions`] have apart. Exported files contain that form.
const REMOTE_KEYS: [&str; 9] = [
    "jwks_url",
    "issuer",
    "audience",
    "claims",
    "body_hash_claim",
    "topic_arns",
    "webhook_id",
    "endpoint",
    "token_query",
];

/// The inputs that `ankusa listen` needs to sign a verified hook with its own secret. They contain no secret.
#[derive(Serialize, Deserialize)]
struct Instructions<'a> {
    /// The `verify` block without its [`REMOTE_KEYS`].
    #[serde(borrow)]
    verify: &'a RawValue,
    #[serde(borrow)]
    remote: &'a RawValue,
    /// The first value of each header that the scheme reads, in hex.
    headers: BTreeMap<String, String>,
}

/// The members `verify` and `remote` of [`Instructions`].
#[derive(Debug)]
struct ShownSettings {
    verify: Box<RawValue>,
    remote: Box<RawValue>,
}

impl Resigner {
    /// # Errors
    /// The first invalid key of the `verify` block.
    pub fn new(verify: &VerifySpec) -> Result<Self, VerifySpecError> {
        let verifier = verify.build()?;

        let secrets = verify.secret.as_ref().map(SecretSpec::as_slice).unwrap_or_default();
        let mut alternatives = Vec::new();
        if secrets.len() > 1 && !lists_signatures(verify.kind.as_str()) {
            for secret in secrets {
                let with_one_secret =
                    VerifySpec { secret: Some(secret.as_str().into()), ..verify.clone() };
                alternatives.push(with_one_secret.build()?);
            }
        }

        let covers = coverage(&verifier, verify);
        let passed = verifier.verification(Ok(())).encode_covering(covers.as_deref()).into();
        Ok(Self {
            verify: verify.clone(),
            verifier,
            alternatives,
            passed,
            max_body_bytes: MAX_BODY_BYTES,
            keeps_header_case: false,
            shown_settings: OnceLock::new(),
        })
    }

    /// Sets the source's body limit, so that an unverified body is not decompressed any further than at ingest.
    #[must_use]
    pub fn with_body_limit(self, max_body_bytes: usize) -> Self {
        Self { max_body_bytes, ..self }
    }

    /// Applies the source's `keep_header_case`.
    #[must_use]
    pub fn with_header_case(self, keeps_header_case: bool) -> Self {
        Self { keeps_header_case, ..self }
    }

    /// Whether the source's requests spell their header names as the provider did.
    pub fn keeps_header_case(&self) -> bool {
        self.keeps_header_case
    }

    pub fn verifies_hooks(&self) -> bool {
        !matches!(self.verifier, Verifier::None)
    }

    /// Returns a signer that only issues [instructions](Self::instructions), and so never chooses among the secrets.
    #[must_use]
    pub fn for_instructions(self) -> Self {
        Self { alternatives: Vec::new(), ..self }
    }

    /// During a rotation of tokens, which are not stored, returns a header that records the secret of the hook `id`.
    pub fn hint(
        &self,
        id: HookId,
        has_verified: impl Fn(&Verifier) -> bool,
    ) -> Option<(Bytes, Bytes)> {
        let used = self.alternatives.iter().position(|verifier| {
            matches!(verifier, Verifier::Bearer(_)) && has_verified(verifier)
        })?;
        self.hints(id).nth(used)
    }

    /// Returns the hint of each secret. A hint only orders the attempts. It is too short to pass for evidence.
    fn hints(&self, id: HookId) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.verify.secret.iter().flat_map(SecretSpec::as_slice).map(move |secret| {
            let tag = hex::encode(hmac_sha256(secret.as_bytes(), id.as_str().as_bytes()));
            (EVIDENCE_HEADER.into(), Bytes::from(tag).slice(..HINT_DIGITS))
        })
    }

    /// Returns the result to store with each verified hook, instead of [`Verifier::passed`].
    pub fn passed(&self) -> Bytes {
        self.passed.clone()
    }

    /// Encodes the flagged result of a forced hook whose evidence shows a token of the source, so that the hook is signed.
    pub fn with_right_token(&self, result: &VerificationTerm) -> Bytes {
        result.encode_covering(Some(&format!("{} token", self.verify.kind.as_str()))).into()
    }

    /// Returns the ways to authenticate a hook, in the order in which to try them. There is at least one, and the secret
    /// that the provider used comes first.
    ///
    /// # Errors
    /// The reason that the hook must not or cannot be signed.
    pub fn sign(
        &self,
        hook: &Envelope,
        target: Target<'_>,
        now_ms: u64,
    ) -> Result<Vec<Proof<'_>>, &'static str> {
        self.check_signable(hook)?;
        if self.has_proof_in_body(hook) {
            return Ok(vec![Proof::default()]);
        }

        let Target { method, url, path, query } = target;
        let headers = &self.with_renewed_times(hook, now_ms);
        let request = Request { method, path, query, headers, ..Request::of_stored(hook) };
        let proof = |verifier| match sign(verifier, &request, Some(url), now_ms) {
            Ok(proof) => Ok(proof),
            // Only the provider has the private key, so repeat the headers that it sent.
            Err(SignError::PublicKey | SignError::ClientCertificate) => {
                Ok(Proof { headers: self.sent_headers(hook).collect(), ..Proof::default() })
            }
            Err(SignError::Unusable) => Err("a signed part of the hook was not stored"),
        };
        if self.alternatives.is_empty() {
            return Ok(vec![proof(&self.verifier)?]);
        }

        let mut proofs = self.alternatives.iter().map(proof).collect::<Result<Vec<_>, _>>()?;
        // A hook without a match is from before the rotation, so the oldest secret is the closest.
        let oldest = self.alternatives.len() - 1;
        proofs.swap(0, self.used_secret(hook).unwrap_or(oldest));
        Ok(proofs)
    }

    /// Returns the hook's headers, with each unchecked time advanced by the hook's wait. The handler then sees the age that the
    /// hook had on arrival, so a captured request does not become fresh.
    fn with_renewed_times<'h>(&self, hook: &'h Envelope, now_ms: u64) -> Cow<'h, [(Bytes, Bytes)]> {
        let renewed = |sent: &[u8]| {
            let sent = SignedTime::parse(sent)?;
            let sent_ms =
                sent.unix_ms().filter(|ms| ms.abs_diff(hook.received_at_ms) <= RECENT_MS)?;
            sent.written_at(sent_ms.saturating_add(now_ms).saturating_sub(hook.received_at_ms))
        };

        // Only the first value of a header is signed and sent.
        let mut headers = Cow::Borrowed(hook.headers.as_slice());
        for name in self.signature().into_iter().flat_map(SignatureVerifier::unchecked_time_headers)
        {
            let sent =
                hook.headers.iter().find(|(sent, _)| sent.eq_ignore_ascii_case(name.as_bytes()));
            if let Some((name, value)) = sent
                && let Some(value) = renewed(value)
            {
                headers.to_mut().insert(0, (name.clone(), value.into()));
            }
        }
        headers
    }

    /// Returns the index of the secret that verifies a stored hook at any time, or else of the one whose hint it has.
    fn used_secret(&self, hook: &Envelope) -> Option<usize> {
        let is_used = |verifier| verifies(verifier, hook, u64::MAX, MAX_BODY_BYTES);
        let verifying = self.alternatives.iter().position(is_used);
        verifying.or_else(|| self.hints(hook.id).position(|hint| hook.headers.contains(&hint)))
    }

    /// Returns the reason if a new signature of `hook` could claim more than the provider's did.
    fn check_signable(&self, hook: &Envelope) -> Result<(), &'static str> {
        if !self.verifies_hooks() {
            return Err("the source verifies nothing");
        }
        if self.guesses_claims() {
            return Err("the claims of its token are unknown");
        }
        if self.bound_token().is_some_and(|name| hook.header(name).is_none()) {
            return Err("its token was not stored");
        }

        // The stored result shows that the current scheme has verified the hook.
        let stored = hook.verification.as_deref().unwrap_or_default();
        if *stored == self.passed {
            return Ok(());
        }

        // Or it shows that a forced release has found the right token.
        let had_token =
            |result: VerificationTerm| result.flagged && self.with_right_token(&result) == stored;
        if VerificationTerm::decode(stored).is_ok_and(had_token) {
            return Ok(());
        }

        // Any other hook must pass with the current settings, however it got in.
        let is_ok = |term: VerificationTerm| term.status == VerificationStatus::Ok && !term.flagged;
        let (max_inflated_bytes, cause) = if VerificationTerm::decode(stored).is_ok_and(is_ok) {
            (MAX_BODY_BYTES, "the hook was verified with other settings")
        } else {
            (self.max_body_bytes, "the hook was not verified")
        };
        if !verifies(&self.verifier, hook, 0, max_inflated_bytes) || self.may_be_challenge(hook) {
            return Err(cause);
        }
        Ok(())
    }

    /// Whether the hook may have its signature from X's handshake, which signs a token for anyone. The source may have had
    /// that handshake at any time. Every hook of X is a JSON object, and no token has a brace.
    fn may_be_challenge(&self, hook: &Envelope) -> bool {
        let body = || self.verifier.signed_body(&Request::of_stored(hook), MAX_BODY_BYTES);
        self.verify.kind == VerifyType::Twitter && body().is_none_or(|body| !body.contains(&b'{'))
    }

    /// Returns the header of a token that is bound to its body, and so is stored.
    fn bound_token(&self) -> Option<&str> {
        if self.verify.body_hash_claim.is_some() { self.header() } else { None }
    }

    /// Whether a new token would need a claim that can have several values. The wrong value could grant more than the sender had.
    pub fn guesses_claims(&self) -> bool {
        self.verify.secret.is_some()
            && self.bound_token().is_none()
            && required_claims(&self.verify).any(|(_, values)| values.len() > 1)
    }

    fn signature(&self) -> Option<&SignatureVerifier> {
        if let Verifier::Signature(verifier) = &self.verifier { Some(verifier) } else { None }
    }

    fn has_proof_in_body(&self, hook: &Envelope) -> bool {
        let Some(verifier) = self.signature() else { return false };
        let header = &verifier.descriptor.signature_header;

        // A scheme with its own check names no header. Adyen's payment webhooks have none.
        header.is_empty()
            || (self.verify.kind == VerifyType::Adyen && hook.header(header).is_none())
    }

    /// Returns the time for which a handler accepts a signature, if that is only seconds.
    pub fn lifetime_ms(&self) -> Option<u64> {
        (self.verify.kind == VerifyType::Paddle).then_some(PADDLE_LIFETIME_MS)
    }

    /// Returns the header with the signature or the token.
    pub fn header(&self) -> Option<&str> {
        match &self.verifier {
            Verifier::Signature(verifier) => Some(&verifier.descriptor.signature_header),
            Verifier::Bearer(verifier) => {
                // A token that is neither configured nor bound to its body is not stored, so none is sent.
                let is_sent = self.verify.secret.is_some() || self.verify.body_hash_claim.is_some();
                let name = verifier.header.as_deref().unwrap_or("authorization");
                (is_sent && self.verify.token_query.is_none()).then_some(name)
            }
            Verifier::None | Verifier::Mtls(_) => None,
        }
    }

    /// Returns the first stored value of each header that the scheme reads.
    fn sent_headers(&self, hook: &Envelope) -> impl Iterator<Item = (&str, Bytes)> {
        let kind = self.verify.kind;
        let proofs = self.verifier.proof_headers(kind).filter(|_| self.header().is_some());
        let names = self.verifier.signed_headers(kind).chain(proofs);
        names.filter_map(|name| Some((name, hook.header(name)?.clone())))
    }

    /// Returns the query parameter with the token.
    pub fn parameter(&self) -> Option<&str> {
        self.verify.token_query.as_deref()
    }

    pub fn is_svix(&self) -> bool {
        self.verify.kind == VerifyType::Svix
    }

    /// Whether the signature covers the sink's URL.
    pub fn signs_url(&self) -> bool {
        self.verify.url.is_some() && self.verify.secret.is_some()
    }

    /// Returns the URL that the provider calls, if the signature covers it.
    pub fn registered_url(&self) -> Option<&str> {
        self.verify.url.as_deref().filter(|_| self.signs_url())
    }

    /// Whether the provider uses `webhook-signature` in a form that cannot also hold the node's signature.
    pub fn displaces_own_signature(&self) -> bool {
        let uses_own_header =
            self.header().is_some_and(|name| name.eq_ignore_ascii_case(OWN_HEADER));
        uses_own_header && !self.signature().is_some_and(can_hold_own_signature)
    }

    /// Whether the node's own signature, which every hook gets, would pass for the provider's.
    pub fn accepts(&self, own: &Signer) -> bool {
        let signature = own.sign("id", 0, b"");
        let headers = &[("webhook-id", "id"), ("webhook-timestamp", "0"), (OWN_HEADER, &signature)];
        let request =
            Request { method: "POST", path: "/", query: None, headers, body: b"", peer: None };
        let judge = Judge { now_unix_s: 0, max_inflated_bytes: 0 };
        self.signature().is_some() && self.verifier.check(&request, &judge).is_ok()
    }

    /// Returns a header that signing needs, and that `policy` does not store as it was sent.
    pub fn lost_header(&self, policy: &StoredHeaders) -> Option<&str> {
        let mut needed = Vec::new();
        if let Some(verifier) = self.signature() {
            needed.extend(verifier.input_headers());
            // Without a secret, the original signature is sent. For Adyen, its presence shows that the proof is not in the body.
            if self.verify.secret.is_none() || self.verify.kind == VerifyType::Adyen {
                needed.extend(self.header());
            }
        }
        needed.extend(self.bound_token());

        needed.into_iter().find(|name| policy.header_change(name).is_some())
    }

    /// Describes what a handler cannot rely on with this scheme, if anything.
    pub fn limitation(&self) -> Option<&'static str> {
        let timestamp =
            self.signature().and_then(|verifier| verifier.descriptor.timestamp.as_ref());
        let has_time_in_body = self.verify.kind == VerifyType::Mailgun
            || matches!(timestamp, Some(Timestamp { source: TimestampSource::Json(_), .. }));

        // Only the first limitation that applies is reported.
        Some(match &self.verifier {
            Verifier::None => {
                "the source verifies nothing, so the node signs no hook as the provider; set verify"
            }
            Verifier::Mtls(_) => {
                "the node cannot present the provider's certificate; give the sink its own in tls"
            }
            Verifier::Bearer(_) if self.verify.secret.is_none() && self.header().is_none() => {
                "only the provider can issue its tokens, and they are not stored, so the handler gets none; it must check the \
                 sink's secret or auth instead"
            }
            Verifier::Bearer(_) | Verifier::Signature(_) if self.verify.secret.is_none() => {
                "only the provider has the private key, so the handler gets the original signature; a handler that checks its age \
                 rejects hooks that have waited"
            }
            Verifier::Bearer(bearer)
                if bearer.is_jwt() && self.verify.body_hash_claim.is_none() =>
            {
                "the provider's token is not stored, so the handler gets a token with only the claims in verify"
            }
            Verifier::Signature(_) if has_time_in_body => {
                "the signed time is in the body, which the node never changes; a handler that checks that time rejects hooks that \
                 have waited"
            }
            Verifier::Bearer(_) | Verifier::Signature(_) if self.displaces_own_signature() => {
                "the provider uses webhook-signature in another format, so that header lacks the node's own signature"
            }
            Verifier::Bearer(_) | Verifier::Signature(_) => return None,
        })
    }

    /// Returns the input of [`Self::from_instructions`]. It is `null` for a hook that must not be signed.
    pub fn instructions(&self, hook: &Envelope, forwarded: &[(Bytes, Bytes)]) -> String {
        serde_json::to_string(&self.instructions_for(hook, forwarded)).unwrap_or_default()
    }

    /// Like [`Self::instructions`], for a reader that already has the headers for which `is_known` holds.
    pub fn instructions_without(
        &self,
        hook: &Envelope,
        is_known: impl Fn(&str) -> bool,
    ) -> Option<Box<RawValue>> {
        let mut instructions = self.instructions_for(hook, &[])?;
        instructions.headers.retain(|name, _| !is_known(name));
        to_raw_value(&instructions).ok()
    }

    fn instructions_for(
        &self,
        hook: &Envelope,
        forwarded: &[(Bytes, Bytes)],
    ) -> Option<Instructions<'_>> {
        self.check_signable(hook).ok()?;

        let of_body = ["content-type", "content-encoding"].into_iter();
        let of_body = of_body.filter_map(|name| Some((name, hook.header(name)?.clone())));
        let mut headers = BTreeMap::new();
        for (name, value) in self.sent_headers(hook).chain(of_body) {
            if let Some(shown) = self.shown_part(name, &value, forwarded) {
                headers.insert(name.to_owned(), hex::encode(shown));
            }
        }

        let ShownSettings { verify, remote } =
            self.shown_settings.get_or_init(|| self.settings_without_secrets());
        Some(Instructions { verify, remote, headers })
    }

    fn settings_without_secrets(&self) -> ShownSettings {
        let has_secret = self.verify.secret.is_some();
        let verify = VerifySpec {
            // An empty secret marks the place of the worker's own.
            secret: has_secret.then(|| "".into()),
            // It may contain a password, and the worker's URL replaces it.
            url: self.verify.url.as_ref().map(|_| "http://worker".to_owned()),
            ..self.verify.clone()
        };
        let mut verify: Map<_, _> = serde_json::from_value(json!(verify)).unwrap_or_default();
        let remote = REMOTE_KEYS.iter().filter_map(|key| verify.shift_remove_entry(*key));
        let remote: Map<_, _> = remote.filter(|_| has_secret).collect();

        let encode = |members| to_raw_value::<Map<_, _>>(members).unwrap_or_default();
        ShownSettings { verify: encode(&verify), remote: encode(&remote) }
    }

    /// Returns the part of a header's value that a consumer may see, or `None` if the header is omitted.
    fn shown_part<'v>(
        &self,
        name: &str,
        value: &'v [u8],
        forwarded: &[(Bytes, Bytes)],
    ) -> Option<&'v [u8]> {
        let variants = Variants { scheme: self.verify.kind.as_str() };
        let is_proof = self
            .header()
            .is_some_and(|header| variants.with_alias(header).any(|proof| proof == name));
        let is_forwarded =
            forwarded.iter().any(|(sent, _)| sent.eq_ignore_ascii_case(name.as_bytes()));
        if is_forwarded || !is_proof {
            return Some(value);
        }

        // A consumer that does not get the signature learns only that there was one, and the claims about a body.
        if self.verify.secret.is_none() {
            None
        } else if self.verify.body_hash_claim.is_some() {
            let signature_at = value.iter().rposition(|byte| *byte == b'.').unwrap_or(0);
            Some(&value[..signature_at])
        } else {
            Some(&[])
        }
    }

    /// Builds the signer of a pulled hook, and restores what it reads of `hook`. Returns `None` if the hook must not be signed.
    ///
    /// # Errors
    /// The text is invalid, or `secret` does not suit the scheme.
    pub fn from_instructions(
        text: &str,
        secret: &str,
        hook: &mut Envelope,
    ) -> Result<Option<Self>, String> {
        let unknown = |error: &dyn std::error::Error| format!("unknown signature scheme: {error}");
        let parsed = serde_json::from_str(text).map_err(|error| unknown(&error))?;
        let Some(Instructions { verify, remote, headers }) = parsed else { return Ok(None) };
        let members = |json: &RawValue| {
            serde_json::from_str::<Map<_, _>>(json.get()).map_err(|error| unknown(&error))
        };
        let mut verify = members(verify)?;
        verify.extend(members(remote)?);

        let mut verify =
            VerifySpec::deserialize(Value::Object(verify)).map_err(|error| unknown(&error))?;
        if verify.secret.is_some() {
            verify.secret = Some(secret.into());
        }
        let signer = Self::new(&verify).map_err(|error| error.to_string())?;

        for (name, value) in headers {
            let value = hex::decode(value).map_err(|error| unknown(&error))?;
            hook.headers.push((name.into(), value.into()));
        }

        // The node issues instructions only for a hook that may be signed.
        hook.verification = Some(signer.passed());
        Ok(Some(signer))
    }
}

/// Whether the scheme's header is a list of versioned signatures, and its timestamp, if any, is in seconds like the node's.
fn can_hold_own_signature(verifier: &SignatureVerifier) -> bool {
    let descriptor = &verifier.descriptor;
    matches!(descriptor.parse, Parse::SpaceVersions { version: Some(_) })
        && descriptor
            .timestamp
            .as_ref()
            .is_none_or(|timestamp| timestamp.format == TimestampFormat::Seconds)
}

/// Names what a scheme authenticates besides the body and a time, if the scheme's name does not imply it. Otherwise a change
/// of the scheme could get a header or a claim of an earlier hook signed that nothing has checked.
fn coverage(verifier: &Verifier, verify: &VerifySpec) -> Option<String> {
    let is_usual =
        |piece: &Piece| matches!(piece, Piece::Literal(_) | Piece::Body | Piece::Timestamp);
    match verifier {
        // The template of a generic HMAC that signs other parts of the request.
        Verifier::Signature(signature)
            if signature.scheme == CUSTOM_SCHEME
                && matches!(signature.keys, Keys::Hmac(_))
                && !signature.descriptor.signed.pieces.iter().all(is_usual) =>
        {
            verify.signed.clone()
        }
        // The header of a stored token, whose claims a new token copies.
        Verifier::Bearer(_) if verify.secret.is_some() && verify.body_hash_claim.is_some() => {
            Some(verify.token_header.as_deref().unwrap_or("authorization").to_owned())
        }
        // The claims that a new token gets from the configuration.
        Verifier::Bearer(bearer) if bearer.is_jwt() && verify.secret.is_some() => {
            serde_json::to_string(&required_claims(verify).collect::<Vec<_>>()).ok()
        }
        Verifier::None | Verifier::Signature(_) | Verifier::Bearer(_) | Verifier::Mtls(_) => None,
    }
}

/// Returns the name and the accepted values of each claim that a token must have.
fn required_claims(verify: &VerifySpec) -> impl Iterator<Item = (&str, &[String])> {
    let named = [("iss", &verify.issuer), ("aud", &verify.audience)].into_iter();
    let named = named.filter_map(|(name, values)| Some((name, values.as_ref()?.as_slice())));
    named.chain(verify.claims().map(|(name, values)| (name.as_str(), values.as_slice())))
}

/// Checks a stored hook as of its arrival, at which the clock may have been wrong by `margin_s`.
fn verifies(
    verifier: &Verifier,
    hook: &Envelope,
    margin_s: u64,
    max_inflated_bytes: usize,
) -> bool {
    let now_unix_s = i64::try_from(hook.received_at_ms / 1_000).unwrap_or(i64::MAX);
    let judge = Judge { now_unix_s, max_inflated_bytes };
    verifier.check_around(&Request::of_stored(hook), &judge, margin_s).is_ok()
}

//! The parts of a request without which a verifier returns [`Reason::MissingSignature`](super::Reason::MissingSignature).

use super::{
    BearerVerifier, CUSTOM_SCHEME, Piece, SignatureVerifier, TimestampSource, Verifier, VerifyType,
};

/// A part that each hook must have.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpectedPart {
    pub place: PartPlace,
    /// The key of `verify` that selects the part.
    pub key: &'static str,
}

/// The location of an [`ExpectedPart`], with its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartPlace {
    Header(String),
    QueryParameter(String),
    /// A pair in the signature's header, or a member of the JSON body.
    Timestamp(String),
    /// The provider's own form of a signature or a secret in the body.
    Body,
    ClientCertificate,
}

impl ExpectedPart {
    fn header(name: &str, key: &'static str) -> Self {
        Self { place: PartPlace::Header(name.to_ascii_lowercase()), key }
    }
}

impl Verifier {
    /// Returns the parts that each hook must have, with the signature or the credential first.
    pub fn expected_parts(&self) -> Vec<ExpectedPart> {
        match self {
            Self::None => Vec::new(),
            Self::Signature(verifier) => of_signature(verifier),
            Self::Bearer(verifier) => vec![of_token(verifier)],
            Self::Mtls(_) => {
                vec![ExpectedPart { place: PartPlace::ClientCertificate, key: "type" }]
            }
        }
    }
}

fn of_token(verifier: &BearerVerifier) -> ExpectedPart {
    if let Some(name) = &verifier.tokens.parameter {
        return ExpectedPart { place: PartPlace::QueryParameter(name.clone()), key: "token_query" };
    }
    let key = if verifier.is_basic() { "type" } else { "token_header" };
    ExpectedPart::header(verifier.header.as_deref().unwrap_or("authorization"), key)
}

fn of_signature(verifier: &SignatureVerifier) -> Vec<ExpectedPart> {
    // The descriptor does not describe these schemes. Adyen's describes only its less common form.
    let is = |kind: VerifyType| verifier.scheme == kind.as_str();
    let in_body =
        [VerifyType::Adyen, VerifyType::AwsSns, VerifyType::Mailgun, VerifyType::MicrosoftGraph];
    if in_body.into_iter().any(is) {
        return vec![ExpectedPart { place: PartPlace::Body, key: "type" }];
    }
    if is(VerifyType::Paypal) {
        return super::remote::PAYPAL_HEADERS.map(|name| ExpectedPart::header(name, "type")).into();
    }

    let descriptor = &verifier.descriptor;
    let key = |own| if verifier.scheme == CUSTOM_SCHEME { own } else { "type" };
    let mut parts =
        vec![ExpectedPart::header(&descriptor.signature_header, key("signature_header"))];

    let field = |name: &str, own| ExpectedPart {
        place: PartPlace::Timestamp(name.to_owned()),
        key: key(own),
    };
    parts.extend(descriptor.timestamp.as_ref().map(|timestamp| match &timestamp.source {
        TimestampSource::Header(name) => ExpectedPart::header(name, key("timestamp_header")),
        TimestampSource::Pair(name) => field(name, "timestamp_pair"),
        TimestampSource::Json(name) => field(name, "timestamp_json"),
    }));

    for piece in &descriptor.signed.pieces {
        if let Piece::Header(name) = piece {
            let signed = ExpectedPart::header(name, key("signed"));
            if parts.iter().all(|part| part.place != signed.place) {
                parts.push(signed);
            }
        }
    }
    parts
}

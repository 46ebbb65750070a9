//! The names of the headers that a verifier reads, each followed by its alias.

use super::variants::Variants;
use super::{Verifier, VerifyType};

impl Verifier {
    /// Returns the header with the signature or the token. `kind` is the type that the verifier was built from.
    pub(in crate::model) fn proof_headers(&self, kind: VerifyType) -> impl Iterator<Item = &str> {
        let name = match self {
            Self::Signature(verifier) => Some(verifier.descriptor.signature_header.as_str()),
            Self::Bearer(verifier) => Some(verifier.header.as_deref().unwrap_or("authorization")),
            Self::None | Self::Mtls(_) => None,
        };
        name.into_iter().flat_map(move |name| Variants { scheme: kind.as_str() }.with_alias(name))
    }

    /// Returns the headers that a signature covers, or that select its form.
    pub(in crate::model) fn signed_headers(&self, kind: VerifyType) -> impl Iterator<Item = &str> {
        let variants = Variants { scheme: kind.as_str() };
        let signature = if let Self::Signature(verifier) = self { Some(verifier) } else { None };
        let inputs = signature.into_iter().flat_map(|verifier| {
            verifier.input_headers().chain(verifier.descriptor.timestamp_header())
        });
        inputs.chain(variants.settings_header()).flat_map(move |name| variants.with_alias(name))
    }
}

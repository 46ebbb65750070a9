//! The repairs for hooks that fail verification. They name the headers and the keys of the source.

use super::customers::runtime_source;
use super::words::singular_or;
use crate::model::verify::{CUSTOM_SCHEME, ExpectedPart, PartPlace, Verifier};

const CORRECT_SECRET: &str =
    "Correct the secret, and run `ankusa ctl reload` (or restart, if it is in the environment). ";

const PATCH_SECRET: &str = "Correct the secret, as `verify: {secret: SECRET}`, and {apply}. ";

const CHECK_SCHEME: &str = "If the secret is right, compare the other keys of verify, such as hash, encoding and sig_prefix, with the \
    provider's documentation. ";

/// The facts about a source's verification that its repairs name.
#[derive(Clone, Debug, Default)]
pub(super) struct VerificationFacts {
    /// Empty if the source verifies nothing.
    expected: Vec<ExpectedPart>,
    /// The keys of `verify` describe the signature, so any of them can be wrong.
    is_custom: bool,
}

impl VerificationFacts {
    pub(super) fn of(verifier: &Verifier) -> Self {
        Self {
            expected: verifier.expected_parts(),
            is_custom: verifier.scheme_name() == Some(CUSTOM_SCHEME),
        }
    }

    /// Returns the repair for a signature or a credential that is present, but wrong.
    pub(super) fn repair_of_mismatch(&self, source_id: &str) -> String {
        let correct =
            if runtime_source(source_id).is_some() { PATCH_SECRET } else { CORRECT_SECRET };
        format!("{correct}{}", if self.is_custom { CHECK_SCHEME } else { "" })
    }

    /// Returns the repair for `missing_signature`.
    pub(super) fn repair_of_missing(&self) -> String {
        let Some(first) = self.expected.first() else {
            return "Check the source's verify, and that the provider signs its hooks. ".to_owned();
        };

        let places: Vec<String> = self.expected.iter().map(|part| describe(&part.place)).collect();
        let mut keys: Vec<String> = self.expected.iter().map(|part| key_of(part.key)).collect();
        keys.dedup();
        let of_proxy = match first.place {
            PartPlace::Body => "",
            PartPlace::ClientCertificate => ", and that no proxy terminates TLS",
            PartPlace::Header(_) | PartPlace::QueryParameter(_) | PartPlace::Timestamp(_) => {
                singular_or(
                    places.len() as u64,
                    ", and that no proxy removes it",
                    ", and that no proxy removes them",
                )
            }
        };
        format!(
            "Check that the provider sends {}{of_proxy}. If it sends something else, correct {}, and {{apply}}. ",
            places.join(" and "),
            keys.join(" or ")
        )
    }
}

fn describe(place: &PartPlace) -> String {
    match place {
        PartPlace::Header(name) => format!("the header {name}"),
        PartPlace::QueryParameter(name) => format!("the query parameter {name}"),
        PartPlace::Timestamp(name) => format!("the timestamp {name}"),
        PartPlace::Body => "its signature or secret in the body".to_owned(),
        PartPlace::ClientCertificate => "a client certificate".to_owned(),
    }
}

/// A source with `provider` has no written `verify.type`.
fn key_of(name: &str) -> String {
    if name == "type" {
        "the source's provider or verify.type".to_owned()
    } else {
        format!("verify.{name}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::model::verify::VerifySpec;

    fn facts(verify: Value) -> VerificationFacts {
        VerificationFacts::of(&from_value::<VerifySpec>(verify).unwrap().build().unwrap())
    }

    #[test]
    fn a_missing_signature_names_each_expected_part_and_its_key() {
        let dated = json!({
            "type": "hmac", "secret": "s", "signature_header": "X-Sig", "timestamp_header": "x-time",
            "signed": "{header:x-id}{header:x-time}{ts}{body}",
        });
        for (verify, parts, keys) in [
            (
                dated,
                "the header x-sig and the header x-time and the header x-id,",
                "verify.signature_header or verify.timestamp_header or verify.signed,",
            ),
            (
                json!({"type": "stripe", "secret": "s"}),
                "the header stripe-signature and the timestamp t,",
                "the source's provider or verify.type,",
            ),
            (
                json!({"type": "bearer", "secret": "s"}),
                "the header authorization,",
                "verify.token_header,",
            ),
            (
                json!({"type": "basic", "secret": "a:b"}),
                "the header authorization,",
                "the source's",
            ),
            (
                json!({"type": "mailgun", "secret": "s"}),
                "its signature or secret in the body.",
                "the",
            ),
            (json!({"type": "paypal"}), "the header paypal-transmission-sig and", "the source's"),
        ] {
            let repair = facts(verify).repair_of_missing();
            assert!(repair.contains(&format!("sends {parts}")), "{repair}");
            assert!(repair.contains(&format!("correct {keys}")), "{repair}");
        }
    }

    #[test]
    fn only_a_scheme_of_the_file_can_be_the_cause_of_a_mismatch() {
        let custom = facts(json!({"type": "hmac", "secret": "s", "signature_header": "x-sig"}));
        let preset = facts(json!({"type": "github", "secret": "s"}));
        let names_hash = |facts: VerificationFacts| facts.repair_of_mismatch("a").contains("hash");
        assert_eq!((names_hash(custom), names_hash(preset)), (true, false));
    }
}

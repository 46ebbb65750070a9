//! Finds the secret or public key of a list that verified a hook, so that an operator can see when a rotation has ended.

use serde_json::Value;

use super::{Judge, Request, Verifier, VerifySpec};
use crate::model::digest::sha256_hex;

/// The hex digits of a secret's hash that identify it. They are too few to confirm a guess.
const ID_DIGITS: usize = 8;

#[derive(Clone, Debug, Default)]
pub struct Rotation {
    /// In the order of the list. An id stays the same when its secret moves.
    pub ids: Vec<String>,
    /// A verifier for each secret but the last, which needs none.
    earlier: Vec<Verifier>,
}

impl Rotation {
    /// Returns `None` for a block without secrets and keys.
    pub(in crate::model) fn of(verify: &VerifySpec) -> Option<Self> {
        // The block is edited as JSON, in which secrets and public keys have the same form.
        let mut block = serde_json::to_value(verify).ok()?;
        let key = if verify.secret.is_some() { "secret" } else { "public_key" };
        let list = match block.get_mut(key)?.take() {
            Value::Array(list) => list,
            one @ (Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Object(_)) => vec![one],
        };

        let (_last, all_but_last) = list.split_last()?;
        let mut earlier = Vec::new();
        for secret in all_but_last {
            block[key] = secret.clone();
            let with_one_secret: VerifySpec = serde_json::from_value(block.clone()).ok()?;
            earlier.push(with_one_secret.build().ok()?);
        }

        Some(Self { ids: list.iter().map(secret_id).collect(), earlier })
    }

    /// Returns the id of the first secret that verifies a request, which the complete list must have verified.
    pub fn used<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        request: &Request<'_, N, V>,
        judge: &Judge,
    ) -> Option<&str> {
        let at = self.earlier.iter().position(|verifier| verifier.check(request, judge).is_ok());
        self.ids.get(at.unwrap_or(self.earlier.len())).map(String::as_str)
    }
}

fn secret_id(secret: &Value) -> String {
    sha256_hex(format!("rotation {secret}").as_bytes())[..ID_DIGITS].to_owned()
}

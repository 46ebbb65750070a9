//! The request with which a node checks that its public URL leads to a node: a GET of a source's URL with a random query.
//!
//! The answer repeats the random number, so that neither a cache nor a proxy's default page passes. Every node answers, for
//! any source id, so the check reveals nothing and a peer's answer will do.

use serde_json::{Value, json};

const PARAMETER: &str = "ankusa_check";

/// The length of the number, in hexadecimal digits.
const DIGITS: usize = 32;

pub fn query(random: u128) -> String {
    format!("{PARAMETER}={random:0DIGITS$x}")
}

/// Returns the body of the answer, or `None` if this is not the query of a check.
pub fn answer(query: &str) -> Option<Value> {
    let number = query.strip_prefix(PARAMETER)?.strip_prefix('=')?;
    let is_number = number.len() == DIGITS && number.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_number.then(|| json!({PARAMETER: number}))
}

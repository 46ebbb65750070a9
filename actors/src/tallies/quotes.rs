//! Finds out whether a handler's reply quotes its hook.

use std::collections::BTreeSet;

use serde_json::Value;

/// Whether a value of the reply is also one of the hook. Names do not count, because a reply often has the envelope of its request.
pub(super) fn shares_value(reply: &str, hook: &[u8]) -> bool {
    let of_reply = values(reply);
    !of_reply.is_empty() && !of_reply.is_disjoint(&values(&String::from_utf8_lossy(hook)))
}

/// Returns the strings and numbers of JSON, the texts of XML, or else the values of a form or the words of a text.
fn values(body: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    if let Ok(json) = serde_json::from_str(body) {
        add_leaves(json, &mut found);
    } else if body.trim_start().starts_with('<') {
        let texts = body.split('<').filter_map(|element| element.split_once('>'));
        found.extend(texts.map(|(_tag, text)| text.trim().to_owned()));
    } else {
        let words = body.split('&').flat_map(str::split_whitespace);
        let values = words.map(|word| word.split_once('=').map_or(word, |(_name, value)| value));
        found.extend(values.map(str::to_owned));
    }

    // These identify nothing, and an acknowledgement often has one.
    found.retain(|value| !matches!(value.as_str(), "" | "true" | "false"));
    found
}

fn add_leaves(json: Value, found: &mut BTreeSet<String>) {
    match json {
        Value::String(text) => found.extend([text]),
        Value::Number(number) => found.extend([number.to_string()]),
        Value::Array(items) => items.into_iter().for_each(|item| add_leaves(item, found)),
        Value::Object(fields) => fields.into_iter().for_each(|(_, item)| add_leaves(item, found)),
        Value::Bool(_) | Value::Null => {}
    }
}

#[cfg(test)]
#[test]
fn only_a_shared_value_is_a_quote() {
    for (reply, hook, is_quote) in [
        (r#"{"order":"A","ok":true}"#, r#"{"data":[{"id":"A"}]}"#, true),
        (r#"{"order":7}"#, "order=7&paid=1", true),
        ("<Ack><Id> 7 </Id></Ack>", "<Event><Order>7</Order></Event>", true),
        ("accepted N-204", r#"{"number":"N-204"}"#, true),
        (r#"{"order":"ok","paid":true}"#, r#"{"order":"A","paid":true}"#, false),
        ("<Body><Ack>true</Ack></Body>", "<Body><Id>7</Id><New>true</New></Body>", false),
        ("TSOK", "txaction=paid", false),
    ] {
        assert_eq!(shares_value(reply, hook.as_bytes()), is_quote, "{reply} for {hook}");
    }
}

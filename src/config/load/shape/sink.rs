//! A sink, whose `type` determines its keys and the forms of `tls`, `auth` and `ordering_key`.

use ankusa_actors::model::sink_spec::{KEYS_OF_SOURCE, broker};
use figment::value::{Dict, Value};

use super::text::{flag_of, word_of};
use super::{Shaper, is_null, may_be_part_of_secret};
use crate::config::elixir;
use crate::config::key::child;
use crate::config::schema::{self, DESTINATION, SOURCE, join};
use crate::config::sections::sinks::{
    AUTH_TYPES, PUBSUB_AUTH, SinkKeys, TYPES, auth_keys_of, keys_of,
};

/// The mappings of a sink that have required keys.
const REQUIRED_BELOW: [(&str, &[&str]); 2] =
    [("rate_limit", &["rate"]), ("sasl", &["mechanism", "username", "password"])];

impl Shaper<'_> {
    pub(super) fn sink(&mut self, value: Value, key: &str, pattern: &str) -> Option<Value> {
        let Value::Dict(tag, mut dict) = value else { return self.fields(value, key, pattern) };
        let errors_before = self.findings.errors.len();
        let kind = dict.get("type").and_then(|kind| word_of(kind, TYPES));

        // Set aside or rewrite the forms that the schema does not have. Pub/Sub's fixed `ordering_key` must leave first.
        let special = self.take_special(kind, &mut dict, key);
        self.fold_ordering_key(&mut dict, key);

        // The schema has the keys of all types together, so it would accept those of another type.
        let keys = if pattern == DESTINATION {
            self.keys_of_destination(kind, &mut dict, key)
        } else if pattern.starts_with(SOURCE) && dict.contains_key("destination") {
            self.keys_of_reference(&mut dict, key)
        } else {
            kind.map_or_else(SinkKeys::without_type, keys_of)
        };
        self.remove_unknown(&mut dict, key, pattern, &keys.known);
        let mut required_of_auth = Vec::new();
        if let Some(Value::Dict(_, auth)) = dict.get_mut("auth") {
            let auth_kind = auth.get("type").and_then(|kind| word_of(kind, AUTH_TYPES));
            let SinkKeys { required, known } = auth_keys_of(kind, auth_kind);
            self.remove_unknown(auth, &child(key, "auth"), &join(pattern, "auth"), &known);
            required_of_auth = required;
        }

        let mut shaped = self.fields(Value::Dict(tag, dict), key, pattern)?.into_dict()?;
        shaped.extend(special);

        // An invalid key was removed, and must not also be reported as missing.
        if self.findings.errors.len() == errors_before {
            self.require(&shaped, key, &keys.required);
            for (name, required) in REQUIRED_BELOW {
                self.require_below(&shaped, key, name, required);
            }
            self.require_below(&shaped, key, "auth", &required_of_auth);
        }
        Some(Value::Dict(tag, shaped))
    }

    /// Reports and removes the keys that each source must set for itself, and returns the others.
    fn keys_of_destination(&mut self, kind: Option<&str>, sink: &mut Dict, key: &str) -> SinkKeys {
        for name in KEYS_OF_SOURCE.into_iter().filter(|name| sink.remove(name).is_some()) {
            let text = "is not a key of a destination; write it in each sink that refers to the destination";
            self.error(&child(key, name), text);
        }
        if kind == Some("pull") {
            let text = "cannot be pull, because each source has its own queue";
            self.error(&child(key, "type"), text);
        }

        let mut keys = kind.map_or_else(SinkKeys::without_type, keys_of);
        keys.known.retain(|name| !KEYS_OF_SOURCE.contains(name));
        keys
    }

    /// Reports and removes the keys that only the destination can set, and returns the others.
    fn keys_of_reference(&mut self, sink: &mut Dict, key: &str) -> SinkKeys {
        let keys = SinkKeys::of_reference();
        for name in schema::names_in(DESTINATION) {
            if !keys.known.contains(&name) && sink.remove(name).is_some() {
                let text = "cannot be combined with destination, which sets it for all its sources";
                self.error(&child(key, name), text);
            }
        }
        keys
    }

    /// Reports and removes the keys that are not `known`, unless that is empty because the type is unknown.
    fn remove_unknown(&mut self, dict: &mut Dict, key: &str, pattern: &str, known: &[&str]) {
        dict.retain(|name, value| {
            // `fields` has better errors for these.
            let is_malformed = name.contains(['.', '['])
                || may_be_part_of_secret(name, value, pattern, &join(pattern, name));
            let is_of_elixir = elixir::key_error(&join(pattern, name)).is_some();
            let is_kept = known.is_empty() || is_malformed || is_of_elixir || known.contains(&name);
            if !is_kept {
                self.unknown(&child(key, name), known);
            }
            is_kept
        });
    }

    /// Removes and converts the values whose form differs from that in the schema.
    fn take_special(&mut self, kind: Option<&str>, sink: &mut Dict, key: &str) -> Dict {
        let mut special = Dict::new();
        if kind.is_some_and(|kind| broker::TYPES.contains(&kind)) {
            self.take_tls_flag(sink, key, &mut special);
        }
        if kind == Some("google_pubsub") {
            self.take_pubsub_auth(sink, key, &mut special);
            self.take_fixed_ordering_key(sink, key, &mut special);
        }
        special
    }

    /// A broker's `tls` can be a flag instead of a mapping.
    fn take_tls_flag(&mut self, sink: &mut Dict, key: &str, special: &mut Dict) {
        if let Some(is_on) = sink.get("tls").and_then(flag_of) {
            sink.remove("tls");
            special.insert("tls", is_on);
        } else if sink.get("tls").is_some_and(is_null) {
            let text = "is empty, so it does not turn TLS on; write `tls: true`";
            self.findings.warn(&child(key, "tls"), text);
        }
    }

    /// Pub/Sub's `auth` is a word instead of a mapping.
    fn take_pubsub_auth(&mut self, sink: &mut Dict, key: &str, special: &mut Dict) {
        let Some(auth) = sink.remove("auth").filter(|auth| !is_null(auth)) else { return };
        if let Some(word) = word_of(&auth, PUBSUB_AUTH) {
            special.insert("auth", word);
        } else {
            // The value may be a token that was meant for `token`.
            let constraint = format!("one of {}", PUBSUB_AUTH.join(", "));
            self.must_hidden(&child(key, "auth"), &constraint, &auth);
        }
    }

    /// Pub/Sub's `ordering_key` can be the key itself, as text.
    fn take_fixed_ordering_key(&mut self, sink: &mut Dict, key: &str, special: &mut Dict) {
        let name = "ordering_key";
        if sink.get(name).is_some_and(|fixed| fixed.as_str().is_some())
            && let Some(fixed) = sink.remove(name)
            && let Some(fixed) = self.text(&fixed, &child(key, name), name)
        {
            special.insert(name, fixed);
        }
    }

    /// Requires `names` in the sink's mapping `section`, if the sink has that mapping.
    fn require_below(&mut self, sink: &Dict, key: &str, section: &str, names: &[&str]) {
        if let Some(mapping) = sink.get(section).and_then(Value::as_dict) {
            self.require(mapping, &child(key, section), names);
        }
    }

    fn require(&mut self, dict: &Dict, key: &str, names: &[&str]) {
        for name in names.iter().filter(|name| !dict.contains_key(name)) {
            self.error(&child(key, name), "is required");
        }
    }
}

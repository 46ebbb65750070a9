//! The schema: one row per key, with its type and bounds. The rows are in the files of `sections`.
//!
//! The file is validated against this table before serde sees it, so that all errors are reported together and in one
//! format. `tests/config/file.rs` checks that the table, the structs and `config/reference.yml` agree.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use ankusa_actors::model::rate_limit::{MAX_BYTES_BURST, MAX_BYTES_RATE, MAX_HOOKS};

/// The type of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Flag,
    FlagOrNull,
    /// An integer from `min` to `max`.
    Whole {
        min: u64,
        max: u64,
    },
    /// An integer or `null`.
    WholeOrNull {
        min: u64,
        max: u64,
    },
    /// Like `Whole`, but the error message states the range instead of one bound.
    Port,
    Text,
    TextOrNull,
    /// A string that must never appear in an error message.
    Secret,
    SecretOrNull,
    /// One secret string, or a list of them.
    Secrets,
    /// One of these words.
    Word(&'static [&'static str]),
    /// An IPv4 or IPv6 literal.
    Ip,
    /// A boolean, or a mapping that specifies the ordering key.
    Ordered,
    /// A preset, or a mapping that specifies where a hook's dedupe key is found.
    Dedupe,
    /// A rate per second, greater than 0 and at most `max`. May be fractional.
    Rate {
        max: u64,
    },
    /// A mapping of rates and bursts, or `null`.
    Limit,
    /// Like `Limit`, with the additional field `overload_share_percent`.
    TenantLimit,
    /// Any mapping.
    Object,
}

/// One day: the bound of timeouts and delays. It also ensures that the sum of two cannot overflow.
pub(super) const MAX_MS: u64 = 86_400_000;
pub(super) const MIB: u64 = 1 << 20;
pub(super) const GIB: u64 = 1 << 30;
/// The bound of memory budgets.
pub(super) const MAX_BUDGET_BYTES: u64 = 1 << 40;
pub(super) const MANY: u64 = 1_000_000;
/// The bound of dedupe keys. More would fill a 2 TB disk.
pub(super) const MAX_KEYS: u64 = 10_000_000_000;
pub(super) const MAX_DAYS: u64 = 36_500;

pub(super) const MS: Kind = over_zero(MAX_MS);
pub(super) const MS_OR_ZERO: Kind = Kind::Whole { min: 0, max: MAX_MS };

/// A share from 0 to 1. Unlike other rates it may be 0, and has no period.
pub(super) const RATIO: Kind = Kind::Rate { max: 1 };

pub(super) const fn over_zero(max: u64) -> Kind {
    Kind::Whole { min: 1, max }
}

/// Every leaf key. In a pattern, `*` matches any name and `[]` matches any list index.
pub static KEYS: LazyLock<Vec<(String, Kind)>> = LazyLock::new(super::sections::keys);

/// Values of Ankusa keys that this release does not implement.
const LATER_WORDS: &[(&str, &[&str])] = &[("claim_check.auth.mode", &["jwt"])];

/// The fields of a rate limit, with their types.
const LIMIT_FIELDS: &[(&str, Kind)] = &[
    ("rate", Kind::Rate { max: MAX_HOOKS }),
    ("burst", over_zero(MAX_HOOKS)),
    ("bytes_rate", over_zero(MAX_BYTES_RATE)),
    ("bytes_burst", over_zero(MAX_BYTES_BURST)),
    ("overload_share_percent", over_zero(100)),
];

/// The schema's entry for a key pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Leaf(Kind),
    /// A mapping with fixed keys.
    Section,
    /// A mapping with arbitrary keys.
    Map,
    List,
    Unknown,
    /// A key that only the Elixir implementation has, with its error message.
    Elixir(&'static str),
}

/// Looks up `pattern` in the schema. The empty pattern is the root of the file.
pub(super) fn place(pattern: &str) -> Place {
    if pattern.is_empty() {
        return Place::Section;
    }

    let of_elixir = || super::elixir::key_error(pattern).map_or(Place::Unknown, Place::Elixir);
    PLACES.get(pattern).copied().unwrap_or_else(of_elixir)
}

/// The leaves, and all that contains them. What follows a container in the key of a leaf shows what kind of place it is.
static PLACES: LazyLock<BTreeMap<&str, Place>> = LazyLock::new(|| {
    let mut places = BTreeMap::new();
    for (key, kind) in KEYS.iter() {
        for (at, _) in key.match_indices(['.', '[']) {
            let (container, rest) = key.split_at(at);
            let place = match rest.as_bytes() {
                [b'.', b'*', ..] => Place::Map,
                [b'.', ..] => Place::Section,
                _ => Place::List,
            };
            places.entry(container).or_insert(place);
        }
        places.entry(key.as_str()).or_insert(Place::Leaf(*kind));
    }
    places
});

/// Whether the mapping at `pattern` has the keys of a sink.
pub(super) fn is_sink(pattern: &str) -> bool {
    pattern.ends_with(".sinks[]") || pattern == DESTINATION
}

/// Returns the key names of a section, in table order.
pub(crate) fn names_in(section: &str) -> Vec<&'static str> {
    let prefix = if section.is_empty() { String::new() } else { format!("{section}.") };
    let mut names: Vec<&str> = Vec::new();
    for (key, _) in KEYS.iter() {
        let Some(rest) = key.strip_prefix(prefix.as_str()) else { continue };
        let name = rest.split(['.', '[']).next().unwrap_or(rest);
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Returns whether `word` is a value of `pattern` that this release does not implement.
pub(super) fn is_later_word(pattern: &str, word: &str) -> bool {
    LATER_WORDS.iter().any(|(key, words)| *key == pattern && words.contains(&word))
}

/// The sections that can also be a boolean, so that `false` turns them off.
pub(super) const ARCHIVE: &str = "archive";
pub(super) const HISTORY: &str = "history";

/// The pattern of one source.
pub(super) const SOURCE: &str = "sources.*";

/// The pattern of one destination.
pub(super) const DESTINATION: &str = "destinations.*";

/// The keys of a source with a provider that can also be `false`, which turns their default off.
pub(super) const PROVIDER_SWITCHES: [&str; 6] =
    ["dedupe", "event_type", "handshake", "reply", "response", "store_headers"];

/// The pattern of a source's event type, which can also be a string.
pub(super) const EVENT_TYPE: &str = "sources.*.event_type";

/// The pattern of a required claim of a token. Its name can be a URL, and its value a boolean.
pub(super) const CLAIM: &str = "sources.*.verify.claims.*";

/// The end of the pattern of a sink's filter.
pub(super) const FILTER: &str = ".sinks[].filter";

/// The pattern of the filter for interactive hooks, which can also be `false`.
pub(super) const INTERACTIVE: &str = "sources.*.reply.interactive";

impl Kind {
    pub(super) const fn is_secret(self) -> bool {
        matches!(self, Self::Secret | Self::SecretOrNull | Self::Secrets)
    }
}

/// Returns the pattern of the key `name` in the section at `pattern`.
pub(super) fn join(pattern: &str, name: &str) -> String {
    if pattern.is_empty() { name.to_owned() } else { format!("{pattern}.{name}") }
}

/// Returns whether one of the section's own keys is a secret.
pub(super) fn holds_secret(section: &str) -> bool {
    let is_inside = |key: &str| key.rsplit_once('.').is_some_and(|(parent, _)| parent == section);
    KEYS.iter().any(|(key, kind)| kind.is_secret() && is_inside(key))
}

/// Returns whether `null` is a value of the key at `pattern`.
pub(super) fn is_nullable(pattern: &str, kind: Kind) -> bool {
    // Null is the default of these keys. Any other secret that is null is an error.
    ["backup.signing_key", "secrets.kek_previous", "secrets.kek_provider"].contains(&pattern)
        || pattern == "claim_check.ref_signing_keys"
        || matches!(
            kind,
            Kind::WholeOrNull { .. }
                | Kind::TextOrNull
                | Kind::FlagOrNull
                | Kind::SecretOrNull
                | Kind::Limit
                | Kind::TenantLimit
        )
}

/// Returns whether the key at `pattern` is a secret or a TLS file, which a missing value turns off. The keys of sources are
/// excluded, because the JSON of the API has only one null.
pub(super) fn is_protection(pattern: &str) -> bool {
    !pattern.starts_with("sources.")
        && matches!(place(pattern), Place::Leaf(kind) if kind.is_secret() || pattern.ends_with("file"))
}

/// Returns the fields of a rate limit. Only a tenant's limit has the last one.
pub(super) fn limit_fields(kind: Kind) -> &'static [(&'static str, Kind)] {
    if kind == Kind::TenantLimit { LIMIT_FIELDS } else { &LIMIT_FIELDS[..LIMIT_FIELDS.len() - 1] }
}

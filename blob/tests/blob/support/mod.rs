//! Servers and fault injection that the tests of several adapters share.

pub mod azure;
pub mod fault_table;
pub mod gcs;
pub mod host;
pub mod oci;
pub mod relay;
pub mod s3_servers;
pub mod scripted_store;

/// Returns the keys and common prefixes that a fake server lists.
pub fn listed<'a>(
    keys: impl Iterator<Item = &'a String>,
    prefix: &str,
    delimiter: Option<&str>,
) -> std::collections::BTreeSet<&'a str> {
    let name = |key: &'a String| {
        let rest = key.strip_prefix(prefix)?;
        let end = delimiter.and_then(|delimiter| rest.find(delimiter));
        Some(end.map_or(key.as_str(), |end| &key[..=prefix.len() + end]))
    };
    keys.filter_map(name).collect()
}

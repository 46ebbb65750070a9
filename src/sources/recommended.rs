//! The recommended settings that are no defaults, because they delete data or need an object store. `init` writes them, and
//! `check-config --production` quotes them. Tests generate the production example from `init`, and compare the others with it.

/// Each section is on one line. The second document needs an object store.
const SETTINGS: &str = include_str!("recommended.yml");

const DOCUMENT_SEPARATOR: &str = "---\n";

pub(crate) fn for_every_node() -> &'static str {
    SETTINGS.split_once(DOCUMENT_SEPARATOR).map_or(SETTINGS, |(first, _)| first)
}

/// Returns the additional settings of a node with an object store.
pub(crate) fn with_store() -> &'static str {
    SETTINGS.split_once(DOCUMENT_SEPARATOR).map_or("", |(_, second)| second)
}

/// Returns one entry of a section, such as `keep_days: 7`.
pub(crate) fn entry(name: &str, key: &str) -> &'static str {
    for part in section(name).strip_suffix('}').unwrap_or_default().split(", ") {
        // The first part begins with the section's name.
        if let Some(start) = part.find(&format!("{key}: ")) {
            return &part[start..];
        }
    }
    ""
}

/// Returns the line that sets a section.
pub(crate) fn section(name: &str) -> &'static str {
    SETTINGS.lines().find(|line| line.split(':').next() == Some(name)).unwrap_or_default()
}

/// Removes a section from some of these `settings`, together with the comment above it.
pub(crate) fn without_section(settings: &str, name: &str) -> String {
    let mut kept: Vec<&str> = Vec::new();
    for line in settings.split_inclusive('\n') {
        if line.split(':').next() == Some(name) {
            kept.pop_if(|above| above.starts_with('#'));
        } else {
            kept.push(line);
        }
    }
    kept.concat()
}

//! Compares two configurations, and decides which differences a reload can apply.

use std::collections::{BTreeMap, BTreeSet};

use ankusa_actors::model::key_path::changed_keys;

use crate::config::Config;
use crate::config::key::child;
use crate::config::reloadable::{LIFETIMES, SETTINGS, all, copied};

/// Returns the changed keys that a reload applies. A source or a destination counts as one key.
pub(super) fn reloadable(old: &Config, new: &Config) -> Vec<String> {
    let mut keys = Vec::new();

    // A setting has changed if copying it from the new configuration changes the old one.
    for setting in SETTINGS {
        let (key, _copy) = setting;
        if copied(old, new, [setting]) != *old {
            keys.push((*key).to_owned());
        }
    }

    // Lifetimes are reported by their innermost keys.
    keys.extend(changed_keys(&old.to_json(), &copied(old, new, LIFETIMES).to_json()));

    keys.extend(changed_entries("destinations", &old.destinations, &new.destinations));
    keys.extend(changed_entries("sources", &old.sources, &new.sources));
    keys
}

fn changed_entries<T: PartialEq>(
    section: &str,
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
) -> Vec<String> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let changed = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    changed.map(|name| child(section, name)).collect()
}

/// Returns the changed keys that need a restart: all that are not [`reloadable`].
pub(super) fn needing_restart(old: &Config, new: &Config) -> Vec<String> {
    // With the old values of all reloadable keys, every remaining difference needs a restart.
    let mut new = copied(new, old, all());
    // These describe the directories at the start, which has since linked them.
    new.node.follows_working_directory = old.node.follows_working_directory;
    new.node.instance_dir_of_file.clone_from(&old.node.instance_dir_of_file);
    let new = &new;

    let mut keys = changed_keys(&old.to_json(), &new.to_json());

    // Some values are redacted or omitted in the serialized form, so they are compared here.
    for (key, differs) in [
        ("http.max_body_bytes", old.http.max_body_bytes_is_set != new.http.max_body_bytes_is_set),
        ("dispatch.attempt_timeout_ms", old.attempt_timeout_is_set != new.attempt_timeout_is_set),
        ("storage", old.storage != new.storage),
        ("backup.signing_key", old.backup.signing_key != new.backup.signing_key),
        ("secrets", old.secrets != new.secrets),
        ("backup.store", old.backup.store != new.backup.store),
        ("backup.secondary", old.backup.secondary != new.backup.secondary),
        ("claim_check.store", old.claim_check.store != new.claim_check.store),
        ("claim_check.stores", old.claim_check.stores != new.claim_check.stores),
        (
            "claim_check.ref_signing_keys",
            old.claim_check.ref_signing_keys != new.claim_check.ref_signing_keys,
        ),
    ] {
        if differs && !keys.iter().any(|found| found.starts_with(key)) {
            keys.push(key.to_owned());
        }
    }

    if keys.is_empty() && old != new {
        keys.push("a secret outside sources and admin.tokens".to_owned());
    }
    keys
}

//! The record of the requests that the node has accepted and refused, by source, path and sender.
//!
//! Every request updates the [`Tallies`]. The [health](crate::health) reads them, and its monitor stores them.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`requests`] | The results of the requests to one source, to one path or from one sender |
//! | [`missing_hooks`] | The plausible hooks that were refused, and have not come again |
//! | [`ready_peer`] | The evidence that a peer was ready while this node failed |
//! | [`collisions`] | The hooks that were dropped as duplicates of other events |
//! | [`constant_replies`] | The reply that a source's handler gives to every hook |
//! | [`reasons`] | The explanation of each reason for a refusal |
//! | [`table`] | The map that holds one kind of tally, and tracks its unsaved changes |
//!
//! A path or a sender gets an entry only when it delivers a genuine hook, so a scanner allocates none.

pub(crate) mod collisions;
mod constant_replies;
pub(crate) mod missing_hooks;
mod quotes;
pub(crate) mod ready_peer;
pub(crate) mod reasons;
pub(crate) mod requests;
mod table;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use tokio::sync::Notify;

use self::collisions::BodySamples;
use self::constant_replies::SourceReplies;
use self::missing_hooks::{MissingHooksHandle, Origin, SourcePath};
use self::requests::{FailureBurst, FilterFits, HookCount, PathTally, RequestTally, SourceTally};
pub(crate) use self::table::RowChanges;
use self::table::{TallyTable, Unsaved};
use crate::model::cf::Cf;
use crate::model::keys::meta::{META_COLLISIONS, META_FITS, META_REPLIES, META_REQUESTS};
use crate::ports::{KvError, Moment, Pair};

/// The limits on the entries. Beyond them, the entry that was used least recently is dropped.
const MAX_PATHS: usize = 65_536;
const MAX_SENDERS: usize = 4_096;

/// The prefix lengths of a sender's [`network`].
pub(crate) const IPV4_NETWORK_BITS: u32 = 24;
pub(crate) const IPV6_NETWORK_BITS: u32 = 48;

/// The kinds of the items that show missing hooks.
pub(crate) const MISSING_HOOKS_KINDS: [&str; 3] =
    ["source_accepting_none", "source_rejecting", "path_rejecting"];

/// The dismissal of such an item.
#[derive(Clone, Copy)]
pub(crate) struct MissingHooksDismissal<'a> {
    pub(crate) source_id: &'a str,
    pub(crate) path: &'a str,
    /// The serial number of the last dismissed failure.
    pub(crate) serial: u64,
    /// The time of the path's last hook, if the dismissal retires the path. A dismissal of release 0.3.0 can have that of
    /// the last failure.
    pub(crate) last_ms: u64,
}

/// Cheap to clone; survives restarts of every actor.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tallies(Arc<TallyTables>);

#[derive(Debug)]
pub(crate) struct TallyTables {
    pub(crate) sources: TallyTable<String, SourceTally>,
    /// By source id. Locked before `sources`.
    pub(crate) fits: TallyTable<String, FilterFits>,
    /// By source id.
    pub(crate) bodies: TallyTable<String, BodySamples>,
    /// By source id. A rollback must keep these counts, because it keeps those of their dismissals.
    pub(crate) collisions: TallyTable<String, HookCount>,
    /// By source id.
    pub(crate) replies: TallyTable<String, SourceReplies>,
    /// Without a trailing slash.
    pub(crate) paths: TallyTable<String, PathTally>,
    /// By [`network`]. Their failures are the connections that ended before a request was read.
    pub(crate) senders: TallyTable<IpAddr, RequestTally>,
    /// The connections with a PROXY protocol header that is `missing`, `unexpected` or a `stranger`'s, and the long waits at
    /// the `limit`.
    pub(crate) port: TallyTable<String, FailureBurst>,
    pub(crate) missing_hooks: MissingHooksHandle,
    /// Wakes the health monitor, so that it stores the changes immediately.
    pub(crate) save_now: Notify,
}

impl Default for TallyTables {
    fn default() -> Self {
        Self {
            sources: TallyTable::new(META_REQUESTS, "source", usize::MAX),
            fits: TallyTable::new(META_FITS, "v1", usize::MAX),
            bodies: TallyTable::new(META_COLLISIONS, "bodies_v1", usize::MAX),
            collisions: TallyTable::new(META_COLLISIONS, "count_v1", usize::MAX),
            replies: TallyTable::new(META_REPLIES, "v1", usize::MAX),
            paths: TallyTable::new(META_REQUESTS, "path", MAX_PATHS),
            senders: TallyTable::new(META_REQUESTS, "sender", MAX_SENDERS),
            port: TallyTable::new(META_REQUESTS, "port", usize::MAX),
            missing_hooks: MissingHooksHandle::default(),
            save_now: Notify::new(),
        }
    }
}

impl std::ops::Deref for Tallies {
    type Target = TallyTables;

    fn deref(&self) -> &TallyTables {
        &self.0
    }
}

/// Returns the /24 or /48 of an address. A provider sends from many neighbouring addresses.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            let mask = u32::MAX << (Ipv4Addr::BITS - IPV4_NETWORK_BITS);
            Ipv4Addr::from_bits(address.to_bits() & mask).into()
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX << (Ipv6Addr::BITS - IPV6_NETWORK_BITS);
            Ipv6Addr::from_bits(address.to_bits() & mask).into()
        }
    }
}

/// Whether a [`network`] may be a load balancer's, which also forwards the connections of scanners.
pub(crate) fn is_private(network: IpAddr) -> bool {
    match network {
        IpAddr::V4(address) => {
            // 100.64.0.0/10 is the shared address space of carrier-grade NAT.
            let is_shared = matches!(address.octets(), [100, 64..=127, _, _]);
            address.is_private() || address.is_loopback() || is_shared
        }
        IpAddr::V6(address) => address.is_unique_local() || address.is_unspecified(),
    }
}

pub(crate) fn without_slash(path: &str) -> &str {
    path.trim_suffix('/')
}

impl TallyTables {
    /// Returns the paths that have fitted the hooks of a source.
    pub(crate) fn fitted(&self, source_id: &str) -> Vec<u64> {
        self.fits.with(source_id, |fits| fits.fitted.clone()).unwrap_or_default()
    }

    /// Whether a network has sent verified hooks to a source.
    pub(crate) fn has_sent(&self, source_id: &str, network: Option<IpAddr>) -> bool {
        let Some(network) = network else { return false };
        self.sources.with(source_id, |tally| tally.networks.contains(&network)).unwrap_or(false)
    }

    /// Whether a source has yet to verify a hook of its provider. It also reads the row, because a drain loads no tallies.
    pub(crate) fn is_unproven(&self, store: &dyn Moment, source_id: &str) -> Result<bool, KvError> {
        let row = store.get(Cf::Default, &self.sources.row_key(&source_id.to_owned()))?;
        let stored = row.and_then(|row| serde_json::from_slice::<SourceTally>(&row).ok());
        Ok(stored.iter().chain(&self.sources.get(source_id)).all(SourceTally::is_unproven))
    }

    /// Whether any network that the node can identify has sent verified hooks to a source.
    pub(crate) fn knows_networks(&self, source_id: &str) -> bool {
        self.sources.with(source_id, |tally| !tally.networks.is_empty()).unwrap_or(false)
    }

    /// Whether verified hooks have reached a source through a public proxy that is not trusted.
    pub(crate) fn has_forwarder(&self, source_id: &str) -> bool {
        self.sources.with(source_id, |tally| tally.has_forwarder).unwrap_or(false)
    }

    /// Applies a stored dismissal. One with the time of a path's last hook also retires that path.
    pub(crate) fn dismiss(&self, dismissal: MissingHooksDismissal<'_>) {
        let MissingHooksDismissal { source_id, path, serial, last_ms } = dismissal;
        self.paths.update_known(path, |tally| {
            tally.is_retired |= serial > 0 && tally.requests.last_accepted_ms == Some(last_ms);
            tally.is_retired
        });
        for origin in Origin::ALL {
            let key = SourcePath { origin, ..SourcePath::new(source_id, path) };
            self.missing_hooks.dismiss(key, serial);
        }
    }

    /// Adds the stored missing hooks, after the other rows. A second call changes nothing.
    pub(crate) fn load_missing_hooks(
        &self,
        rows: Vec<Pair>,
        dismissals: &[MissingHooksDismissal<'_>],
        now_ms: u64,
    ) {
        self.missing_hooks.load(rows);

        // A crash may have lost the effect of a dismissal on the rows.
        for dismissal in dismissals {
            self.dismiss(*dismissal);
        }

        self.adopt_old_failures(dismissals, now_ms);
    }

    /// Moves the failures that release 0.3.0 has stored with a path or a source to the missing hooks, unless they are dismissed.
    fn adopt_old_failures(&self, dismissals: &[MissingHooksDismissal<'_>], now_ms: u64) {
        let adopt = |source_id: &str, path: &str, tenant: &str, old: &RequestTally| {
            let last_ms = old.last_rejection.as_ref().map_or(0, |rejection| rejection.at);
            let is_dismissed = dismissals.iter().any(|dismissal| {
                dismissal.source_id == source_id
                    && dismissal.path == path
                    && dismissal.last_ms >= last_ms
            });
            if !is_dismissed {
                self.missing_hooks.adopt(SourcePath::new(source_id, path), tenant, old, now_ms);
            }
        };

        for path in self.paths.select(|tally| tally.requests.has_bursts()).keys() {
            self.paths.update_known(path, |tally| {
                if !tally.is_retired {
                    adopt(&tally.source_id, path, &tally.tenant, &tally.requests);
                }
                tally.requests.clear_bursts();
                true
            });
        }

        for source_id in self.sources.select(|tally| tally.requests.has_bursts()).keys() {
            self.sources.update_known(source_id, |tally| {
                adopt(source_id, "", "", &tally.requests);
                tally.requests.clear_bursts();
                true
            });
        }
    }

    /// Returns the rows to write, apart from those of the missing hooks. Without `is_final`, it postpones the changes that do not affect the health.
    pub(crate) fn take_changes(&self, is_final: bool, into: &mut RowChanges) {
        let at_least = if is_final { Unsaved::Routine } else { Unsaved::Urgent };
        self.sources.take_changes(at_least, into);
        self.fits.take_changes(at_least, into);
        self.bodies.take_changes(at_least, into);
        self.collisions.take_changes(at_least, into);
        self.replies.take_changes(at_least, into);
        self.paths.take_changes(at_least, into);
        self.senders.take_changes(at_least, into);
        self.port.take_changes(at_least, into);
    }

    /// Adds a stored row. Returns false if it cannot be decoded.
    pub(crate) fn load(&self, key: &[u8], value: &[u8]) -> bool {
        self.sources.load(key, value)
            || self.fits.load(key, value)
            || self.bodies.load(key, value)
            || self.collisions.load(key, value)
            || self.replies.load(key, value)
            || self.paths.load(key, value)
            || self.senders.load(key, value)
            || self.port.load(key, value)
    }
}

/// Whether crawlers and link previews use this method.
pub(crate) fn is_crawler(method: &str) -> bool {
    matches!(method, "GET" | "HEAD" | "OPTIONS")
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value};

    use super::table::SHARDS;
    use super::*;

    fn changes(tallies: &Tallies, is_final: bool) -> RowChanges {
        let mut rows = RowChanges::new();
        tallies.take_changes(is_final, &mut rows);
        let taken = tallies.missing_hooks.take_changes(is_final);
        let apply = async { tallies.missing_hooks.apply_inbox(0) };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        rows.extend(runtime.block_on(async { tokio::join!(biased; taken, apply).0 }));
        rows
    }

    #[test]
    fn the_rows_keep_their_format() {
        let golden: Map<String, Value> =
            serde_json::from_str(include_str!("../../../tests/golden/health.json")).unwrap();
        let rows = golden.iter().filter(|(key, _)| {
            [META_REQUESTS, META_FITS, META_COLLISIONS]
                .iter()
                .any(|it| key.as_bytes().starts_with(it))
        });
        let rows =
            rows.map(|(key, value)| (key.clone().into_bytes(), value.to_string().into_bytes()));
        let (rows, tallies) = (rows.collect::<Vec<_>>(), Tallies::default());
        assert!(rows.iter().all(|(key, value)| tallies.load(key, value)));
        tallies.sources.update("github", |_| true);
        tallies.fits.update("slack", |_| true);
        tallies.bodies.update("slack", |_| true);
        tallies.collisions.update("slack", |_| true);
        tallies.paths.update("/webhooks/github", |_| true);
        tallies.senders.update(&IpAddr::from([192, 0, 2, 0]), |_| true);
        tallies.port.update("missing", |_| true);
        let expected = rows.into_iter().map(|(key, value)| (key, Some(value))).collect();
        assert_eq!(changes(&tallies, false), expected);
    }

    #[test]
    fn missing_hooks_keep_their_format_and_include_the_undismissed_failures_of_an_older_row() {
        let golden: Map<String, Value> =
            serde_json::from_str(include_str!("../../../tests/golden/health.json")).unwrap();
        let row = |key: &str| (key.as_bytes().to_vec(), golden[key].to_string().into_bytes());
        let (old, new) = (row("m:requests:source:github"), [row("m:owed:v1:shop\0/shop")]);
        for (dismissed_ms, expected) in [(2, &[2, 6][..]), (3, &[6])] {
            let tallies = Tallies::default();
            assert!(tallies.load(&old.0, &old.1));
            let dismissal = |source_id, path, last_ms| MissingHooksDismissal {
                source_id,
                path,
                serial: 0,
                last_ms,
            };
            let dismissals = [dismissal("github", "", dismissed_ms), dismissal("shop", "/shop", 0)];
            tallies.load_missing_hooks(new.to_vec(), &dismissals, 9);
            tallies.missing_hooks.apply_inbox(9);
            let missing: Vec<_> =
                tallies.missing_hooks.all().values().map(|it| it.total().count).collect();
            assert_eq!(missing, expected);
            assert_eq!(changes(&tallies, false)[&new[0].0].as_ref(), Some(&new[0].1));
            assert_eq!(tallies.sources.get("github").unwrap().requests.hooks.failed, 0);
        }
    }

    #[test]
    fn the_rows_of_strangers_and_of_skipped_hooks_keep_their_format() {
        let golden: Map<String, Value> =
            serde_json::from_str(include_str!("../../../tests/golden/paging.json")).unwrap();
        let row = |key: &str| (key.as_bytes().to_vec(), golden[key].to_string().into_bytes());
        let source = row("m:requests:source:shop");
        let strangers = row("m:owed:strangers_v1:shop\0/shop");

        let tallies = Tallies::default();
        assert!(tallies.load(&source.0, &source.1));
        tallies.sources.update("shop", |_| true);
        let dismissal =
            MissingHooksDismissal { source_id: "shop", path: "/shop", serial: 0, last_ms: 0 };
        tallies.load_missing_hooks(vec![strangers.clone()], &[dismissal], 9);

        let expected = [source, strangers].map(|(key, value)| (key, Some(value)));
        assert_eq!(changes(&tallies, false), RowChanges::from(expected));
    }

    #[test]
    fn a_routine_change_is_stored_when_it_is_new_and_at_a_stop() {
        let tallies = Tallies::default();
        let stored = [(false, false), (false, false), (false, true), (true, false)].map(|it| {
            tallies.sources.update("a", |_| it.0);
            changes(&tallies, it.1).len()
        });
        assert_eq!(stored, [1, 0, 1, 1]);
    }

    #[test]
    fn unknown_paths_are_not_kept_and_known_ones_only_up_to_the_limit() {
        let tallies = Tallies::default();
        assert!(!tallies.paths.update_known("/.env", |_| true));
        assert!(tallies.paths.select(|_| true).is_empty());

        let table = TallyTable::<String, FailureBurst>::new(META_REQUESTS, "path", 2 * SHARDS);
        table.update("idle", |_| false);
        table.take_changes(Unsaved::Urgent, &mut RowChanges::new());
        for number in 0..5_000 {
            table.update("busy", |_| false);
            table.update(number.to_string().as_str(), |_| false);
        }
        let (kept, mut rows) = (table.select(|_| true), RowChanges::new());
        assert!(kept.len() == 2 * SHARDS && kept.contains_key("busy"));
        table.take_changes(Unsaved::Urgent, &mut rows);
        assert_eq!(rows[&table.row_key(&"idle".to_owned())], None);
    }
}

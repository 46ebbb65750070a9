//! The record of everything that was done to the hosts and seen from them, in order.

mod reports;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::cluster::{Program, VolumeChange};
use crate::load::{Kind, Request, numbers_in};
use crate::sequence::{Host, Link};
use crate::{COPY_HOST, MAX_HOSTS};

const MANIFEST: &str = "manifest.json";

/// A position in the order of all entries, and the true time in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct At {
    tick: u64,
    pub(crate) ms: u64,
}

impl At {
    pub(crate) const NEVER: Self = Self { tick: u64::MAX, ms: u64::MAX };
}

/// An index into [`Ledger::stores`].
pub(crate) type StoreId = usize;

#[derive(Clone, Debug, Default)]
pub(crate) struct Store {
    /// The store that this one is a copy of, and the moment of that copy.
    pub(crate) parent: Option<(StoreId, At)>,
    /// The buckets that it may take over once, because it was restored or the operator said so.
    pub(crate) may_take_over: BTreeSet<Link>,
    /// The moment at which the operator last chose it, by starting it on an empty volume or by a take-over.
    pub(crate) chosen: Vec<At>,
    pub(crate) destroyed: Option<At>,
}

/// One execution of a program.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub(crate) host: Host,
    pub(crate) store: StoreId,
    pub(crate) program: Program,
    pub(crate) began: At,
    pub(crate) ended: At,
    /// The last moment at which the operator saw it starting.
    pub(crate) busy: At,
    /// The moments at which it was paused or told to stop.
    pub(crate) interrupted: Vec<At>,
    /// The moments at which it continued after a pause.
    pub(crate) resumed: Vec<At>,
    /// It has left a part of the archive until after the replay of the log.
    pub(crate) defers_archive: bool,
    /// If it has started without its log, the moment at which it queued the hooks that it lacked.
    pub(crate) behind_until: At,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    None,
    Accepted,
    Duplicate,
    Rejected(u16),
}

#[derive(Clone, Debug)]
pub(crate) struct Hook {
    pub(crate) kind: Kind,
    pub(crate) store: StoreId,
    pub(crate) sent: At,
    pub(crate) response: Response,
    pub(crate) responded: At,
    /// The ack had `ankusa-durability: fsync`.
    pub(crate) is_local: bool,
    /// The body of an error response.
    pub(crate) error: String,
}

/// One response to `ctl status`.
#[derive(Clone, Debug)]
pub(crate) struct Status {
    pub(crate) store: StoreId,
    pub(crate) requested: At,
    /// It has no `only_local_since_ms`.
    pub(crate) is_protected: bool,
    /// Every window of its restore report, in Unix milliseconds.
    pub(crate) windows: Vec<(u64, u64)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    pub(crate) hook: usize,
    pub(crate) sink: String,
    /// An index into [`Ledger::runs`]. The URL of an API-managed source does not identify the host.
    pub(crate) run: Option<usize>,
    pub(crate) is_replay: bool,
    pub(crate) at: At,
}

/// One backup in one bucket.
#[derive(Clone, Debug)]
pub(crate) struct Backup {
    pub(crate) id: String,
    pub(crate) bucket: Link,
    pub(crate) store: StoreId,
    /// The first upload to its directory in either bucket, which follows its checkpoint.
    pub(crate) begun: At,
    /// The write of its manifest, and then of `LATEST`.
    pub(crate) written: At,
    pub(crate) published: Option<At>,
    /// Whether its store had [the right to take the bucket over](Store::may_take_over).
    pub(crate) takes_over: bool,
    pub(crate) purged: Option<(StoreId, At)>,
    /// The sequence has deleted it.
    pub(crate) is_deleted: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Restore {
    pub(crate) store: StoreId,
    /// An index into [`Ledger::backups`].
    pub(crate) backup: usize,
    pub(crate) at: At,
}

#[derive(Clone, Debug)]
pub(crate) struct Erase {
    pub(crate) tenant: &'static str,
    pub(crate) store: StoreId,
    pub(crate) requested: At,
    /// The response to the request.
    pub(crate) begun: At,
    /// The moment at which the operator read that it had finished.
    pub(crate) finished: At,
}

/// Damage in a volume.
#[derive(Clone, Debug)]
pub(crate) struct Flip {
    pub(crate) store: StoreId,
    pub(crate) at: At,
    /// `None` if they are unknown.
    pub(crate) hooks: Option<BTreeSet<usize>>,
}

#[derive(Default)]
pub struct Ledger {
    now: At,
    volumes: [Option<StoreId>; MAX_HOSTS],
    snapshots: [Option<Store>; MAX_HOSTS],
    /// The first upload to each directory below `backup/`.
    uploads: BTreeMap<String, At>,
    pub(crate) is_receiver_up: bool,
    /// The lowest and the highest offset that a clock has had.
    pub(crate) clock_offsets_ms: (i64, i64),
    pub(crate) stores: Vec<Store>,
    pub(crate) runs: Vec<Run>,
    pub(crate) hooks: Vec<Hook>,
    pub(crate) deliveries: Vec<Delivery>,
    pub(crate) backups: Vec<Backup>,
    pub(crate) restores: Vec<Restore>,
    /// The stores that were restored in the place of a corrupt latest backup, each with the index of that backup.
    pub(crate) fallbacks: BTreeSet<(StoreId, usize)>,
    pub(crate) erases: Vec<Erase>,
    /// The objects that record an erase, each with its bucket and key.
    pub(crate) markers: Vec<(Link, String, At)>,
    /// The periods in which a host was cut off.
    pub(crate) cuts: Vec<(Host, Link, At, At)>,
    /// The periods in which every record of the log was destroyed.
    pub(crate) log_losses: Vec<Range<At>>,
    /// The hooks of the objects that the sequence has damaged or deleted in a log in a bucket.
    pub(crate) destroyed_records: BTreeSet<usize>,
    /// The hooks whose last record a late write has replaced.
    pub(crate) overwritten: BTreeMap<usize, At>,
    /// The hooks of a failed upload that has replaced another store's segment.
    pub(crate) misplaced: BTreeSet<usize>,
    /// The hooks of failed publishes to Kafka, with the moments at which their records landed.
    pub(crate) late_records: Vec<(usize, At)>,
    /// The ids of delivered hooks, if the receiver enters them.
    pub(crate) ids: BTreeMap<usize, String>,
    /// The ids of the hooks that a recovery has reported as collided, with the moments of the reports.
    pub(crate) collisions: Vec<(String, At)>,
    pub(crate) has_topic_changed: bool,
    /// The reports of a gap in the log.
    pub(crate) gaps: Vec<At>,
    /// The windows that restores reported, in Unix milliseconds.
    pub(crate) windows: Vec<(u64, u64)>,
    pub(crate) statuses: Vec<Status>,
    /// The moments at which a host's volume was filled.
    pub(crate) fills: Vec<(Host, At)>,
    pub(crate) flips: Vec<Flip>,
    /// The reports of damaged hooks.
    pub(crate) damage_reports: Vec<At>,
    /// The reports that a store has replaced a damaged hook by an intact copy.
    pub(crate) repairs: Vec<(StoreId, At)>,
    /// The reports of a new store that an earlier one was not restored.
    pub(crate) predecessors: Vec<At>,
    /// The hooks of which a copy in the archive is damaged.
    pub(crate) damaged_in_archive: BTreeSet<usize>,
    /// The hooks of a segment whose index is damaged, with the moment of the damage.
    pub(crate) unindexed: BTreeMap<usize, At>,
    /// The moments at which backups or their records were damaged or deleted.
    pub(crate) backup_damage: Vec<At>,
    /// The store of [`crate::Step::StartCopy`], and the moments of its writes to a bucket.
    pub(crate) copy: Option<StoreId>,
    pub(crate) writes_of_copy: Vec<At>,
    /// The steps, responses and log lines, for a person to read.
    pub(crate) journal: Vec<(u64, String)>,
}

/// A ledger that the operator, the clients and the receiver share.
#[derive(Clone)]
pub struct SharedLedger {
    ledger: Arc<Mutex<Ledger>>,
    clock: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl SharedLedger {
    /// `clock` returns the true time in Unix milliseconds.
    pub fn new(clock: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self { ledger: Arc::default(), clock: Arc::new(clock) }
    }

    /// Locks the ledger for an entry at the present moment.
    pub fn enter(&self) -> MutexGuard<'_, Ledger> {
        let mut ledger = self.ledger.lock().unwrap_or_else(PoisonError::into_inner);
        ledger.now = At { tick: ledger.now.tick + 1, ms: (self.clock)() };
        ledger
    }
}

impl Ledger {
    /// Enters the response to a hook, with its header `ankusa-durability`.
    pub fn responded(&mut self, number: usize, status: u16, durability: &str, body: &[u8]) {
        let response = match status {
            200..300 if body.ends_with(br#""duplicate":true}"#) => Response::Duplicate,
            200..300 => Response::Accepted,
            _ => Response::Rejected(status),
        };
        let hook = &mut self.hooks[number];
        (hook.response, hook.responded) = (response, self.now);
        let mut detail = durability;
        if matches!(response, Response::Rejected(_)) {
            hook.error = String::from_utf8_lossy(body).into_owned();
            detail = &hook.error;
        } else {
            hook.is_local = durability == "fsync";
        }
        let line =
            format!("hook {number} {:?} on store {}: {response:?} {detail}", hook.kind, hook.store);
        self.note(line);
    }

    /// Enters an attempt to deliver `body` to the URL that ends with `path`, which is `/HOST/SINK` or `/api/SINK`. Returns
    /// whether the receiver accepts it.
    pub fn receive(&mut self, path: &str, body: &[u8], is_replay: bool) -> bool {
        let mut parts = path.rsplit('/');
        let sink = parts.next().unwrap_or_default().to_owned();
        let host = parts.next().and_then(|host| host.parse::<Host>().ok());
        let run = self.runs.iter().rposition(|run| Some(run.host) == host);
        let hook = numbers_in(body).pop_first().filter(|hook| *hook < self.hooks.len());
        let Some(hook) = hook.filter(|_| self.is_receiver_up) else { return false };
        self.note(format!("hook {hook} is delivered to {sink} by host {host:?}"));
        self.deliveries.push(Delivery { hook, sink, run, is_replay, at: self.now });
        true
    }

    /// Enters a write of an object that has reached a bucket.
    pub fn wrote(&mut self, host: Host, bucket: Link, key: &str) {
        let Some(store) = self.volumes[host] else { return };
        self.writes_of_copy.extend((self.copy == Some(store)).then_some(self.now));
        let is_own = |it: &&mut Backup| it.store == store && it.bucket == bucket;
        if let Some((id, name)) = directory_and_name(key) {
            let begun = *self.uploads.entry(id.to_owned()).or_insert(self.now);
            if name == MANIFEST && self.backups.iter_mut().filter(is_own).all(|it| it.id != id) {
                let (id, written, takes_over) = (id.to_owned(), self.now, false);
                let (published, purged) = (None, None);
                self.backups.push(Backup {
                    id,
                    bucket,
                    store,
                    begun,
                    written,
                    published,
                    takes_over,
                    purged,
                    is_deleted: false,
                });
            }
        } else if let Some((_, name)) = key.split_once("/erased/") {
            self.markers.push((bucket, name.to_owned(), self.now));
        } else if key.ends_with("backup/LATEST")
            && let Some(backup) = self.backups.iter_mut().rfind(is_own)
            && backup.published.is_none()
        {
            backup.published = Some(self.now);
            backup.takes_over = self.stores[store].may_take_over.remove(&bucket);
            let line = format!("store {store} publishes {} to {bucket:?}", backup.id);
            self.note(line);
        }
    }

    /// Enters the bytes of a log in a bucket before and after late writes have landed.
    pub fn landed(&mut self, before: &[u8], after: &[u8]) {
        let gone = &numbers_in(before) - &numbers_in(after);
        self.overwritten.extend(gone.into_iter().map(|hook| (hook, self.now)));
    }

    /// Enters the bytes with which a late write has replaced a segment.
    pub fn replaced_segment(&mut self, bytes: &[u8]) {
        self.misplaced.extend(numbers_in(bytes));
    }

    /// Enters the value of a record that lands after its publish has failed.
    pub fn landed_record(&mut self, value: &[u8]) {
        self.late_records.extend(numbers_in(value).into_iter().map(|hook| (hook, self.now)));
    }

    /// Enters the id that a node has given to the hook with this body.
    pub fn identify(&mut self, body: &[u8], id: &str) {
        self.ids.extend(numbers_in(body).pop_first().map(|hook| (hook, id.to_owned())));
    }

    /// Enters a delete of an object that has reached a bucket.
    pub fn deleted(&mut self, host: Host, bucket: Link, key: &str) {
        let (Some(store), Some((id, MANIFEST))) = (self.volumes[host], directory_and_name(key))
        else {
            return;
        };
        if let Some(backup) = self.backups.iter_mut().find(|it| it.id == id && it.bucket == bucket)
        {
            backup.purged.get_or_insert((store, self.now));
            self.note(format!("store {store} purges {id} from {bucket:?}"));
        }
    }

    /// Enters that a host has downloaded this backup into its volume.
    pub(crate) fn restored(&mut self, host: Host, id: &str) {
        let backup = self.backups.iter().position(|backup| backup.id == id);
        let (Some(store), Some(backup)) = (self.volumes[host], backup) else { return };
        if self.restores.iter().any(|it| (it.store, it.backup) == (store, backup)) {
            return;
        }
        self.stores[store].parent = Some((self.backups[backup].store, self.backups[backup].begun));
        self.restores.push(Restore { store, backup, at: self.now });
        self.note(format!("store {store} is restored from {id}"));

        // The node's log is read only between steps. After a slow step, the run has already used its right to take over.
        let began = self.runs.iter().rfind(|run| run.store == store).map(|run| run.began);
        for bucket in [Link::Primary, Link::Secondary] {
            let is_of_run =
                |it: &&mut Backup| (it.store, it.bucket) == (store, bucket) && it.published > began;
            match self.backups.iter_mut().find(is_of_run) {
                Some(first) => first.takes_over = true,
                None => drop(self.stores[store].may_take_over.insert(bucket)),
            }
        }
    }

    /// Returns the journal, with the milliseconds since its first line.
    #[must_use]
    pub fn journal(&self) -> String {
        let first_ms = self.journal.first().map_or(0, |(ms, _)| *ms);
        let line = |(ms, text): &(u64, String)| format!("{:6} {text}", ms.saturating_sub(first_ms));
        self.journal.iter().map(line).collect::<Vec<_>>().join("\n")
    }

    /// Adds a line to the journal.
    pub fn note(&mut self, line: String) {
        self.journal.push((self.now.ms, line));
    }

    pub(crate) const fn now(&self) -> At {
        self.now
    }

    pub(crate) const fn store_of(&self, host: Host) -> Option<StoreId> {
        self.volumes[host]
    }

    pub(crate) fn send(&mut self, host: Host, kind: Kind) -> Option<Request> {
        let (store, sent) = (self.volumes[host]?, self.now);
        self.hooks.push(Hook {
            kind,
            store,
            sent,
            response: Response::None,
            responded: At::NEVER,
            is_local: false,
            error: String::new(),
        });
        Some(kind.request(self.hooks.len() - 1))
    }

    pub(crate) fn launched(&mut self, host: Host, program: Program) {
        let store = *self.volumes[host].get_or_insert_with(|| {
            self.stores.push(Store::default());
            self.stores.len() - 1
        });
        if program == Program::Node && self.stores[store].chosen.is_empty() {
            self.stores[store].chosen.push(self.now);
        }
        self.note(format!("host {host} runs {program:?} on store {store}"));
        self.runs.push(Run {
            host,
            store,
            program,
            began: self.now,
            ended: At::NEVER,
            busy: self.now,
            interrupted: Vec::new(),
            resumed: Vec::new(),
            defers_archive: false,
            behind_until: At::default(),
        });
    }

    /// Enters that the last launch was that of the copied file. The operator has not chosen its store.
    pub(crate) fn launched_copy(&mut self) {
        self.copy = self.volumes[COPY_HOST];
        self.copy.into_iter().for_each(|store| self.stores[store].chosen.clear());
    }

    /// Changes the host's last run, with the present moment.
    pub(crate) fn update_run(&mut self, host: Host, change: impl FnOnce(&mut Run, At)) {
        if let Some(run) = self.runs.iter_mut().rfind(|run| run.host == host) {
            change(run, self.now);
        }
    }

    pub(crate) fn run_of(&self, hook: &Hook) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.store == hook.store && run.began < hook.sent)
    }

    pub(crate) fn takes_over(&mut self, host: Host) {
        if let Some(store) = self.volumes[host] {
            self.stores[store].may_take_over = [Link::Primary, Link::Secondary].into();
            self.stores[store].chosen.push(self.now);
        }
    }

    pub(crate) fn can_change(&self, host: Host, change: VolumeChange) -> bool {
        match change {
            VolumeChange::Delete | VolumeChange::Snapshot => self.volumes[host].is_some(),
            VolumeChange::RollBack => self.snapshots[host].is_some(),
        }
    }

    pub(crate) fn changed(&mut self, host: Host, change: VolumeChange) {
        if change == VolumeChange::Snapshot {
            self.snapshots[host] = self.volumes[host].map(|store| Store {
                parent: Some((store, self.now)),
                ..self.stores[store].clone()
            });
            return;
        }
        if let Some(store) = self.volumes[host].take() {
            self.stores[store].destroyed = Some(self.now);
        }
        if change == VolumeChange::RollBack {
            self.volumes[host] = Some(self.stores.len());
            self.stores.extend(self.snapshots[host].clone());
        }
    }

    /// Empties a volume that a node has reported as drained. That excuses no loss.
    pub(crate) fn retired(&mut self, host: Host) {
        self.volumes[host] = None;
    }

    pub(crate) fn deleted_backups(&mut self) {
        self.backups.iter_mut().for_each(|backup| backup.is_deleted = true);
        self.backup_damage.push(self.now);
    }

    /// Whether the store has a known origin, or has been sent hooks.
    pub(crate) fn knows_contents(&self, store: StoreId) -> bool {
        self.stores[store].parent.is_some() || self.hooks.iter().any(|hook| hook.store == store)
    }

    /// Whether a byte of the store's files may be flipped, in an unknown row.
    pub(crate) fn has_damaged_file(&self, store: StoreId) -> bool {
        self.flips.iter().any(|it| it.hooks.is_none() && self.descends(store, it.store, it.at))
    }

    /// Whether a backup descends from a volume in which a byte had been flipped.
    pub(crate) fn backup_may_have_flip(&self, id: &str) -> bool {
        // A checkpoint links to the store's files, so a flip can reach it until the upload has ended.
        let may_have = |backup: &Backup, flip: &Flip| {
            flip.at < backup.written && self.descends(backup.store, flip.store, flip.at)
        };
        let mut copies = self.backups.iter().filter(|backup| backup.id == id);
        copies.any(|backup| self.flips.iter().any(|flip| may_have(backup, flip)))
    }

    pub(crate) fn set_link(&mut self, host: Host, link: Link, is_up: bool) {
        for cut in self.cuts.iter_mut().filter(|cut| (cut.0, cut.1) == (host, link)) {
            cut.3 = cut.3.min(self.now);
        }
        if !is_up {
            self.cuts.push((host, link, self.now, At::NEVER));
        }
    }

    /// Whether `store` contains everything that `other` contained at the moment `at`.
    pub(crate) fn descends(&self, store: StoreId, other: StoreId, at: At) -> bool {
        let mut line = std::iter::successors(Some((store, At::NEVER)), |(store, _)| {
            self.stores[*store].parent
        });
        line.any(|(store, until)| store == other && at <= until)
    }
}

fn directory_and_name(key: &str) -> Option<(&str, &str)> {
    key.rsplit_once("backup/")?.1.split_once('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_that_is_entered_late_still_excuses_only_the_first_backup() {
        let ledger = SharedLedger::new(|| 0);
        let publish = |host, id: &str| {
            ledger.enter().wrote(host, Link::Primary, &format!("backup/{id}/{MANIFEST}"));
            ledger.enter().wrote(host, Link::Primary, "backup/LATEST");
        };
        ledger.enter().launched(0, Program::Node);
        publish(0, "restored");

        ledger.enter().launched(1, Program::Node);
        publish(1, "first");
        ledger.enter().restored(1, "restored");
        publish(1, "second");

        let takes_over: Vec<_> = ledger.enter().backups.iter().map(|it| it.takes_over).collect();
        assert_eq!(takes_over, [false, true, false]);
    }

    #[test]
    fn a_flip_excuses_only_the_backups_that_descend_from_its_volume() {
        let ledger = SharedLedger::new(|| 0);
        let back_up = |host, id: &str| {
            ledger.enter().wrote(host, Link::Primary, &format!("backup/{id}/{MANIFEST}"));
        };
        let replace = |host, id| {
            ledger.enter().changed(host, VolumeChange::Delete);
            ledger.enter().launched(host, Program::Node);
            ledger.enter().restored(host, id);
        };
        ledger.enter().launched(0, Program::Node);
        ledger.enter().launched(1, Program::Node);
        back_up(0, "before");
        ledger.enter().wrote(0, Link::Primary, "backup/during/000001.sst");
        let at = ledger.enter().now();
        ledger.enter().flips.push(Flip { store: 0, at, hooks: None });

        back_up(0, "during");
        back_up(0, "after");
        back_up(1, "unrelated");
        replace(1, "before");
        back_up(1, "child of before");
        replace(1, "after");
        back_up(1, "child of after");

        for id in ["during", "after", "child of after"] {
            assert!(ledger.enter().backup_may_have_flip(id), "{id}");
        }
        for id in ["before", "unrelated", "child of before", "unknown"] {
            assert!(!ledger.enter().backup_may_have_flip(id), "{id}");
        }
    }
}

//! Selects the files to read.
//!
//! An obsolete table may contain a hook whose tombstone has since been compacted away, so tables that the manifest has
//! deleted are skipped. Every other table is read, listed or not: the manifest may have lost the record that added it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use ankusa_actors::model::cf::Cf;

use super::format::{DataFile, log_reader};
use super::{FileDamage, PerFamily};
use crate::rocks::guard::log::{Damage, LogItem};
use crate::rocks::guard::manifest::{self, TableEntry, VersionEdit};
use crate::rocks::guard::seal::{self, Seal, SealFile};

/// The regular files of a store's directory, by number.
#[derive(Default)]
pub(super) struct FileListing {
    pub(super) tables: BTreeMap<u64, PathBuf>,
    pub(super) blobs: BTreeMap<u64, PathBuf>,
    pub(super) logs: BTreeMap<u64, PathBuf>,
    manifests: BTreeMap<u64, PathBuf>,
    has_seal: bool,
}

impl FileListing {
    pub(super) fn read(directory: &Path) -> io::Result<Self> {
        let mut listing = Self::default();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
            listing.has_seal |= name == seal::NAME;

            let (number, files) = match name.split_once('.') {
                Some((stem, "sst")) => (stem.parse().ok(), &mut listing.tables),
                Some((stem, "blob")) => (stem.parse().ok(), &mut listing.blobs),
                Some((stem, "log")) => (stem.parse().ok(), &mut listing.logs),
                _other => (manifest::number(name), &mut listing.manifests),
            };
            if let Some(number) = number
                && path.is_file()
            {
                files.insert(number, path);
            }
        }
        Ok(listing)
    }

    pub(super) fn is_store(&self) -> bool {
        let files = [&self.tables, &self.blobs, &self.logs, &self.manifests];
        self.has_seal || files.iter().any(|files| !files.is_empty())
    }
}

/// A table that the manifest lists as live.
pub(super) struct ListedTable {
    pub(super) family_id: u64,
    pub(super) entry: TableEntry,
}

/// The manifest to read.
struct ManifestChoice {
    number: u64,
    /// Whether `CURRENT` names it. Otherwise it is a guess.
    is_current: bool,
}

/// The live files, and what the seal and the readable records of the manifest state about them.
#[derive(Default)]
pub(super) struct Catalog {
    pub(super) files: FileListing,
    pub(super) seal: Option<Seal>,
    /// Whether the current manifest is known and intact.
    pub(super) is_complete: bool,
    /// The manifest's live tables by number.
    pub(super) listed: BTreeMap<u64, ListedTable>,
    /// For each column family, the oldest WAL file with rows that are in no table.
    pub(super) first_logs: PerFamily<u64>,
    /// The oldest live WAL file.
    pub(super) first_log: u64,
    /// The sequence number at which the live WAL should start.
    pub(super) wal_start: u64,
    /// The sequence number after the last row of each table, obsolete tables included.
    pub(super) table_ends: BTreeSet<u64>,
    /// The column families that the manifest has created, by id.
    families: BTreeMap<u64, Cf>,
    /// For a WAL file's number, the last sequence number that was flushed before that file.
    flushed_before: BTreeMap<u64, u64>,
}

impl Catalog {
    /// The store must have the first `families` column families of `Cf::ALL`.
    pub(super) fn read(
        directory: &Path,
        families: usize,
        damage: &mut Vec<FileDamage>,
    ) -> io::Result<Self> {
        let mut catalog = Self { files: FileListing::read(directory)?, ..Self::default() };
        match seal::read(directory) {
            Ok(SealFile::Valid(seal)) => catalog.seal = Some(seal),
            Ok(SealFile::Missing) => {}
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(error),
            Ok(SealFile::Corrupt) | Err(_) => damage.push(FileDamage::new(seal::NAME, "corrupt")),
        }

        if let Some(ManifestChoice { number, is_current }) =
            catalog.choose_manifest(directory, damage)
        {
            let is_intact = catalog.read_manifest(number, families, damage)?;
            catalog.is_complete = is_current && is_intact;
            if catalog.is_complete {
                // A manifest starts with a list of all the tables that were live when it was created.
                let Self { files, listed, .. } = &mut catalog;
                files.tables.retain(|table, _| *table > number || listed.contains_key(table));
            }
        }

        catalog.select_live_logs(families);
        Ok(catalog)
    }

    /// Drops the WAL files that every column family has flushed, and finds the sequence number at which the rest starts.
    fn select_live_logs(&mut self, families: usize) {
        let oldest_unflushed = self.first_logs.into_iter().take(families).min();
        self.first_log = self.first_log.max(oldest_unflushed.unwrap_or(0));
        self.files.logs.retain(|log, _| *log >= self.first_log);

        let flushed = self.flushed_before.range(..=self.first_log).next_back();
        self.wal_start = flushed.map_or(0, |(_, sequence)| *sequence).saturating_add(1);
    }

    /// Returns the column family with this id. The store creates them in the order of `Cf::ALL`.
    pub(super) fn family(&self, id: u64) -> Option<Cf> {
        let by_order = || Cf::ALL.get(usize::try_from(id).ok()?).copied();
        self.families.get(&id).copied().or_else(by_order)
    }

    /// Chooses the manifest that `CURRENT` names. Falls back to the sealed one, and then to the newest.
    fn choose_manifest(
        &self,
        directory: &Path,
        damage: &mut Vec<FileDamage>,
    ) -> Option<ManifestChoice> {
        let sealed = self.seal.as_ref().and_then(|seal| manifest::number(&seal.manifest));
        match self.current_manifest(directory, sealed) {
            Ok(number) => return Some(ManifestChoice { number, is_current: true }),
            Err(problem) => damage.push(FileDamage::new("CURRENT", problem)),
        }

        let number = match sealed {
            Some(sealed) if self.files.manifests.contains_key(&sealed) => sealed,
            Some(_) | None => *self.files.manifests.keys().next_back()?,
        };
        Some(ManifestChoice { number, is_current: false })
    }

    /// Returns the number of the manifest that `CURRENT` names, or the problem with that file.
    fn current_manifest(&self, directory: &Path, sealed: Option<u64>) -> Result<u64, String> {
        let name = match manifest::current(directory) {
            Ok(Some(name)) => name,
            Ok(None) => return Err("missing".to_owned()),
            Err(_) => return Err("corrupt".to_owned()),
        };
        let Some(number) = manifest::number(&name) else { return Err("corrupt".to_owned()) };
        if sealed.is_some_and(|sealed| number < sealed) {
            return Err(format!("names {name}, which is obsolete"));
        }
        if !self.files.manifests.contains_key(&number) {
            return Err(format!("names {name}, which is missing"));
        }
        Ok(number)
    }

    /// Applies every readable record, and returns whether the manifest is intact.
    fn read_manifest(
        &mut self,
        number: u64,
        families: usize,
        damage: &mut Vec<FileDamage>,
    ) -> io::Result<bool> {
        let Some(path) = self.files.manifests.get(&number).cloned() else { return Ok(false) };
        let name = format!("MANIFEST-{number:06}");

        // Only the first problem is reported.
        let first_damage = self.apply_records(&DataFile::open(&path)?)?;
        let mut problem =
            first_damage.map(|Damage { at, why, .. }| format!("corrupt at byte {at} ({why})"));
        if let Some(seal) = &self.seal
            && seal.manifest == name
        {
            let prefix = seal::hash_prefix(&path, seal.manifest_bytes);
            if !prefix.is_ok_and(|prefix| prefix.sha256 == seal.manifest_sha256) {
                problem.get_or_insert_with(|| "does not match SEAL".to_owned());
            }
        }
        // No record creates the default column family.
        if self.families.len() + 1 < families {
            problem.get_or_insert_with(|| "does not list every column family".to_owned());
        }

        let Some(problem) = problem else { return Ok(true) };
        damage.push(FileDamage::new(name, problem));
        Ok(false)
    }

    /// Applies the records of a manifest, also those after corruption. Returns the first corruption.
    fn apply_records(&mut self, file: &DataFile) -> io::Result<Option<Damage>> {
        let mut first_damage = None;
        let mut log = log_reader(file);
        while let Some(item) = log.next()? {
            match item {
                LogItem::Record { start, bytes, .. } => match VersionEdit::parse(&bytes) {
                    Some(edit) => self.apply(edit),
                    None => {
                        first_damage
                            .get_or_insert(Damage::corrupt(start, "invalid version edit record"));
                    }
                },
                LogItem::Damage(damage) => {
                    first_damage.get_or_insert(damage);
                }
            }
        }
        Ok(first_damage)
    }

    fn apply(&mut self, edit: VersionEdit) {
        if let Some(name) = &edit.created
            && let Some(cf) = Cf::ALL.into_iter().find(|cf| cf.name().as_bytes() == name)
        {
            self.families.insert(edit.family, cf);
        }

        if let Some(log) = edit.log
            && let Some(cf) = self.family(edit.family)
        {
            self.first_logs[cf.index()] = log;
            if let Some(sequence) = edit.last_sequence {
                self.flushed_before.insert(log, sequence);
            }
        }
        self.first_log = self.first_log.max(edit.min_log.unwrap_or(0));
        if let Some(sequence) = edit.last_sequence {
            self.table_ends.insert(sequence.saturating_add(1));
        }

        for number in &edit.deleted_tables {
            self.listed.remove(number);
            let is_moved = edit.added_tables.iter().any(|table| table.number == *number);
            if !is_moved {
                self.files.tables.remove(number);
            }
        }
        for table in edit.added_tables {
            self.table_ends.insert(table.sequences.end);
            self.listed.insert(table.number, ListedTable { family_id: edit.family, entry: table });
        }
    }
}

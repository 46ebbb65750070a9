//! The first pass over the table files: verifies every block, and records the intact blocks and the gaps between them.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::keys::HookKey;

use super::catalog::{Catalog, ListedTable};
use super::format::table::{self, BlockHandle, TableLayout};
use super::format::{DataFile, RowValue, RowVersion, blob};
use super::gaps::{Gap, KeySet};
use super::rows::Table;
use super::{FileDamage, FirstPass};
use crate::rocks::guard::manifest::TableEntry;

/// A summary of the tables that were read although the manifest does not list them.
#[derive(Default)]
struct UnlistedTables {
    families: BTreeSet<Cf>,
    /// The sequence number after their newest readable row.
    end_sequence: u64,
}

/// A table file to verify.
struct TableFile<'a> {
    number: u64,
    path: &'a Path,
    data: DataFile,
    cf: Cf,
    /// The manifest's description, if it lists the table.
    entry: Option<&'a TableEntry>,
}

/// The result of reading the data blocks of one table.
#[derive(Default)]
struct VerifiedBlocks {
    intact: Vec<BlockHandle>,
    corrupt_offsets: Vec<u64>,
    /// Whether blocks may follow those that were found without the index.
    ends_early: bool,
    /// The sequence number after the newest readable row.
    end_sequence: u64,
}

pub(super) fn read(catalog: &mut Catalog, pass: &mut FirstPass) -> io::Result<()> {
    let unlisted = read_present(catalog, pass)?;
    report_missing(catalog, &unlisted, pass);

    // The manifest may have lost the flushes after which older WAL files were deleted.
    catalog.wal_start = catalog.wal_start.max(unlisted.end_sequence);
    if !catalog.is_complete
        && let Some(last_end) = catalog.table_ends.last()
    {
        catalog.wal_start = catalog.wal_start.max(*last_end);
    }
    Ok(())
}

/// Reads every table file that is not known to be obsolete.
fn read_present(catalog: &Catalog, pass: &mut FirstPass) -> io::Result<UnlistedTables> {
    let mut unlisted = UnlistedTables::default();
    for (&number, path) in &catalog.files.tables {
        let listed = catalog.listed.get(&number);
        let data = DataFile::open(path)?;
        let layout = TableLayout::read(&data);
        if listed.is_none() && catalog.is_complete && !layout.is_metadata_intact {
            // The output of a flush or a compaction that a crash interrupted.
            continue;
        }
        let Some(cf) = layout.family.or_else(|| catalog.family(listed?.family_id)) else {
            pass.damage.push(FileDamage::new(
                file_name(number),
                "corrupt, and its column family is unknown",
            ));
            continue;
        };

        let file = TableFile { number, path, data, cf, entry: listed.map(|listed| &listed.entry) };
        let end_sequence = file.read(&layout, pass);
        if listed.is_none() {
            unlisted.families.insert(cf);
            unlisted.end_sequence = unlisted.end_sequence.max(end_sequence);
        }
    }
    Ok(unlisted)
}

/// Reports the tables that the manifest lists and that do not exist.
fn report_missing(catalog: &mut Catalog, unlisted: &UnlistedTables, pass: &mut FirstPass) {
    for (number, ListedTable { family_id, entry }) in &catalog.listed {
        if catalog.files.tables.contains_key(number) {
            continue;
        }
        let Some(cf) = catalog.family(*family_id) else { continue };

        let mut damage = FileDamage::new(file_name(*number), "missing");
        // An unlisted table suggests that the manifest has lost the compaction that replaced this one.
        if unlisted.families.contains(&cf) {
            catalog.is_complete = false;
        } else {
            let TableEntry { first_key, last_key, sequences, .. } = entry.clone();
            pass.gaps.0.push(Gap::in_table(cf, first_key, Some(last_key), sequences));
            damage.column_families.push(cf.name());
        }
        pass.damage.push(damage);
    }
}

fn file_name(number: u64) -> String {
    format!("{number:06}.sst")
}

impl TableFile<'_> {
    /// Adds the table's intact blocks, gaps and damage to `pass`. Returns the sequence number after its newest readable row.
    fn read(&self, layout: &TableLayout, pass: &mut FirstPass) -> u64 {
        let blocks = self.verify_blocks(layout, pass);
        if let Some(damage) = self.damage(layout, &blocks) {
            pass.damage.push(damage);
        }
        let table = Table { path: self.path.to_owned(), salt: layout.salt, blocks: blocks.intact };
        pass.rows.add_table(self.cf, table);
        blocks.end_sequence
    }

    /// Reads every data block, and records one gap for each run of corrupt blocks.
    fn verify_blocks(&self, layout: &TableLayout, pass: &mut FirstPass) -> VerifiedBlocks {
        let mut blocks = VerifiedBlocks::default();
        let mut last_read_key = None::<Vec<u8>>;
        let mut is_in_gap = false;
        for handle in &layout.blocks {
            let Some(rows) = table::rows(&self.data, layout.salt, *handle) else {
                blocks.corrupt_offsets.push(handle.offset);
                is_in_gap = true;
                continue;
            };
            if is_in_gap {
                let next_key = rows.first().map(|(key, _)| key.clone());
                pass.gaps.0.push(self.gap(last_read_key, next_key));
                is_in_gap = false;
            }

            for (key, version) in &rows {
                blocks.end_sequence = blocks.end_sequence.max(version.sequence + 1);
                pass.marks.observe(self.cf, key, version);
            }
            last_read_key = rows.into_iter().next_back().map(|(key, _)| key);
            blocks.intact.push(*handle);
        }

        // Without the index, only the manifest's last key can prove that every block was found.
        let listed_last_key = self.entry.map(|entry| entry.last_key.clone());
        let has_read_last_key = listed_last_key.is_some() && last_read_key == listed_last_key;
        blocks.ends_early = !layout.is_indexed && !has_read_last_key;
        if is_in_gap || blocks.ends_early {
            pass.gaps.0.push(self.gap(last_read_key, listed_last_key));
        }
        blocks
    }

    /// Returns the gap from the last key that was read, or from the start of the table, up to `last_key`.
    fn gap(&self, last_read_key: Option<Vec<u8>>, last_key: Option<Vec<u8>>) -> Gap {
        let first_key = match (last_read_key, self.entry) {
            (Some(key), _) => key,
            (None, Some(entry)) => entry.first_key.clone(),
            (None, None) => Vec::new(),
        };
        let sequences = self.entry.map_or(0..u64::MAX, |entry| entry.sequences.clone());
        Gap::in_table(self.cf, first_key, last_key, sequences)
    }

    fn damage(&self, layout: &TableLayout, blocks: &VerifiedBlocks) -> Option<FileDamage> {
        let corrupt = &blocks.corrupt_offsets;
        let problem = match corrupt.first() {
            Some(at) => format!("corrupt blocks: {}, the first at byte {at}", corrupt.len()),
            None if blocks.ends_early => {
                format!("truncated or corrupt after {} blocks", blocks.intact.len())
            }
            None if !layout.is_metadata_intact => "corrupt metadata; all rows were read".to_owned(),
            None => return None,
        };
        let mut damage = FileDamage::new(file_name(self.number), problem);
        if blocks.ends_early || !corrupt.is_empty() {
            damage.column_families.push(self.cf.name());
        }
        Some(damage)
    }
}

/// Recovers the large values whose references were in a gap. A blob file stores each value with its key.
pub(super) fn read_unreferenced_blobs(catalog: &Catalog, pass: &mut FirstPass) -> io::Result<()> {
    let is_lost = |cf, key: &[u8]| pass.gaps.of(KeySet::under(cf, key)).any(Gap::is_in_table);
    if !is_lost(Cf::Hooks, &[]) && !is_lost(Cf::Quarantine, &[]) {
        return Ok(());
    }

    for (number, path) in &catalog.files.blobs {
        let file = DataFile::open(path)?;
        for (key, blob) in blob::scan(&file, *number) {
            let cf = if key.len() == HookKey::SIZE { Cf::Hooks } else { Cf::Quarantine };
            if is_lost(cf, &key) {
                // With sequence number 0, any other version of the key takes precedence.
                pass.rows.insert(cf, key, RowVersion { sequence: 0, value: RowValue::Blob(blob) });
            }
        }
    }
    Ok(())
}

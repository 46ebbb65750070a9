//! The first pass over the table files: verifies every block, and records the intact blocks and the gaps between them.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::keys::HookKey;

use super::catalog::Catalog;
use super::format::table::{self, Layout};
use super::format::{DataFile, Value, Version, blob};
use super::gaps::Gap;
use super::rows::Table;
use super::{FileDamage, Scan};
use crate::rocks::guard::manifest::TableEntry;

pub(super) fn read(catalog: &mut Catalog, scan: &mut Scan) -> io::Result<()> {
    let (mut has_unlisted, mut unlisted_end) = (BTreeSet::new(), 0_u64);
    for (number, path) in &catalog.files.tables {
        let listed = catalog.listed.get(number);
        let (file, name) = (DataFile::open(path)?, format!("{number:06}.sst"));
        let layout = Layout::read(&file);
        if listed.is_none() && catalog.is_complete && !layout.is_metadata_intact {
            // The output of a flush or a compaction that a crash interrupted.
            continue;
        }
        let Some(cf) = layout.family.or_else(|| catalog.family(listed?.0)) else {
            scan.damage.push(FileDamage::new(name, "corrupt, and its column family is unknown"));
            continue;
        };
        let entry = listed.map(|(_, entry)| entry);
        let end = read_blocks((&file, path, name), cf, layout, entry, scan);
        if listed.is_none() {
            has_unlisted.insert(cf);
            unlisted_end = unlisted_end.max(end);
        }
    }
    for (number, (family, entry)) in &catalog.listed {
        let is_missing = |_: &Cf| !catalog.files.tables.contains_key(number);
        let Some(cf) = catalog.family(*family).filter(is_missing) else { continue };
        let mut damage = FileDamage::new(format!("{number:06}.sst"), "missing");
        // An unlisted table suggests that the manifest has lost the compaction that replaced this one.
        if has_unlisted.contains(&cf) {
            catalog.is_complete = false;
        } else {
            let TableEntry { first_key, last_key, sequences, .. } = entry.clone();
            scan.gaps.0.push(Gap::in_table(cf, first_key, Some(last_key), sequences));
            damage.column_families.push(cf.name());
        }
        scan.damage.push(damage);
    }
    // The manifest may have lost the flushes after which older WAL files were deleted.
    catalog.wal_start = catalog.wal_start.max(unlisted_end);
    if !catalog.is_complete {
        catalog.wal_start = catalog.wal_start.max(catalog.table_ends.last().map_or(0, |end| *end));
    }
    Ok(())
}

/// Returns the sequence number after the table's newest readable row.
fn read_blocks(
    (file, path, name): (&DataFile, &Path, String),
    cf: Cf,
    layout: Layout,
    entry: Option<&TableEntry>,
    scan: &mut Scan,
) -> u64 {
    let Layout { salt, mut blocks, is_indexed, is_metadata_intact, .. } = layout;
    let sequences: Range<u64> = entry.map_or(0..u64::MAX, |entry| entry.sequences.clone());
    let mut last_read = None::<Vec<u8>>;
    let gap_after = |last_read: Option<Vec<u8>>, last_key| {
        let first_key = last_read.or_else(|| Some(entry?.first_key.clone())).unwrap_or_default();
        Gap::in_table(cf, first_key, last_key, sequences.clone())
    };
    let (mut corrupt, mut is_in_gap, mut end) = (Vec::new(), false, 0_u64);
    blocks.retain(|handle| {
        let Some(rows) = table::rows(file, salt, *handle) else {
            corrupt.push(handle.offset);
            is_in_gap = true;
            return false;
        };
        if std::mem::take(&mut is_in_gap) {
            scan.gaps.0.push(gap_after(last_read.take(), rows.first().map(|row| row.0.clone())));
        }
        for (key, version) in &rows {
            end = end.max(version.sequence + 1);
            scan.marks.observe(cf, key, version);
        }
        last_read = rows.into_iter().next_back().map(|(key, _)| key);
        true
    });
    let last_key = entry.map(|entry| entry.last_key.clone());
    let ends_early = !is_indexed && (last_key.is_none() || last_read != last_key);
    if is_in_gap || ends_early {
        scan.gaps.0.push(gap_after(last_read, last_key));
    }
    let problem = match corrupt.first() {
        Some(at) => Some(format!("corrupt blocks: {}, the first at byte {at}", corrupt.len())),
        None if ends_early => Some(format!("truncated or corrupt after {} blocks", blocks.len())),
        None if !is_metadata_intact => Some("corrupt metadata; all rows were read".to_owned()),
        None => None,
    };
    if let Some(problem) = problem {
        let mut damage = FileDamage::new(name, problem);
        damage.column_families.extend((ends_early || !corrupt.is_empty()).then_some(cf.name()));
        scan.damage.push(damage);
    }
    scan.rows.add_table(cf, Table { path: path.to_owned(), salt, blocks });
    end
}

/// Recovers the large values whose references were in a gap. A blob file stores each value with its key.
pub(super) fn read_unreferenced_blobs(catalog: &Catalog, scan: &mut Scan) -> io::Result<()> {
    let is_lost = |cf, key: &[u8]| scan.gaps.of((cf, key)).any(Gap::is_in_table);
    if !is_lost(Cf::Hooks, &[]) && !is_lost(Cf::Quarantine, &[]) {
        return Ok(());
    }
    for (number, path) in &catalog.files.blobs {
        let file = DataFile::open(path)?;
        for (key, blob) in blob::scan(&file, *number) {
            let cf = if key.len() == HookKey::SIZE { Cf::Hooks } else { Cf::Quarantine };
            if is_lost(cf, &key) {
                // With sequence number 0, any other version of the key takes precedence.
                scan.rows.insert(cf, key, Version { sequence: 0, value: Value::Blob(blob) });
            }
        }
    }
    Ok(())
}

//! The scrub: reads rows to detect corruption.

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{Damaged, KvError, Verified};
use rocksdb::{DB, LiveFile, ReadOptions};

use super::error::{class_of, kv_error};
use super::kv::family;

/// Reads from the key `from` until it has read `max_bytes` of keys and values, or hits a corrupt block.
pub(super) fn read(db: &DB, cf: Cf, from: Vec<u8>, max_bytes: u64) -> Result<Verified, KvError> {
    let family = family(db, cf, "verify")?;
    let mut reading = ReadOptions::default();
    reading.set_verify_checksums(true);
    // Blocks that are read once must not evict hot blocks from the cache.
    reading.fill_cache(false);
    let mut rows = db.raw_iterator_cf_opt(family, reading);
    rows.seek(&from);

    let mut verified = Verified::default();
    let mut last_key = from;
    while let Some((key, value)) = rows.item() {
        verified.rows += 1;
        verified.bytes += u64::try_from(key.len() + value.len()).unwrap_or(u64::MAX);
        key.clone_into(&mut last_key);
        if verified.bytes >= max_bytes {
            verified.next = Some(key_after(&last_key));
            return Ok(verified);
        }
        rows.next();
    }

    // The iterator stops both at the end and at an error. Only its status shows which.
    let Err(error) = rows.status() else { return Ok(verified) };
    let detail = error.as_ref().to_owned();
    if class_of(&detail) != FailureClass::Corruption {
        return Err(kv_error("verify", error));
    }
    let file = named_file(&detail);
    verified.next = end_of_corruption(db, cf, &last_key, file.as_deref());
    verified.damage = Some(Damaged { file, detail });
    Ok(verified)
}

/// Returns the column family of the corrupt table that an error names.
pub(super) fn corrupt_family(db: &DB, error: &KvError) -> Option<Cf> {
    if error.class != FailureClass::Corruption {
        return None;
    }
    let file = named_file(&error.detail)?;
    let table = db.live_files().ok()?.into_iter().find(|table| file_name(table) == file)?;
    Cf::ALL.into_iter().find(|cf| cf.name() == table.column_family_name)
}

fn file_name(table: &LiveFile) -> &str {
    table.name.trim_start_matches('/')
}

/// Returns the lowest key above `key`.
fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Extracts the name of the last table or blob file in a RocksDB error message.
fn named_file(detail: &str) -> Option<String> {
    let is_file = |word: &&str| word.ends_with(".sst") || word.ends_with(".blob");
    let path = detail.split_whitespace().rev().find(is_file)?;
    path.rsplit('/').next().map(str::to_owned)
}

/// Returns the key at which to resume: after the corrupt table or, if that is unknown, after the nearest end of any table.
/// Returns `None` if every table ends before `last_key`.
fn end_of_corruption(db: &DB, cf: Cf, last_key: &[u8], file: Option<&str>) -> Option<Vec<u8>> {
    let mut tables = db.live_files().ok()?;
    tables.retain(|table| {
        table.column_family_name == cf.name()
            && table.end_key.as_deref().is_some_and(|end| end >= last_key)
    });

    let end = match tables.iter().find(|table| file == Some(file_name(table))) {
        Some(corrupt) => corrupt.end_key.as_deref(),
        None => tables.iter().filter_map(|table| table.end_key.as_deref()).min(),
    };
    end.map(key_after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_name_is_extracted_from_the_error() {
        let detail = "Corruption: block checksum mismatch: stored = 1, computed = 2, type = 4  in /d/x/000012.sst offset 0 size 57";
        assert_eq!(named_file(detail).as_deref(), Some("000012.sst"));
        assert_eq!(named_file("Corruption: bad entry in block"), None);
    }
}

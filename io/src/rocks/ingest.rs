//! Bulk loading of sorted table files into a closed database, to build large stores for measurements. Loads a hundred
//! million rows in minutes.

use std::path::{Path, PathBuf};

use ankusa_actors::model::cf::Cf;
use rocksdb::{DB, IngestExternalFileOptions};

use super::guard;
use super::options::RocksOptions;

/// Moves files, written with [`RocksOptions::of_family`] of the same options, into the database in `path`.
///
/// # Errors
/// The database cannot be opened, or the files are not valid tables for this column family.
pub fn ingest(
    path: &Path,
    options: &RocksOptions,
    cf: Cf,
    files: Vec<PathBuf>,
) -> Result<(), rocksdb::Error> {
    // The seal describes the database as it was closed, which is about to change.
    guard::unseal(path);
    let db = DB::open_cf_descriptors(&options.database(), path, options.families())?;
    let mut moving = IngestExternalFileOptions::default();
    moving.set_move_files(true);
    match db.cf_handle(cf.name()) {
        Some(family) => db.ingest_external_file_cf_opts(family, &moving, files),
        None => Ok(()),
    }
}

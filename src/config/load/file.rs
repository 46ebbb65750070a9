//! Reads files of bounded size.

use std::io::Read;
use std::path::Path;

use ankusa_actors::model::input::decode_text;

/// The maximum size of a configuration, source or route file, in bytes.
pub(super) const MAX_DOCUMENT_BYTES: u64 = 4 << 20;

/// The text from which a configuration was parsed, if any. It may contain secrets, and does not make two configurations differ.
#[derive(Clone, Default, Eq)]
pub struct Text(pub(crate) Option<String>);

impl PartialEq for Text {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl std::fmt::Debug for Text {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Text")
    }
}

/// Reads the YAML or JSON file at `path`. The error is a predicate whose subject is the file.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    read_document(std::fs::File::open(path).map_err(|error| format!("cannot be read: {error}"))?)
}

/// Like [`read`], for an open file or standard input.
pub(crate) fn read_document(reader: impl Read) -> Result<String, String> {
    let bytes =
        bounded(reader, MAX_DOCUMENT_BYTES).map_err(|error| format!("cannot be read: {error}"))?;
    let bytes = bytes.ok_or_else(|| format!("is larger than {MAX_DOCUMENT_BYTES} bytes"))?;
    decode_text(&bytes)
}

/// Reads to the end. Returns `None` if there are more than `max_bytes`.
pub(crate) fn bounded(reader: impl Read, max_bytes: u64) -> std::io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    reader.take(max_bytes + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() as u64 <= max_bytes).then_some(bytes))
}

//! Reads the small text files that hold credentials: tokens, key files and profiles.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use ankusa_core::ports::BlobError;

/// The largest file, in bytes.
const FILE_MAX_BYTES: u64 = 1 << 20;

/// The largest token, in bytes. STS accepts 20,000 characters.
const TOKEN_MAX_BYTES: usize = 64 << 10;

/// Reads a file, and rejects one above `max_bytes` without reading all of it.
pub(crate) fn read_bounded(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(io::Error::other(format!("the file is larger than {max_bytes} bytes")));
    }
    Ok(bytes)
}

/// Returns the text of a UTF-8 or UTF-16 file without its byte order mark. Invalid sequences, such as a Latin-1 comment,
/// are replaced.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let bytes = read_bounded(path, FILE_MAX_BYTES)?;
    let (text, _encoding, _is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    Ok(text.into_owned())
}

/// Runs `read`, which reads files, on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, BlobError> + Send + 'static,
) -> Result<T, BlobError> {
    let joined = tokio::task::spawn_blocking(read).await;
    joined.map_err(|error| BlobError::Transport(format!("cannot read credentials: {error}")))?
}

/// Returns the token in a file. The platform rotates these files, so callers read them for every fetch.
///
/// # Errors
/// `transport` if the file is missing or empty, as it can be during a rotation; `forbidden` if it holds something else.
pub(crate) async fn token(path: &Path) -> Result<String, BlobError> {
    let path = path.to_owned();
    blocking(move || read_token(&path)).await
}

fn read_token(path: &Path) -> Result<String, BlobError> {
    let problem = |why: &str| format!("token file {}: {why}", path.display());
    let text = read(path).map_err(|error| BlobError::Transport(problem(&error.to_string())))?;

    let token = text.trim();
    if token.is_empty() {
        return Err(BlobError::Transport(problem("the file is empty")));
    }
    let is_printable_ascii = |byte: u8| matches!(byte, b' '..=b'~');
    if token.len() > TOKEN_MAX_BYTES || !token.bytes().all(is_printable_ascii) {
        let why = format!("expected one line of at most {TOKEN_MAX_BYTES} ASCII characters");
        return Err(BlobError::Forbidden(problem(&why)));
    }
    Ok(token.to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn a_token_is_read_however_an_editor_saved_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let long = vec![b'a'; TOKEN_MAX_BYTES + 1];
        let cases: [(&[u8], Result<&str, &str>); 7] = [
            (b"a.b", Ok("a.b")),
            (b"\xef\xbb\xbfa.b \r\n\r\n", Ok("a.b")),
            (b"\xff\xfea\0.\0b\0\r\0\n\0", Ok("a.b")),
            (b"\xfe\xff\0a\0.\0b", Ok("a.b")),
            (b"\n", Err("transport")),
            (b"a\nb", Err("forbidden")),
            (&long, Err("forbidden")),
        ];
        for (bytes, expected) in cases {
            std::fs::write(file.path(), bytes).unwrap();
            let read = token(file.path()).await;
            assert_eq!(read.as_deref().map_err(BlobError::as_str), expected);
        }
        file.as_file().set_len(FILE_MAX_BYTES + 1).unwrap();
        assert!(read(file.path()).unwrap_err().to_string().contains("larger than"));
    }
}

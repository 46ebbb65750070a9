//! Text files as editors and shells save them.

/// Decodes UTF-8, or UTF-16 with a byte order mark, and removes the mark. The error does not quote the text.
pub fn decode_text(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);

    // Any other wide encoding decodes to text with zeros, which would pass for a secret.
    let is_invalid = |c: char| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER);
    match text.lines().position(|line| line.contains(is_invalid)) {
        Some(index) => {
            Err(format!("is not valid {} at line {}; save it as UTF-8", encoding.name(), index + 1))
        }
        None => Ok(text.trim_start_matches('\u{feff}').to_owned()),
    }
}

/// Removes the invisible characters that `echo`, editors and copying from a web page leave around a value: whitespace,
/// byte order marks and zero-width characters.
pub fn trimmed(text: &str) -> &str {
    text.trim_matches(|c: char| {
        c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{2060}')
    })
}

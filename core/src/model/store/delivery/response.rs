//! The start of the worker's response to a row's last failed attempt.

/// The most bytes kept of a response, because the row is rewritten at every attempt.
pub const MAX_RESPONSE_TEXT_BYTES: usize = 512;

/// Ends a truncated response.
const ELLIPSIS: &str = "...";

/// Converts a response to one line of printable text, at most [`MAX_RESPONSE_TEXT_BYTES`] long. Returns `None` if it is
/// blank.
pub fn response_text(response: &str) -> Option<String> {
    // Join the words with single spaces. One character beyond the limit is enough to detect a response that is too long.
    let words = response.split_whitespace().flat_map(|word| " ".chars().chain(word.chars()));
    let line = words.skip(1);
    let mut text: String = line.map(printable).take(MAX_RESPONSE_TEXT_BYTES + 1).collect();
    if text.is_empty() {
        return None;
    }

    if text.len() > MAX_RESPONSE_TEXT_BYTES {
        while text.len() + ELLIPSIS.len() > MAX_RESPONSE_TEXT_BYTES {
            text.pop();
        }
        text.push_str(ELLIPSIS);
    }
    Some(text)
}

/// Replaces a control character, or one that changes the direction of text.
fn printable(c: char) -> char {
    let is_bidi = matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if c.is_control() || is_bidi { char::REPLACEMENT_CHARACTER } else { c }
}

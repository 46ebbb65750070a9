//! Spells the header names of a request as the provider did. HTTP ignores their case, but some handlers do not.
//!
//! The HTTP client writes every name in lower case, unless it has parsed the message itself. So the stream below it changes
//! the case in the encoded head. No length changes, and no other byte.

use bytes::Bytes;
use memchr::{memchr, memchr2};

/// The prefix of the node's own headers, whose spelling a sender must not change: a worker could overlook one.
const OWN_PREFIX: &[u8] = b"x-ankusa-";

/// A request extension with the header names that are not in lower case, separated by commas.
#[derive(Clone)]
pub(super) struct SpelledNames(pub(super) Bytes);

impl SpelledNames {
    /// Changes the case of the header names in `request`, which starts with a request line.
    pub(super) fn apply(&self, request: &mut [u8]) {
        let names: Vec<&[u8]> = self.0.split(|byte| *byte == b',').collect();

        let mut rest = request;
        while let Some(end_of_line) = memchr(b'\n', rest) {
            rest = &mut rest[end_of_line + 1..];

            // The empty line ends the head.
            let name_end = memchr2(b':', b'\n', rest);
            let Some(colon) = name_end.filter(|end| rest[*end] == b':') else { return };
            let name = &mut rest[..colon];

            if !name.starts_with(OWN_PREFIX)
                && let Some(spelled) =
                    names.iter().find(|spelled| spelled.eq_ignore_ascii_case(name))
            {
                name.copy_from_slice(spelled);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_names_in_the_head_change_and_never_the_nodes_own() {
        let names = SpelledNames("X-Ab,X-A,x-A,X-Ankusa-Id,,POST /a,Absent".into());
        let mut request =
            *b"POST /a:b HTTP/1.1\r\nx-a: x-a\r\nx-ankusa-id: 1\r\nx-abc: 1\r\nx-ab: \r\n\r\nx-a: 1";
        names.apply(&mut request);
        assert_eq!(
            str::from_utf8(&request).unwrap(),
            "POST /a:b HTTP/1.1\r\nX-A: x-a\r\nx-ankusa-id: 1\r\nx-abc: 1\r\nX-Ab: \r\n\r\nx-a: 1"
        );
    }
}

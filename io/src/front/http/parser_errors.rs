//! Adds a JSON body to the error responses that the HTTP parser generates itself.
//!
//! hyper rejects an unparsable head before it calls any service, and sends only a status. Senders should get the same JSON
//! as for every other error. hyper has no hook for this, so the response is rewritten as it is sent. It can be recognized
//! because it is the last write on its connection, and the node never sends one of these statuses without a body.

use super::series::ParseFailure;

const HEAD_END: &[u8] = b"\r\n\r\n";
const NO_BODY: &[u8] = b"content-length: 0\r\n";

/// Upper bound on the size of a parser-generated response.
const MAX_BYTES: usize = 256;

const BAD_REQUEST: &[u8] = b"HTTP/1.1 400 ";
const TOO_LONG: &[u8] = b"HTTP/1.1 414 ";
const TOO_LARGE: &[u8] = b"HTTP/1.1 431 ";

/// The body of 400.
const INVALID: &str = r#"{"error":"invalid_request"}"#;
/// The body of 414.
pub(super) const URI_TOO_LONG: &str = r#"{"error":"uri_too_long"}"#;
/// The body of 431.
pub(crate) const HEADERS_TOO_LARGE: &str = r#"{"error":"headers_too_large"}"#;

/// Returns `written` with a body added, if it ends in a parser-generated response. `in_request_line` means that the
/// rejected head had not completed its request line.
pub(super) fn with_error_body(
    written: &[u8],
    in_request_line: bool,
) -> Option<(Vec<u8>, ParseFailure)> {
    // Fast path: a response with a body ends with that body, not with a blank line.
    if !written.ends_with(HEAD_END) {
        return None;
    }

    // Find the last status line, and the header that declares an empty body. Earlier responses may precede them.
    let (earlier, bare) = written.split_at_checked(find_error_status(written)?)?;
    let status_end = bare.iter().position(|byte| *byte == b'\r')?;
    let no_body_at = bare.windows(NO_BODY.len()).position(|window| window == NO_BODY)?;

    let mut status_line = bare.get(..status_end)?;
    let (failure, body) = if bare.starts_with(BAD_REQUEST) {
        (ParseFailure::Invalid, INVALID)
    } else if bare.starts_with(TOO_LONG) || in_request_line {
        // A head that exceeds its limit within the request line has a URI that is too long, although hyper sends 431.
        status_line = b"HTTP/1.1 414 URI Too Long";
        (ParseFailure::UriTooLong, URI_TOO_LONG)
    } else {
        (ParseFailure::HeadersTooLarge, HEADERS_TOO_LARGE)
    };

    // Replace that header, keep the others, and append the body.
    let headers = format!("content-type: application/json\r\ncontent-length: {}\r\n", body.len());
    let response = [
        earlier,
        status_line,
        bare.get(status_end..no_body_at)?,
        headers.as_bytes(),
        bare.get(no_body_at + NO_BODY.len()..)?,
        body.as_bytes(),
    ];
    Some((response.concat(), failure))
}

/// Returns the offset of the last status line near the end of `written` that the parser may have generated.
fn find_error_status(written: &[u8]) -> Option<usize> {
    let tail_start = written.len().saturating_sub(MAX_BYTES);
    let offset = written
        .get(tail_start..)?
        .windows(BAD_REQUEST.len())
        .rposition(|window| [BAD_REQUEST, TOO_LONG, TOO_LARGE].contains(&window))?;
    Some(tail_start + offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bare(status: &str) -> String {
        let date = "date: Mon, 30 Nov 2026 06:22:25 GMT";
        format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n{date}\r\n\r\n")
    }

    fn with_body(status: &str, body: &str) -> String {
        let length =
            format!("content-type: application/json\r\ncontent-length: {}\r\n", body.len());
        bare(status).replace("content-length: 0\r\n", &length) + body
    }

    #[test]
    fn an_answer_of_the_parsers_own_gets_its_body() {
        let (bad, long) = ("400 Bad Request", "414 URI Too Long");
        let large = "431 Request Header Fields Too Large";
        for (status, in_request_line, expected, body, kind) in [
            (bad, false, bad, INVALID, ParseFailure::Invalid),
            (bad, true, bad, INVALID, ParseFailure::Invalid),
            (long, false, long, URI_TOO_LONG, ParseFailure::UriTooLong),
            (large, false, large, HEADERS_TOO_LARGE, ParseFailure::HeadersTooLarge),
            (large, true, long, URI_TOO_LONG, ParseFailure::UriTooLong),
        ] {
            for before in ["", "HTTP/1.1 201 Created\r\ncontent-length: 2\r\n\r\n{}"] {
                let written = format!("{before}{}", bare(status));
                let (response, failure) =
                    with_error_body(written.as_bytes(), in_request_line).unwrap();
                let response = String::from_utf8(response).unwrap();
                assert_eq!(response, format!("{before}{}", with_body(expected, body)));
                assert_eq!(failure, kind);
            }
        }
    }

    #[test]
    fn every_other_answer_is_left_alone() {
        for written in [
            "HTTP/1.1 201 Created\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 100 Continue\r\n\r\n",
            "HTTP/1.1 400 Bad Request\r\ncontent-length: 27\r\n\r\n",
            "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n",
            "\r\n\r\n",
            "",
            &with_body("400 Bad Request", INVALID),
        ] {
            assert_eq!(with_error_body(written.as_bytes(), false), None, "{written:?}");
        }
    }
}

//! The wire protocols of the load generator. Each has just enough to store one hook and to recognize its ack, so that the
//! generator costs about the same for every server.

use std::io;

use crate::bench::requests::SOURCE;
use crate::harness::load::{PREFIX, sign};

/// The Redis stream and the PostgreSQL table.
pub(super) const HOOKS: &str = "hooks";

/// The PostgreSQL user and database.
pub(super) const POSTGRES: &str = "postgres";

/// A one-way call of Restate. The delay keeps the handler from running during the measurement.
pub(super) const RESTATE_PATH: &str = "/hooks/take/send?delay=1h";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    /// A signed GitHub webhook. The ack is a 201.
    Webhook,
    /// An HTTP call with an idempotency key. The ack is a 202.
    Restate,
    /// `XADD`. The ack is the id of the entry.
    Redis,
    /// A prepared `INSERT` in a transaction of its own. The ack is its completion without an error.
    Postgres,
}

impl Protocol {
    /// Returns the messages that start a connection. Each gets one response.
    pub(super) fn handshake(self) -> Vec<Vec<u8>> {
        if self != Self::Postgres {
            return Vec::new();
        }
        // Protocol version 3.0, then the parameters.
        let startup = format!("\0\x03\0\0user\0{POSTGRES}\0\0");
        let parse = format!("insert\0insert into {HOOKS} (event, body) values ($1, $2)\0\0\0");
        vec![
            frame(b"", startup.as_bytes()),
            [frame(b"P", parse.as_bytes()), frame(b"S", b"")].concat(),
        ]
    }

    /// Builds a request. The event id precedes the body, at an offset that does not depend on the body's content.
    pub(super) fn request(self, event: &str, body: &[u8]) -> Vec<u8> {
        let length = body.len();
        let head = match self {
            Self::Webhook => format!(
                "POST {PREFIX}/{SOURCE} HTTP/1.1\r\nHost: localhost\r\nUser-Agent: GitHub-Hookshot/044aadd\r\n\
                 Accept: */*\r\nContent-Type: application/json\r\nX-GitHub-Event: push\r\n\
                 X-GitHub-Delivery: {event}\r\nX-Hub-Signature-256: {}\r\nContent-Length: {length}\r\n\r\n",
                sign(body)
            ),
            Self::Restate => format!(
                "POST {RESTATE_PATH} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                 Idempotency-Key: {event}\r\nContent-Length: {length}\r\n\r\n"
            ),
            Self::Redis => {
                let [event, hooks] = [event, HOOKS].map(str::as_bytes);
                return redis_command(&[b"XADD", hooks, b"*", b"event", event, b"body", body]);
            }
            Self::Postgres => return postgres_insert(event, body),
        };
        [head.as_bytes(), body].concat()
    }

    /// Returns whether a response is an ack, or `None` if it is incomplete.
    pub(super) fn is_ack(self, response: &[u8]) -> io::Result<Option<bool>> {
        match self {
            Self::Webhook => http_ack(response, b"HTTP/1.1 201 "),
            Self::Restate => http_ack(response, b"HTTP/1.1 202 "),
            Self::Redis => {
                // An id is a bulk string of two lines. Errors and the null string have one line.
                let is_id = matches!(response, [b'$', b'0'..=b'9', ..]);
                let lines = memchr::memchr_iter(b'\n', response).count();
                Ok((lines > usize::from(is_id)).then_some(is_id))
            }
            Self::Postgres => Ok(postgres_ack(response)),
        }
    }
}

fn http_ack(response: &[u8], status_line: &[u8]) -> io::Result<Option<bool>> {
    match answer_length(response)? {
        Some(length) if length == response.len() => Ok(Some(response.starts_with(status_line))),
        Some(length) if length < response.len() => {
            Err(io::Error::other("more than one response to one request"))
        }
        Some(_) | None => Ok(None),
    }
}

/// Returns the total length of an HTTP response or request, or `None` if its head is incomplete.
pub(super) fn answer_length(answer: &[u8]) -> io::Result<Option<usize>> {
    const NAME: &[u8] = b"content-length:";
    let Some(head) = memchr::memmem::find(answer, b"\r\n\r\n") else {
        return Ok(None);
    };
    let lines = answer.get(..head).unwrap_or_default().rsplit(|byte| *byte == b'\n');
    let length =
        lines.filter_map(|line| line.split_at_checked(NAME.len())).find_map(|(name, value)| {
            let value =
                std::str::from_utf8(value).ok().filter(|_| name.eq_ignore_ascii_case(NAME))?;
            value.trim().parse::<usize>().ok()
        });
    let length = length.ok_or_else(|| io::Error::other("an answer without a content-length"))?;
    Ok(Some(head + 4 + length))
}

fn redis_command(arguments: &[&[u8]]) -> Vec<u8> {
    let mut command = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        command.extend([format!("${}\r\n", argument.len()).as_bytes(), argument, b"\r\n"].concat());
    }
    command
}

/// Builds Bind, Execute and Sync for the prepared statement.
fn postgres_insert(event: &str, body: &[u8]) -> Vec<u8> {
    let bind: [&[u8]; 6] = [
        // The unnamed portal, the statement, the parameter formats (text and binary), and the parameter count.
        b"\0insert\0\0\x02\0\0\0\x01\0\x02",
        &int32(event.len()),
        event.as_bytes(),
        &int32(body.len()),
        body,
        // No result formats.
        b"\0\0",
    ];
    [frame(b"B", &bind.concat()), frame(b"E", &[0; 5]), frame(b"S", b"")].concat()
}

/// Frames a PostgreSQL message. The length includes itself.
fn frame(tag: &[u8], payload: &[u8]) -> Vec<u8> {
    [tag, &int32(payload.len() + 4), payload].concat()
}

fn int32(number: usize) -> [u8; 4] {
    i32::try_from(number).unwrap_or(i32::MAX).to_be_bytes()
}

/// Reads messages up to ReadyForQuery, which follows the commit. The commit can fail after CommandComplete.
fn postgres_ack(mut response: &[u8]) -> Option<bool> {
    let mut inserted = false;
    loop {
        let (&[tag, length @ ..], rest) = response.split_first_chunk::<5>()?;
        let length = usize::try_from(u32::from_be_bytes(length)).ok()?;
        let (payload, rest) = rest.split_at_checked(length.saturating_sub(4))?;
        match tag {
            b'C' => inserted = payload == b"INSERT 0 1\0",
            b'E' => inserted = false,
            b'Z' => return Some(inserted),
            _ => {}
        }
        response = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_success_is_an_ack() {
        let http = |status: u16| {
            format!("HTTP/1.1 {status} X\r\nContent-Length: 2\r\ndate: now\r\n\r\nok").into_bytes()
        };
        let (inserted, error) = (frame(b"C", b"INSERT 0 1\0"), frame(b"E", b"SERROR\0\0"));
        let postgres =
            |messages: &[&[u8]]| [frame(b"2", b""), messages.concat(), frame(b"Z", b"I")].concat();
        let cases = [
            (Protocol::Webhook, http(201), true),
            (Protocol::Webhook, http(202), false),
            (Protocol::Webhook, http(503), false),
            (Protocol::Restate, http(202), true),
            (Protocol::Restate, http(429), false),
            (Protocol::Redis, b"$3\r\n1-0\r\n".to_vec(), true),
            (Protocol::Redis, b"$-1\r\n".to_vec(), false),
            (Protocol::Redis, b"-OOM command not allowed\r\n".to_vec(), false),
            (Protocol::Postgres, postgres(&[&inserted]), true),
            (Protocol::Postgres, postgres(&[&error]), false),
            (Protocol::Postgres, postgres(&[&inserted, &error]), false),
        ];
        for (protocol, response, acked) in cases {
            let text = response.escape_ascii();
            assert_eq!(protocol.is_ack(&response).unwrap(), Some(acked), "{text}");
            for end in 0..response.len() {
                assert_eq!(protocol.is_ack(&response[..end]).unwrap(), None, "{text}, {end} bytes");
            }
        }
    }

    #[test]
    fn an_http_response_needs_a_matching_length() {
        assert!(Protocol::Webhook.is_ack(b"HTTP/1.1 201 Created\r\n\r\n").is_err());
        assert!(Protocol::Webhook.is_ack(b"HTTP/1.1 201 X\r\ncontent-length: 0\r\n\r\nH").is_err());
    }
}

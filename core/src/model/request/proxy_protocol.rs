//! Parses the header of the PROXY protocol, with which a TCP proxy names the client at the start of a connection.
//!
//! Version 1 is a line of text and version 2 is binary. Only the client's address is used; extensions are skipped.
//!
//! <https://www.haproxy.org/download/2.6/doc/proxy-protocol.txt>

use std::net::IpAddr;

const V1_SIGNATURE: &[u8] = b"PROXY ";
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// The maximum length of a version 1 header, including its CRLF.
const V1_MAX_BYTES: usize = 107;

/// The length of a version 2 header without its addresses and extensions.
const V2_FIXED_BYTES: usize = 16;

/// The version and the command: a connection of the proxy itself, or one that it relays.
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;

/// The address families, in the high four bits of the protocol byte.
const UNSPECIFIED: u8 = 0;
const IPV4: u8 = 1;
const IPV6: u8 = 2;
const UNIX: u8 = 3;

/// The transports, in the low four bits. A transport can also be [`UNSPECIFIED`].
const STREAM: u8 = 1;
const DATAGRAM: u8 = 2;

/// The length of two addresses and two ports.
const IPV4_BLOCK_BYTES: usize = 12;
const IPV6_BLOCK_BYTES: usize = 36;

/// A complete header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProxyHeader {
    /// The length of the header, in bytes. The client's data follows it.
    pub len: usize,
    /// `None` for the proxy's own health check, and for a client without an IP address. IPv4-mapped IPv6 is returned as IPv4.
    pub client: Option<IpAddr>,
}

/// The reason that a connection does not start with a valid header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyHeaderError {
    #[error("the PROXY protocol header is missing")]
    Missing,
    #[error("the PROXY protocol header is malformed")]
    Malformed,
}

impl ProxyHeader {
    /// Whether these bytes begin with the signature of a header.
    pub fn is_start_of(bytes: &[u8]) -> bool {
        bytes.starts_with(V1_SIGNATURE) || bytes.starts_with(V2_SIGNATURE)
    }

    /// Parses the first bytes of a connection. Returns `None` if more are needed, in which case all of them belong to the
    /// header. A header has at most 65,551 bytes.
    ///
    /// # Errors
    /// No further bytes can make this a valid header.
    pub fn parse(bytes: &[u8]) -> Result<Option<Self>, ProxyHeaderError> {
        if bytes.starts_with(V1_SIGNATURE) {
            version_1(bytes)
        } else if bytes.starts_with(V2_SIGNATURE) {
            version_2(bytes)
        } else if V1_SIGNATURE.starts_with(bytes) || V2_SIGNATURE.starts_with(bytes) {
            Ok(None)
        } else {
            Err(ProxyHeaderError::Missing)
        }
    }

    fn new(len: usize, client: Option<IpAddr>) -> Self {
        Self { len, client: client.map(|address| address.to_canonical()) }
    }
}

fn version_1(bytes: &[u8]) -> Result<Option<ProxyHeader>, ProxyHeaderError> {
    let bytes = bytes.get(..V1_MAX_BYTES).unwrap_or(bytes);
    let Some(end) = bytes.windows(2).position(|pair| pair == b"\r\n") else {
        let is_too_long = bytes.len() == V1_MAX_BYTES;
        return if is_too_long { Err(ProxyHeaderError::Malformed) } else { Ok(None) };
    };

    let line = String::from_utf8_lossy(bytes.get(..end).unwrap_or_default());
    let fields: Vec<&str> = line.split(' ').collect();
    let client = match fields.as_slice() {
        [_, "UNKNOWN", ..] => None,
        [_, "TCP4" | "TCP6", client, server, client_port, server_port]
            if server.parse::<IpAddr>().is_ok()
                && client_port.parse::<u16>().is_ok()
                && server_port.parse::<u16>().is_ok() =>
        {
            Some(client.parse::<IpAddr>().map_err(|_| ProxyHeaderError::Malformed)?)
        }
        _ => return Err(ProxyHeaderError::Malformed),
    };
    Ok(Some(ProxyHeader::new(end + "\r\n".len(), client)))
}

fn version_2(bytes: &[u8]) -> Result<Option<ProxyHeader>, ProxyHeaderError> {
    let Some((fixed, rest)) = bytes.split_first_chunk::<V2_FIXED_BYTES>() else { return Ok(None) };
    let [.., command, protocol, high, low] = *fixed;
    let len = usize::from(u16::from_be_bytes([high, low]));
    let Some(block) = rest.get(..len) else { return Ok(None) };

    // The block has both addresses, the client's first, and both ports.
    let family = protocol >> 4;
    let transport = protocol & 0x0f;
    let client = match (command, family, transport) {
        (V2_PROXY, IPV4, STREAM | DATAGRAM) if len >= IPV4_BLOCK_BYTES => {
            block.first_chunk::<4>().copied().map(IpAddr::from)
        }
        (V2_PROXY, IPV6, STREAM | DATAGRAM) if len >= IPV6_BLOCK_BYTES => {
            block.first_chunk::<16>().copied().map(IpAddr::from)
        }
        // Valid headers that name no IP address.
        (V2_LOCAL, _, _)
        | (V2_PROXY, UNSPECIFIED | UNIX, UNSPECIFIED | STREAM | DATAGRAM)
        | (V2_PROXY, IPV4 | IPV6, UNSPECIFIED) => None,
        _ => return Err(ProxyHeaderError::Malformed),
    };
    Ok(Some(ProxyHeader::new(V2_FIXED_BYTES + len, client)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v1(fields: &str) -> Vec<u8> {
        format!("PROXY {fields}\r\n").into_bytes()
    }

    fn v2(command: u8, protocol: u8, block: &[u8]) -> Vec<u8> {
        let [high, low] = u16::try_from(block.len()).unwrap().to_be_bytes();
        [V2_SIGNATURE, [command, protocol, high, low].as_slice(), block].concat()
    }

    /// Returns a block of `len` bytes that starts with `client`.
    fn block(client: &str, len: usize) -> Vec<u8> {
        let mut block = match client.parse::<IpAddr>().unwrap() {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        block.resize(len, 4);
        block
    }

    #[test]
    fn a_header_names_its_client_once_it_is_complete() {
        let any = "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff";
        for (header, client) in [
            (v1("TCP4 192.0.2.9 10.0.0.1 40000 443"), Some("192.0.2.9")),
            (v1("TCP6 2001:DB8::9 fd00::1 0 65535"), Some("2001:db8::9")),
            (v1("TCP6 ::ffff:192.0.2.9 ::ffff:10.0.0.1 1 2"), Some("192.0.2.9")),
            (v1("UNKNOWN"), None),
            (v1(&format!("UNKNOWN {any} {any} 65535 65535")), None),
            (v2(V2_PROXY, 0x11, &block("192.0.2.9", 12)), Some("192.0.2.9")),
            (v2(V2_PROXY, 0x11, &block("192.0.2.9", 65_535)), Some("192.0.2.9")),
            (v2(V2_PROXY, 0x21, &block("2001:db8::9", 36)), Some("2001:db8::9")),
            (v2(V2_PROXY, 0x21, &block("::ffff:192.0.2.9", 36)), Some("192.0.2.9")),
            (v2(V2_PROXY, 0x31, &[b'/'; 216]), None),
            (v2(V2_PROXY, 0x00, &[]), None),
            (v2(V2_LOCAL, 0x00, &[]), None),
            (v2(V2_LOCAL, 0x11, &block("192.0.2.9", 12)), None),
        ] {
            let client = client.map(|text| text.parse::<IpAddr>().unwrap());
            let expected = Ok(Some(ProxyHeader { len: header.len(), client }));
            let followed = [header.as_slice(), b"GET / HTTP/1.1\r\n".as_slice()].concat();
            assert_eq!(ProxyHeader::parse(&header), expected);
            assert_eq!(ProxyHeader::parse(&followed), expected);
            for end in 0..header.len() {
                assert_eq!(ProxyHeader::parse(&header[..end]), Ok(None), "{expected:?} at {end}");
            }
        }
    }

    #[test]
    fn another_protocol_or_an_invalid_header_is_rejected() {
        for start in ["PO", "PRI", "\x16", "\r\nGET", "proxy "] {
            assert_eq!(ProxyHeader::parse(start.as_bytes()), Err(ProxyHeaderError::Missing));
        }
        for header in [
            v1(""),
            v1("UDP4 192.0.2.9 10.0.0.1 1 2"),
            v1("TCP4 192.0.2.9 10.0.0.1 1"),
            v1("TCP4 192.0.2.9 10.0.0.1 1 2 3"),
            v1("TCP4 192.0.2.09 10.0.0.1 1 2"),
            v1("TCP4 192.0.2.9 node 1 2"),
            v1("TCP4 192.0.2.9 10.0.0.1 65536 2"),
            v1("TCP4 192.0.2.9 10.0.0.1 1 2\nGET / HTTP/1.1"),
            v1(&format!("UNKNOWN {}", "x".repeat(92))),
            v2(0x11, 0x11, &[0; 12]),
            v2(0x22, 0x11, &[0; 12]),
            v2(V2_PROXY, 0x41, &[0; 12]),
            v2(V2_PROXY, 0x13, &[0; 12]),
            v2(V2_PROXY, 0x11, &[0; 11]),
            v2(V2_PROXY, 0x21, &[0; 35]),
        ] {
            assert_eq!(ProxyHeader::parse(&header), Err(ProxyHeaderError::Malformed), "{header:?}");
        }
    }
}

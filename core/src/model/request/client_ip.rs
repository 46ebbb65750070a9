//! Determines a request's client address: the peer's, or the one that trusted proxies report.
//!
//! The sender controls `X-Forwarded-For`, except for the entries that trusted proxies appended. The header is therefore
//! read from the right, and the first untrusted address is the client. Entries to its left may be forged and are ignored.

use std::net::{IpAddr, SocketAddr};

use super::network::Network;

/// A trusted proxy forwarded an invalid address, so the client is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an x-forwarded-for entry is not a valid IP address")]
pub struct Unreadable;

/// Returns the client address. `forwarded_for` holds the values of all `X-Forwarded-For` headers in arrival order; they are
/// used only if `peer` is in `trusted`. If every address is trusted, the leftmost is the client. An IPv4-mapped IPv6
/// address is returned as IPv4.
///
/// # Errors
/// A required entry is not a valid address. A guard rejects such a request; a rate limit charges it to the peer.
pub fn client_ip<V: AsRef<[u8]>>(
    peer: IpAddr,
    forwarded_for: &[V],
    trusted: &[Network],
) -> Result<IpAddr, Unreadable> {
    let is_trusted = |address: IpAddr| trusted.iter().any(|network| network.contains(address));
    let values = forwarded_for.iter().rev();
    let mut entries = values.flat_map(|value| value.as_ref().rsplit(|byte| *byte == b','));

    // Each trusted proxy has appended the address of its own peer.
    let mut client = peer.to_canonical();
    while is_trusted(client) {
        let Some(entry) = entries.next() else { break };
        client = parse_entry(entry)?;
    }
    Ok(client)
}

/// Whether `client` has forwarded the request for another address, as a CDN does. `forwarded_for` is the value of the first
/// `X-Forwarded-For` header. The client can forge that.
pub fn claims_to_forward(client: IpAddr, forwarded_for: &[u8]) -> bool {
    let leftmost = forwarded_for.split(|byte| *byte == b',').next().unwrap_or_default();
    parse_entry(leftmost) != Ok(client.to_canonical())
}

/// Parses `192.0.2.1` or `2001:db8::1`, with an optional port because some proxies add one.
fn parse_entry(entry: &[u8]) -> Result<IpAddr, Unreadable> {
    let text = std::str::from_utf8(entry).map_err(|_| Unreadable)?.trim_matches([' ', '\t']);
    let in_brackets = text.strip_circumfix('[', ']');
    let address = match in_brackets {
        Some(ipv6) => ipv6.parse().map(IpAddr::V6).ok(),
        None => text.parse().ok(),
    };
    let with_port = || text.parse::<SocketAddr>().ok().map(|socket| socket.ip());
    address.or_else(with_port).map(|address| address.to_canonical()).ok_or(Unreadable)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn trusted() -> Vec<Network> {
        ["10.0.0.0/8", "fd00::/8"].map(|entry| Network::parse(entry).unwrap()).to_vec()
    }

    fn client(peer: &str, forwarded_for: &[&str]) -> Result<String, Unreadable> {
        client_ip(ip(peer), forwarded_for, &trusted()).map(|address| address.to_string())
    }

    #[test]
    fn the_first_address_from_the_right_that_is_not_trusted_is_the_client() {
        let table: [(&str, &[&str], &str); 12] = [
            ("192.0.2.1", &[], "192.0.2.1"),
            ("192.0.2.1", &["203.0.113.9"], "192.0.2.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["203.0.113.9"], "203.0.113.9"),
            ("10.0.0.1", &["198.51.100.7, 203.0.113.9"], "203.0.113.9"),
            ("10.0.0.1", &["198.51.100.7, 203.0.113.9, 10.9.9.9"], "203.0.113.9"),
            ("10.0.0.1", &["198.51.100.7", "203.0.113.9", "10.9.9.9 ,\t10.0.0.2"], "203.0.113.9"),
            ("10.0.0.1", &["10.0.0.3,10.0.0.2"], "10.0.0.3"),
            ("::ffff:10.0.0.1", &["::ffff:203.0.113.9"], "203.0.113.9"),
            ("fd00::1", &["2001:db8::7"], "2001:db8::7"),
            ("10.0.0.1", &["203.0.113.9:4711"], "203.0.113.9"),
            ("10.0.0.1", &["[2001:db8::7]:80,[fd00::2]"], "2001:db8::7"),
        ];
        for (peer, forwarded_for, expected) in table {
            let found = client(peer, forwarded_for);
            assert_eq!(found, Ok(expected.to_owned()), "{peer} {forwarded_for:?}");
        }
    }

    #[test]
    fn an_entry_that_must_be_read_and_cannot_is_an_error_and_any_other_is_not_looked_at() {
        let unreadable =
            ["", "unknown", "_hidden", "10.0.0", "203.0.113.9, ", "for=203.0.113.9", "[10.0.0.1]"];
        for entry in unreadable {
            assert_eq!(client("10.0.0.1", &[entry]), Err(Unreadable), "{entry:?}");
            assert_eq!(client("192.0.2.1", &[entry]), Ok("192.0.2.1".to_owned()), "{entry:?}");
            let behind = format!("{entry},203.0.113.9");
            assert_eq!(client("10.0.0.1", &[&behind]), Ok("203.0.113.9".to_owned()), "{entry:?}");
        }
    }

    proptest! {
        /// Entries to the left of those that trusted proxies wrote do not affect the result.
        #[test]
        fn what_the_client_wrote_itself_never_names_it(
            forged in proptest::collection::vec(any::<u8>(), 0..64),
            address in any::<[u8; 4]>(),
            proxies in proptest::collection::vec(any::<[u8; 3]>(), 0..4),
        ) {
            let client = IpAddr::from(address);
            prop_assume!(address[0] != 10);
            let honest: Vec<String> = proxies.iter().map(|[b, c, d]| format!("10.{b}.{c}.{d}")).collect();
            let chain = std::iter::once(client.to_string()).chain(honest).collect::<Vec<_>>().join(", ");
            let with_forged = [&forged[..], b",", chain.as_bytes()].concat();
            for header in [chain.into_bytes(), with_forged] {
                let found = client_ip(ip("10.1.1.1"), &[header], &trusted());
                prop_assert_eq!(found, Ok(client));
            }
        }

        #[test]
        fn a_peer_that_is_not_trusted_is_the_client_whatever_it_says(
            peer in any::<[u8; 16]>(),
            headers in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..40), 0..3),
        ) {
            let peer = IpAddr::from(peer);
            prop_assume!(!trusted().iter().any(|network| network.contains(peer)));
            prop_assert_eq!(client_ip(peer, &headers, &trusted()), Ok(peer.to_canonical()));
        }
    }
}

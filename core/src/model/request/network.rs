//! IP networks in CIDR notation, for matching addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

/// The addresses that share a prefix. An IPv4 address never matches an IPv6 network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(IpNet);

impl Network {
    pub(in crate::model) const fn v4(a: u8, b: u8, c: u8, d: u8, prefix_bits: u8) -> Self {
        Self(IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), prefix_bits)))
    }

    pub(in crate::model) const fn v6(address: Ipv6Addr, prefix_bits: u8) -> Self {
        Self(IpNet::V6(Ipv6Net::new_assert(address, prefix_bits)))
    }

    /// Whether the network contains `address`. IPv4-mapped IPv6 is treated as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// Parses `10.1.0.0/16`, `fd12::/48` or a single address.
    ///
    /// # Errors
    /// The entry is invalid. The message is worded to follow the entry in a sentence.
    pub fn parse(entry: &str) -> Result<Self, &'static str> {
        let address = entry.split_once('/').map_or(entry, |(address, _prefix)| address);
        let Ok(address) = address.parse::<IpAddr>() else {
            return Err("is not a network: write it like 10.1.0.0/16 or fd12::/48");
        };
        if address != address.to_canonical() {
            return Err("must be written as IPv4");
        }

        let network = if entry.contains('/') { entry.parse() } else { Ok(IpNet::from(address)) };
        match network {
            Ok(network) if network == network.trunc() => Ok(Self(network)),
            Ok(_) => Err("has bits set after its prefix"),
            Err(_) => Err("needs a prefix length of 0 to 32 (IPv4) or 0 to 128 (IPv6)"),
        }
    }
}

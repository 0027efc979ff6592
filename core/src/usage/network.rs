//! An IP address or network, as operators write it.

use core::net::IpAddr;

/// A network such as `10.0.0.0/24`, or a single address. IPv4 is mapped into IPv6, as it is on a
/// socket that serves both.
#[derive(Clone, Copy, Debug)]
pub(super) struct Network {
    address: u128,
    host_bits: u32,
}

fn bits_of(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl Network {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(2, '/');
        let address: IpAddr = parts.next()?.parse().ok()?;
        let address_bits: u32 = if address.is_ipv4() { 32 } else { 128 };
        let length = parts.next().map_or(Ok(address_bits), str::parse).ok()?;
        Some(Self { address: bits_of(address), host_bits: address_bits.checked_sub(length)? })
    }

    pub(super) fn contains(self, address: IpAddr) -> bool {
        (self.address ^ bits_of(address)).unbounded_shr(self.host_bits) == 0
    }
}

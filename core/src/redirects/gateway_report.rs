//! What a member tells a gateway with each health check, because a silent member cannot be asked.
//!
//! ```text
//!   revision: 8 bytes | port: 2 bytes, price: 1 byte | port, price | ...      big-endian
//! ```

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Price;

/// The most connections that a report names. With them, it is half of gRPC's limit for metadata.
const PORTS_MAX: usize = 2_048;

/// A member's report to one gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayReport {
    /// The member's newest revision.
    pub revision: i64,
    /// By the port from which a connection comes.
    prices: BTreeMap<u16, Price>,
}

impl GatewayReport {
    /// Takes the port and the price of each stream that comes from the gateway's host.
    pub fn new(revision: i64, streams: impl IntoIterator<Item = (u16, Price)>) -> Self {
        let mut prices = BTreeMap::new();
        for (port, price) in streams.into_iter().filter(|(_, price)| *price != Price::Nothing) {
            if prices.len() < PORTS_MAX || prices.contains_key(&port) {
                let highest: &mut Price = prices.entry(port).or_default();
                *highest = price.max(*highest);
            }
        }
        Self { revision, prices }
    }

    /// The price of resetting the connection that comes from this port.
    pub fn price_at(&self, port: u16) -> Price {
        self.prices.get(&port).copied().unwrap_or_default()
    }

    /// Returns the bytes that are sent.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.revision.to_be_bytes().to_vec();
        for (port, price) in &self.prices {
            bytes.extend(port.to_be_bytes());
            bytes.push(*price as u8);
        }
        bytes
    }

    /// Returns `None` if the bytes are too few for a revision.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (revision, rest) = bytes.split_first_chunk()?;
        let stream = |&[high, low, price]: &[u8; 3]| {
            (u16::from_be_bytes([high, low]), Price::from_number(price))
        };
        Some(Self::new(i64::from_be_bytes(*revision), rest.as_chunks().0.iter().map(stream)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_has_the_price_of_its_dearest_stream() {
        let streams = [(7, Price::Leases), (7, Price::Streams), (8, Price::Nothing)];
        let report = GatewayReport::new(258, streams.into_iter().chain([(256, Price::Streams)]));
        assert_eq!(report.encode(), [0, 0, 0, 0, 0, 0, 1, 2, 0, 7, 2, 1, 0, 1]);
        assert_eq!(GatewayReport::parse(&report.encode()), Some(report));
    }

    #[test]
    fn report_is_bounded_and_any_bytes_are_taken() {
        let streams = (0..=u16::MAX).map(|port| (port, Price::Streams));
        assert_eq!(GatewayReport::new(1, streams).encode().len(), 8 + 3 * PORTS_MAX);
        assert_eq!(GatewayReport::parse(&[1; 7]), None);
        let later = GatewayReport::parse(&[0, 0, 0, 0, 0, 0, 0, 1, 0, 7, 99, 0]).unwrap();
        assert_eq!([7, 8].map(|port| later.price_at(port)), [Price::Leases, Price::Nothing]);
    }
}

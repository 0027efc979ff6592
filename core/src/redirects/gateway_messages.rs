//! A gateway and a member exchange these messages with each health check, because a silent member
//! cannot be asked. A connection is named by the port from which it comes.
//!
//! ```text
//!   question   other members: 1 byte | port: 2 bytes | port | ...               big-endian
//!   report     revision: 8 bytes | port: 2 bytes, price: 1 byte | port, price | ...
//! ```

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Price;

/// The most connections that a message names. With them, it is half of gRPC's limit for metadata.
const PORTS_MAX: usize = 2_048;

/// Says whether a gateway has other members than the one that it asks, and whether one does better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OtherMembers {
    /// The gateway has other members, and will reset connections once one of them does better.
    #[default]
    NoBetter = 0,
    /// Another member serves, while this one does not.
    Better = 1,
    /// The gateway has no other endpoint, and so resets no connection.
    Absent = 2,
}

/// A gateway's question to one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayQuestion {
    /// Says whether the gateway could move its clients to another member.
    pub others: OtherMembers,
    ports: Vec<u16>,
}

impl GatewayQuestion {
    /// Takes the ports of the gateway's connections to that member.
    pub fn new(others: OtherMembers, ports: impl IntoIterator<Item = u16>) -> Self {
        Self { others, ports: ports.into_iter().take(PORTS_MAX).collect() }
    }

    /// The connections that it is about.
    pub fn ports(&self) -> &[u16] {
        &self.ports
    }

    /// Returns the bytes that are sent.
    pub fn encode(&self) -> Vec<u8> {
        let ports = self.ports.iter().flat_map(|port| port.to_be_bytes());
        [self.others as u8].into_iter().chain(ports).collect()
    }

    /// Returns `None` if there are no bytes.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (first, rest) = bytes.split_first()?;
        let others = match first {
            1 => OtherMembers::Better,
            2 => OtherMembers::Absent,
            _ => OtherMembers::NoBetter,
        };
        Some(Self::new(others, rest.as_chunks().0.iter().copied().map(u16::from_be_bytes)))
    }
}

/// A member's answer to that question.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayReport {
    /// The member's newest revision.
    pub revision: i64,
    prices: BTreeMap<u16, Price>,
}

impl GatewayReport {
    /// Takes the port and the price of each stream in those connections.
    pub fn new(revision: i64, streams: impl IntoIterator<Item = (u16, Price)>) -> Self {
        let mut prices = BTreeMap::new();
        for (port, price) in streams.into_iter().filter(|(_, price)| *price != Price::Nothing) {
            let highest: &mut Price = prices.entry(port).or_default();
            *highest = price.max(*highest);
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
    fn question_is_bounded_and_any_bytes_are_taken() {
        let question = GatewayQuestion::new(OtherMembers::Better, [7, 256]);
        assert_eq!(question.encode(), [1, 0, 7, 1, 0]);
        assert_eq!(GatewayQuestion::parse(&[1, 0, 7, 1, 0, 9]), Some(question));
        assert_eq!(GatewayQuestion::parse(&[2]).unwrap().others, OtherMembers::Absent);
        assert_eq!(GatewayQuestion::parse(&[]), None);
        assert_eq!(GatewayQuestion::parse(&[0; 9_999]).unwrap().ports().len(), PORTS_MAX);
    }

    #[test]
    fn connection_has_the_price_of_its_dearest_stream() {
        let streams = [(7, Price::Leases), (7, Price::Streams), (8, Price::Nothing)];
        let report = GatewayReport::new(258, streams.into_iter().chain([(256, Price::Streams)]));
        assert_eq!(report.encode(), [0, 0, 0, 0, 0, 0, 1, 2, 0, 7, 3, 1, 0, 1]);
        assert_eq!(GatewayReport::parse(&report.encode()), Some(report));
    }

    #[test]
    fn unknown_price_is_the_highest() {
        assert_eq!(GatewayReport::parse(&[1; 7]), None);
        let later = GatewayReport::parse(&[0, 0, 0, 0, 0, 0, 0, 1, 0, 7, 99, 0]).unwrap();
        assert_eq!([7, 8].map(|port| later.price_at(port)), [Price::Leases, Price::Nothing]);
    }
}

//! Clients for Quorate and ZooKeeper that cost the same: one write and one read for each call.
//!
//! The usual libraries of the two systems differ much in their own processor time, which they take
//! from the servers on the same machine. Each of these clients has its own connection, waits for
//! each answer, and knows only as much of its protocol as that needs.

mod grpc;
mod jute;

use std::net::SocketAddr;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use quorate_tools::bench::Stats;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::Outcome;
use crate::cli::Flavour;

/// Room for one read.
const READ_BYTES: usize = 16 << 10;

/// A call that both systems have.
pub(crate) enum Call {
    /// Writes keys and values in one transaction. ZooKeeper must be told whether they are new.
    Put { pairs: Vec<(Bytes, Bytes)>, are_new: bool },
    /// Reads a key, whose value must have that size.
    Get { key: Bytes, is_fresh: bool, value_bytes: usize },
}

/// The state of one connection's protocol.
trait Protocol: Send {
    /// Encodes what a new connection sends first.
    fn greet(&mut self, out: &mut Vec<u8>);

    /// Encodes a call.
    fn ask(&mut self, call: &Call, out: &mut Vec<u8>);

    /// Takes whole messages from `input`, and returns whether the call is answered, or without a
    /// call the greeting. What it adds to `out` leaves with the next call.
    fn take(
        &mut self,
        call: Option<&Call>,
        input: &mut BytesMut,
        out: &mut Vec<u8>,
    ) -> Outcome<bool>;
}

/// A connection to one member.
pub(crate) struct LeanClient {
    socket: TcpStream,
    protocol: Box<dyn Protocol>,
    input: BytesMut,
    out: Vec<u8>,
}

impl LeanClient {
    pub(crate) async fn connect(flavour: Flavour, address: SocketAddr) -> Outcome<Self> {
        let protocol: Box<dyn Protocol> = match flavour {
            Flavour::Zookeeper => Box::<jute::Jute>::default(),
            _ => Box::<grpc::Grpc>::default(),
        };
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut client = Self { socket, protocol, input: BytesMut::new(), out: Vec::new() };
        client.protocol.greet(&mut client.out);
        client.exchange(None).await?;
        Ok(client)
    }

    /// Makes these calls, one after the other. All must succeed.
    pub(crate) async fn run(mut self, calls: impl Iterator<Item = Call>) -> Outcome<Stats> {
        let begun = Instant::now();
        let mut stats = Stats::default();
        for call in calls {
            let called = Instant::now();
            self.call(&call).await?;
            stats.succeed(called.elapsed(), called - begun);
        }
        Ok(stats)
    }

    /// Makes one call, which must succeed.
    pub(crate) async fn call(&mut self, call: &Call) -> Outcome<()> {
        self.protocol.ask(call, &mut self.out);
        self.exchange(Some(call)).await
    }

    async fn exchange(&mut self, call: Option<&Call>) -> Outcome<()> {
        self.socket.write_all(&self.out).await?;
        self.out.clear();
        while !self.protocol.take(call, &mut self.input, &mut self.out)? {
            self.input.reserve(READ_BYTES);
            if self.socket.read_buf(&mut self.input).await? == 0 {
                return Err("the server closed a connection".into());
            }
        }
        Ok(())
    }
}

//! Connections between the members of a test cluster, which can be cut. Every connection is dialed
//! by a member of the cluster, so it is enough to control the dialing end.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use tokio::sync::watch;

use crate::address::Address;
use crate::transport::bind::BoxedIo;
use crate::transport::{Dialing, SocketSource, Sockets};

/// Bytes that a link holds in each direction.
const BUFFER_BYTES: usize = 64 << 10;

/// The links of one member.
#[derive(Debug)]
pub(super) struct Links {
    /// Its peer address.
    pub(super) own: Address,
    /// The peer addresses of all members that are cut off.
    pub(super) isolated: watch::Receiver<BTreeSet<Address>>,
}

impl SocketSource for Links {
    fn dial<'a>(&'a self, place: &'a Address) -> Dialing<'a> {
        let ends = [self.own.clone(), place.clone()];
        let mut isolated = self.isolated.clone();
        let is_cut = move |all: &BTreeSet<Address>| ends.iter().any(|end| all.contains(end));
        Box::pin(async move {
            if is_cut(&isolated.borrow()) {
                return Err(ErrorKind::HostUnreachable.into());
            }
            let mut socket = Sockets.dial(place).await?;
            let (near, mut far) = tokio::io::duplex(BUFFER_BYTES);
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = isolated.wait_for(is_cut) => {}
                    _ = tokio::io::copy_bidirectional(&mut socket, &mut far) => {}
                }
            });
            Ok(Box::new(near) as BoxedIo)
        })
    }
}

//! `lease`.

use std::ffi::OsString;

use clap::Subcommand;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use tonic::{Response, Status};

use super::Session;
use super::client::{CallError, Connection, Repeat};
use super::number::{lease_of, parse_decimal};
use super::print::{Leases, Living, Remaining, Summarized};
use super::session_lease::INTERVALS_PER_TTL;
use crate::command_line::format::Format;
use crate::command_line::{self, Failure};

/// The subcommands of `lease`.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Grants a lease with a TTL in seconds
    Grant {
        #[arg(value_name = "<ttl>")]
        words: Vec<OsString>,
    },
    /// Revokes a lease, and deletes its keys
    Revoke {
        #[arg(value_name = "<leaseID>")]
        words: Vec<OsString>,
    },
    /// Prints the remaining time of a lease
    Timetolive {
        /// also print the attached keys
        #[arg(long)]
        keys: bool,
        #[arg(value_name = "<leaseID> [options]")]
        words: Vec<OsString>,
    },
    /// Lists all leases
    List {
        #[arg(value_name = "")]
        words: Vec<OsString>,
    },
    /// Keeps a lease alive
    KeepAlive {
        /// renew the lease once, and exit
        #[arg(long)]
        once: bool,
        #[arg(value_name = "[options] <leaseID>")]
        words: Vec<OsString>,
    },
}

/// Runs a subcommand of `lease`.
pub(super) async fn run(words: Arguments, session: &Session) -> Result<(), Failure> {
    match words {
        Arguments::Grant { words } => grant(&words, session).await,
        Arguments::Revoke { words } => revoke(&words, session).await,
        Arguments::Timetolive { keys, words } => time_to_live(&words, keys, session).await,
        Arguments::List { .. } => list(session).await,
        Arguments::KeepAlive { once, words } => keep_alive(&words, once, session).await,
    }
}

async fn grant(words: &[OsString], session: &Session) -> Result<(), Failure> {
    let [ttl] = words else {
        return Err(Failure::words("lease grant command needs TTL argument"));
    };
    let ttl = parse_decimal(ttl).map_err(|why| Failure::words(format!("bad TTL ({why})")))?;
    let client = session.client().await?;
    let request = LeaseGrantRequest { ttl, id: 0 };
    let asked = async |line: Connection| line.lease().lease_grant(request).await;
    let answer = client.call(session.within(), Repeat::IfLost, asked).await;
    let failed = |call_error| Failure::new(format!("failed to grant lease ({call_error})"));
    session.printer()?.print(&Living::from(answer.map_err(failed)?))
}

async fn revoke(words: &[OsString], session: &Session) -> Result<(), Failure> {
    let [id] = words else {
        return Err(Failure::words("lease revoke command needs 1 argument"));
    };
    let id = lease_of(id)?;
    let client = session.client().await?;
    let request = LeaseRevokeRequest { id };
    let asked = async |line: Connection| line.lease().lease_revoke(request).await;
    let answer = client.call(session.within(), Repeat::IfLost, asked).await;
    let failed = |call_error| Failure::new(format!("failed to revoke lease ({call_error})"));
    let words = format!("lease {id:016x} revoked\n");
    session.printer()?.print(&Summarized::with_header(&answer.map_err(failed)?, words))
}

fn unreachable(call_error: CallError) -> Failure {
    Failure::connection(call_error.to_string())
}

async fn time_to_live(words: &[OsString], keys: bool, session: &Session) -> Result<(), Failure> {
    let [id] = words else {
        return Err(Failure::words("lease timetolive command needs lease ID as argument"));
    };
    let client = session.client().await?;
    let request = LeaseTimeToLiveRequest { id: lease_of(id)?, keys };
    let asked = async |line: Connection| line.lease().lease_time_to_live(request).await;
    let reply = client.call(None, Repeat::IfLost, asked).await.map_err(unreachable)?;
    session.printer()?.print(&Remaining { reply, has_keys: keys })
}

async fn list(session: &Session) -> Result<(), Failure> {
    let client = session.client().await?;
    let asked = async |line: Connection| line.lease().lease_leases(LeaseLeasesRequest {}).await;
    let answer = client.call(None, Repeat::IfLost, asked).await;
    session.printer()?.print(&Leases(answer.map_err(unreachable)?))
}

async fn keep_alive(words: &[OsString], once: bool, session: &Session) -> Result<(), Failure> {
    let [id] = words else {
        return Err(Failure::words("lease keep-alive command needs lease ID as argument"));
    };
    let id = lease_of(id)?;
    let client = session.client().await?;
    let printer = session.printer()?;
    let asked = async |line: Connection| renew(&line, id).await;
    loop {
        let answer = client.call(None, Repeat::IfLost, asked).await.map_err(unreachable)?;
        let ttl = u64::try_from(answer.ttl).unwrap_or(0);
        if ttl == 0 && once {
            return Err(Failure::connection("etcdserver: requested lease not found"));
        }
        if ttl == 0 {
            break;
        }
        printer.print(&Living::from(answer))?;
        if once {
            return Ok(());
        }
        let interval = std::time::Duration::from_secs(ttl) / INTERVALS_PER_TTL;
        tokio::time::sleep(interval).await;
    }
    if printer.format == Format::Simple {
        command_line::print(format!("lease {id:016x} expired or revoked.\n").as_bytes())?;
    }
    Ok(())
}

/// Renews a lease once.
pub(crate) async fn renew(
    line: &Connection,
    id: i64,
) -> Result<Response<LeaseKeepAliveResponse>, Status> {
    let requests = tokio_stream::once(LeaseKeepAliveRequest { id });
    let mut answers = line.lease().lease_keep_alive(requests).await?.into_inner();
    let answer = answers.message().await?;
    answer.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended"))
}

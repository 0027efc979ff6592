//! `lease`.

use std::ffi::OsString;

use clap::Subcommand;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
};

use super::number::{lease_of, parse_decimal};
use super::print::{LeaseTimeLeft, LeaseTtl, Leases, PrintAnswers as _, Summarized};
use crate::client::{CallError, Calls as _, LeaseRenewer, Refusal, Session, text_of};
use crate::command_line::flags::{Operands, Usage as _};
use crate::command_line::format::Format;
use crate::command_line::{self, Failure};

/// The subcommands of `lease`.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Grants a lease with a TTL in seconds
    #[command(operands = "<ttl>")]
    Grant(Operands),
    /// Revokes a lease, and deletes its keys
    #[command(operands = "<leaseID>")]
    Revoke(Operands),
    /// Prints the remaining time of a lease
    Timetolive {
        /// also print the attached keys
        #[arg(long)]
        keys: bool,
        #[arg(value_name = "<leaseID> [options]")]
        operands: Vec<OsString>,
    },
    /// Lists all leases
    List(Operands),
    /// Keeps a lease alive
    KeepAlive {
        /// renew the lease once, and exit
        #[arg(long)]
        once: bool,
        #[arg(value_name = "[options] <leaseID>")]
        operands: Vec<OsString>,
    },
}

/// Runs a subcommand of `lease`.
pub(super) async fn run(command: Arguments, session: &Session) -> Result<(), Failure> {
    match command {
        Arguments::Grant(operands) => grant(&operands, session).await,
        Arguments::Revoke(operands) => revoke(&operands, session).await,
        Arguments::Timetolive { keys, operands } => time_to_live(&operands, keys, session).await,
        Arguments::List(_) => list(session).await,
        Arguments::KeepAlive { once, operands } => keep_alive(&operands, once, session).await,
    }
}

async fn grant(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let [ttl] = operands else {
        return Err(Failure::usage("lease grant command needs TTL argument"));
    };
    let ttl = parse_decimal(ttl).map_err(|why| Failure::usage(format!("bad TTL ({why})")))?;
    let client = session.client().await?;
    let answer = client.send(session.within(), &LeaseGrantRequest { ttl, id: 0 }).await;
    let failed = |call_error| Failure::new(format!("failed to grant lease ({call_error})"));
    session.printer()?.print(&LeaseTtl::from(answer.map_err(failed)?))
}

async fn revoke(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let [id] = operands else {
        return Err(Failure::usage("lease revoke command needs 1 argument"));
    };
    let id = lease_of(id)?;
    let client = session.client().await?;
    let answer = client.send(session.within(), &LeaseRevokeRequest { id }).await;
    let failed = |call_error| Failure::new(format!("failed to revoke lease ({call_error})"));
    let text = format!("lease {id:016x} revoked\n");
    session.printer()?.print(&Summarized::with_header(&answer.map_err(failed)?, text))
}

fn unreachable(call_error: CallError) -> Failure {
    Failure::connection(call_error.to_string())
}

async fn time_to_live(operands: &[OsString], keys: bool, session: &Session) -> Result<(), Failure> {
    let [id] = operands else {
        return Err(Failure::usage("lease timetolive command needs lease ID as argument"));
    };
    let client = session.client().await?;
    let request = LeaseTimeToLiveRequest { id: lease_of(id)?, keys };
    let reply = client.send(None, &request).await.map_err(unreachable)?;
    session.printer()?.print(&LeaseTimeLeft { reply, has_keys: keys })
}

async fn list(session: &Session) -> Result<(), Failure> {
    let client = session.client().await?;
    let answer = client.send(None, &LeaseLeasesRequest {}).await;
    session.printer()?.print(&Leases(answer.map_err(unreachable)?))
}

async fn keep_alive(operands: &[OsString], once: bool, session: &Session) -> Result<(), Failure> {
    let [id] = operands else {
        return Err(Failure::usage("lease keep-alive command needs lease ID as argument"));
    };
    let id = lease_of(id)?;
    if once {
        let client = session.client().await?;
        let answer = client.send(None, &LeaseKeepAliveRequest { id }).await.map_err(unreachable)?;
        if answer.ttl <= 0 {
            return Err(Failure::connection(text_of(Refusal::LeaseNotFound)));
        }
        return session.printer()?.print(&LeaseTtl::from(answer));
    }
    let client = session.monitored_client().await?;
    let printer = session.printer()?;
    let mut renewer = LeaseRenewer::for_existing(&client, id);
    while let Some(answer) = renewer.renew().await.map_err(unreachable)? {
        printer.print(&LeaseTtl::from(answer))?;
        renewer.wait_until_due().await;
    }
    if printer.format == Format::Simple {
        command_line::print(format!("lease {id:016x} expired or revoked.\n").as_bytes())?;
    }
    Ok(())
}

//! `elect`: takes part in an election, or observes one.

use std::ffi::OsString;

use clap::Args;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::v3electionpb::{CampaignRequest, LeaderRequest, ResignRequest};

use super::get::bytes;
use super::signals;
use crate::client::{Calls as _, Client, Connection, Keeper, Repeat, Session};
use crate::command_line::Failure;

/// Seconds until a candidate is removed if the command dies.
const TTL: i64 = 60;

/// Operands and flags of `elect`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    /// observe the election without taking part
    #[arg(short, long)]
    listen: bool,
    #[arg(value_name = "<election-name> [proposal]")]
    operands: Vec<OsString>,
}

/// Runs `elect`.
pub(super) async fn elect(args: Arguments, session: &Session) -> Result<(), Failure> {
    let (name, proposal) = match (args.operands.as_slice(), args.listen) {
        ([name], true) => (name, None),
        ([name, proposal], false) => (name, Some(proposal)),
        ([_], false) => return Err(Failure::usage("no proposal argument but -l not set")),
        ([_, _], true) => return Err(Failure::usage("proposal given but -l is set")),
        _ => {
            return Err(Failure::usage(
                "elect takes one election name argument and an optional proposal argument",
            ));
        }
    };
    let client = session.client().await?;
    let Some(proposal) = proposal else { return observe(name, &client, session).await };
    let lease = Keeper::grant(&client, TTL).await?;
    tokio::select! {
        biased;
        done = campaign(name, proposal, lease.id, &client, session) => done,
        () = lease.keep() => Err(Failure::new("elect: session expired")),
    }
}

async fn observe(name: &OsString, client: &Client, session: &Session) -> Result<(), Failure> {
    let mut ended = signals::ended()?;
    let printer = session.printer()?;
    let observed = async {
        let request = LeaderRequest { name: bytes(name) };
        let call =
            async |connection: Connection| connection.election().observe(request.clone()).await;
        let mut leaders = client.call(None, Repeat::Never, call).await?;
        while let Ok(Some(leader)) = leaders.message().await {
            let kvs = leader.kv.into_iter().collect();
            printer.print(&RangeResponse { header: leader.header, kvs, more: false, count: 0 })?;
        }
        Err(Failure::new("elect: observer lost"))
    };
    tokio::select! {
        biased;
        () = ended.wait() => Ok(()),
        lost = observed => lost,
    }
}

async fn campaign(
    name: &OsString,
    proposal: &OsString,
    lease: i64,
    client: &Client,
    session: &Session,
) -> Result<(), Failure> {
    let mut ended = signals::ended()?;
    let request = CampaignRequest { name: bytes(name), lease, value: bytes(proposal) };
    let won = tokio::select! {
        biased;
        () = ended.wait() => return Err(Failure::new("context canceled")),
        won = client.send(None, &request) => won?,
    };
    let key = won.leader.clone().unwrap_or_default().key;
    let found = client.send(None, &RangeRequest { key, ..RangeRequest::default() }).await?;
    session.printer()?.print(&found)?;
    ended.wait().await;
    let request = ResignRequest { leader: won.leader };
    Ok(client.send(None, &request).await.map(|_| ())?)
}

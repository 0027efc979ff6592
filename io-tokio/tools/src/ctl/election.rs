//! `elect`: takes part in an election, or observes one.

use std::ffi::OsString;

use clap::Args;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::v3electionpb::{CampaignRequest, LeaderRequest, LeaderResponse, ResignRequest};

use super::get::bytes;
use super::print::PrintAnswers as _;
use super::signals;
use crate::client::{
    Calls as _, Client, Connection, LeaseRenewer, RETRY_PAUSE, Repeat, Session, is_transient,
};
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
    let client = session.monitored_client().await?;
    let mut ended = signals::ended()?;
    let Some(proposal) = proposal else {
        return tokio::select! {
            biased;
            () = ended.wait() => Ok(()),
            lost = observe(name, &client, session) => lost,
        };
    };
    let expired = || Failure::new("elect: session expired");
    let request = |lease| CampaignRequest { name: bytes(name), lease, value: bytes(proposal) };
    let (mut lease, won) = tokio::select! {
        biased;
        () = ended.wait() => return Err(Failure::new("context canceled")),
        acquired = LeaseRenewer::acquire(&client, TTL, request) => acquired?.ok_or_else(expired)?,
    };
    let lead = async {
        let key = won.leader.clone().unwrap_or_default().key;
        let request = RangeRequest { key, ..RangeRequest::default() };
        session.printer()?.print(&client.send_until_answered(&request).await?)?;
        ended.wait().await;
        client.send_until_answered(&ResignRequest { leader: won.leader }).await?;
        Ok(())
    };
    tokio::select! {
        biased;
        done = lead => done,
        () = lease.keep_alive() => Err(expired()),
    }
}

/// Prints each leader once, also if the stream has to be opened again.
async fn observe(name: &OsString, client: &Client, session: &Session) -> Result<(), Failure> {
    let printer = session.printer()?;
    let open = async |connection: Connection| {
        let request = LeaderRequest { name: bytes(name) };
        let mut leaders = connection.election().observe(request).await?.into_inner();
        // The refusal of a token may come in place of the first message.
        Ok(tonic::Response::new((leaders.message().await?, leaders)))
    };
    let mut printed = None;
    loop {
        match client.call(None, Repeat::Never, &open).await {
            Ok((None, _)) => return Err(Failure::new("elect: observer lost")),
            Ok((mut next, mut leaders)) => {
                while let Some(LeaderResponse { header, kv }) = next {
                    if kv != printed {
                        let kvs = kv.iter().cloned().collect();
                        printer.print(&RangeResponse { header, kvs, more: false, count: 0 })?;
                        printed = kv;
                    }
                    // An error that lasts is reported by the next call.
                    next = leaders.message().await.unwrap_or(None);
                }
            }
            Err(error) if is_transient(&error) => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

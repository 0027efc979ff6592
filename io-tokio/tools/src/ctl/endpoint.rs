//! `endpoint`, `alarm`, `defrag` and `snapshot`: commands about single endpoints.

use std::ffi::OsString;
use std::time::Instant;

use clap::{Args, Subcommand};
use quorate_io_tokio::units::show_duration;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, HashKvRequest,
    MemberListRequest, RangeRequest, StatusRequest,
};

use super::print::{Health, HealthList, PrintAnswers as _, Replies, Summarized};
use super::save;
use crate::client::{CallError, Calls as _, Client, Refusal, Session};
use crate::command_line::flags::{Operands, Usage as _};
use crate::command_line::{self, Failure};

/// Flags that select endpoints.
#[derive(Args, Debug)]
pub(super) struct Scope {
    /// use the endpoints of all members of the cluster
    #[arg(long, global = true)]
    cluster: bool,
}

/// The subcommands of `endpoint`.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Checks the health of endpoints
    Health(Operands),
    /// Prints the status of endpoints
    Status(Operands),
    /// Prints the hash of the key history of endpoints
    Hashkv {
        /// last revision to hash; 0 for the newest
        #[arg(long, default_value_t = 0)]
        rev: i64,
        #[arg(value_name = "")]
        operands: Vec<OsString>,
    },
}

/// Runs a subcommand of `endpoint`.
pub(super) async fn run(
    command: Arguments,
    scope: &Scope,
    session: &Session,
) -> Result<(), Failure> {
    match command {
        Arguments::Health(_) => health(scope, session).await,
        Arguments::Status(_) => status(scope, session).await,
        Arguments::Hashkv { rev, .. } => hash_kv(rev, scope, session).await,
    }
}

/// The selected endpoints.
pub(super) async fn endpoints(scope: &Scope, session: &Session) -> Result<Vec<String>, Failure> {
    if !scope.cluster {
        let endpoints = session.endpoints().await?;
        session.check()?;
        session.globals.reach.connector()?;
        return Ok(endpoints);
    }
    // Errors have exit code 1 here, also those of connections.
    let client = session.client().await.map_err(|failure| Failure::new(failure.text))?;
    let request = MemberListRequest { linearizable: true };
    let answer = client.send(session.within(), &request).await.map_err(|call_error| {
        let what = "failed to fetch endpoints from etcd cluster member list";
        Failure::new(format!("{what}: {call_error}"))
    })?;
    Ok(answer.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}

/// Connects to one endpoint.
pub(super) async fn client_of(endpoint: &str, session: &Session) -> Result<Client, Failure> {
    session.client_at(&[endpoint.to_owned()]).await
}

async fn health(scope: &Scope, session: &Session) -> Result<(), Failure> {
    let endpoints = endpoints(scope, session).await?;
    let calls = endpoints.iter().map(|endpoint| check_health(endpoint, session));
    let healths = HealthList(futures_util::future::join_all(calls).await);
    session.printer()?.print(&healths)?;
    if healths.0.iter().any(|health| !health.error.is_empty()) {
        return Err(Failure::new("unhealthy cluster"));
    }
    Ok(())
}

async fn check_health(endpoint: &str, session: &Session) -> Health {
    let endpoint = endpoint.to_owned();
    let client = match client_of(&endpoint, session).await {
        Ok(client) => client,
        Err(failure) => return Health { endpoint, took: String::new(), error: failure.text },
    };
    let started = Instant::now();
    let request = RangeRequest { key: "health".into(), ..RangeRequest::default() };
    let answer = client.send(session.within(), &request).await;
    let took = show_duration(started.elapsed());
    let error = match answer {
        // A refusal shows health too: a quorum has confirmed the read.
        Err(call_error) if call_error.refusal() != Some(Refusal::PermissionDenied) => {
            call_error.to_string()
        }
        _ => match alarm_call(AlarmAction::Get, 0, AlarmType::None, &client, session).await {
            Err(_) => "Unable to fetch the alarm list".to_owned(),
            Ok(answer) if answer.alarms.is_empty() => String::new(),
            Ok(answer) => {
                let names = answer.alarms.iter().map(|alarm| alarm_name(alarm.alarm));
                let names = names.map(|name| format!("{name} "));
                format!("Active Alarm(s): {}", names.collect::<String>())
            }
        },
    };
    Health { endpoint, took, error }
}

fn alarm_name(alarm: i32) -> &'static str {
    match AlarmType::try_from(alarm) {
        Ok(AlarmType::Nospace) => "NOSPACE",
        Ok(AlarmType::Corrupt) => "CORRUPT",
        _ => "UNKNOWN",
    }
}

/// The endpoints at which a login has failed. That happens at a member that cannot serve, and must
/// not hide the others.
#[derive(Default)]
struct FailedLogins {
    failures: Vec<(String, Failure)>,
    has_client: bool,
}

impl FailedLogins {
    async fn client_of(&mut self, endpoint: &str, session: &Session) -> Option<Client> {
        let client = client_of(endpoint, session).await;
        self.has_client |= client.is_ok();
        client.map_err(|failure| self.failures.push((endpoint.to_owned(), failure))).ok()
    }

    /// Whether all have failed, as with a wrong password. Only that error is then printed.
    const fn are_all(&self) -> bool {
        !self.has_client && !self.failures.is_empty()
    }

    /// Names the endpoints, and fails like the first.
    fn report(self) -> Result<(), Failure> {
        for (endpoint, failure) in self.failures.iter().filter(|_| self.has_client) {
            eprintln!("Failed to log in at endpoint {endpoint} ({})", failure.text);
        }
        self.failures.into_iter().next().map_or(Ok(()), |(_, failure)| Err(failure))
    }
}

async fn status(scope: &Scope, session: &Session) -> Result<(), Failure> {
    let mut found = Vec::new();
    let mut is_whole = true;
    let mut logins = FailedLogins::default();
    for endpoint in endpoints(scope, session).await? {
        let Some(client) = logins.client_of(&endpoint, session).await else { continue };
        match client.send(session.within(), &StatusRequest {}).await {
            Ok(reply) => found.push((endpoint, reply)),
            Err(call_error) => {
                is_whole = false;
                eprintln!("Failed to get the status of endpoint {endpoint} ({call_error})");
            }
        }
    }
    if !logins.are_all() {
        session.printer()?.print(&Replies(found))?;
    }
    logins.report()?;
    if is_whole { Ok(()) } else { Err(Failure::already_reported()) }
}

async fn hash_kv(revision: i64, scope: &Scope, session: &Session) -> Result<(), Failure> {
    let mut found = Vec::new();
    let mut last = None;
    let mut logins = FailedLogins::default();
    let request = HashKvRequest { revision };
    for endpoint in endpoints(scope, session).await? {
        let Some(client) = logins.client_of(&endpoint, session).await else { continue };
        match client.send(session.within(), &request).await {
            Ok(reply) => found.push((endpoint, reply)),
            Err(call_error) => {
                eprintln!("Failed to get the hash of endpoint {endpoint} ({call_error})");
                last = Some(call_error);
            }
        }
    }
    if !logins.are_all() {
        session.printer()?.print(&Replies(found))?;
    }
    logins.report()?;
    last.map_or(Ok(()), |call_error| Err(call_error.into()))
}

/// Operands and flags of `defrag`.
#[derive(Args, Debug)]
pub(super) struct Defrag {
    #[command(flatten)]
    scope: Scope,
    #[arg(value_name = "")]
    operands: Vec<OsString>,
}

/// Runs `defrag` on one endpoint after the other.
pub(super) async fn defragment(args: Defrag, session: &Session) -> Result<(), Failure> {
    let mut is_whole = true;
    let mut logins = FailedLogins::default();
    for endpoint in endpoints(&args.scope, session).await? {
        let Some(client) = logins.client_of(&endpoint, session).await else { continue };
        let started = Instant::now();
        let answer = client.send(session.within(), &DefragmentRequest {}).await;
        let took = show_duration(started.elapsed());
        let what = format!("etcd member[{endpoint}]. took {took}");
        match answer {
            Ok(_) => command_line::print(format!("Finished defragmenting {what}\n").as_bytes())?,
            Err(call_error) => {
                is_whole = false;
                eprintln!("Failed to defragment {what}. ({call_error})");
            }
        }
    }
    logins.report()?;
    if is_whole { Ok(()) } else { Err(Failure::already_reported()) }
}

/// The subcommands of `alarm`.
#[derive(Debug, Subcommand)]
pub(super) enum Alarm {
    /// Disarms all alarms
    Disarm(Operands),
    /// Lists all alarms
    List(Operands),
}

/// Runs a subcommand of `alarm`.
pub(super) async fn alarm(command: Alarm, session: &Session) -> Result<(), Failure> {
    let (name, operands, is_disarm) = match &command {
        Alarm::Disarm(operands) => ("disarm", operands, true),
        Alarm::List(operands) => ("list", operands, false),
    };
    if !operands.is_empty() {
        return Err(Failure::usage(format!("alarm {name} command accepts no arguments")));
    }
    let client = session.client().await?;
    let mut answer = alarm_call(AlarmAction::Get, 0, AlarmType::None, &client, session).await?;
    if is_disarm {
        // The merged answer has no header, because it comes from several.
        let alarms = std::mem::take(&mut answer).alarms;
        for found in alarms {
            let kind = AlarmType::try_from(found.alarm).unwrap_or(AlarmType::None);
            let off = AlarmAction::Deactivate;
            let member = found.member_id;
            let disarmed = alarm_call(off, member, kind, &client, session).await?;
            answer.alarms.extend(disarmed.alarms);
        }
    }
    let line = |alarm: &AlarmMember| {
        let member = match alarm.member_id {
            0 => String::new(),
            id => format!("memberID:{id} "),
        };
        format!("{member}alarm:{}\n", alarm_name(alarm.alarm))
    };
    let lines = answer.alarms.iter().map(line).collect();
    let printed = Summarized::with_fields(&answer, lines, |answer, style, fields| {
        for alarm in &answer.alarms {
            fields.id("MemberID", alarm.member_id, style);
            fields.value("AlarmType", alarm_name(alarm.alarm));
            fields.gap();
        }
    });
    session.printer()?.print(&printed)
}

async fn alarm_call(
    action: AlarmAction,
    member_id: u64,
    alarm: AlarmType,
    client: &Client,
    session: &Session,
) -> Result<AlarmResponse, CallError> {
    let request = AlarmRequest { action: action as i32, member_id, alarm: alarm as i32 };
    client.send(session.within(), &request).await
}

/// The subcommands of `snapshot`.
#[derive(Debug, Subcommand)]
pub(super) enum Snapshot {
    /// Saves a snapshot of a member to a file
    #[command(operands = "<filename>")]
    Save(Operands),
}

/// Runs a subcommand of `snapshot`.
pub(super) async fn snapshot(command: Snapshot, session: &Session) -> Result<(), Failure> {
    let Snapshot::Save(operands) = command;
    let [path] = &operands[..] else {
        return Err(Failure::usage("snapshot save expects one argument <filename>"));
    };
    save::save(path.as_ref(), session).await
}

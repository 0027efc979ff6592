//! `log-level`: shows or changes how much members log, until they restart.

use clap::Args;
use quorate_proto::usage::Level;
use serde_json::{Value, json};

use super::endpoint::{Scope, client_of, endpoints};
use super::usage::explain;
use crate::client::{Calls as _, Session};
use crate::command_line::{Failure, print};
use crate::past::is_json;
use crate::usage::text::word;

/// Operands and flags of `log-level`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    #[command(flatten)]
    scope: Scope,
    #[arg(value_name = "[debug|info|warn|error]")]
    operands: Vec<String>,
}

/// Runs `log-level` at each endpoint, also after one has failed.
pub(super) async fn run(mut args: Arguments, session: &Session) -> Result<(), Failure> {
    let request = Level { level: args.operands.pop().unwrap_or_default() };
    if !args.operands.is_empty() {
        return Err(Failure::usage("name one level, or none to see the present one"));
    }
    let is_json = is_json(&session.globals.write_out)?;
    let until = if request.level.is_empty() { "" } else { ", until the member restarts" };
    let mut found = Vec::new();
    let mut result = Ok(());
    for endpoint in endpoints(&args.scope, session).await? {
        let name = word(&endpoint);
        match call(&endpoint, &request, session).await {
            Ok(level) if is_json => found.push(json!({ "endpoint": endpoint, "level": level })),
            Ok(level) => print(format!("{name}: {}{until}\n", word(level)).as_bytes())?,
            Err(failure) => {
                Failure::new(format!("{name}: {}", failure.text)).print();
                result = Err(Failure::already_reported());
            }
        }
    }
    if is_json {
        print(format!("{}\n", Value::from(found)).as_bytes())?;
    }
    result
}

async fn call(endpoint: &str, request: &Level, session: &Session) -> Result<String, Failure> {
    let client = client_of(endpoint, session).await?;
    Ok(client.send(session.within(), request).await.map_err(explain)?.level)
}

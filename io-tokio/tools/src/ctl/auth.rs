//! `auth`.

use clap::Subcommand;
use quorate_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest,
    AuthUserGrantRoleRequest,
};

use super::print::{PrintAnswers as _, Summarized};
use crate::client::{CallError, Calls as _, Client, Refusal, Session};
use crate::command_line::flags::Operands;
use crate::command_line::{self, Failure};

/// The subcommands of `auth`.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Turns authentication on
    Enable(Operands),
    /// Turns authentication off
    Disable(Operands),
    /// Prints whether authentication is on
    Status(Operands),
}

/// Runs a subcommand of `auth`.
pub(super) async fn run(command: Arguments, session: &Session) -> Result<(), Failure> {
    let (name, more) = match &command {
        Arguments::Enable(operands) => ("enable", operands),
        Arguments::Disable(operands) => ("disable", operands),
        Arguments::Status(operands) => ("status", operands),
    };
    if !more.is_empty() {
        let text = format!("auth {name} command does not accept any arguments");
        return Err(Failure::usage(text));
    }
    let client = session.client().await?;
    match command {
        Arguments::Enable(_) => {
            let enabled = tokio::time::timeout(session.globals.command_timeout, enable(&client));
            enabled.await.unwrap_or(Err(CallError::Late))?;
            command_line::print(b"Authentication Enabled\n")
        }
        Arguments::Disable(_) => {
            client.send(session.within(), &AuthDisableRequest {}).await?;
            command_line::print(b"Authentication Disabled\n")
        }
        Arguments::Status(_) => {
            let answer = client.send(session.within(), &AuthStatusRequest {}).await?;
            let text = format!(
                "Authentication Status: {}\nAuthRevision: {}\n",
                answer.enabled, answer.auth_revision
            );
            session.printer()?.print(&Summarized::new(&answer, text))
        }
    }
}

/// Turns authentication on. Grants the role `root` to the user `root` first, if it lacks it.
async fn enable(client: &Client) -> Result<(), CallError> {
    let mut answer = client.send(None, &AuthEnableRequest {}).await;
    while answer.as_ref().is_err_and(|error| error.refusal() == Some(Refusal::RootRoleNotExist)) {
        let role = || "root".to_owned();
        client.send(None, &AuthRoleAddRequest { name: role() }).await?;
        client.send(None, &AuthUserGrantRoleRequest { user: role(), role: role() }).await?;
        answer = client.send(None, &AuthEnableRequest {}).await;
    }
    answer.map(|_| ())
}

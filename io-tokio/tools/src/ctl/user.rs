//! `user`.

use std::ffi::OsString;
use std::io::BufRead as _;

use clap::Subcommand;
use quorate_proto::authpb::UserAddOptions;
use quorate_proto::etcdserverpb::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

use super::print::{PrintAnswers as _, Summarized};
use super::role;
use crate::client::{Calls as _, Session};
use crate::command_line::flags::{Operands, Usage as _};
use crate::command_line::{self, Failure};

/// The subcommands of `user`.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Adds a user
    Add {
        /// prompt for the password; if false, read it from standard input
        #[arg(long, default_value_t = true)]
        interactive: bool,
        /// password of the new user
        #[arg(long, default_value = "")]
        new_user_password: String,
        /// create a user without a password, who logs in with a certificate
        #[arg(long)]
        no_password: bool,
        #[arg(value_name = "<user name or user:password> [options]")]
        operands: Vec<OsString>,
    },
    /// Deletes a user
    #[command(operands = "<user name>")]
    Delete(Operands),
    /// Lists the roles of a user
    Get {
        /// also list the permissions of these roles
        #[arg(long)]
        detail: bool,
        #[arg(value_name = "<user name> [options]")]
        operands: Vec<OsString>,
    },
    /// Lists all users
    List(Operands),
    /// Changes a user's password
    Passwd {
        /// prompt for the password; if false, read it from standard input
        #[arg(long, default_value_t = true)]
        interactive: bool,
        #[arg(value_name = "<user name> [options]")]
        operands: Vec<OsString>,
    },
    /// Grants a role to a user
    #[command(operands = "<user name> <role name>")]
    GrantRole(Operands),
    /// Revokes a role from a user
    #[command(operands = "<user name> <role name>")]
    RevokeRole(Operands),
}

/// Runs a subcommand of `user`.
pub(super) async fn run(command: Arguments, session: &Session) -> Result<(), Failure> {
    match command {
        Arguments::Add { interactive, new_user_password, no_password, operands } => {
            let wanted = add_request(&operands, interactive, &new_user_password, no_password)?;
            session.change(&wanted, format!("User {} created\n", wanted.name)).await
        }
        Arguments::Delete(operands) => delete(&operands, session).await,
        Arguments::Get { detail, operands } => get(&operands, detail, session).await,
        Arguments::List(operands) => list(&operands, session).await,
        Arguments::Passwd { interactive, operands } => {
            passwd(&operands, interactive, session).await
        }
        Arguments::GrantRole(operands) => grant_role(&operands, session).await,
        Arguments::RevokeRole(operands) => revoke_role(&operands, session).await,
    }
}

/// Returns the only operand of a command.
pub(super) fn only(operands: &[OsString], needs: &str) -> Result<String, Failure> {
    match operands {
        [word] => Ok(word.to_string_lossy().into_owned()),
        _ => Err(Failure::usage(needs)),
    }
}

fn both(operands: &[OsString], needs: &str) -> Result<(String, String), Failure> {
    match operands {
        [user, role] => {
            Ok((user.to_string_lossy().into_owned(), role.to_string_lossy().into_owned()))
        }
        _ => Err(Failure::usage(needs)),
    }
}

fn add_request(
    operands: &[OsString],
    interactive: bool,
    given: &str,
    no_password: bool,
) -> Result<AuthUserAddRequest, Failure> {
    let word = only(operands, "user add command requires user name as its argument")?;
    let (name, password) = match word.split_once(':') {
        _ if no_password => (word, String::new()),
        _ if !given.is_empty() => (word, given.to_owned()),
        Some(("", _)) => return Err(Failure::usage("empty user name is not allowed")),
        Some((name, password)) => (name.to_owned(), password.to_owned()),
        None => {
            let password = new_password(&word, interactive)?;
            (word, password)
        }
    };
    let options = Some(UserAddOptions { no_password });
    Ok(AuthUserAddRequest { name, password, options, hashed_password: String::new() })
}

/// Reads a new password: typed twice on the terminal, or the first word of standard input.
fn new_password(name: &str, interactive: bool) -> Result<String, Failure> {
    if !interactive {
        let mut line = String::new();
        // On failure the password stays empty, which the server refuses if it needs one.
        let _ = std::io::stdin().lock().read_line(&mut line);
        return Ok(line.split_whitespace().next().unwrap_or_default().to_owned());
    }
    let ask = |prompt: String| {
        let typed = rpassword::prompt_password(prompt);
        typed.map_err(|error| Failure::usage(format!("failed to ask password: {error}")))
    };
    let first = ask(format!("Password of {name}: "))?;
    if first.is_empty() {
        return Err(Failure::usage("empty password"));
    }
    let second = ask(format!("Type password of {name} again for confirmation: "))?;
    if first != second {
        return Err(Failure::usage("given passwords are different"));
    }
    Ok(first)
}

async fn delete(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let name = only(operands, "user delete command requires user name as its argument")?;
    let text = format!("User {name} deleted\n");
    session.change(&AuthUserDeleteRequest { name }, text).await
}

async fn get(operands: &[OsString], detail: bool, session: &Session) -> Result<(), Failure> {
    let name = only(operands, "user get command requires user name as its argument")?;
    let client = session.client().await?;
    let printer = session.printer()?;
    let answer = client.send(None, &AuthUserGetRequest { name: name.clone() }).await?;
    if !detail {
        let roles: String = answer.roles.iter().map(|role| format!(" {role}")).collect();
        return printer.print(&Summarized::new(&answer, format!("User: {name}\nRoles:{roles}\n")));
    }
    command_line::print(format!("User: {name}\n").as_bytes())?;
    for role in answer.roles {
        command_line::print(b"\n")?;
        let answer = client.send(None, &AuthRoleGetRequest { role: role.clone() }).await?;
        printer.print(&role::described(&role, &answer))?;
    }
    Ok(())
}

async fn list(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    if !operands.is_empty() {
        return Err(Failure::usage("user list command requires no arguments"));
    }
    let answer = session.send(None, &AuthUserListRequest {}).await?;
    let text = answer.users.iter().map(|user| format!("{user}\n")).collect();
    session.printer()?.print(&Summarized::new(&answer, text))
}

async fn passwd(
    operands: &[OsString],
    interactive: bool,
    session: &Session,
) -> Result<(), Failure> {
    let name = only(operands, "user passwd command requires user name as its argument")?;
    let password = new_password(&name, interactive)?;
    let request = AuthUserChangePasswordRequest { name, password, ..Default::default() };
    session.change(&request, "Password updated\n".to_owned()).await
}

async fn grant_role(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let needs = "user grant command requires user name and role name as its argument";
    let (user, role) = both(operands, needs)?;
    let text = format!("Role {role} is granted to user {user}\n");
    session.change(&AuthUserGrantRoleRequest { user, role }, text).await
}

async fn revoke_role(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let needs = "user revoke-role requires user name and role name as its argument";
    let (name, role) = both(operands, needs)?;
    let text = format!("Role {role} is revoked from user {name}\n");
    session.change(&AuthUserRevokeRoleRequest { name, role }, text).await
}

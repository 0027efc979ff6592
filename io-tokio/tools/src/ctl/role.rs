//! `role`.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{Args, Subcommand};
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};

use super::get::bytes;
use super::print::{PrintAnswers as _, Summarized};
use super::user::only;
use crate::client::{Session, prefix_range};
use crate::command_line::Failure;
use crate::command_line::flags::{Operands, Usage as _};
use crate::command_line::quote::quote;

/// The subcommands of `role`.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Adds a role
    #[command(operands = "<role name>")]
    Add(Operands),
    /// Deletes a role
    #[command(operands = "<role name>")]
    Delete(Operands),
    /// Lists the permissions of a role
    #[command(operands = "<role name>")]
    Get(Operands),
    /// Lists all roles
    List(Operands),
    /// Grants a role permission to read or write keys
    GrantPermission {
        #[command(flatten)]
        scope: Scope,
        #[arg(value_name = "[options] <role name> <permission type> <key> [endkey]")]
        operands: Vec<OsString>,
    },
    /// Revokes a role's permission on keys
    RevokePermission {
        #[command(flatten)]
        scope: Scope,
        #[arg(value_name = "<role name> <key> [endkey]")]
        operands: Vec<OsString>,
    },
}

/// Flags that extend the key to a range.
#[derive(Args, Debug)]
pub(super) struct Scope {
    /// all keys with this prefix
    #[arg(long)]
    prefix: bool,
    /// this key and all keys after it
    #[arg(long)]
    from_key: bool,
}

/// Runs a subcommand of `role`.
pub(super) async fn run(command: Arguments, session: &Session) -> Result<(), Failure> {
    match command {
        Arguments::Add(operands) => add(&operands, session).await,
        Arguments::Delete(operands) => delete(&operands, session).await,
        Arguments::Get(operands) => get(&operands, session).await,
        Arguments::List(_) => list(session).await,
        Arguments::GrantPermission { scope, operands } => grant(&operands, &scope, session).await,
        Arguments::RevokePermission { scope, operands } => revoke(&operands, &scope, session).await,
    }
}

async fn add(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let name = only(operands, "role add command requires role name as its argument")?;
    let text = format!("Role {name} created\n");
    session.change(&AuthRoleAddRequest { name }, text).await
}

async fn delete(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let role = only(operands, "role delete command requires role name as its argument")?;
    let text = format!("Role {role} deleted\n");
    session.change(&AuthRoleDeleteRequest { role }, text).await
}

async fn get(operands: &[OsString], session: &Session) -> Result<(), Failure> {
    let role = only(operands, "role get command requires role name as its argument")?;
    let answer = session.send(None, &AuthRoleGetRequest { role: role.clone() }).await?;
    session.printer()?.print(&described(&role, &answer))
}

/// Formats the permissions of a role.
pub(super) fn described<'a>(
    role: &str,
    answer: &'a AuthRoleGetResponse,
) -> Summarized<'a, AuthRoleGetResponse> {
    let keys = |kinds: [Type; 2]| {
        if role == "root" && answer.perm.is_empty() {
            return "\t[, <open ended>\n".to_owned();
        }
        let is_one = |perm: &&Permission| kinds.iter().any(|kind| *kind as i32 == perm.perm_type);
        answer.perm.iter().filter(is_one).map(line).collect()
    };
    let read = keys([Type::Read, Type::Readwrite]);
    let write = keys([Type::Write, Type::Readwrite]);
    let text = format!("Role {role}\nKV Read:\n{read}KV Write:\n{write}");
    Summarized::with_fields(answer, text, |answer, _, fields| {
        for perm in &answer.perm {
            let kind = Type::try_from(perm.perm_type).map_or("", |kind| kind.as_str_name());
            // etcdctl prints two spaces here.
            fields.value("PermType", format_args!(" {kind}"));
            fields.text("Key", &perm.key);
            fields.text("RangeEnd", &perm.range_end);
        }
    })
}

fn line(perm: &Permission) -> String {
    let key = String::from_utf8_lossy(&perm.key);
    let (_, prefix_end) = prefix_range(perm.key.clone());
    let is_prefix = !perm.key.is_empty() && prefix_end == perm.range_end;
    let prefix = if is_prefix { format!(" (prefix {key})") } else { String::new() };
    match &perm.range_end[..] {
        [] => format!("\t{key}\n"),
        [0] => format!("\t[{key}, <open ended>{prefix}\n"),
        end => format!("\t[{key}, {}){prefix}\n", String::from_utf8_lossy(end)),
    }
}

async fn list(session: &Session) -> Result<(), Failure> {
    let answer = session.send(None, &AuthRoleListRequest {}).await?;
    let text = answer.roles.iter().map(|role| format!("{role}\n")).collect();
    session.printer()?.print(&Summarized::with_fields(&answer, text, |answer, _, fields| {
        let roles = answer.roles.iter().map(|role| format!(" {}", quote(role.as_bytes())));
        fields.raw(&format!("\"Roles\" :{}\n", roles.collect::<String>()));
    }))
}

async fn grant(operands: &[OsString], scope: &Scope, session: &Session) -> Result<(), Failure> {
    let [role, kind, keys @ ..] = operands else { return Err(Failure::usage(GRANT_NEEDS)) };
    if keys.is_empty() {
        return Err(Failure::usage(GRANT_NEEDS));
    }
    let name = role.to_string_lossy().into_owned();
    let kind = kind.to_string_lossy();
    let perm_type = Type::from_str_name(&kind.to_uppercase())
        .ok_or_else(|| Failure::usage(format!("invalid permission type: {kind}")))?;
    let (key, range_end) = scope.range(keys)?;
    let text = format!("Role {name} updated\n");
    let perm = Some(Permission { perm_type: perm_type as i32, key, range_end });
    session.change(&AuthRoleGrantPermissionRequest { name, perm }, text).await
}

const GRANT_NEEDS: &str =
    "role grant command requires role name, permission type, and key [endkey] as its argument";

async fn revoke(operands: &[OsString], scope: &Scope, session: &Session) -> Result<(), Failure> {
    let [role, keys @ ..] = operands else { return Err(Failure::usage(REVOKE_NEEDS)) };
    if keys.is_empty() {
        return Err(Failure::usage(REVOKE_NEEDS));
    }
    let role = role.to_string_lossy().into_owned();
    let (key, range_end) = scope.range(keys)?;
    let shown = keys[0].to_string_lossy();
    let what = match &range_end[..] {
        [] => format!("key {shown}"),
        [0] => format!("range [{shown}, <open ended>"),
        end => format!("range [{shown}, {})", String::from_utf8_lossy(end)),
    };
    let text = format!("Permission of {what} is revoked from role {role}\n");
    let request = AuthRoleRevokePermissionRequest { role, key, range_end };
    session.change(&request, text).await
}

const REVOKE_NEEDS: &str =
    "role revoke-permission command requires role name and key [endkey] as its argument";

impl Scope {
    fn range(&self, keys: &[OsString]) -> Result<(Bytes, Bytes), Failure> {
        let key = bytes(&keys[0]);
        let all = Bytes::from_static(b"\0");
        if self.prefix && self.from_key && (key.is_empty() || keys.len() == 1) {
            return Err(Failure::usage("--from-key and --prefix flags are mutually exclusive"));
        }
        if key.is_empty() {
            let is_open = self.prefix || self.from_key;
            return Ok((all.clone(), if is_open { all } else { Bytes::new() }));
        }
        let unexpected = |flag: &str| {
            Err(Failure::usage(format!("unexpected endkey argument with {flag} flag")))
        };
        match keys.get(1) {
            None if self.prefix => Ok(prefix_range(key)),
            None if self.from_key => Ok((key, all)),
            None => Ok((key, Bytes::new())),
            Some(_) if self.prefix => unexpected("--prefix"),
            Some(_) if self.from_key => unexpected("--from-key"),
            Some(end) => Ok((key, bytes(end))),
        }
    }
}

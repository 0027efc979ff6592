//! The cluster that flags and environment name, and how to call it.

use std::cell::OnceCell;
use std::ffi::OsString;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches as _};
use futures_util::FutureExt as _;
use quorate_io_tokio::cli::Called;
use quorate_io_tokio::client::{Client, ClientIdentity, OpenError};

use super::{Calls as _, Rpc, monitored};
use crate::command_line::connection_args::ConnectionArgs;
use crate::command_line::flags::{as_go, duration};
use crate::command_line::format::Format;
use crate::command_line::help::unreadable;
use crate::command_line::mistakes::match_words;
use crate::command_line::{Failure, environment};

/// Global flags; each can also be set in the environment.
#[derive(Args, Clone, Debug)]
pub struct Globals {
    #[command(flatten)]
    pub reach: ConnectionArgs,
    /// print all settings to standard error
    #[arg(long, global = true)]
    pub(crate) debug: bool,
    /// output format: fields, json, protobuf, simple or table
    #[arg(short, long, global = true, default_value = "simple")]
    pub write_out: String,
    /// print keys, values and ids in hexadecimal
    #[arg(long, global = true)]
    pub hex: bool,
    /// time limit of short commands, without connecting
    #[arg(long, global = true, default_value = "5s", value_parser = duration)]
    pub command_timeout: Duration,
}

/// The global flags for other tools, whose help leaves out those about output.
#[derive(Args, Debug)]
#[command(next_help_heading = "The cluster, as for `quorate ctl`; also from ETCDCTL_ variables")]
#[command(mut_arg("write_out", |it| it.hide(true)), mut_arg("hex", |it| it.hide(true)))]
pub struct ClusterArgs {
    #[command(flatten)]
    globals: Globals,
}

/// The global flags, and what a command needs to know about how they were set.
pub struct Session {
    pub globals: Globals,
    /// Whether `--command-timeout` was set explicitly.
    pub is_timeout_given: bool,
    /// Under the name of etcd's tool, the mistakes that it lets pass are no errors.
    pub called: Called,
    /// A flag for a file that was given an empty value.
    nameless: Option<&'static str>,
    /// The credentials, once they were read.
    identity: OnceCell<Option<ClientIdentity>>,
}

impl Session {
    /// Merges the flags with the environment, and prints warnings about it to standard error.
    pub fn new(matches: &ArgMatches) -> Result<Self, Failure> {
        Self::called_as(Called::Quorate, matches)
    }

    /// Like [`new`](Self::new), for a tool that may run under the name of etcd's.
    pub fn called_as(called: Called, matches: &ArgMatches) -> Result<Self, Failure> {
        let root = &declared();
        let given = environment::read(root, matches, std::env::vars_os())?;
        given.print_remarks();
        Self::merge(root, matches, given.words, called)
    }

    /// Takes all settings from these variables. One that cannot be used is an error.
    pub(crate) fn of_variables(variables: Vec<(OsString, OsString)>) -> Result<Self, Failure> {
        let root = &declared();
        let none = root.clone().try_get_matches_from(["ctl"]);
        let none = none.map_err(|error| Failure::new(error.to_string()))?;
        let given = environment::read(root, &none, variables.into_iter())?;
        match given.remarks.first() {
            Some((what, variable)) => {
                // The value of a misspelt name may be a secret.
                let name = variable.split('=').next().unwrap_or_default();
                Err(Failure::new(format!("{what} {name}")))
            }
            None => Self::merge(root, &none, given.words, Called::Quorate),
        }
    }

    fn merge(
        root: &clap::Command,
        matches: &ArgMatches,
        given: Vec<OsString>,
        called: Called,
    ) -> Result<Self, Failure> {
        let wrong = |error: clap::Error| Failure::new(unreadable(&[], &error));
        let all = merged(root, matches, given, called).map_err(wrong)?;
        let globals = Globals::from_arg_matches(&all).map_err(wrong)?;
        if globals.debug {
            shown(root, &all).iter().for_each(|setting| eprintln!("{setting}"));
        }
        let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        let ConnectionArgs { cert, key, cacert, .. } = &globals.reach;
        let files = [("cert", cert), ("key", key), ("cacert", cacert)];
        let mut nameless = files.iter().filter(|(id, file)| file.is_empty() && is_given(id));
        Ok(Self {
            nameless: nameless.next().map(|(id, _)| *id),
            is_timeout_given: all.value_source("command_timeout")
                != Some(ValueSource::DefaultValue),
            identity: OnceCell::new(),
            globals,
            called,
        })
    }

    /// Connects to the servers in `--endpoints`.
    pub async fn client(&self) -> Result<Client, Failure> {
        let endpoints = self.endpoints().await?;
        self.check()?;
        self.client_at(&endpoints).await
    }

    /// Like `client`, for a command that runs for long, and repeats calls that break.
    pub async fn monitored_client(&self) -> Result<Client, Failure> {
        let client = monitored(self.unconnected().await?);
        client.introduce().await.map_err(OpenError::Authentication)?;
        Ok(client)
    }

    /// A client of these servers that connects and logs in later.
    pub async fn unconnected(&self) -> Result<Client, Failure> {
        let endpoints = self.endpoints().await?;
        let reach = &self.globals.reach;
        self.check()?;
        Ok(Client::new(reach.connector()?, &endpoints, reach.identity()?, reach.limits())?)
    }

    /// The endpoints that the flags name.
    pub async fn endpoints(&self) -> Result<Vec<String>, Failure> {
        self.globals.reach.endpoints().await
    }

    /// Refuses invalid flags before any request is sent.
    pub fn check(&self) -> Result<(), Failure> {
        if let Some(flag) = self.nameless {
            return Err(Failure::usage(format!("empty string is passed to --{flag} option")));
        }
        self.format().map(drop)
    }

    /// Connects to other servers.
    pub async fn client_at(&self, endpoints: &[String]) -> Result<Client, Failure> {
        let reach = &self.globals.reach;
        if self.identity.get().is_none() {
            // Cannot fail: the cell is empty, and there is no other thread.
            let _ = self.identity.set(reach.identity()?);
        }
        let identity = self.identity.get().cloned().flatten();
        // Boxed, or each command would be compiled with its own copy of the login.
        Ok(Client::open(reach.connector()?, endpoints, identity, reach.limits())
            .boxed_local()
            .await?)
    }

    /// Connects and sends one request.
    pub async fn send<R: Rpc>(
        &self,
        within: Option<Duration>,
        request: &R,
    ) -> Result<R::Response, Failure> {
        Ok(self.client().await?.send(within, request).await?)
    }

    /// The time limit of short commands.
    pub fn within(&self) -> Option<Duration> {
        Some(self.globals.command_timeout)
    }

    pub fn format(&self) -> Result<Format, Failure> {
        Format::parse(&self.globals.write_out)
    }
}

/// A command that has only the global flags.
fn declared() -> clap::Command {
    as_go(Globals::augment_args(clap::Command::new("ctl")))
}

/// Merges the flags of the command line with those of the environment.
fn merged(
    root: &clap::Command,
    matches: &ArgMatches,
    given: Vec<OsString>,
    called: Called,
) -> Result<ArgMatches, clap::Error> {
    let mut words = vec![OsString::from("ctl")];
    for arg in root.get_arguments() {
        let (id, Some(long)) = (arg.get_id().as_str(), arg.get_long()) else { continue };
        if matches.value_source(id) != Some(ValueSource::CommandLine) {
            continue;
        }
        for value in matches.get_raw(id).into_iter().flatten() {
            let mut word = OsString::from(format!("--{long}="));
            word.push(value);
            words.push(word);
        }
    }
    words.extend(given);
    match_words(root, &words, called)
}

/// All settings except for secrets.
fn shown(root: &clap::Command, matches: &ArgMatches) -> Vec<String> {
    const SECRET: [&str; 3] = ["auth_jwt_token", "password", "user"];
    let is_shown =
        |arg: &&clap::Arg| !arg.is_hide_set() && !SECRET.contains(&arg.get_id().as_str());
    let flags = root.get_arguments().filter(is_shown);
    let line = |arg: &clap::Arg| {
        let values = matches.get_raw(arg.get_id().as_str())?;
        let values: Vec<_> = values.map(|value| value.to_string_lossy()).collect();
        Some(format!("{}={}", environment::variable(arg.get_long()?), values.join(",")))
    };
    flags.filter_map(line).collect()
}

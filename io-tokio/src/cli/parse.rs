//! Parses words and variables into flags, by the rules of Go's `flag` package.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::accepted::{self, ACCEPTED};
use super::outdated::Outdated;
use super::table::{Flag, Flags, Section, TABLE, variable};
use super::written_lists::{self, WrittenList};
use super::{Called, file, numbers};

const NOT_DEFINED: &str = "flag provided but not defined: -";

/// The result of parsing a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Run with these flags; log the warnings as soon as the log is open.
    Run {
        /// The flags.
        flags: Box<Flags>,
        /// Settings that have no effect, and unknown ones.
        warnings: Vec<String>,
    },
    /// Print the help text.
    Help,
    /// Print the version.
    Version,
}

/// Why the command line cannot be run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliError {
    /// The program's exit code.
    pub code: u8,
    /// The message: the mistake, and its remedy.
    pub text: String,
}

impl CliError {
    /// An unknown flag, or an unreadable value.
    fn words(text: String) -> Self {
        Self { code: 2, text }
    }

    /// Settings that are invalid or contradict each other.
    pub(super) fn settings(text: impl Into<String>) -> Self {
        Self { code: 1, text: text.into() }
    }
}

/// Reads the command line (without the program's name) and the environment.
pub fn parse(
    words: &[String],
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Outcome, CliError> {
    let given = ParsedFlags::of_words(words)?;
    if !given.refused.is_empty() {
        let line =
            |it: &Outdated| format!("{NOT_DEFINED}{}; etcd 3.7 lacks it: {}", it.name, it.advice);
        return Err(CliError::words(given.refused.iter().map(line).collect::<Vec<_>>().join("\n")));
    }
    if given.flags.help {
        return Ok(Outcome::Help);
    }
    if given.flags.version {
        return Ok(Outcome::Version);
    }
    let mut given = given.completed(environment, &|path| path.into())?;
    let mut warnings = given.check_supported()?;
    warnings.extend(written_lists::check(&given.lists, &given.flags)?);
    Ok(Outcome::Run { flags: Box::new(given.flags), warnings })
}

/// The flags parsed so far.
#[derive(Default)]
pub(super) struct ParsedFlags {
    pub(super) flags: Flags,
    /// Values of etcd's flags that have no effect here.
    pub(super) accepted: BTreeMap<&'static str, String>,
    /// Outdated flags, without their dashes.
    pub(super) refused: Vec<Outdated>,
    /// Outdated variables and keys of the file.
    pub(super) ignored: Vec<Outdated>,
    /// The keys of the configuration file that etcd ignores and Quorate applies.
    #[cfg_attr(not(feature = "internal"), expect(dead_code, reason = "only `review` reads it"))]
    pub(super) only_ours: Vec<String>,
    lists: Vec<WrittenList>,
    warnings: Vec<String>,
}

/// A flag of the table, or one of etcd's that has no effect here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KnownFlag {
    Own(&'static Flag),
    Accepted(&'static accepted::Accepted),
}

impl KnownFlag {
    pub(super) fn find(name: &str) -> Option<Self> {
        let own = TABLE.iter().find(|flag| flag.name == name).map(Self::Own);
        own.or_else(|| accepted::find(name).map(Self::Accepted))
    }

    fn all() -> impl Iterator<Item = Self> {
        TABLE.iter().map(Self::Own).chain(ACCEPTED.iter().map(Self::Accepted))
    }

    fn variable(self) -> String {
        match self {
            Self::Own(flag) => flag.variable(),
            Self::Accepted(flag) => variable(flag.name),
        }
    }

    pub(super) fn is_boolean(self) -> bool {
        match self {
            Self::Own(flag) => flag.is_boolean,
            Self::Accepted(flag) => flag.is_boolean(),
        }
    }

    pub(super) fn is_duration(self) -> bool {
        match self {
            Self::Own(flag) => flag.is_duration,
            Self::Accepted(flag) => flag.is_duration(),
        }
    }

    /// Whether this is a duration flag that only Quorate has. Unlike etcd's, it accepts days, and
    /// units in the configuration file.
    pub(super) fn is_own_duration(self) -> bool {
        ["backup-retention", "certificate-lifetime", "replace-after"].contains(&self.name())
    }

    pub(super) fn is_number(self) -> bool {
        match self {
            Self::Own(flag) => flag.is_number,
            Self::Accepted(flag) => flag.is_number(),
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Own(flag) => flag.name,
            Self::Accepted(flag) => flag.name,
        }
    }
}

impl ParsedFlags {
    fn set(&mut self, flag: KnownFlag, word: &str) -> Result<(), &'static str> {
        self.warnings.extend(numbers::check(flag, word)?);
        match flag {
            KnownFlag::Own(own) if flag.is_own_duration() => {
                let duration = super::parse_duration_with_days(word);
                let duration = duration.ok_or("a duration such as 1h30m or 7d")?;
                self.flags.set(own, &super::show_duration(duration))?;
            }
            KnownFlag::Own(flag) => self.flags.set(flag, word)?,
            KnownFlag::Accepted(flag) => {
                flag.check(word)?;
                self.accepted.insert(flag.name, word.to_owned());
            }
        }
        Ok(())
    }

    pub(super) fn of_words(words: &[String]) -> Result<Self, CliError> {
        let mut given = Self::default();
        given.parse_words(words)?;
        Ok(given)
    }

    /// Adds the environment variables. If a configuration file is named, it replaces both flags and
    /// variables; `locate` translates its path.
    pub(super) fn completed(
        mut self,
        environment: impl IntoIterator<Item = (String, String)>,
        locate: &dyn Fn(&str) -> PathBuf,
    ) -> Result<Self, CliError> {
        let environment: BTreeMap<String, String> = environment.into_iter().collect();
        let path = match self.flags.config_file.as_str() {
            "" => environment.get(&variable("config-file")).cloned().unwrap_or_default(),
            path => path.to_owned(),
        };
        self.lists.extend(WrittenList::in_environment(&environment));
        if path.is_empty() {
            return self.parse_environment(environment).map(|()| self);
        }
        let mut loaded = Self::load(&path, &locate(&path))?;
        let replaced = self.names_missing_in(&loaded, &environment);
        if !replaced.is_empty() {
            // The values are left out, because they may be secret.
            loaded.warnings.push(format!(
                "--config-file replaces all flags and variables, so these have no effect: {}; \
                 move them into {path}",
                replaced.join(", ")
            ));
        }
        self.lists.append(&mut loaded.lists);
        Ok(Self { lists: self.lists, refused: self.refused, ..loaded })
    }

    /// Names the flags and variables that are set, and whose key the file lacks.
    fn names_missing_in(
        &self,
        loaded: &Self,
        environment: &BTreeMap<String, String>,
    ) -> Vec<String> {
        let mut names = Vec::new();
        for flag in KnownFlag::all() {
            if loaded.is_given(flag) || file::NOT_KEYS.contains(&flag.name()) {
                continue;
            }
            // The loss of such a list has a message of its own.
            if written_lists::is_checked(flag.name()) {
                continue;
            }
            if self.is_given(flag) {
                names.push(format!("--{}", flag.name()));
            }
            if environment.get(&flag.variable()).is_some_and(|value| !value.is_empty()) {
                names.push(flag.variable());
            }
        }
        names
    }

    /// Reads a configuration file.
    fn load(path: &str, place: &Path) -> Result<Self, CliError> {
        let content = file::load(path, place)?;
        let mut given = Self {
            warnings: content.warnings,
            lists: content.lists,
            ignored: content.outdated,
            only_ours: content.only_ours,
            ..Self::default()
        };
        path.clone_into(&mut given.flags.config_file);
        for (flag, word) in content.words {
            given.set(flag, &word).map_err(|expected| {
                CliError::settings(format!(
                    "invalid value {word:?} for {} in --config-file {path}: give {expected}",
                    flag.name()
                ))
            })?;
        }
        Ok(given)
    }

    /// Returns the warnings, or refuses a flag whose value is not supported.
    pub(super) fn check_supported(&mut self) -> Result<Vec<String>, CliError> {
        let mut warnings = std::mem::take(&mut self.warnings);
        let ignoring =
            |it: &Outdated| format!("{} is ignored, as in etcd 3.7: {}", it.name, it.advice);
        warnings.extend(self.ignored.iter().map(ignoring));
        let metrics = &self.flags.metrics;
        if !["basic", "extensive"].contains(&metrics.as_str()) {
            warnings
                .push(format!("--metrics {metrics:?} means basic; the other value is extensive"));
        }
        for flag in ACCEPTED {
            if let Some(word) = self.accepted.get(flag.name) {
                warnings.push(flag.check_supported(word).map_err(CliError::settings)?);
            }
        }
        Ok(warnings)
    }

    fn parse_words(&mut self, words: &[String]) -> Result<(), CliError> {
        let mut rest = words.iter().peekable();
        while let Some(word) = rest.next() {
            let Some(body) = word.strip_prefix('-').filter(|body| !body.is_empty()) else {
                return Err(unexpected_word(word));
            };
            let body = body.strip_prefix('-').unwrap_or(body);
            if body.is_empty() {
                return rest.next().map_or(Ok(()), |word| Err(unexpected_word(word)));
            }
            let (name, value) = match body.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (body, None),
            };
            if name.is_empty() || name.starts_with('-') {
                return Err(CliError::words(format!("bad flag syntax: {word}")));
            }
            let Some(flag) = KnownFlag::find(name) else {
                if name == "h" {
                    self.flags.help = true;
                    return Ok(());
                }
                let unknown = || CliError::words(format!("{NOT_DEFINED}{name}"));
                self.refused.push(Outdated::find(name, name).ok_or_else(unknown)?);
                rest.next_if(|next| value.is_none() && !next.starts_with('-'));
                continue;
            };
            let value = match value {
                Some(value) => value,
                None if flag.is_boolean() => "true",
                None => rest.next().ok_or_else(|| lacks_value(name))?,
            };
            self.lists.extend(WrittenList::in_flag(name, value));
            self.set(flag, value).map_err(|expected| {
                let what = format!("invalid value {value:?} for flag -{name}: give {expected}");
                CliError::words(what)
            })?;
        }
        Ok(())
    }
}

fn unexpected_word(word: &str) -> CliError {
    let hint = match word {
        "help" | "version" => format!("use --{word}"),
        "true" | "false" => format!("write a boolean flag as --flag={word}"),
        _ => "--help lists all commands and flags".to_owned(),
    };
    CliError::settings(format!("unknown command {word:?}; {hint}"))
}

fn lacks_value(name: &str) -> CliError {
    CliError::words(format!("flag needs an argument: -{name}"))
}

/// Variables of etcd that have no effect here and need no warning.
const QUIET: [&str; 2] = ["ETCD_VERIFY", "ETCD_UNSUPPORTED_ARCH"];

impl ParsedFlags {
    fn parse_environment(
        &mut self,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), CliError> {
        let by_variable: BTreeMap<String, KnownFlag> =
            KnownFlag::all().map(|flag| (flag.variable(), flag)).collect();
        let given: BTreeMap<String, String> = environment
            .into_iter()
            .filter(|(name, value)| name.starts_with("ETCD_") && !value.is_empty())
            .collect();
        for (variable, value) in given {
            if QUIET.contains(&variable.as_str()) || variable == "ETCD_HELP" {
                continue;
            }
            if variable == "ETCD_VERSION" {
                self.warnings.push(format!("ignoring environment variable {variable}"));
                continue;
            }
            let Some(&flag) = by_variable.get(&variable) else {
                self.warnings.push(format!("unrecognized environment variable {variable}"));
                let flag = variable["ETCD_".len()..].to_lowercase().replace('_', "-");
                let outdated = Outdated::find(&flag, &variable);
                self.ignored.extend(outdated.map(|it| it.written_by(super::table::variable)));
                continue;
            };
            if self.is_given(flag) {
                return Err(CliError::settings(format!(
                    "{variable} is shadowed by its command-line flag; remove one of them"
                )));
            }
            self.set(flag, &value).map_err(|expected| {
                CliError::settings(format!(
                    "invalid value {value:?} for environment variable {variable}: give {expected}"
                ))
            })?;
        }
        Ok(())
    }

    fn is_given(&self, flag: KnownFlag) -> bool {
        match flag {
            KnownFlag::Own(flag) => self.flags.is_given(flag.name),
            KnownFlag::Accepted(flag) => self.accepted.contains_key(flag.name),
        }
    }
}

/// The commands besides the server, as the help text lists them.
const COMMANDS: &str = "\
Commands:
  dev         Throw-away cluster for tests
  ctl         Command-line client for etcd and Quorate, like etcdctl
  utl         Tool for snapshots and data directories, like etcdutl
  secret      Makes a cluster's secret file, and certificates for its clients
  backup      Restores, checks and searches a continuous backup
  register    Registers an instance of a service while its checks pass
  discover    DNS and HTTP server for registered services
  render      Keeps a file equal to a template over keys and services
  bench       Load generator for etcd and Quorate
  gateway     TCP gateway to the members of a cluster
  grpc-proxy  gRPC proxy to the members of a cluster
Each command has its own --help.

Without a command, the server starts. Its flags follow, with their defaults. Each one can also be
set in the environment, such as --data-dir in ETCD_DATA_DIR.

";

/// The help text: commands first, then the server's flags.
pub fn help(called: Called) -> String {
    let mut text = COMMANDS.to_owned();
    for section in Section::ALL {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{section:?}:");
        for flag in TABLE.iter().filter(|flag| flag.section == section) {
            let _ = match flag.name {
                "data-dir" => {
                    writeln!(text, "  --{} '{}'", flag.name, called.data_dir("${name}"))
                }
                _ => writeln!(text, "  --{} '{}'", flag.name, flag.default),
            };
            let _ = writeln!(text, "    {}", flag.help);
        }
        text.push('\n');
    }
    text.push_str("Flags of etcd that are accepted and have no effect:\n");
    for flag in ACCEPTED {
        let _ = writeln!(text, "  --{} '{}'\n    {}.", flag.name, flag.default, flag.why());
    }
    text
}

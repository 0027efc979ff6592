//! `quorate secret`: makes and changes a cluster's secret file, and issues clients' certificates.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use quorate_io_tokio::cli::Called;
use quorate_io_tokio::tls::SecretFile;

use crate::command_line::file_set::{EXISTS, FileSet};
use crate::command_line::mistakes::match_words;
use crate::command_line::{Failure, flags, print};

/// Most bytes that are read of a secret file.
const FILE_BYTES_MAX: u64 = 64 << 10;
/// The mode of a file that only its owner may read.
const PRIVATE: u32 = 0o600;
/// The mode of a certificate.
const PUBLIC: u32 = 0o644;

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "quorate secret",
    bin_name = "quorate secret",
    about = "Makes and changes a cluster's secret file, and issues certificates for clients.",
    after_help = "Whoever has the file can act as a member and as any user.\n\nExamples:\n  \
                  quorate secret new quorate.secret\n  \
                  quorate secret issue quorate.secret --user app --out app-tls"
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Makes a secret file, for --secret-file of all members
    New { file: PathBuf },
    /// Writes a client's files: ca.crt, tls.crt and tls.key
    Issue {
        file: PathBuf,
        /// user that the client is, once authentication is on
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        #[arg(required_unless_present = "no_user")]
        user: Option<String>,
        /// for a client that logs in with a password: one of the JSON API, or grpc-proxy
        #[arg(long, conflicts_with = "user")]
        no_user: bool,
        /// folder for the files, which replace earlier ones
        #[arg(long, value_name = "FOLDER")]
        out: PathBuf,
        /// time until the certificate expires
        #[arg(long, default_value = "8760h", value_parser = flags::duration)]
        lifetime: Duration,
    },
    /// Prints fingerprints, by which two files can be compared
    Show { file: PathBuf },
    /// Changes the secret, step 1 of 3: adds a new secret that is only trusted
    Add { file: PathBuf },
    /// Step 2 of 3: signs with the new secret
    Switch { file: PathBuf },
    /// Step 3 of 3: removes the old secret
    Retire { file: PathBuf },
}

/// The declaration, for completions and manual pages.
pub(crate) fn declared() -> clap::Command {
    Arguments::command()
}

/// Runs the tool. The first word is its name.
pub(crate) fn main(words: &[OsString]) -> ExitCode {
    let matches = match_words(&declared(), words, Called::Quorate);
    let command = match matches.and_then(|it| Arguments::from_arg_matches(&it)) {
        Ok(arguments) => arguments.command,
        Err(error) => return flags::print_usage(&error),
    };
    let printed = run(command).map_err(Failure::new).and_then(|text| print(text.as_bytes()));
    printed.map_or_else(|failure| failure.end(), |()| ExitCode::SUCCESS)
}

/// Returns the text for the user.
fn run(command: Command) -> Result<String, String> {
    let change = |file: &Path, step: fn(&mut SecretFile) -> Result<(), String>, next: &str| {
        let mut secret = read(file)?;
        step(&mut secret).map_err(|why| about(file, why))?;
        write(file, &secret, true)?;
        Ok(format!("{}\nCopy it to every member. {next}\n", about(file, secret)))
    };
    match command {
        Command::New { file } => {
            let secret = SecretFile::generate()?;
            write(&file, &secret, false)?;
            Ok(format!("{}\nCopy it to every member, for --secret-file.\n", about(&file, secret)))
        }
        Command::Issue { file, user, out, lifetime, .. } => {
            issue(&read(&file)?, &user.unwrap_or_default(), &out, lifetime)
        }
        Command::Show { file } => Ok(about(&file, read(&file)?) + "\n"),
        Command::Add { file } => {
            let next = "Then issue all clients' files again, and run `quorate secret switch`.";
            change(&file, SecretFile::add_next, next)
        }
        Command::Switch { file } => {
            change(&file, SecretFile::switch, "Then run `quorate secret retire`.")
        }
        Command::Retire { file } => {
            change(&file, SecretFile::retire, "The old secret then opens no new connection.")
        }
    }
}

fn issue(
    secret: &SecretFile,
    user: &str,
    out: &Path,
    lifetime: Duration,
) -> Result<String, String> {
    if lifetime < Duration::from_secs(1) {
        return Err("--lifetime is below a second; set a time such as 720h".to_owned());
    }
    let files = secret.issue(user, lifetime)?;
    fs::create_dir_all(out).map_err(|error| about(out, error))?;
    let end = humantime::format_rfc3339_seconds(SystemTime::now() + lifetime);
    let mut text = format!("The certificate is valid until {end}. Use it with\n");
    // Two commands at once could leave the certificate of one, and the key of the other. Not every
    // file system has locks.
    let _lock = File::open(out).and_then(|folder| folder.lock().map(|()| folder));
    let mut set = FileSet::default();
    for (flag, name, content, mode) in [
        ("cacert", "ca.crt", files.ca, PUBLIC),
        ("cert", "tls.crt", files.cert, PUBLIC),
        ("key", "tls.key", files.key, PRIVATE),
    ] {
        set.add(&out.join(name), content.as_bytes(), mode)?;
        text += &format!("  --{flag} {}\n", out.join(name).display());
    }
    if let Some((fingerprint, authority)) = secret.next_authority()? {
        let path = out.join("ca-next.crt");
        set.add(&path, authority.as_bytes(), PUBLIC)?;
        text += &format!(
            "ca.crt has two authorities, and Java's keytool imports only the first. Add the second \
             before the switch:\n  keytool -importcert -alias quorate-{fingerprint} -file {} \
             -keystore TRUSTSTORE\n",
            path.display()
        );
    }
    set.commit()?;
    Ok(text)
}

fn read(path: &Path) -> Result<SecretFile, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| about(path, error))?;
    SecretFile::parse(&bytes).map_err(|why| about(path, why))
}

fn write(path: &Path, secret: &SecretFile, may_replace: bool) -> Result<(), String> {
    let mut set = FileSet::default();
    let added = set.add(path, secret.text().as_bytes(), PRIVATE);
    // The check comes second, because the set refuses only files that appear after `add`.
    if !may_replace && path.exists() {
        return Err(about(path, EXISTS));
    }
    added.and_then(|()| set.commit())
}

fn about(path: &Path, what: impl std::fmt::Display) -> String {
    format!("{}: {what}", path.display())
}

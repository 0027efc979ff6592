//! Test program for the etcd-client crate.
//!
//! Usage: accept-etcd-client URL,URL,... STEP... It prints the name of each successful step, and
//! fails at the first other one. A line `? kill 0` or `? start 0` asks the reader to kill or start
//! a member; the answer is a line `done`. With TLS, the variables CA_FILE, CERT_FILE and KEY_FILE
//! name the files; with authentication, USER_NAME and USER_PASSWORD are set. The cluster must be
//! new, because the expected revisions are absolute.

mod service;
mod shared;
mod support;
mod survival;

use std::fs::read;
use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Timeout of a step.
const STEP_MAX: Duration = Duration::from_secs(180);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let mut args = std::env::args().skip(1);
    let urls = args.next().ok_or("usage: accept-etcd-client URL,URL,... STEP...")?;
    let urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
    for step in args {
        tokio::time::timeout(STEP_MAX, walk(&step, &urls)).await??;
        println!("{step}");
    }
    Ok(())
}

/// Connection options.
fn options() -> Result<ConnectOptions, Box<dyn std::error::Error>> {
    let mut options = ConnectOptions::new();
    if let Ok(authority) = std::env::var("CA_FILE") {
        let cert = std::env::var("CERT_FILE")?;
        let key = std::env::var("KEY_FILE")?;
        let identity = Identity::from_pem(read(cert)?, read(key)?);
        let authority = Certificate::from_pem(read(authority)?);
        options = options.with_tls(TlsOptions::new().ca_certificate(authority).identity(identity));
    }
    if let Ok(name) = std::env::var("USER_NAME") {
        options = options.with_user(name, std::env::var("USER_PASSWORD")?);
    }
    Ok(options)
}

async fn walk(step: &str, urls: &[String]) -> Outcome {
    let client = &mut Client::connect(&urls[..1], Some(options()?)).await?;
    match step {
        "puts_and_gets" => service::puts_and_gets(client).await,
        "transactions" => service::transactions(client).await,
        "watches" => service::watches(client).await,
        "leases" => service::leases(client).await,
        "deletes_and_compaction" => service::deletes_and_compaction(client).await,
        "locks" => shared::locks(client).await,
        "elections" => shared::elections(client).await,
        "a_watch_outlives_its_member" => survival::a_watch_outlives_its_member(urls).await,
        _ => Err(format!("no step {step}").into()),
    }
}

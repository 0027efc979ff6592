//! Starts members of ZooKeeper, with the settings of its sample configuration and start script.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::Outcome;

const SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\n";
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The command that runs a class from this folder of jars.
fn java(jars: &Path, class: &str) -> Command {
    let mut command = Command::new("java");
    command.args(["-Xmx1000m", "-cp"]).arg(jars.join("*"));
    command.arg(format!("org.apache.zookeeper.{class}"));
    command
}

pub(crate) fn version(jars: &Path) -> Outcome<String> {
    let output = java(jars, "version.VersionInfoMain").output();
    let output = output.map_err(|error| format!("ZooKeeper needs `java` on PATH: {error}"))?;
    if !output.status.success() {
        let jars = jars.display();
        return Err(format!("no ZooKeeper in {jars}; fetch it: mvn -f benches/zookeeper").into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Writes the files of a member to `data`, and returns its command. Each of the `members` has a
/// port for clients, one for its followers, and one for elections.
pub(crate) fn member(
    jars: &Path,
    number: usize,
    members: &[[SocketAddr; 3]],
    data: &Path,
) -> Outcome<Command> {
    let mut settings = format!("{SETTINGS}dataDir={}\n", std::path::absolute(data)?.display());
    for (id, [client, followers, elections]) in (1..).zip(members) {
        settings += &format!("server.{id}={followers}:{};{client}\n", elections.port());
    }
    fs::create_dir(data)?;
    fs::write(data.join("myid"), (number + 1).to_string())?;
    fs::write(data.join("zoo.cfg"), settings)?;
    let mut command = java(jars, "server.quorum.QuorumPeerMain");
    command.arg(data.join("zoo.cfg"));
    Ok(command)
}

/// Whether the member at this port leads; `None` while it does not serve.
pub(crate) fn leads(address: SocketAddr) -> Option<bool> {
    let mut socket = TcpStream::connect(address).ok()?;
    let mut status = String::new();
    socket.set_read_timeout(Some(ANSWER_WITHIN)).ok()?;
    socket.write_all(b"srvr").ok()?;
    socket.read_to_string(&mut status).ok()?;
    Some(status.lines().find_map(|line| line.strip_prefix("Mode: "))? == "leader")
}

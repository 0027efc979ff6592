//! Runs every command in the pages for users and compares the output. Also checks their links, and
//! that generated pages are current.
//!
//! All blocks of a page marked `console` are one shell session (`guides/page.rs` has the syntax).
//! Machines, addresses and paths are replaced by folders and free ports of this one.
//!
//! `guides/given/` has what a page takes for granted, such as a running member. Programs that need
//! root, systemd, other machines or a long build are replaced by those in `guides/stand_ins/`. What
//! is not run is listed in `guides/inventory.rs`.

mod generated;
mod inventory;
mod links;
mod machines;
mod page;
mod session;
mod site;

use quorate_test_harness::missing;

use crate::support::{DEADLINE, find_client, free_addr, reference_etcd};
use session::{Setup, follow};

/// Prints the ID of a member that does not lead.
const FOLLOWER_ID: &str =
    "quorate ctl endpoint status | grep -v ', true, ' | cut -d, -f2 | head -1";

/// Declares a test for each page, and the list of all.
macro_rules! pages {
    ($(
        $(#[release_tier(covered_by = $cover:literal)])?
        $test:ident $page:literal $body:block
    )*) => {
        const PAGES: &[&str] = &[$($page),*];
        $(
            #[test]
            $(#[release_tier(covered_by = $cover)])?
            fn $test() {
                follow($page, &$body);
            }
        )*
    };
}

pages! {
    readme "README.md" {
        on_loopback()
            .replacing("mktemp -d", "mktemp -d -p .")
            .given_before("## Build and test", include_str!("given/defaults.md"))
            .stand_in("cargo")
    }
    tutorial "docs/tutorial.md" {
        find_client("curl");
        on_loopback()
            .replacing("Open <", "```console\n$ curl -s ")
            .replacing("/console/>. ", "/console/\n<!doctype html>\n```\n")
    }
    concepts "docs/concepts.md" { Setup::default().given(include_str!("given/member.md")) }
    emergency "docs/emergency.md" { joined() }
    undo "docs/undo.md" {
        service()
            .given(include_str!("given/backup.md"))
            .given_before("## After a compaction", include_str!("given/compacted.md"))
    }
    restore "docs/restore.md" {
        joined()
            .given(include_str!("given/mistake.md"))
            .replacing(" AT=2026-03-01T09:41:00Z", "")
            .given_before("## Afterwards", include_str!("given/restored.md"))
            .checked_by("```console\n$ quorate ctl endpoint health\n```\n")
            .checked_by("```console\n$ quorate ctl get greeting\nhello\n```\n")
    }
    recover "docs/recover.md" { service().given("```console\n$ systemctl stop quorate\n```\n") }
    audit "docs/audit.md" { Setup::default().given(include_str!("given/defaults.md")) }
    backups "docs/backups.md" { service().stand_in("chown") }
    cluster "docs/cluster.md" {
        find_client("etcdctl");
        // All addresses of the test lead to this one machine, and have free ports.
        let settings = "join: 10.0.0.1:2380,10.0.0.2:2380,10.0.0.3:2380\n\
            initial-advertise-peer-urls: https://10.0.0.1:2380\n\
            advertise-client-urls: https://10.0.0.1:2379\nname: a";
        installed()
            .stand_in("scp")
            .stand_in("chown")
            .replacing("join: 10.0.0.1,10.0.0.2,10.0.0.3", settings)
            .replacing("yaml on a, b, c and d", "yaml on a, and likewise on b, c and d")
    }
    manual_cluster "docs/manual-cluster.md" {
        installed()
            .placeholder("MEMBER-ID", "quorate ctl member list | grep 10.0.0.4 | cut -d, -f1")
            .placeholder("FOLLOWER-ID", FOLLOWER_ID)
    }
    console "docs/console.md" {
        find_client("curl");
        Setup::default()
            .given(include_str!("given/defaults.md"))
            .checked_by(include_str!("given/console_after.md"))
    }
    debian "docs/debian.md" {
        find_client("curl");
        find_client("dpkg-deb");
        Setup::default()
            .given(&settings())
            .given(include_str!("given/package.md"))
            .checked_by(include_str!("given/package_after.md"))
            .stand_in("apt-get")
            .stand_in("systemctl")
    }
    discovery "docs/discovery.md" {
        find_client("dig");
        find_client("curl");
        let port = |of| format!("echo {of} | cut -d: -f2");
        Setup::default()
            .program("haproxy", find_client("haproxy"))
            .given(include_str!("given/member.md"))
            .given("```console\n$ export STATE_DIRECTORY=$PWD\n```\n")
            .placeholder("8080 --bind", &format!("{}; echo --bind", port("127.0.0.1:8080")))
            .placeholder("-p 8600", &format!("echo -p; {}", port("127.0.0.1:8600")))
    }
    embedding "docs/embedding.md" { Setup::default() }
    examples "docs/examples/README.md" {
        find_client("etcdctl");
        Setup::default().given(include_str!("given/member.md"))
    }
    failures "docs/failures.md" {
        let revision = "quorate ctl endpoint status -w fields | sed -n 's/^\"Revision\" : //p'";
        service().placeholder("REVISION", revision)
    }
    usage "docs/usage.md" { Setup::default().given(include_str!("given/member.md")) }
    gateway "docs/gateway.md" { three_members() }
    install "docs/install.md" {
        find_client("dpkg-deb");
        Setup::default().stand_in("cargo")
    }
    migration "docs/migration.md" {
        let etcd = reference_etcd::find();
        let etcdutl = etcd.with_file_name("etcdutl");
        if !etcdutl.is_file() {
            missing("no etcdutl beside the etcd to compare with");
        }
        let new_cluster = include_str!("given/etcd_members.md");
        let overrides = page::block("docs/migration.md", "# /etc/systemd/")
            .replace("quorate.conf\n", "quorate.conf on a, b and c\n");
        let runbooks = include_str!("given/runbooks_with_etcds_service.md").to_owned()
            + include_str!("given/write_to_quorate.md");
        let settings = settings().replace("/etc/quorate/quorate.yaml", "/etc/etcd/etcd.yaml");
        installed()
            .program("etcd", etcd)
            .program("etcdutl", etcdutl)
            .given(&settings.replace("/var/lib/quorate/member-data", "/var/lib/etcd"))
            .given(&page::block("docs/manual-cluster.md", "# /etc/quorate/quorate.yaml on d"))
            .given(new_cluster)
            .given_before("## Replace the members one by one", new_cluster)
            .given_before("## Adopt the data directories", &(new_cluster.to_owned() + &overrides))
            .stand_in("chown")
            .given_before("## Go back to etcd", &runbooks)
            .checked_by(include_str!("given/migration_after.md"))
    }
    register "docs/register.md" { Setup::default().given(include_str!("given/member.md")) }
    #[release_tier(covered_by = "bench::reports_match_what_quorate_did")]
    bench "docs/bench.md" {
        Setup::default().given(include_str!("given/member.md"))
    }
    render "docs/render.md" { Setup::default().given(include_str!("given/member.md")) }
    secret "docs/secret.md" { Setup::default() }
    tls_cluster "docs/tls-cluster.md" {
        find_client("etcdctl");
        find_client("openssl");
        let emergency = include_str!("given/emergency_by_hand.md");
        installed().stand_in("scp").stand_in("chown").checked_by(emergency)
    }
    tuning "docs/tuning.md" { Setup::default().given(include_str!("given/defaults.md")) }
    upgrade "docs/upgrade.md" {
        three_members().given("```console\n$ export ETCDCTL_ENDPOINTS=127.0.0.1:2379\n```\n")
    }
    users "docs/users.md" {
        Setup::default()
            .given(include_str!("given/passwords.md"))
            .given(include_str!("given/member.md"))
    }
}

/// The settings of the three machines in `docs/manual-cluster.md`.
fn settings() -> String {
    page::block("docs/manual-cluster.md", "# /etc/quorate/quorate.yaml on a")
}

/// Machines with the service of the Debian package, which is not started.
fn installed() -> Setup {
    Setup::default().given(include_str!("given/installed.md")).stand_in("systemctl")
}

/// The running cluster of `docs/manual-cluster.md`.
fn three_members() -> Setup {
    installed().given(&settings()).given(include_str!("given/members.md"))
}

/// The running cluster of `docs/cluster.md`, with a backup.
fn joined() -> Setup {
    installed()
        .given(include_str!("given/joined.md"))
        .replacing("file:///srv/backup/quorate", "$URL")
}

/// For a page whose members have the default ports. They get addresses that no other test has.
fn on_loopback() -> Setup {
    let [high, low] = free_addr().port().to_be_bytes();
    let timeout = format!("{}s", DEADLINE.as_secs());
    Setup::default().replacing("127.0.0.", &format!("127.{high}.{low}.")).replacing("30s", &timeout)
}

/// One member that runs as a service, with the package's settings.
fn service() -> Setup {
    // Only ports that are written out are replaced by free ones.
    let settings = page::read("io-tokio/packaging/systemd/quorate.yaml")
        + "listen-client-urls: http://127.0.0.1:2379\n\
           advertise-client-urls: http://127.0.0.1:2379\n\
           listen-peer-urls: http://127.0.0.1:2380\n\
           initial-advertise-peer-urls: http://127.0.0.1:2380\n";
    installed()
        .given(&format!("```\n# /etc/quorate/quorate.yaml\n{settings}```\n"))
        .given(include_str!("given/service.md"))
}

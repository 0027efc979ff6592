//! Checks that the files in `io-tokio/packaging/` match the program.

mod commit;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{AlarmRequest, AlarmType};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::linked;
use crate::support::api::Api;
use crate::support::following::Following;
use crate::support::wire::get;
use crate::support::{
    Cluster, DEADLINE, Options, find_at, find_client, find_optional_client, free_addr, wait_for,
};

fn packaging() -> PathBuf {
    crate::support::round::workspace().join("io-tokio/packaging")
}

fn read(name: &str) -> String {
    fs::read_to_string(packaging().join(name)).unwrap()
}

/// The output of a command that must succeed.
fn run(command: &mut Command) -> String {
    String::from_utf8(crate::support::go::run(command)).unwrap()
}

/// systemd starts dependent services when the member reports readiness, which it does when it
/// serves.
#[test]
fn member_notifies_systemd_when_ready() {
    let mut cluster = Cluster::prepare(1, &Options::default());
    let path = cluster.dir().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    let member = &mut cluster.members[0];
    member.env.push(("NOTIFY_SOCKET".to_owned(), path.display().to_string()));
    member.spawn();
    let mut said = [0; 64];
    let length = socket.recv(&mut said).unwrap();
    assert_eq!(std::str::from_utf8(&said[..length]).unwrap().trim_end(), "READY=1");
    Api::new(member.client).put("a", b"1".to_vec()).unwrap();
}

/// All names of metrics in a text, without the suffixes of histograms.
fn metrics_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let is_metric = |word: &&str| {
        ["etcd_", "grpc_server_", "process_", "quorate_"].iter().any(|it| word.starts_with(it))
    };
    let base = |word: &str| word.strip_suffix("_bucket").unwrap_or(word).to_owned();
    words.filter(is_metric).map(base).collect()
}

/// The queries of the dashboard.
fn expressions(dashboard: &Value) -> Vec<&str> {
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    targets.map(|target| target["expr"].as_str().unwrap()).collect()
}

#[test]
fn metrics_of_alerts_and_dashboard_exist() {
    // It reports certificates only if it has one.
    let cluster = Cluster::start_steady(2, &["--peer-auto-tls"]);
    let exported = || -> BTreeSet<String> {
        let page = get(cluster.members[0].client, "/metrics").1;
        let names = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        names.map(|line| line.split(' ').next().unwrap().to_owned()).collect()
    };
    // A member reports peers only after one has answered.
    for of_peers in
        ["etcd_network_peer_round_trip_time_seconds", "quorate_peer_clock_drift_seconds"]
    {
        wait_for(of_peers, || exported().contains(of_peers));
    }
    // It reports alarms only while one is raised.
    let action = AlarmAction::Activate.into();
    let alarm = AlarmType::Corrupt.into();
    let raise = async |channel| {
        MaintenanceClient::new(channel).alarm(AlarmRequest { action, member_id: 0, alarm }).await
    };
    Api::new(cluster.members[0].client).call(DEADLINE, raise).unwrap();
    let series = r#"etcd_debugging_server_alarms{server_id="0",alarm_type="CORRUPT"} 1"#;
    let is_reported = || get(cluster.members[0].client, "/metrics").1.contains(series);
    wait_for(series, is_reported);
    let exported = exported();
    let dashboard: Value = serde_json::from_str(&read("monitoring/dashboard.json")).unwrap();
    let drawn = metrics_in(&expressions(&dashboard).join(" "));
    let rules = read("monitoring/alerts.yaml");
    let is_expression = |line: &&str| line.trim_start().starts_with("expr: ");
    let watched = metrics_in(&rules.lines().filter(is_expression).collect::<Vec<_>>().join(" "));
    for used in [&drawn, &watched] {
        assert!(used.len() > 8, "{used:?}");
        let missing: Vec<_> = used.difference(&exported).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
    // The IDs and positions of panels must be unique.
    let panels = dashboard["panels"].as_array().unwrap();
    let ids: BTreeSet<i64> = panels.iter().map(|panel| panel["id"].as_i64().unwrap()).collect();
    assert_eq!(ids.len(), panels.len());
}

/// Each alert describes the problem, and the page on failures has a section for it.
#[test]
fn every_alert_has_its_section() {
    let rules = read("monitoring/alerts.yaml");
    let page = fs::read_to_string(packaging().join("../../docs/failures.md")).unwrap();
    let names = |text: &str, start: &str| -> Vec<String> {
        text.lines()
            .filter_map(|line| line.trim_start().strip_prefix(start))
            .map(str::to_owned)
            .collect()
    };
    let alerts = names(&rules, "- alert: ");
    assert_eq!(names(&page, "## "), alerts);
    assert_eq!(names(&rules, "summary: ").len(), alerts.len());
}

/// Prometheus evaluates the alerts for clusters of any size, with any number of members down, and
/// for full disks, wrong clocks and alarms.
#[test]
fn alerts_fire_in_time() {
    let promtool = find_optional_client("promtool");
    let mut series = vec![
        json!({"series": "quorate_disk_free_bytes{job=\"full\"}", "values": "600000000x20"}),
        json!({"series": "quorate_disk_free_bytes{job=\"empty\"}", "values": "700000000x20"}),
        json!({"series": "quorate_peer_clock_drift_seconds{job=\"late\"}", "values": "1.5x20"}),
        json!({"series": "quorate_peer_clock_drift_seconds{job=\"exact\"}", "values": "0.5x20"}),
    ];
    for (name, job, value) in [
        ("certificate_expiry_seconds", "ending", 86_400),
        ("certificate_expiry_seconds", "renewed", 45 * 86_400),
        ("voters", "small", 3),
        ("voters_wanted", "small", 5),
        ("voters", "manual", 3),
        ("voters_wanted", "manual", 0),
    ] {
        let name = format!("quorate_{name}{{job={job:?}}}");
        series.push(json!({"series": name, "values": format!("{value}x20")}));
    }
    for alarm in ["CORRUPT", "NOSPACE"] {
        let name = format!("etcd_debugging_server_alarms{{job={alarm:?}, alarm_type={alarm:?}}}");
        series.push(json!({"series": name, "values": "1x20"}));
    }
    let firing = |alert: &str, job: &str, severity: &str| {
        let labels = format!("alertname=\"{alert}\", alertstate=\"firing\", job=\"{job}\"");
        json!({"labels": format!("ALERTS{{{labels}, severity=\"{severity}\"}}"), "value": 1})
    };
    let mut expected = vec![
        firing("QuorateDiskNearlyFull", "full", "warning"),
        firing("QuorateCertificateExpires", "ending", "warning"),
        firing("QuorateWrongSize", "small", "warning"),
        firing("QuorateClockOff", "late", "warning"),
        firing("QuorateCorrupt", "CORRUPT", "critical"),
    ];
    for (size, down) in (1..8).flat_map(|size| (0..=size).map(move |down| (size, down))) {
        let job = format!("etcd-{size}-{down}");
        for member in 0..size {
            let name = format!("up{{job=\"{job}\", instance=\"{member}\"}}");
            let value = u8::from(member >= down);
            series.push(json!({"series": name, "values": format!("{value}x20")}));
        }
        let majority = size / 2 + 1;
        if down > 0 && size - down <= majority {
            expected.push(firing("QuorateMajorityInDanger", &job, "critical"));
        }
    }
    let names = "Quorate(DiskNearlyFull|ClockOff|Corrupt|MajorityInDanger|Certificate.*|WrongSize)";
    let tests = json!({
        "rule_files": [packaging().join("monitoring/alerts.yaml")],
        "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": [{
            "expr": format!("ALERTS{{alertname=~\"{names}\", alertstate=\"firing\"}}"),
            "eval_time": "10m",
            "exp_samples": expected,
        }]}],
    });
    let dir = TempDir::with_prefix("packaging").unwrap();
    let path = dir.path().join("tests.yaml");
    fs::write(&path, tests.to_string()).unwrap();
    run(Command::new(promtool).args(["test", "rules"]).arg(path));
}

/// A member serves with the service's configuration.
#[test]
fn member_starts_with_the_packaged_configuration() {
    let dir = TempDir::with_prefix("packaging").unwrap();
    let client = free_addr();
    let peer = free_addr();
    let config = read("systemd/quorate.yaml")
        .replace("/var/lib/quorate", &dir.path().display().to_string())
        + &format!("listen-client-urls: http://{client}\nlisten-peer-urls: http://{peer}\n");
    let path = dir.path().join("quorate.yaml");
    fs::write(&path, config).unwrap();
    let mut command = Command::new(linked().program);
    command.arg("--config-file").arg(&path);
    let _member = Following::start(command);
    let api = Api::new(client);
    wait_for("a member", || api.put("a", b"1".to_vec()).is_ok());
}

/// Every flag in the manifest exists, and the member listens on the addresses it names.
#[test]
fn the_manifest_fits_the_program() {
    let manifest = read("kubernetes/quorate.yaml");
    let help = run(Command::new(linked().program).arg("--help"));
    let flags = manifest.lines().filter_map(|line| line.trim_start().strip_prefix("- --"));
    let flags: Vec<&str> = flags.map(|flag| flag.split('=').next().unwrap()).collect();
    assert!(flags.len() > 8, "{flags:?}");
    for flag in flags {
        assert!(help.contains(&format!("\n  --{flag} ")), "--{flag}");
    }
    let members = (0..3).map(|it| format!("quorate-{it}=http://quorate-{it}.quorate-members:2380"));
    let members = members.collect::<Vec<_>>().join(",");
    assert!(manifest.contains(&format!("--initial-cluster={members}\n")));
    assert!(manifest.contains("limits: {memory: 2Gi}"));
    assert!(manifest.contains(&format!("--memory-limit-bytes={}\n", (2_u64 << 30) / 10 * 9)));
    // The program refuses an environment variable together with the same flag.
    assert!(!read("container/Containerfile").contains("ENV ETCD_"));
}

/// The tools accept the arguments in the units and the manifest of the service registry.
#[test]
fn examples_of_the_registry_fit_the_program() {
    let manifest = read("kubernetes/discovery.yaml").replace("$(POD_IP)", "192.0.2.7");
    let words = |list: &str| {
        let lines = list.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        lines.map_while(|line| line.strip_prefix("- ")).collect::<Vec<_>>().join(" ")
    };
    let mut lines: Vec<String> = manifest.split("args:\n").skip(1).map(words).collect();
    for (tool, unit) in [("discover", ""), ("register", "@"), ("render", "@")] {
        let unit = read(&format!("systemd/quorate-{tool}{unit}.service"));
        let example = unit.lines().find_map(|line| line.strip_prefix("#   ARGUMENTS="));
        lines.push(format!("{tool} {}", example.unwrap()));
    }
    assert_eq!(lines.len(), 5);
    for line in lines {
        // This variable conflicts with the flag, which is found after all arguments are parsed.
        let script = format!("ETCDCTL_DEBUG=true exec \"$0\" {line} --debug");
        let mut command = Command::new("sh");
        let said = command.args(["-c", &script, linked().program]).output().unwrap();
        assert!(String::from_utf8_lossy(&said.stderr).contains("is shadowed"), "{line}: {said:?}");
    }
}

/// No file can be given to a dynamic user, so keys need a group that exists beforehand.
#[test]
fn units_of_the_tools_have_a_group_for_their_keys() {
    for tool in ["discover", "gateway", "register@"] {
        let unit = read(&format!("systemd/quorate-{tool}.service"));
        assert!(unit.contains("\nSupplementaryGroups=quorate-client\n"), "{tool}");
    }
    assert!(!read("systemd/quorate-render@.service").contains("User="));
    assert!(read("debian/postinst").contains("addgroup --system --quiet quorate-client\n"));
}

/// Runs a thousandth of the workload for profile-guided optimization.
#[test]
#[release_tier(covered_by = "bench::reports_match_what_quorate_did")]
fn pgo_workload_runs() {
    // These ports are below those of `free_addr`.
    let port = 10_000 + std::process::id() % 190 * 10;
    let mut load = Command::new(packaging().join("pgo/load"));
    load.args([linked().program, "1000"]).env("PORT", port.to_string());
    let printed = run(&mut load);
    let once = printed.lines().filter(|line| line.contains(" --streams 100 ")).count();
    assert_eq!(once, 2, "on one member and on three: {printed}");
    assert!(printed.contains("bench kubernetes --nodes 8 "), "{printed}");
}

/// Builds the package, and checks its contents.
#[test]
#[release_tier(covered_by = "guides::debian")]
fn debian_package_has_programs_manual_and_monitoring_files() {
    find_client("dpkg-deb");
    find_at(packaging().join("../../target/mdbook/bin/mdbook"), "no mdbook: run .ci/clients");
    let dir = TempDir::with_prefix("packaging").unwrap();
    let package = build_package(dir.path());
    let list = run(Command::new("dpkg-deb").args(["--contents", &package]));
    let mut files: Vec<&str> = list
        .lines()
        .filter(|line| !line.starts_with('d') && !line.ends_with(".md") && !line.contains("/docs/"))
        .filter(|line| !line.contains("/html/") || line.ends_with("/index.html"))
        .map(|line| line.split(" ./").nth(1).unwrap())
        .collect();
    files.sort_unstable();
    assert_eq!(
        files,
        [
            "etc/quorate/quorate.yaml",
            "usr/bin/quorate",
            "usr/bin/quorate-sim",
            "usr/lib/quorate/etcdctl -> ../../bin/quorate",
            "usr/lib/quorate/etcdutl -> ../../bin/quorate",
            "usr/lib/systemd/system-preset/90-quorate.preset",
            "usr/lib/systemd/system/quorate-discover.service",
            "usr/lib/systemd/system/quorate-gateway.service",
            "usr/lib/systemd/system/quorate-register@.service",
            "usr/lib/systemd/system/quorate-render@.service",
            "usr/lib/systemd/system/quorate.service",
            "usr/share/bash-completion/completions/quorate",
            "usr/share/doc/quorate/changelog.gz",
            "usr/share/doc/quorate/copyright",
            "usr/share/doc/quorate/html/index.html",
            "usr/share/doc/quorate/io-tokio/packaging/monitoring -> ../../../../quorate/monitoring",
            "usr/share/fish/vendor_completions.d/quorate.fish",
            "usr/share/man/man1/quorate-sim.1.gz",
            "usr/share/man/man1/quorate.1.gz",
            "usr/share/quorate/monitoring/alerts.yaml",
            "usr/share/quorate/monitoring/dashboard.json",
            "usr/share/zsh/vendor-completions/_quorate",
        ]
    );
    let control = run(Command::new("dpkg-deb").args(["--field", &package]));
    let version = format!("Version: {}\n", env!("CARGO_PKG_VERSION"));
    for field in ["Package: quorate\n", &version, "Depends: libc6"] {
        assert!(control.contains(field), "{control}");
    }
    let root = dir.path().join("root");
    run(Command::new("dpkg-deb").args(["--raw-extract", &package]).arg(&root));
    assert_eq!(run(Command::new(root.join("usr/bin/quorate-sim")).arg("stand-in")), "stand-in\n");
    check_manual(&root.join("usr/share/doc/quorate"));
    check_scripts(&root, dir.path());
}

/// Builds the package with a cargo that makes `echo` in place of the simulator. Returns its path.
fn build_package(dir: &Path) -> String {
    let script = "#!/bin/sh -e\n\
        case $* in *'--profile ci -p quorate-sim-tests --bin quorate-sim '*) ;; *) exit 1 ;; esac\n\
        install -D /bin/echo \"$CARGO_TARGET_DIR/ci/quorate-sim\"\n";
    fs::write(dir.join("cargo"), script).unwrap();
    fs::set_permissions(dir.join("cargo"), fs::Permissions::from_mode(0o755)).unwrap();
    let package = run(Command::new(packaging().join("debian/build"))
        .arg(linked().program)
        .arg(dir)
        .env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH").unwrap()))
        .env("CARGO_TARGET_DIR", dir.join("target"))
        .env_remove("QUORATE_SIM")
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none"));
    package.trim_end().to_owned()
}

/// The files that a page links to or shows.
fn links(page: &Path) -> BTreeSet<String> {
    let text: String = fs::read_to_string(page).unwrap().split("```").step_by(2).collect();
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
    targets.filter(|it| !it.is_empty() && !it.contains("://")).map(str::to_owned).collect()
}

/// Every relative link works, and only links to source files are gone.
fn check_manual(manual: &Path) {
    let pages = run(Command::new("find").args([".", "-name", "*.md"]).current_dir(manual));
    let mut pictures = 0;
    for page in pages.lines() {
        let packaged = manual.join(page);
        let kept = links(&packaged);
        for link in links(&packaging().join("../..").join(page)) {
            let exists = packaged.parent().unwrap().join(&link).exists();
            assert_eq!(kept.contains(&link), exists, "{page}: {link}");
            let is_picture = link.ends_with(".png") || link.ends_with(".svg");
            assert!(exists || !(is_picture || link.ends_with(".md")), "{page}: {link}");
            pictures += usize::from(is_picture);
        }
    }
    assert!(pages.contains("./README.md\n") && pictures > 5, "{pictures} pictures in {pages}");
}

/// Installs and removes the package below a directory where `etcd-client` has its `etcdctl`.
fn check_scripts(root: &Path, dir: &Path) {
    let stand_ins = dir.join("stand-ins");
    // The test must not add users to this machine, nor change its services.
    fs::create_dir(&stand_ins).unwrap();
    for name in ["getent", "adduser", "systemctl"] {
        symlink("/bin/true", stand_ins.join(name)).unwrap();
    }
    for database in ["var/lib/dpkg/alternatives", "etc/alternatives", "var/log"] {
        fs::create_dir_all(root.join(database)).unwrap();
    }
    let path = format!("{}:{}", stand_ins.display(), std::env::var("PATH").unwrap());
    let script = |name: &str, args: &[&str]| {
        let mut script = Command::new(root.join("DEBIAN").join(name));
        run(script.args(args).env("PATH", &path).env("DPKG_ROOT", root))
    };
    let installed = ["etcdctl", "etcdutl"].map(|name| root.join("usr/bin").join(name));
    fs::write(&installed[0], "etcd-client's").unwrap();
    assert!(!script("postinst", &["configure", ""]).contains("restart"));
    assert_eq!(fs::read(&installed[0]).unwrap(), b"etcd-client's");
    assert_eq!(fs::read_link(&installed[1]).unwrap(), Path::new("/etc/alternatives/etcdutl"));
    assert!(script("postinst", &["configure", "0.0.1"]).contains("systemctl restart quorate"));
    let version = run(Command::new(root.join("usr/lib/quorate/etcdctl")).arg("version"));
    assert!(version.starts_with("etcdctl version: "), "{version}");
    script("prerm", &["remove"]);
    assert_eq!(fs::read(&installed[0]).unwrap(), b"etcd-client's");
    assert!(!installed[1].is_symlink());
}

/// That package is outside the workspace, so no build notices when a file that it borrows moves.
#[test]
fn package_with_the_old_name_finds_its_files() {
    let folder = packaging().join("old-name");
    let manifest = fs::read_to_string(folder.join("Cargo.toml")).unwrap();
    let paths: Vec<&str> = manifest.split('"').filter(|text| text.starts_with("../")).collect();
    assert_eq!(paths.len(), 4);
    for path in paths {
        assert!(folder.join(path).exists(), "{path}");
    }
}

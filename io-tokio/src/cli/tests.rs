use std::time::Duration;

use quorate_core::config::AutoCompaction;

use super::settings::Settings;
use super::*;
use crate::address::{Address, Url};
use crate::client::connector::Secure;
use crate::logging::{LogLevel, LogOutput};
use crate::tls::{Allowed, Source};
use crate::units::{self, parse_duration};

fn outcome(words: &[&str], variables: &[(&str, &str)]) -> Result<Outcome, CliError> {
    let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    let variables: Vec<(String, String)> =
        variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    parse(&words, variables)
}

fn flags(words: &[&str]) -> Flags {
    match outcome(words, &[]) {
        Ok(Outcome::Run { flags, .. }) => *flags,
        other => panic!("{other:?}"),
    }
}

fn settings(words: &[&str]) -> Settings {
    Settings::of(&flags(words), Called::Quorate).unwrap()
}

fn refusal(words: &[&str]) -> CliError {
    Settings::of(&flags(words), Called::Quorate).unwrap_err()
}

#[test]
fn every_spelling_of_a_value_is_read() {
    for words in [
        &["-name", "x"][..],
        &["--name", "x"],
        &["--name=x"],
        &["-name=x"],
        &["--name=y", "--name", "x"],
        &["--name=x", "--"],
    ] {
        assert_eq!(flags(words).name, "x", "{words:?}");
    }
    assert_eq!(flags(&["--initial-cluster-token", "-a"]).initial_cluster_token, "-a");
    assert_eq!(flags(&["--initial-cluster=a=http://b:1"]).initial_cluster, "a=http://b:1");
    assert_eq!(flags(&["--data-dir="]).data_dir, "");
}

#[test]
fn zero_keepalive_times_use_gos_defaults() {
    let seconds = |words: &[&str]| {
        let found = settings(words);
        [found.keepalive_min_time, found.keepalive_interval, found.keepalive_timeout]
            .map(|time| time.as_secs())
    };
    assert_eq!(seconds(&[]), [5, 7_200, 20]);
    let all = ["--grpc-keepalive-min-time=9s", "--grpc-keepalive-interval=10ms"];
    assert_eq!(seconds(&[all[0], all[1], "--grpc-keepalive-timeout=3s"]), [9, 1, 3]);
    assert_eq!(seconds(&[all[1], "--grpc-keepalive-timeout=0s"]), [5, 7_200, 20]);
    let none = ["--grpc-keepalive-min-time=0s", "--grpc-keepalive-interval=0s"];
    assert_eq!(seconds(&none), [300, 7_200, 20]);
}

#[test]
fn a_boolean_takes_its_value_after_an_equals_sign_only() {
    for words in [&["--version"][..], &["-version=true"], &["--version=1"], &["--version=t"]] {
        assert_eq!(outcome(words, &[]), Ok(Outcome::Version), "{words:?}");
    }
    for words in [&["--version=false"][..], &["--version=0"], &["--version=f"]] {
        assert!(!flags(words).version, "{words:?}");
    }
    assert_eq!(outcome(&["--version", "true"], &[]).unwrap_err().code, 1);
    assert_eq!(outcome(&["--version=yes"], &[]).unwrap_err().code, 2);
}

#[test]
fn help_is_asked_for_in_four_ways() {
    for word in ["-h", "--h", "-help", "--help"] {
        assert_eq!(outcome(&[word], &[]), Ok(Outcome::Help));
    }
}

#[test]
fn unknown_arguments_end_the_program() {
    for (words, code, text) in [
        (&["--nope"][..], 2, "flag provided but not defined: -nope"),
        (&["--name"], 2, "flag needs an argument: -name"),
        (&["--=x"], 2, "bad flag syntax: --=x"),
        (&["---name=x"], 2, "bad flag syntax: ---name=x"),
        (
            &["--heartbeat-interval=abc"],
            2,
            "invalid value \"abc\" for flag -heartbeat-interval: give a whole number, zero or more",
        ),
        (&["version"], 1, "unknown command \"version\"; use --version"),
        (&["--", "x"], 1, "unknown command \"x\"; --help lists all commands and flags"),
    ] {
        let error = outcome(words, &[]).unwrap_err();
        assert_eq!((error.code, error.text.as_str()), (code, text));
    }
}

#[test]
fn the_environment_fills_what_the_command_line_left() {
    let found = outcome(
        &["--name=a"],
        &[
            ("ETCD_DATA_DIR", "d"),
            ("ETCD_NAME", ""),
            ("ETCD_VERIFY", "all"),
            ("ETCD_NONSENSE", "1"),
            ("PATH", "/bin"),
        ],
    );
    let Ok(Outcome::Run { flags, warnings }) = found else { panic!("{found:?}") };
    assert_eq!((flags.name.as_str(), flags.data_dir.as_str()), ("a", "d"));
    assert_eq!(warnings, ["unrecognized environment variable ETCD_NONSENSE"]);
}

#[test]
fn a_setting_given_twice_is_refused() {
    let error = outcome(&["--name=a"], &[("ETCD_NAME", "b")]).unwrap_err();
    assert_eq!(error.code, 1);
    assert!(error.text.starts_with("ETCD_NAME is shadowed by its command-line flag"));
    let error = outcome(&[], &[("ETCD_SNAPSHOT_COUNT", "x")]).unwrap_err();
    assert_eq!(error.code, 1);
    assert!(error.text.contains("ETCD_SNAPSHOT_COUNT"));
}

#[test]
fn help_names_every_flag_at_a_lines_start() {
    let text = help(Called::Etcd);
    for flag in table::TABLE {
        let line = format!("\n  --{} '", flag.name);
        assert_eq!(text.matches(&line).count(), 1, "{}", flag.name);
    }
    assert!(text.contains("--data-dir '${name}.etcd'"));
}

#[test]
fn the_programs_name_decides_where_data_lies() {
    for (program, dir) in [
        ("etcd", "default.etcd"),
        ("/usr/bin/etcd", "default.etcd"),
        ("./quorate", "default.quorate"),
        ("etcd-like", "default.quorate"),
    ] {
        let found = Settings::of(&flags(&[]), Called::by(program)).unwrap();
        assert_eq!(found.data_dir.to_str(), Some(dir), "{program}");
    }
}

#[test]
fn defaults_are_etcds() {
    let found = settings(&[]);
    assert_eq!(found.listen_client, [Url::http("localhost", 2379)]);
    assert_eq!(found.quota_backend_bytes, 2 << 30);
    assert_eq!(found.message_bytes_max(), 2 << 20);
    assert_eq!(found.watch_progress_interval, Duration::from_secs(600));
    let hasty = settings(&["--watch-progress-notify-interval=1ms"]);
    assert_eq!(hasty.watch_progress_interval, Duration::from_millis(100));
    assert_eq!(found.auto_compaction, AutoCompaction::Off);
    assert_eq!(found.log_outputs, [LogOutput::Stderr]);
}

#[test]
fn the_initial_cluster_follows_the_name_and_the_advertised_urls() {
    let found = settings(&["--name=m1", "--initial-advertise-peer-urls=http://127.0.0.1:12380"]);
    assert_eq!(crate::bootstrap::show(&found.initial_cluster), "m1=http://127.0.0.1:12380");
}

#[test]
fn retention_is_hours_a_duration_or_revisions() {
    for (mode, word, kept) in [
        ("periodic", "1", AutoCompaction::Periodic(Duration::from_secs(3_600))),
        ("periodic", "30m", AutoCompaction::Periodic(Duration::from_secs(1_800))),
        ("periodic", "0", AutoCompaction::Off),
        ("revision", "1000", AutoCompaction::Revisions(1_000)),
    ] {
        let mode = format!("--auto-compaction-mode={mode}");
        let word = format!("--auto-compaction-retention={word}");
        assert_eq!(settings(&[&mode, &word]).auto_compaction, kept);
    }
}

#[test]
fn invalid_settings_are_refused_with_a_reason() {
    for (words, text) in [
        (
            &["--listen-client-urls=http://127.0.0.1:1"][..],
            "--listen-client-urls needs --advertise-client-urls",
        ),
        (
            &["--election-timeout=400"],
            "--election-timeout is 400 ms; set at least 5 times --heartbeat-interval, which is 100 \
             ms",
        ),
        (&["--election-timeout=50001"], "--election-timeout is 50001 ms; set at most 50000 ms"),
        (&["--heartbeat-interval=0"], "--heartbeat-interval is 0"),
        (
            &["--listen-peer-urls=http://example.com:1"],
            "http://example.com:1 has a host name; set an IP address",
        ),
        (&["--listen-peer-urls=http://localhost"], "URL has no port"),
        (&["--listen-peer-urls=http://localhost:1/x"], "URL must not contain a path"),
        (&["--listen-peer-urls=ftp://localhost:1"], "URL scheme must be http"),
        (&["--initial-cluster-state=old"], "valid values are: new, existing"),
        (&["--initial-cluster=a"], "invalid --initial-cluster: \"a\" is not name=URL"),
        (&["--auto-compaction-mode=revision", "--auto-compaction-retention=1h"], "revisions"),
        (&["--log-level=loud"], "unknown --log-level \"loud\""),
        (
            &["--log-outputs=default,stdout"],
            "--log-outputs cannot combine default with other outputs",
        ),
        (&["--logger=capnslog"], "valid values are: zap"),
    ] {
        let error = refusal(words);
        assert_eq!(error.code, 1);
        assert!(error.text.contains(text), "{}", error.text);
    }
}

#[test]
fn levels_and_schemes_may_be_in_any_case() {
    for (word, level) in [
        ("INFO", LogLevel::Info),
        ("Warning", LogLevel::Warn),
        ("dpanic", LogLevel::Fatal),
        ("", LogLevel::Info),
    ] {
        assert_eq!(settings(&[&format!("--log-level={word}")]).log_level, level, "{word}");
    }
    let urls = "--listen-peer-urls=HTTP://127.0.0.1:1,http://127.0.0.1:1";
    assert_eq!(settings(&[urls]).listen_peer, [Url::http("127.0.0.1", 1)]);
    let default = settings(&["--listen-peer-urls="]).listen_peer;
    assert_eq!(default, [Url::http("localhost", 2380)]);
}

#[test]
fn a_file_needs_no_advertised_urls_and_an_empty_cluster_is_none() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("etcd.yml");
    std::fs::write(&path, "listen-client-urls: http://127.0.0.1:1\n").unwrap();
    let found = settings(&[&format!("--config-file={}", path.display())]);
    assert_eq!(found.advertise_client, [Url::http("localhost", 2379)]);
    let found = settings(&["--initial-cluster=", "--discovery-srv=example.org"]);
    assert!(found.srv_names.is_some());
}

#[test]
fn retention_of_the_backup_may_be_in_days() {
    let retention = |word: String| match parse(&[word], []) {
        Ok(Outcome::Run { flags, .. }) => Some(flags.backup_retention.as_secs() / 3_600),
        _ => None,
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    for (word, hours) in [("7d", Some(168)), ("1.5d1h", Some(37)), ("48h", Some(48)), ("d", None)] {
        assert_eq!(retention(format!("--backup-retention={word}")), hours);
        std::fs::write(&file, format!("backup-retention: {word}\n")).unwrap();
        assert_eq!(retention(format!("--config-file={}", file.path().display())), hours);
    }
    assert_eq!(retention("--corrupt-check-time=7d".into()), None);
}

#[test]
fn durations_are_read_as_go_writes_them() {
    for (word, nanos) in [
        ("0", Some(0)),
        ("100ms", Some(100_000_000)),
        ("1h30m", Some(5_400_000_000_000)),
        ("1.5s", Some(1_500_000_000)),
        (".5s", Some(500_000_000)),
        ("2m0.25s", Some(120_250_000_000)),
        ("3\u{b5}s", Some(3_000)),
        ("", None),
        ("5", None),
        ("-1s", None),
        ("1x", None),
        (".s", None),
        ("1.2.3s", None),
        ("99999999h", None),
    ] {
        assert_eq!(parse_duration(word), nanos.map(Duration::from_nanos), "{word}");
    }
    for (nanos, word) in [
        (0, "0s"),
        (1_200_000, "1.2ms"),
        (250_000_000, "250ms"),
        (1_500_000_000, "1.5s"),
        (90_000_000_000, "1m30s"),
        (7_200_000_000_000, "2h0m0s"),
    ] {
        assert_eq!(units::show_duration(Duration::from_nanos(nanos)), word);
    }
}

#[test]
fn addresses_keep_their_brackets() {
    let url = Url::parse("http://[::1]:2379").unwrap();
    assert_eq!(url, Url::http("::1", 2379));
    assert_eq!(url.to_string(), "http://[::1]:2379");
    assert!(url.is_bindable());
    assert!(Url::parse("http://::1:2379").is_err());
    assert!(Url::parse("http://[::1:2379").is_err());
}

#[test]
fn a_discovery_service_stands_in_for_the_initial_cluster() {
    let token = "--discovery-token=t";
    let found = settings(&[token, "--discovery-endpoints=a:1,http://b:2"]);
    assert_eq!(found.token, "t");
    let service = found.discovery.unwrap();
    assert_eq!(service.endpoints, ["a:1", "http://b:2"]);
    assert_eq!((service.secure, service.user), (Secure::default(), None));
    let named = |user: &str, password: &str| {
        let user = format!("--discovery-user={user}");
        let password = format!("--discovery-password={password}");
        let words = [token, "--discovery-endpoints=a:1", &user, &password];
        settings(&words).discovery.unwrap().user
    };
    let who = |name: &str, password: &str| Some((name.to_owned(), password.to_owned()));
    assert_eq!(named("a:b:c", ""), who("a", "b:c"));
    assert_eq!(named("a", "b"), who("a", "b"));
    assert_eq!(named("a:b", "c"), who("a:b", "c"));
    let endpoints = "--discovery-endpoints=a:1";
    for (words, why) in [
        (&[token][..], "--discovery-token and --discovery-endpoints need each other"),
        (&[endpoints], "--discovery-token and --discovery-endpoints need each other"),
        (&[token, "--discovery-endpoints=a:1,"], "has an empty endpoint"),
        (&[token, endpoints, "--discovery-user=a"], "--discovery-user a has no password"),
        (
            &[token, endpoints, "--discovery-srv=example.org"],
            "the initial members are given more than once",
        ),
        (
            &[token, endpoints, "--initial-cluster=default=http://a:1"],
            "the initial members are given more than once",
        ),
        (
            &[token, endpoints, "--initial-cluster-state=existing"],
            "cannot be used to join an existing cluster",
        ),
    ] {
        let refusal = refusal(words);
        assert!(refusal.code == 1 && refusal.text.contains(why), "{}", refusal.text);
    }
}

#[test]
fn names_in_dns_stand_in_for_the_initial_cluster() {
    assert_eq!(settings(&["--discovery-srv-name=blue"]).srv_names, None);
    let found = settings(&["--discovery-srv=example.org", "--discovery-srv-name=blue"]);
    let names = SrvNames { domain: "example.org".to_owned(), service_name: "blue".to_owned() };
    assert_eq!(found.srv_names, Some(names));
    assert_eq!(found.token, "etcd-cluster");
    let refusal = refusal(&["--discovery-srv=a", "--initial-cluster=default=http://a:1"]);
    assert!(refusal.text.starts_with("the initial members are given more than once"));
}

#[test]
fn flags_without_effect_warn_or_are_refused_with_advice() {
    let warnings = |words: &[&str], variables: &[(&str, &str)]| match outcome(words, variables) {
        Ok(Outcome::Run { warnings, .. }) => Ok(warnings),
        Err(error) => Err((error.code, error.text)),
        other => panic!("{other:?}"),
    };
    let said = warnings(&["--max-wals=3", "--pre-vote"], &[("ETCD_MAX_SNAPSHOTS", "1")]).unwrap();
    assert_eq!(said.len(), 3);
    assert!(said[0].starts_with("--max-snapshots has no effect: old snapshots"), "{said:?}");
    let always = warnings(&["--discovery-fallback=exit"], &[]).unwrap();
    assert_eq!(always, ["--discovery-fallback has its default value: ignored"]);
    let (code, text) = warnings(&["--discovery-fallback=proxy"], &[]).unwrap_err();
    let is_told = text.starts_with("--discovery-fallback \"proxy\" is not supported: a member");
    assert_eq!((code, is_told), (1, true));
    assert_eq!(warnings(&["--max-wals=x"], &[]).unwrap_err().0, 2);
    let shadowed = warnings(&["--max-wals=3"], &[("ETCD_MAX_WALS", "1")]).unwrap_err();
    assert!(shadowed.1.contains("shadowed"), "{shadowed:?}");
}

#[test]
fn console_discover_url_needs_the_console_and_plain_http() {
    let read = |console, url| {
        let words =
            [console, "--listen-metrics-urls=http://localhost:1", "--console-discover-url", url];
        let settings = Settings::of(&flags(&words), Called::Quorate);
        settings.map(|it| it.console_discover_url).map_err(|error| error.text)
    };
    assert_eq!(read("--console", ""), Ok(None));
    assert_eq!(read("--console", "http://a:1/"), Ok(Some(Url::http("a", 1))));
    assert!(read("--console=false", "http://a:1").unwrap_err().contains("needs --console"));
    for url in ["a:1", "https://a:1", "http://a:1/services"] {
        assert!(read("--console", url).unwrap_err().contains("write http://HOST:PORT"), "{url}");
    }
}

#[test]
fn invalid_settings_are_refused_with_advice() {
    let rotated = "--enable-log-rotation";
    for (words, why) in [
        (&["--console"][..], "--console needs --listen-metrics-urls"),
        (&["--memory-limit-bytes=1000"], "--memory-limit-bytes is 1000; set 536870912 or more"),
        (&["--record-max-bytes=1"], "--record-max-bytes is 1; set 268435456 or more"),
        (&["--cors=a.example"], "invalid --cors: \"a.example\" is not an origin"),
        (&[rotated], "needs exactly one file path in --log-outputs"),
        (&[rotated, "--log-outputs=a,b"], "needs exactly one file path in --log-outputs"),
        (
            &[rotated, "--log-outputs=a", "--log-rotation-config-json={"],
            "improperly formatted log rotation config",
        ),
        (
            &["--enable-distributed-tracing", "--distributed-tracing-sampling-rate=1000001"],
            "--distributed-tracing-sampling-rate must be from 0 to 1000000",
        ),
    ] {
        let refusal = refusal(words);
        assert!(refusal.code == 1 && refusal.text.contains(why), "{}", refusal.text);
    }
    let found =
        settings(&["--cors=http://a,https://b:1", "--host-whitelist=x, y", "--log-level=debug"]);
    assert_eq!(found.access.origins.to_string(), "http://a,https://b:1");
    assert_eq!(found.access.hosts.to_string(), "x,y");
    assert!(found.has_profiles && !settings(&[]).has_profiles);
    assert!(settings(&["--distributed-tracing-sampling-rate=-1"]).collector.is_none());
    let rotation = settings(&[rotated, "--log-outputs=stderr,a"]).log_rotation;
    assert_eq!(rotation.map(|rotation| rotation.megabytes_max), Some(100));
}

#[test]
fn only_a_directory_turns_recording_on() {
    assert_eq!(settings(&["--record-max-bytes=268435456"]).recording, None);
    let recording = |words| settings(words).recording.map(|it| (it.folder, it.bytes_max));
    assert_eq!(recording(&["--record=r"]), Some(("r".into(), 2 << 30)));
    let small = recording(&["--record=r", "--record-max-bytes=268435456"]);
    assert_eq!(small, Some(("r".into(), 256 << 20)));
}

#[test]
fn config_file_overrides_flags_and_environment() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("etcd.yml");
    std::fs::write(&path, "name: filed\nmax-wals: 3\nno-such: 1\n").unwrap();
    let path = path.to_str().unwrap();
    let flag = format!("--config-file={path}");
    for (words, variables, replaced) in [
        (&["--name=x", flag.as_str()][..], &[("ETCD_NAME", "y")][..], None),
        (&["--name=x"], &[("ETCD_CONFIG_FILE", path)], None),
        (&["--backup-url=file:///b", &flag], &[], Some("--backup-url")),
        (
            &["--data-dir=d", &flag],
            &[("ETCD_MAX_SNAPSHOTS", "2")],
            Some("--data-dir, ETCD_MAX_SNAPSHOTS"),
        ),
        (&[&flag], &[("ETCD_DATA_DIR", ""), ("ETCD_VERSION", "3"), ("HOME", "/")], None),
    ] {
        let Ok(Outcome::Run { flags, warnings }) = outcome(words, variables) else { panic!() };
        assert_eq!(flags.name, "filed");
        assert_eq!(warnings.len(), 2 + usize::from(replaced.is_some()), "{warnings:?}");
        let named = warnings.iter().find_map(|warning| {
            warning.split_once("so these have no effect: ")?.1.split(';').next()
        });
        assert_eq!(named, replaced);
    }
    std::fs::write(path, "snapshot-count: many\n").unwrap();
    let error = outcome(&[&flag], &[]).unwrap_err();
    assert_eq!(error.code, 1);
    assert!(error.text.contains("invalid value \"many\" for snapshot-count"), "{error:?}");
    let error = outcome(&["--config-file=/no/such"], &[]).unwrap_err();
    assert!(error.text.contains("cannot read --config-file /no/such"), "{error:?}");
}

#[test]
fn url_scheme_selects_tls() {
    for (text, is_secure, place) in [
        ("https://[::1]:1", true, Address::Port { host: "::1".to_owned(), port: 1 }),
        ("http://localhost:0", false, Address::Port { host: "localhost".to_owned(), port: 0 }),
        ("unix:///run/q.sock", false, Address::File("/run/q.sock".to_owned())),
        ("unixs://localhost:20001", true, Address::File("localhost:20001".to_owned())),
    ] {
        let url = Url::parse(text).unwrap();
        assert_eq!(url, Url { is_secure, place });
        assert_eq!(url.to_string(), text);
        assert!(url.is_bindable());
    }
    assert!(Url::parse("unix://").unwrap_err().to_string().starts_with("URL has no socket path"));
    assert!(Url::parse("localhost:1").unwrap_err().to_string().starts_with("URL scheme must be"));
}

const PAIR: [&str; 2] = ["--cert-file=c", "--key-file=k"];
const PEER_PAIR: [&str; 2] = ["--peer-cert-file=c", "--peer-key-file=k"];

#[test]
fn client_and_peer_tls_have_separate_flags() {
    let words = [
        &PAIR[..],
        &PEER_PAIR,
        &["--client-cert-auth", "--trusted-ca-file=a", "--client-crl-file=r"],
        &["--client-cert-allowed-hostname=x,y", "--peer-cert-allowed-cn= m1 ,m2"],
        &["--peer-trusted-ca-file=b", "--peer-client-cert-file=d", "--peer-client-key-file=e"],
        &["--tls-min-version=TLS1.2", "--tls-max-version=TLS1.3"],
    ]
    .concat();
    let found = settings(&words);
    let client = found.client_security;
    let peer = found.peer_security;
    assert_eq!(client.crl, Some(Source::new("client-crl-file", "r")));
    assert!(client.asks_clients && client.must_clients_prove() && !client.checks_addresses);
    let names = |names: [&str; 2]| names.map(str::to_owned).to_vec();
    assert_eq!(client.allowed, Allowed::Hostnames(names(["x", "y"])));
    assert!(!peer.asks_clients && peer.must_clients_prove() && peer.checks_addresses);
    assert_eq!(peer.allowed, Allowed::CommonNames(names(["m1", "m2"])));
    let named = settings(&["--client-cert-allowed-cn=x,y"]).client_security.allowed;
    assert_eq!(named, Allowed::CommonNames(names(["x", "y"])));
    let shown = peer.client_pair.unwrap();
    assert_eq!(shown.cert.to_string(), "--peer-client-cert-file d");
    assert_eq!(found.security_remarks.len(), 3, "plain URLs: {:?}", found.security_remarks);
}

#[test]
fn exposed_peer_port_causes_one_warning() {
    let remarks_for = |scheme: &str, hosts: [&str; 2], more: &[&str]| {
        let urls = hosts.map(|host| format!("{scheme}://{host}:2380"));
        let listen = format!("--listen-peer-urls={},{}", urls[0], urls[1]);
        let advertise = format!("--initial-advertise-peer-urls={}", urls[1]);
        let cluster = format!("--initial-cluster=default={}", urls[1]);
        let words = [&[listen.as_str(), &advertise, &cluster][..], more].concat();
        let mut remarks = settings(&words).security_remarks;
        remarks.retain(|remark| remark.contains("open to the network"));
        remarks
    };
    let open = remarks_for("http", ["0.0.0.0", "10.0.0.1"], &[]);
    assert_eq!(open.len(), 1, "{open:?}");
    assert!(open[0].contains("http://0.0.0.0:2380") && open[0].contains("--peer-client-cert-auth"));
    assert_eq!(remarks_for("http", ["127.0.0.1", "localhost"], &[]), [""; 0]);
    // TLS without client certificates does not restrict access.
    assert_eq!(remarks_for("https", ["127.0.0.1", "10.0.0.1"], &PEER_PAIR).len(), 1);
    let asks = ["--peer-client-cert-auth", "--peer-trusted-ca-file=a"];
    let proving = [&PEER_PAIR[..], &asks].concat();
    assert_eq!(remarks_for("https", ["0.0.0.0", "10.0.0.1"], &proving), [""; 0]);
}

#[test]
fn self_signed_certificate_names_the_listen_hosts() {
    let words = [
        "--auto-tls",
        "--data-dir=d",
        "--listen-client-urls=https://[::1]:1,https://10.0.0.1:1,https://10.0.0.1:2",
        "--advertise-client-urls=https://10.0.0.1:1",
    ];
    let made = settings(&words).client_security.self_made.unwrap();
    assert_eq!(made.hosts, ["10.0.0.1", "::1"]);
    assert_eq!((made.dir.to_str().unwrap(), made.validity_years), ("d/fixtures/client", 1));
    let given = settings(&[&words[..], &PAIR].concat());
    assert_eq!(given.client_security.self_made, None);
    let [ignored, open] = &given.security_remarks[..] else { panic!("{given:?}") };
    assert_eq!(ignored, "--auto-tls is ignored: --cert-file is set");
    assert!(open.starts_with("the client port https://10.0.0.1:1 is open to everybody"), "{open}");
}

#[test]
fn unsupported_cipher_suites_are_dropped_with_a_warning() {
    let known = "TLS_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    let found = settings(&[&format!("--cipher-suites={known}")]);
    assert_eq!(found.client_security.protocol.suites.unwrap().len(), 1);
    let remark = &found.security_remarks[0];
    assert!(remark.ends_with("ignored: TLS_RSA_WITH_AES_128_GCM_SHA256"), "{remark}");
}

#[test]
fn invalid_tls_settings_are_refused_with_a_reason() {
    let advertised = "--advertise-client-urls=https://127.0.0.1:1";
    let old = "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA";
    for (words, text) in [
        (
            &["--listen-client-urls=https://127.0.0.1:1", advertised][..],
            "https://127.0.0.1:1 in --listen-client-urls uses TLS, which needs a certificate",
        ),
        (
            &["--listen-peer-urls=unixs://p"],
            "set --peer-cert-file and --peer-key-file, or --peer-auto",
        ),
        (
            &["--listen-metrics-urls=https://127.0.0.1:1"],
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ),
        (&["--cert-file=c"], "need each other; set --key-file too"),
        (&["--peer-client-key-file=c"], "need each other; set --peer-client-cert-file too"),
        (&["--auto-tls", "--client-cert-auth"], "--auto-tls cannot be combined with"),
        (&["--peer-auto-tls", "--peer-trusted-ca-file=a"], "--peer-auto-tls cannot be combined"),
        (&["--auto-tls", "--self-signed-cert-validity=0"], "--self-signed-cert-validity is 0"),
        (
            &["--peer-cert-allowed-cn=a", "--peer-cert-allowed-hostname=b"],
            "exclude each other; set one of them",
        ),
        (&["--tls-min-version=TLS1.1"], "unknown TLS version \"TLS1.1\" in --tls-min-version"),
        (&["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"], "is above --tls-max-version"),
        (&["--tls-min-version=TLS1.3", old], "only TLS1.3 is enabled"),
        (&["--cipher-suites=TLS_NULL"], "unknown cipher suite \"TLS_NULL\""),
        (&["--tls-max-version=TLS1.2", old], "no suite in --cipher-suites TLS_RSA_WITH_AES_128"),
    ] {
        let error = refusal(words);
        assert_eq!(error.code, 1);
        assert!(error.text.contains(text), "{}", error.text);
    }
}

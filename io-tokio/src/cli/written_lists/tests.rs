//! Lists in flags, variables and the file.

use crate::cli::settings::Settings;
use crate::cli::{Called, Outcome, parse};

const OWN_URL: &str = "http://127.0.0.1:2380";

/// Reads settings that are separated by `|`: flags, variables and lines of the file. Returns
/// the number of machines in `--join`, and the warnings.
fn read(settings: &str) -> Result<(usize, Vec<String>), String> {
    let settings = settings.replace("$A", OWN_URL).replace("$B", "http://127.0.0.2:2380");
    let mut words = vec![format!("--initial-advertise-peer-urls={OWN_URL}")];
    let mut variables = Vec::new();
    let mut text = String::new();
    for setting in settings.split('|') {
        if setting.starts_with("ETCD_") {
            let (name, value) = setting.split_once('=').unwrap();
            variables.push((name.to_owned(), value.to_owned()));
        } else if setting.starts_with("--") {
            words.extend(setting.split(' ').map(String::from));
        } else {
            text = format!("initial-advertise-peer-urls: {OWN_URL}\n{setting}\n");
        }
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    if !text.is_empty() {
        std::fs::write(&file, text).unwrap();
        words.push(format!("--config-file={}", file.path().display()));
    }
    let outcome = parse(&words, variables).map_err(|error| error.text)?;
    let Outcome::Run { flags, warnings } = outcome else { panic!("{outcome:?}") };
    Settings::of(&flags, Called::Quorate).map_err(|error| error.text)?;
    Ok((super::list(&flags.join).len(), warnings))
}

#[test]
fn list_that_is_empty_or_loses_entries_is_refused() {
    for (settings, expected) in [
        ("--join=", "--join is empty"),
        ("--join=,", "--join is empty"),
        ("--join= --join=$A", "--join is empty"),
        ("--join=$A,", "--join has an empty entry"),
        ("--join=$A,,$B", "--join has an empty entry"),
        ("--join=$B --join=$A", "--join is repeated"),
        ("--join $A $B", "unknown command"),
        ("--name --join=$A,$B", "--join is read as the value"),
        ("--peer-auto-tls --join --console", "invalid --join"),
        ("--join=$A,$B|name: a", "--join is ignored"),
        ("--join=$B|join: $A", "--join is ignored"),
        ("ETCD_JOIN=", "ETCD_JOIN is empty"),
        ("ETCD_JOIN= ", "ETCD_JOIN is empty"),
        ("ETCD_JOIN=,$A", "ETCD_JOIN has an empty entry"),
        ("ETCD_JOIN=$A $B", "invalid --join"),
        ("ETCD_JOIN=$B|--join=$A", "ETCD_JOIN is shadowed"),
        ("ETCD_JOIN=$A,$B|name: a", "ETCD_JOIN is ignored"),
        ("join:", "file is empty"),
        ("join: []", "file is empty"),
        ("join: ''", "file is empty"),
        ("JOIN: [~]", "file is empty"),
        ("<<: {join: []}", "file is empty"),
        ("join: $A\njoin:", "file is empty"),
        ("join:\n- $A\n-", "file has an empty entry"),
        ("join:\n  $A\n  $B", "invalid --join"),
        ("join: $B\njoin: $A", "file loses entries"),
        ("Join: $B\njoin: $A", "file loses entries"),
        ("join: $B\n<<: {join: '$A'}", "file loses entries"),
        ("name: a\n---\njoin: $A,$B", "file loses entries"),
        ("peer-transport-security:\n  join: $A,$B", "file loses entries"),
        ("--initial-cluster=", "no member is given"),
        ("ETCD_INITIAL_CLUSTER=default=$A b=$B", "invalid --initial-cluster"),
        ("--discovery-token=t --discovery-endpoints=$A,", "has an empty endpoint"),
        ("discovery-config: {token: t, client: {endpoints: []}}", "need each other"),
    ] {
        let error = read(settings).expect_err(settings);
        assert!(error.contains(expected), "{settings}: {error}");
    }
}

#[test]
fn audit_settings_that_are_empty_or_lost_are_refused() {
    for (settings, expected) in [
        ("--audit-log=a --audit-read-prefix=", "--audit-read-prefix is empty"),
        ("--audit-log=a --audit-read-prefix= --audit-read-prefix=/a/", "prefix is empty"),
        ("--audit-log=a --audit-write-prefix=/a/,", "has an empty entry"),
        ("--audit-log=a|ETCD_AUDIT_READ_PREFIX=", "ETCD_AUDIT_READ_PREFIX is empty"),
        ("--audit-log=a --name --audit-read-prefix=/a/", "is read as the value"),
        ("--name --audit-log=a", "--audit-log is read as the value"),
        ("--audit-log=a|name: a", "--audit-log is ignored"),
        ("ETCD_AUDIT_LOG=a|name: a", "ETCD_AUDIT_LOG is ignored"),
        ("--audit-read-prefix=/a/|audit-log: a", "--audit-read-prefix is ignored"),
        ("audit-log: a\naudit-read-prefix:", "file is empty"),
        ("audit-log: a\naudit-read-prefix: /a/\naudit-read-prefix: /b/", "file loses entries"),
        ("name: a\n---\naudit-log: a", "file loses entries"),
        ("peer-transport-security:\n  audit-log: a", "file loses entries"),
    ] {
        let error = read(settings).expect_err(settings);
        assert!(error.contains(expected), "{settings}: {error}");
    }
}

#[test]
fn whole_or_unused_audit_settings_are_read_without_a_warning() {
    for settings in [
        "--audit-log=a --audit-log=b --audit-read-prefix=/a/ --audit-read-prefix=/b/",
        "--audit-read-prefix=|ETCD_AUDIT_WRITE_PREFIX=",
        "--audit-log=a --audit-read-prefix=/a/|ETCD_AUDIT_READ_PREFIX=",
        "--audit-log=a|audit-log: a\naudit-read-prefix:\n- /a/\n- /b/",
    ] {
        assert_eq!(read(settings), Ok((0, Vec::new())), "{settings}");
    }
}

#[test]
fn empty_audit_log_is_warned_of() {
    for settings in ["--audit-log= --audit-read-prefix=", "ETCD_AUDIT_LOG=", "audit-log:"] {
        let warning = "--audit-log is empty, so this member audits nothing".to_owned();
        assert_eq!(read(settings), Ok((0, vec![warning])), "{settings}");
    }
}

#[test]
fn whole_list_is_read_without_a_warning() {
    for settings in [
        "--join=$A,$B",
        "--join=$A --join=$A,$B",
        "--join=$A,$B|ETCD_JOIN=|ETCD_INITIAL_CLUSTER=",
        "--join=$A,$B|join: $B,$A",
        "ETCD_JOIN=$A, $B",
        "join:\n- $A\n- $B\ninitial-cluster:",
        "<<: {join: other}\njoin: $A,$B",
        "join: $A,$B\n...\n[",
    ] {
        assert_eq!(read(settings), Ok((2, Vec::new())), "{settings}");
    }
}

#[test]
fn losses_that_etcd_accepts_are_warnings() {
    for (settings, expected) in [
        ("--initial-cluster=b=$B --initial-cluster=default=$A", "cluster is repeated"),
        ("--initial-cluster=default=$A,", "--initial-cluster has an empty entry"),
        ("--initial-cluster=default=$A,b=$B|name: a", "--initial-cluster is ignored"),
        ("ETCD_INITIAL_CLUSTER=", "ETCD_INITIAL_CLUSTER is empty"),
        ("initial-cluster:", "file is empty"),
        ("initial-cluster: b=$B\ninitial-cluster: default=$A", "file loses entries"),
        ("--discovery-srv=", "--discovery-srv is empty"),
        ("--discovery-token=t --discovery-endpoints=$A --discovery-endpoints=$B", "repeated"),
    ] {
        let (_, warnings) = read(settings).expect(settings);
        assert_eq!(warnings.len(), 1, "{settings}: {warnings:?}");
        assert!(warnings[0].contains(expected), "{settings}: {warnings:?}");
    }
}

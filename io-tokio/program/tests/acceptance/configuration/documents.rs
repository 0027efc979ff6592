//! Whole configuration files, and whether etcd and Quorate take them.

use super::BASE;

const BOTH: [bool; 2] = [true, true];
const NEITHER: [bool; 2] = [false, false];
const QUORATE: [bool; 2] = [false, true];
const ETCD: [bool; 2] = [true, false];

/// Lines that follow a complete configuration.
const LINES: &[(&str, [bool; 2])] = &[
    ("Snapshot-Count: 77", BOTH),
    ("snapshot-count: 78\nSNAPSHOT-COUNT: 77", BOTH),
    ("snapshot-count: 77\nsnapshot-count: 78", BOTH),
    ("Host-Whitelist: a\nSocket-Options: {Reuse-Port: true}", BOTH),
    ("---\nsnapshot-count: 77", BOTH),
    ("---\n[: x\n  - }", BOTH),
    ("...", BOTH),
    ("snapshot-count:\t77\t# comment", BOTH),
    ("snapshot-count: 77\n<<: {snapshot-count: 78}", BOTH),
    ("<<: [{snapshot-count: 78}, {snapshot-count: 77}]", BOTH),
    ("x: &x\n  snapshot-count: 78\n<<: *x\nno-such: {a: [1, {b: c}]}", BOTH),
    ("initial-cluster-token: \"a\\tb\\u00e4\"", BOTH),
    ("initial-cluster-token: >-\n  a\n  b", BOTH),
    ("initial-cluster-token: a\n  b", BOTH),
    ("cipher-suites: [\n  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\n]", BOTH),
    ("peer-transport-security: {}", BOTH),
    ("client-transport-security: {allowed-cn: [a]}", BOTH),
    ("client-transport-security: {allowed-cn: a}", QUORATE),
    ("socket-options:\n\treuse-port: true", NEITHER),
    ("initial-cluster-token: a: b", NEITHER),
    ("x: *x", NEITHER),
    ("x: &x [*x]", NEITHER),
    ("? [a]\n: 5", NEITHER),
    ("~: 5", NEITHER),
    ("<<: 5", NEITHER),
    ("x: [", NEITHER),
    ("client-transport-security: []", NEITHER),
    ("peer-transport-security: x", NEITHER),
    ("peer-transport-security:", QUORATE),
    ("CORS: '*'", QUORATE),
    ("ListenPeerUrls: x", QUORATE),
    ("client-cert-auth: x", ETCD),
    ("initial-cluster-token: !!binary YQ==", ETCD),
    ("snapshot-count: 77\u{85}max-wals: 7", ETCD),
];

/// The keys of etcd's `etcd.conf.yml.sample`, without those that follow here.
const SAMPLE: &str = "\
# This is the configuration file for the etcd server.
wal-dir:
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
max-snapshots: 5
max-wals: 5
cors:
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-pprof: true
proxy: 'off'
proxy-failure-wait: 5000
client-transport-security:
  cert-file:
  client-cert-auth: false
  auto-tls: false
peer-transport-security:
  trusted-ca-file:
  auto-tls: false
self-signed-cert-validity: 1
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: \"1\"
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
";

/// All files.
pub(super) fn all() -> Vec<(Vec<u8>, [bool; 2])> {
    let lines = |(name, value): &(&str, &str)| format!("{name}: {value}\n");
    let base: String = BASE.iter().map(lines).collect();
    let unadvertised = BASE.iter().filter(|(name, _)| *name != "advertise-client-urls");
    let marked = format!("\u{feff}{base}");
    let json = BASE.iter().copied().collect::<std::collections::BTreeMap<_, _>>();
    let mut all = vec![
        (format!("{base}{SAMPLE}").into_bytes(), BOTH),
        (unadvertised.map(lines).collect::<String>().into_bytes(), BOTH),
        (base.replace('\n', "\r\n").into_bytes(), BOTH),
        (format!("%YAML 1.1\n--- # comment\n{base}").into_bytes(), BOTH),
        (format!("%YAML 1.2\n---\n{base}").into_bytes(), QUORATE),
        (serde_json::to_vec(&json).unwrap(), BOTH),
        (marked.clone().into_bytes(), BOTH),
        (marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), BOTH),
        (marked.encode_utf16().flat_map(u16::to_be_bytes).collect(), BOTH),
        (base.encode_utf16().flat_map(u16::to_le_bytes).collect(), NEITHER),
        ([base.as_bytes(), b"# \xe4\n"].concat(), NEITHER),
        (b"[name, m0]".to_vec(), NEITHER),
        (b"name".to_vec(), NEITHER),
    ];
    let added =
        |(text, is_taken): &(&str, [bool; 2])| (format!("{base}{text}\n").into_bytes(), *is_taken);
    all.extend(LINES.iter().map(added));
    all
}

//! Flags with values that both servers take, neither, or only one of them.

/// Flags that take the same values.
#[derive(Clone, Copy)]
pub(super) struct Row {
    /// Their names, separated by spaces.
    pub(super) flags: &'static str,
    /// Values that both servers take and understand alike.
    pub(super) both: &'static [&'static str],
    /// Values that both refuse.
    pub(super) neither: &'static [&'static str],
    /// Values that only Quorate takes; see `docs/differences.md`.
    pub(super) quorate: &'static [&'static str],
    /// Values that only etcd takes; see `docs/differences.md`.
    pub(super) etcd: &'static [&'static str],
}

const fn row(flags: &'static str, both: &'static [&'static str]) -> Row {
    Row { flags, both, neither: &[], quorate: &[], etcd: &[] }
}

impl Row {
    const fn neither(self, neither: &'static [&'static str]) -> Self {
        Self { neither, ..self }
    }

    const fn quorate(self, quorate: &'static [&'static str]) -> Self {
        Self { quorate, ..self }
    }

    const fn etcd(self, etcd: &'static [&'static str]) -> Self {
        Self { etcd, ..self }
    }
}

/// Flags that etcd does not have, that end the program, or that ask other servers.
pub(super) const NOT_COMPARED: &[&str] = &[
    "audit-log",
    "audit-read-prefix",
    "audit-write-prefix",
    "backup-key-file",
    "backup-retention",
    "backup-url",
    "batch-appends",
    "certificate-hosts",
    "certificate-lifetime",
    "client-cert-allowed-cn",
    "config-file",
    "console",
    "console-discover-url",
    "data-dir",
    "discovery-srv",
    "fast-failover",
    "send-clients-away",
    "help",
    "initial-voters",
    "join",
    "leader-priority",
    "learner-serves-watches",
    "memory-limit-bytes",
    "record",
    "record-hash-values",
    "record-max-bytes",
    "replace-after",
    "restore-at",
    "restore-from",
    "restore-timeline",
    "secret-file",
    "version",
];

const UNSIGNED: &str = "snapshot-count election-timeout max-snapshots max-wals max-txn-ops \
    max-request-bytes max-concurrent-streams self-signed-cert-validity bcrypt-cost auth-token-ttl \
    bootstrap-defrag-threshold-megabytes snapshot-catchup-entries";
const SIGNED: &str = "quota-backend-bytes backend-batch-limit compaction-batch-limit max-learners \
    distributed-tracing-sampling-rate";
const DURATIONS: &str = "backend-batch-interval grpc-keepalive-min-time grpc-keepalive-interval \
    grpc-keepalive-timeout discovery-dial-timeout discovery-request-timeout \
    discovery-keepalive-time discovery-keepalive-timeout warning-unary-request-duration \
    corrupt-check-time watch-progress-notify-interval warning-apply-duration \
    compaction-sleep-interval downgrade-check-time";
const SWITCHES: &str = "initial-election-tick-advance memory-mlock socket-reuse-port \
    socket-reuse-address enable-grpc-gateway discovery-insecure-transport \
    discovery-insecure-skip-tls-verify strict-reconfig-check pre-vote client-cert-auth auto-tls \
    peer-client-cert-auth peer-auto-tls enable-pprof enable-log-rotation \
    enable-distributed-tracing peer-skip-client-san-verification force-new-cluster unsafe-no-fsync";
const TEXTS: &str = "name initial-cluster-token backend-bbolt-freelist-type discovery-srv-name \
    distributed-tracing-address distributed-tracing-service-name distributed-tracing-instance-id \
    discovery-cert discovery-key discovery-cacert discovery-user discovery-password";
const FILES: &str = "cert-file key-file client-cert-file client-key-file trusted-ca-file \
    peer-cert-file peer-key-file peer-client-cert-file peer-client-key-file peer-trusted-ca-file";
const IGNORED: &str = "cluster-active-size cluster-remove-delay cluster-sync-interval config force \
    max-result-buffer max-retry-attempts peer-heartbeat-interval peer-election-timeout \
    retry-interval snapshot v vv test.coverprofile test.outputdir";
const GATES: &[&str] =
    &["AllAlpha=true", "CompactHashCheck=TRUE,", "AllBeta = 0,LeaseCheckpoint=1"];
const SUITES: &str = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
/// URLs to listen on. etcd ignores what follows the port; Quorate refuses it.
const LISTEN: Row = row(
    "listen-peer-urls listen-client-urls listen-metrics-urls",
    &["http://127.0.0.1:0", "HTTP://127.0.0.1:0", "http://127.0.0.1:0,Http://127.0.0.1:0"],
)
.neither(&["127.0.0.1:0", "http://127.0.0.1", "ftp://127.0.0.1:0", "http://127.0.0.1:+1"])
.quorate(&["http://127.0.0.1:0/"])
.etcd(&["http://127.0.0.1:0?a=b", "http://u:p@127.0.0.1:0", "http://127.0.0.1:0#a"]);
const ADVERTISE: Row = row(
    "initial-advertise-peer-urls advertise-client-urls",
    &["http://a:1", "HTTP://A.example:1", "UNIX://a:1", "https://b:1,HTTP://a:2,http://a:2"],
)
.neither(&["a:1", "http://a b:1", "http://:1", "http://%31:1"])
.quorate(&["http://a:1/"])
.etcd(&["http://a:70000", "http://u:p@a:1"]);

/// Groups of flags on the command line and in the environment. The flags of a group fit together.
pub(super) const WORDS: &[&[Row]] = &[
    &[
        row(UNSIGNED, &["600", "0x258", "01130", "0b1001011000", "0O1130", "6_00"]).neither(&[
            "+600",
            "6e2",
            "600.0",
            "-1",
            "",
            "6__00",
            " 600",
            "18446744073709551616",
        ]),
        row("heartbeat-interval", &["100", "0x64", "0144"]).neither(&["100ms", "0"]),
        row(SIGNED, &["600", "0x258", "01130", "6_00", "+600"]).neither(&[
            "6e2",
            "",
            "x",
            "9223372036854775808",
        ]),
        row(DURATIONS, &["600ms", "+6s", "1m0.5s", ".5h", "1.s", "1us", "-1s", "0", "-0"])
            .neither(&["5", "", "1e3s", "1d", "-+1s"]),
        row("compact-hash-check-time raft-read-timeout raft-write-timeout", &["6s", "1m0.5s"])
            .neither(&["5", ""]),
        row(SWITCHES, &["false", "False", "FALSE", "f", "F", "0"])
            .neither(&["", "no", "fALSE", "2"]),
        row(TEXTS, &["01", "1.10", "yes", "~", "a b"]),
        row(FILES, &[""]),
        row("client-crl-file peer-crl-file wal-dir", &[""]),
        row("client-cert-allowed-hostname peer-cert-allowed-hostname", &["a", "a,b"]),
        row(IGNORED, &["", "x", "5"]),
        row("feature-gates", GATES).neither(&[
            "allalpha=true",
            "CompactHashCheck",
            "CompactHashCheck=yes",
            " ,AllAlpha=true",
            "LeaseCheckpointPersist=true",
        ]),
        row("cipher-suites", &[SUITES]).neither(&["x", "tls_aes_128_gcm_sha256"]).quorate(&[""]),
        row("tls-min-version", &["TLS1.2", ""]).neither(&["tls1.2", "TLS1.1", "1.2"]),
        row("tls-max-version", &["TLS1.3", "TLS1.2", ""]).neither(&["tls1.3", "TLS13"]),
        row("metrics", &["basic", "extensive", "Basic", "x", ""]),
        row("auto-compaction-retention", &["0", "1", "010", "1h", "0.5h", "+1", ""])
            .neither(&["-1", "x", "1e3", "0x1", " 1"])
            .etcd(&["-1h"]),
        row("initial-cluster-state", &["new", "existing"]).neither(&["New", ""]),
        row("v2-deprecation", &["write-only", "write-only-skip-check,gone"]).neither(&["Gone", ""]),
        row("discovery-fallback", &["exit"]).neither(&["proxy", "Exit", ""]),
        // etcd refuses this later.
        row("auth-token", &["simple", ""]).etcd(&["Simple"]),
        row("log-rotation-config-json discovery-token", &[""]),
        row("discovery-endpoints", &[]).quorate(&[""]),
        row("cors", &["*", "http://a:1", "HTTP://a:1", "https://a:443,http://b:1"])
            .neither(&["a.example"])
            .quorate(&["", "http://a", "*,http://a:1"]),
        row("host-whitelist", &["*", "a", "b,A"]),
    ],
    &[
        LISTEN,
        ADVERTISE,
        row("listen-client-http-urls", &["", "http://localhost:0", "HTTP://localhost:0"]),
        row(
            "log-level",
            &["debug", "INFO", "Warn", "warning", "ERROR", "dpanic", "Panic", "FATAL", ""],
        )
        .neither(&["trace", " info"]),
        row("auto-compaction-mode", &["periodic", "revision"]).neither(&["Periodic", ""]),
        row("peer-cert-allowed-cn", &["a", "a,b"]),
    ],
    &[
        row(
            "initial-cluster",
            &["m0=http://127.0.0.1:1,", "m0=HTTP://127.0.0.1:1", "m0=http://a:1,b=http://b:1"],
        )
        .neither(&["m0", "m0=", "m0=x"])
        .quorate(&["m0=http://127.0.0.1:1/"])
        // etcd refuses these later.
        .etcd(&["", "=http://127.0.0.1:1"]),
        row("log-format", &["json", "console", ""]).neither(&["JSON"]),
        row("log-outputs", &["default", "stderr", "stdout", "stderr,stdout", "default,default"])
            .neither(&["default,stderr"])
            .quorate(&["stderr,"]),
        row("logger", &["zap"]).neither(&["ZAP", "", "capnslog"]),
    ],
];

/// Groups of keys in a file, with values as they are typed there.
pub(super) const KEYS: &[&[Row]] = &[
    &[
        row(
            UNSIGNED,
            &[
                "600",
                "6e+02",
                "6.0E2",
                "600.0",
                "0x258",
                "01130",
                "+600",
                "6__00",
                "!!int '600'",
                "~",
            ],
        )
        .neither(&["600.5", "-1", "x", "1:30", "yes", ".inf", "{a: b}", "1e21"])
        .quorate(&["'600'"]),
        row(SIGNED, &["8.589934592e+09", "1.048576e+07", "0b11", "08", "5.", "null"])
            .neither(&["1.5", "1e3s", "on"]),
        row(DURATIONS, &["600000000", "6e+08", "-5", "0", "~"]).neither(&[
            "600ms",
            "'600000000'",
            "1.5",
            "x",
            "yes",
        ]),
        row("compact-hash-check-time", &["6e+10"]).neither(&["1m"]),
        row(SWITCHES, &["false", "no", "Off", "n", "!!bool 'no'", "~"])
            .neither(&["x", "'no'", "2", "1e0"])
            .quorate(&["'false'", "0"]),
        row(
            "name initial-cluster-token",
            &["'01'", "\"1.10\"", "a-b", "2024-01-01", "!!str 5", "~"],
        )
        .neither(&["{a: b}"])
        .quorate(&["01", "1.10", "1e3", "yes", "[a]"]),
        row("discovery-fallback force raft-read-timeout v2-deprecation", &["proxy", "'5'"]),
        row("cipher-suites", &["[TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]", "[]", "~"])
            .neither(&["[x]", "{}"])
            .quorate(&["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]),
        row("client-cert-allowed-hostname peer-cert-allowed-cn", &["[a, b]", "[]", "~"])
            .quorate(&["a"]),
        row("metrics", &["extensive", "Basic"]),
        row("auto-compaction-retention", &["'1'", "1h", "''"]).quorate(&["1"]),
        row("initial-cluster-state", &["new", "existing", "''"]).neither(&["New"]),
        row("cors", &["http://a:1", "'*'", "''"]),
        row("feature-gates", &["AllAlpha=true", "''"]).neither(&["x"]),
    ],
    &[
        row("listen-metrics-urls", &["HTTP://127.0.0.1:0", "''"]).neither(&["x"]),
        row("initial-advertise-peer-urls advertise-client-urls", &["HTTP://a:1", "''", "~"])
            .neither(&["a:1"]),
        row("log-level", &["DEBUG", "Info", "dpanic"]).neither(&["trace"]),
        row("log-outputs", &["[stderr]", "[stderr, stdout]", "[]", "~"]).quorate(&["stderr"]),
    ],
];

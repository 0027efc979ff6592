//! The contents of the tables that `compare page` writes.

use crate::cli::Flavour::{self, Etcd, Floor, Quorate, Zookeeper};
use crate::figure::Metric::{self, Cpu, Gap, P50, P99, Rate, RssMib};
use crate::row::Row;

pub(super) struct Table {
    /// The name in its marker.
    pub(super) name: &'static str,
    /// The group that measures it.
    pub(super) group: &'static str,
    pub(super) members: u8,
    pub(super) servers: &'static [Flavour],
    /// The title of the first column.
    pub(super) subject: &'static str,
    /// Row, case and title.
    pub(super) cases: &'static [(Row, &'static str, &'static str)],
    /// Each server must have a figure in the first column.
    pub(super) columns: &'static [(Metric, &'static str)],
}

const MILLION_KEYS: &str = "1000000 keys of 256 B";

const ONE_MEMBER: Table = Table {
    name: "one member",
    group: "basic",
    members: 1,
    servers: &[Quorate, Etcd],
    subject: "Load",
    cases: &[
        (Row::PutOneClient, "put/1", "put, 1 client"),
        (Row::PutManyClients, "put/64", "put, 64 clients"),
        (Row::Update, "txn/64", "compare and put, 64 clients"),
        (Row::Get, "get/1", "get, 1 client"),
        (Row::Get, "get/64", "get, 64 clients"),
        (Row::Get, "get/1000", "get, 1,000 clients"),
        (Row::Range, "range1000/64", "range of 1,000 keys, 64 clients"),
        (Row::WatchFanOut, "1000 watchers of a prefix", "events to 1,000 watchers of one prefix"),
        (
            Row::WatchFanOut,
            "10000 watchers of their own keys",
            "events to 10,000 watchers of a key each",
        ),
    ],
    columns: &[
        (Rate, "Operations/s"),
        (Cpu, "Server CPU for each, us"),
        (P50, "p50, ms"),
        (P99, "p99, ms"),
        (RssMib, "Memory, MiB"),
    ],
};
const THREE_MEMBERS: Table = Table { name: "three members", members: 3, ..ONE_MEMBER };

pub(super) const TABLES: &[Table] = &[
    ONE_MEMBER,
    THREE_MEMBERS,
    Table {
        name: "tls",
        group: "tls",
        servers: &[Quorate, Etcd, Floor],
        cases: &[
            (Row::TlsPuts, "put/1", "put, 1 client"),
            (Row::TlsPuts, "1000 puts a second", "1,000 puts a second"),
            (Row::TlsPuts, "put/64", "put, 64 clients"),
            (Row::TlsPuts, "put of 4 KiB/64", "put of 4 KiB, 64 clients"),
        ],
        ..THREE_MEMBERS
    },
    Table {
        name: "watched",
        group: "watched",
        cases: &[
            (Row::WatchedPuts, "put/1", "put, 1 client"),
            (Row::WatchedPuts, "1000 puts a second", "1,000 puts a second"),
        ],
        columns: &[
            (Rate, "Operations/s"),
            (Cpu, "Server CPU for each, us"),
            (P50, "p50, ms"),
            (Metric::Lag99, "p99 from call to event, ms"),
        ],
        ..THREE_MEMBERS
    },
    Table {
        name: "zookeeper",
        group: "zookeeper",
        servers: &[Quorate, Zookeeper],
        cases: &[
            (Row::Zookeeper, "put/1", "put, 1 client"),
            (Row::Zookeeper, "put/64", "put, 64 connections"),
            (Row::Zookeeper, "puts in transactions/64", "puts in transactions of 64"),
            (Row::Zookeeper, "fresh get/64", "fresh get, 64 connections"),
            (Row::Zookeeper, "stale get/64", "get that may be stale, 64 connections"),
        ],
        ..THREE_MEMBERS
    },
    Table {
        name: "small store",
        group: "small store",
        cases: &[(Row::SmallStore, "put/64", "put, 64 clients")],
        columns: &[(RssMib, "Memory, MiB"), (Metric::AnonymousMib, "Anonymous memory, MiB")],
        ..THREE_MEMBERS
    },
    Table {
        name: "failover",
        group: "failover",
        subject: "The leader is",
        cases: &[(Row::Failover, "SIGKILL", "killed"), (Row::Failover, "SIGSTOP", "frozen")],
        columns: &[
            (Gap, "Median, ms"),
            (Metric::WorstGap, "Worst, ms"),
            (Metric::Errors, "Calls that fail or hang"),
        ],
        ..THREE_MEMBERS
    },
    Table {
        name: "overwrites",
        group: "overwrites",
        servers: &[Quorate],
        cases: &[(Row::Overwrites, "overwrites of 4 KiB", "overwrites")],
        columns: &[
            (Rate, "Puts/s"),
            (P99, "p99, ms"),
            (RssMib, "Peak memory, MiB"),
            (Metric::Copies, "Bytes written for each byte of value"),
            (Metric::Space, "Peak disk, divided by the values"),
        ],
        ..ONE_MEMBER
    },
    Table {
        name: "memory",
        group: "a million keys",
        subject: "Content",
        cases: &[
            (Row::Memory, "idle", "nothing"),
            (Row::Memory, "250000 keys of 256 B on the way", "250,000 keys"),
            (Row::Memory, MILLION_KEYS, "1 million keys"),
        ],
        columns: &[(RssMib, "Memory, MiB"), (Metric::DiskMib, "Disk, MiB")],
        ..ONE_MEMBER
    },
];

/// Members, row, case and metric of a figure.
pub(super) type Place = (u8, Row, &'static str, Metric);

/// The README's first rows: the title, the unit that follows each figure, and the figure's place.
pub(super) const HEADLINES: &[(&str, &str, Place)] = &[
    (
        "Pause of writes when the leader's process is killed",
        " ms",
        (3, Row::Failover, "SIGKILL", Gap),
    ),
    ("Pause of writes when the leader freezes", " ms", (3, Row::Failover, "SIGSTOP", Gap)),
    ("Puts per second, from 64 clients", "", (3, Row::PutManyClients, "put/64", Rate)),
    ("Latency of one client's puts, 99th percentile", " ms", (3, Row::PutOneClient, "put/1", P99)),
    (
        "Linearizable gets per second, from 64 clients at a single member",
        "",
        (1, Row::Get, "get/64", Rate),
    ),
    (
        "Processor time for one client's put, with TLS and watchers",
        " µs",
        (3, Row::WatchedPuts, "put/1", Cpu),
    ),
    (
        "Memory of a single member with 1 million keys",
        " MiB",
        (1, Row::Memory, MILLION_KEYS, RssMib),
    ),
    (
        "Memory of all three members with 100,000 keys, under puts",
        " MiB",
        (3, Row::PutManyClients, "put/64", RssMib),
    ),
];

/// The README's last rows, which `benches/applications` measures: the title, the row of its table
/// on the page, and the columns of Quorate and etcd there.
pub(super) const RECOVERIES: &[(&str, &str, [usize; 2])] = &[
    (
        "etcd's Go client recovers from a member that is cut off",
        "is cut off from the others",
        [0, 2],
    ),
    ("etcd's Go client recovers from a machine that vanishes", "vanishes", [0, 2]),
    ("Behind a gateway, it recovers from a machine that vanishes", "vanishes", [1, 3]),
];

/// The README's text for a client that has not recovered when a run of `benches/applications` ends.
pub(super) const NO_RECOVERY: &str = "not within 20 s";

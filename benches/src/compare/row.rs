//! The rows of the table, and their targets.

use clap::ValueEnum;

use crate::cli::Flavour;
use crate::figure::Metric;

macro_rules! rows {
    ($($row:ident $title:literal $($former:literal)?;)+) => {
        /// A row of the table. `--rows` takes its name, or the number that it once had.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
        pub(crate) enum Row {
            $(#[value(help = $title $(, alias = $former)?)] $row,)+
        }

        impl Row {
            pub(crate) const fn title(self) -> &'static str {
                match self { $(Self::$row => $title,)+ }
            }
        }
    };
}

rows! {
    PutOneClient "put, 1 client" "W1";
    PutManyClients "put, 64 clients" "W2";
    PutCrowd "put, 1,000 clients on 100 connections" "W3";
    Get "linearizable get" "W4";
    SerializableGet "serializable get" "W5";
    Range "range of 1,000 keys" "W6";
    PagedList "paginated list, 500 a page, exact counts" "W7";
    FullList "list of all keys, streamed and unary" "W8";
    Count "count of all keys" "W9";
    Update "transaction: compare, put, else get" "W10";
    Mixed "80 % get, 20 % put" "W11";
    WatchFanOut "watch fan-out" "W12";
    Leases "leases" "W13";
    Maintenance "puts during maintenance" "W14";
    Memory "memory" "W15";
    StartAndDisk "start time and disk size" "W16";
    LargeValues "puts of larger values" "W17";
    Connections "500 clients with a connection each" "W18";
    Kubernetes "a load like that of Kubernetes" "W19";
    TlsPuts "puts with mutual TLS";
    WatchedPuts "puts with mutual TLS and watchers";
    SmallStore "memory of a small store under puts";
    Zookeeper "beside ZooKeeper";
    Failover "writes while the leader fails";
    Overwrites "overwrites of a large store";
    Slow "one disk with 50 ms for each fsync";
    Load "latency over load";
}

impl Row {
    /// Its name in tables and files.
    pub(crate) fn label(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// The server by whose figures Quorate's are divided.
    pub(crate) fn rival(self) -> Flavour {
        if self == Self::Zookeeper { Flavour::Zookeeper } else { Flavour::Etcd }
    }

    /// The targets of this row.
    fn musts(self) -> Vec<Must> {
        use Metric::{
            Cpu, DiskMib, Growth, Kept, Lag99, P50, P99, Pause, Rate, RssMib, Seconds, Times,
            Written,
        };
        match self {
            Self::PutOneClient => vec![most(P50, 0.8)],
            Self::PutManyClients => vec![most(Cpu, 0.4), least(Rate, 1.5), most(P99, 0.6)],
            Self::PutCrowd => vec![most(Cpu, 0.35), least(Rate, 1.6), most(P99, 0.6)],
            Self::Get => vec![most(Cpu, 0.35), least(Rate, 1.5), most(P99, 0.6)],
            Self::SerializableGet => vec![most(Cpu, 0.3), least(Rate, 1.5)],
            Self::Range => vec![least(Rate, 3.0), most(Cpu, 0.3)],
            Self::PagedList => vec![least(Rate, 3.0)],
            Self::FullList => vec![most(Growth, 0.3)],
            Self::Count => vec![most(P50, 0.02)],
            Self::Update => vec![most(Cpu, 0.35), least(Rate, 1.6)],
            Self::Mixed => vec![most(Cpu, 0.35), least(Rate, 1.5)],
            Self::WatchFanOut => vec![least(Rate, 2.0), most(Cpu, 0.3), most(Lag99, 0.5)],
            Self::Leases => vec![least(Rate, 2.0), at_most(Times, 2.0)],
            Self::Maintenance => vec![at_most(Times, 1.5), at_most(Pause, 10.0)],
            Self::Memory => vec![
                at_most(RssMib, 15.0).of("idle"),
                most(RssMib, 0.5).of("keys of 256 B"),
                at_most(RssMib, 6_144.0).of("keys of 1 KiB"),
                most(Growth, 0.5).of("watches"),
            ],
            Self::StartAndDisk => vec![
                most(Seconds, 0.3).of("keys of 256 B"),
                at_most(Seconds, 10.0).of("keys of 1 KiB"),
                most(DiskMib, 0.6),
            ],
            Self::LargeValues => vec![
                most(Cpu, 0.35),
                least(Rate, 2.0).of("256 B"),
                least(Rate, 2.0).of("1 KiB"),
                least(Rate, 2.0).of("4 KiB"),
                // From here on the disk is the limit.
                least(Rate, 1.5),
                most(P99, 0.6),
                most(Written, 0.8),
            ],
            Self::Connections => vec![most(Cpu, 0.3), most(Growth, 1.0)],
            Self::Kubernetes => vec![most(Cpu, 0.3), most(P99, 0.6), most(RssMib, 0.8)],
            Self::TlsPuts => vec![
                most(Cpu, 0.5),
                least(Rate, 1.6).of("put/1"),
                least(Rate, 3.5).of("put/64"),
                most(RssMib, 0.8).of("4 KiB/64"),
            ],
            Self::WatchedPuts => vec![most(Cpu, 0.5)],
            Self::SmallStore => vec![most(Metric::AnonymousMib, 0.7)],
            Self::Zookeeper => vec![most(Cpu, 0.7), least(Rate, 1.2)],
            Self::Failover => vec![
                most(Metric::Gap, 0.05).of("SIGKILL"),
                most(Metric::Gap, 0.4).of("SIGSTOP"),
                at_most(Metric::Errors, 0.0),
            ],
            Self::Overwrites => vec![at_most(Metric::Copies, 4.0), at_most(Metric::Space, 1.5)],
            Self::Slow => vec![at_least(Kept, 0.95), at_most(P99, 5_000.0).of("gets")],
            Self::Load => vec![],
        }
    }

    /// The target for a figure of this row, if there is one.
    pub(crate) fn must(self, metric: Metric, case: &str) -> Option<Must> {
        let is_meant = |must: &Must| must.metric == metric && case.ends_with(must.case);
        self.musts().into_iter().find(is_meant)
    }
}

/// A target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Must {
    pub(crate) metric: Metric,
    /// Suffix of the cases to which the target applies.
    case: &'static str,
    pub(crate) bound: Bound,
}

/// The limit of a target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bound {
    /// Quorate's figure divided by its rival's.
    RatioAtMost(f64),
    RatioAtLeast(f64),
    /// Quorate's figure itself.
    AtMost(f64),
    AtLeast(f64),
}

const fn most(metric: Metric, ratio: f64) -> Must {
    Must { metric, case: "", bound: Bound::RatioAtMost(ratio) }
}

const fn least(metric: Metric, ratio: f64) -> Must {
    Must { metric, case: "", bound: Bound::RatioAtLeast(ratio) }
}

const fn at_most(metric: Metric, figure: f64) -> Must {
    Must { metric, case: "", bound: Bound::AtMost(figure) }
}

const fn at_least(metric: Metric, figure: f64) -> Must {
    Must { metric, case: "", bound: Bound::AtLeast(figure) }
}

impl Must {
    const fn of(self, case: &'static str) -> Self {
        Self { case, ..self }
    }

    /// The limit as text.
    pub(crate) fn describe(self) -> String {
        match self.bound {
            Bound::RatioAtMost(ratio) => format!("<= {ratio}x"),
            Bound::RatioAtLeast(ratio) => format!(">= {ratio}x"),
            Bound::AtMost(figure) => format!("<= {figure}"),
            Bound::AtLeast(figure) => format!(">= {figure}"),
        }
    }

    /// Whether these figures reach the target; `None` if they are missing.
    pub(crate) fn is_met(self, figure: Option<f64>, ratio: Option<f64>) -> Option<bool> {
        Some(match self.bound {
            Bound::RatioAtMost(most) => ratio? <= most,
            Bound::RatioAtLeast(least) => ratio? >= least,
            Bound::AtMost(most) => figure? <= most,
            Bound::AtLeast(least) => figure? >= least,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn musts_are_met_missed_or_unknown() {
        let cpu = Row::PutManyClients.must(Metric::Cpu, "put/64").unwrap();
        assert_eq!(cpu.is_met(None, Some(0.4)), Some(true));
        assert_eq!(cpu.is_met(None, Some(0.41)), Some(false));
        assert_eq!(cpu.is_met(Some(1.0), None), None);
        let rate = Row::PutManyClients.must(Metric::Rate, "put/64").unwrap();
        assert_eq!(rate.is_met(None, Some(1.49)), Some(false));
        assert_eq!(rate.describe(), ">= 1.5x");
        assert_eq!(Row::PutManyClients.must(Metric::P50, "put/64"), None);
    }

    #[test]
    fn memory_has_a_must_for_each_case() {
        let must = |case| Row::Memory.must(Metric::RssMib, case).map(|must| must.bound);
        assert_eq!(must("idle"), Some(Bound::AtMost(15.0)));
        assert_eq!(must("1000000 keys of 256 B"), Some(Bound::RatioAtMost(0.5)));
        assert_eq!(must("10000000 keys of 1 KiB"), Some(Bound::AtMost(6_144.0)));
        assert_eq!(must("loaded"), None);
        assert_eq!(Row::Memory.label(), "memory");
    }
}

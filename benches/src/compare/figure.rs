//! The metrics, and a measured figure.

use clap::ValueEnum;

use crate::cli::Flavour;
use crate::row::Row;

macro_rules! metrics {
    ($($metric:ident $name:literal $title:literal;)+) => {
        /// A metric.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
        pub(crate) enum Metric {
            $(#[value(name = $name)] $metric,)+
        }

        impl Metric {
            /// Name in files.
            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$metric => $name,)+ }
            }

            /// Title in tables, with the unit.
            pub(crate) const fn title(self) -> &'static str {
                match self { $(Self::$metric => $title,)+ }
            }
        }
    };
}

metrics! {
    Cpu "cpu_s_per_1000" "server CPU s per 1,000";
    Rate "ops_per_s" "operations/s";
    P50 "p50_us" "p50, us";
    P99 "p99_us" "p99, us";
    P999 "p999_us" "p99.9, us";
    Lag99 "p99_lag_us" "p99 lag, us";
    Longest "longest_us" "longest, us";
    Times "p99_over_calm" "p99 / undisturbed p99";
    Kept "ops_kept" "operations/s over undisturbed";
    Pause "pause_ms" "longest above p99, ms";
    Seconds "seconds" "seconds";
    RssMib "rss_mib" "resident, MiB";
    AnonymousMib "anonymous_mib" "anonymous, MiB";
    Growth "rss_growth_mib" "resident growth, MiB";
    DiskMib "disk_mib" "on disk, MiB";
    Written "written_bytes" "disk bytes for each";
    Copies "written_over_value" "written / value";
    Space "disk_over_values" "peak disk / values";
    Gap "gap_ms" "median gap, ms";
    WorstGap "worst_gap_ms" "longest gap, ms";
    Errors "errors" "failed calls";
}

/// A figure of one server in one round.
#[derive(Clone, Debug)]
pub(crate) struct Figure {
    pub(crate) members: u8,
    pub(crate) round: u32,
    pub(crate) flavour: Flavour,
    pub(crate) row: Row,
    /// The case within the row, such as `get/64`.
    pub(crate) case: String,
    pub(crate) metric: Metric,
    pub(crate) value: f64,
}

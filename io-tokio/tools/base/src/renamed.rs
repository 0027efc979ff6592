//! Old names of public items, kept for one version. Only here may they still be used.

/// Old names in `crate::bench`.
pub mod in_bench {
    quorate_core::renamed!(Line, crate::bench::Connection, "renamed to `Connection`");
    quorate_core::renamed!(Stint, crate::bench::BenchRun, "renamed to `BenchRun`");
    quorate_core::renamed!(Tally, crate::bench::Stats, "renamed to `Stats`");
    quorate_core::renamed!(Terms, crate::bench::RunLimits, "renamed to `RunLimits`");
}

//! The trials of `quorate bench failover`.

use std::fs;
use std::process::Command;

use serde_json::{Map, Value};

use super::Run;
use crate::Outcome;
use crate::figure::Metric;
use crate::row::Row;
use crate::servers::find_quorate;
use crate::table::median;

pub(super) fn run(run: &mut Run<'_>) -> Outcome<()> {
    run.show("loses its leaders");
    let report = run.args.out_dir().join(format!("failover-{}.json", run.flavour().name()));
    let mut bench = Command::new(find_quorate(run.args)?);
    bench.args(["bench", "failover", &format!("--trials={}", run.sizes().failovers)]);
    bench.arg("--server").arg(&run.program.path).arg("--json").arg(&report);
    let output = bench.env("TMPDIR", run.args.out_dir()).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    for (fault, trials) in serde_json::from_slice::<Map<String, Value>>(&fs::read(report)?)? {
        let gaps: Vec<f64> = serde_json::from_value(trials["gaps_ms"].clone())?;
        let errors = trials["errors"].as_object().ok_or("the report lacks its errors")?;
        let errors: u64 = errors.values().filter_map(Value::as_u64).sum();
        run.note(Row::Failover, &fault, Metric::Errors, errors as f64);
        run.note(Row::Failover, &fault, Metric::WorstGap, gaps.iter().copied().fold(0.0, f64::max));
        run.note(Row::Failover, &fault, Metric::Gap, median(gaps).ok_or("no trial has ended")?);
    }
    Ok(())
}

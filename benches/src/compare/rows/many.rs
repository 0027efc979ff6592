//! W9, and the parts of W15 and W16 with many keys: counting them, storing them, starting with
//! them.

use std::sync::Arc;

use quorate_tools::bench::Load;
use quorate_tools::bench::work::Op;

use super::Stage;
use crate::Outcome;
use crate::data::{self, Fill};
use crate::figure::Metric;
use crate::measure::{SETTLED_AFTER, mib};
use crate::row::Row;
use crate::servers::Cluster;
use crate::sizes::{OBJECT_BYTES, VALUE_BYTES};

/// Number of times the memory is measured while the keys are written.
const STEPS: u64 = 4;

/// The keys to store, and the size of their values.
#[derive(Clone, Copy)]
struct Hold {
    keys: u64,
    value_bytes: usize,
    size: &'static str,
}

/// Measures a million keys.
pub(super) fn play(stage: &mut Stage<'_>) -> Outcome<()> {
    let keys = stage.sizes().many_keys;
    let hold = Hold { keys, value_bytes: VALUE_BYTES, size: "256 B" };
    let mut cluster = hold.fill(stage)?;
    if stage.args.wants(Row::W9) {
        count(stage, &cluster, keys)?;
    }
    hold.restart(stage, &mut cluster)
}

/// Measures ten million keys.
pub(super) fn play_most(stage: &mut Stage<'_>) -> Outcome<()> {
    let keys = stage.sizes().most_keys.unwrap_or_default();
    let hold = Hold { keys, value_bytes: OBJECT_BYTES, size: "1 KiB" };
    let mut cluster = hold.fill(stage)?;
    hold.restart(stage, &mut cluster)
}

impl Hold {
    fn name(self, keys: u64) -> String {
        format!("{keys} keys of {}", self.size)
    }

    fn fill(self, stage: &mut Stage<'_>) -> Outcome<Cluster> {
        let cluster = stage.start()?;
        let all = Fill::all(data::keys(self.keys), self.value_bytes);
        for step in 0..STEPS {
            let (first, last) = (self.keys * step / STEPS, self.keys * (step + 1) / STEPS);
            stage.say(&format!("writing {}", self.name(last)));
            Fill { first, last, ..all.clone() }.run(&cluster)?;
            std::thread::sleep(SETTLED_AFTER);
            // Intermediate results have no target, so their names end differently.
            let way = if last < self.keys { " on the way" } else { "" };
            let case = format!("{}{way}", self.name(last));
            stage.note_rss(Row::W15, &case, &cluster)?;
        }
        let disk = mib(cluster.disk_bytes()? >> 10);
        stage.note(Row::W15, &self.name(self.keys), Metric::DiskMib, disk);
        Ok(cluster)
    }

    fn restart(self, stage: &mut Stage<'_>, cluster: &mut Cluster) -> Outcome<()> {
        if !stage.args.wants(Row::W16) {
            return Ok(());
        }
        stage.say("restarting");
        let seconds = cluster.restart()?.as_secs_f64();
        let case = format!("start with {}", self.name(self.keys));
        stage.note(Row::W16, &case, Metric::Seconds, seconds);
        std::thread::sleep(SETTLED_AFTER);
        stage.note_rss(Row::W16, &case, cluster)
    }
}

fn count(stage: &mut Stage<'_>, cluster: &Cluster, keys: u64) -> Outcome<()> {
    let request = data::count_of_everything();
    let calls = Arc::new(move |_| (0, Op::Range(request.clone(), Some(keys as usize))));
    let name = format!("count of {keys} keys");
    stage.measure_calls(Row::W9, &name, cluster, &Load::new(1, 1, 1), calls)
}

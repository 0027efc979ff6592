//! `quorate ctl cluster rollout`: replaces the outdated pods of a StatefulSet.
//!
//! Kubernetes' own rolling update stops the last pod although an earlier one is down, and never
//! gets past a pod that cannot be ready alone. Here, a pod is replaced only while no other pod is
//! less healthy. So broken pods go first, and a wrong template stops at most one voter.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::kubernetes::{Health, Kubernetes, Pod};
use crate::command_line::flags::duration;
use crate::command_line::{Failure, print};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The arguments of `rollout`.
#[derive(Debug, clap::Args)]
pub(in crate::ctl) struct Arguments {
    /// name of the StatefulSet, in the namespace of the pod that runs this command
    #[arg(value_name = "<statefulset>")]
    stateful_set: String,
    /// time limit of the whole rollout
    #[arg(long, default_value = "10m", value_parser = duration)]
    wait: Duration,
}

pub(super) async fn run(args: Arguments) -> Result<(), Failure> {
    let kubernetes = Kubernetes::of_this_pod().map_err(|error| {
        Failure::new(format!(
            "{error}. This command runs in a pod with a service account: `helm upgrade` starts it"
        ))
    })?;
    let mut rollout = Rollout::default();
    let began = Instant::now();
    let mut shown = String::new();
    loop {
        let state = match rollout.advance(&kubernetes, &args.stateful_set).await {
            Ok(None) => return print(b"No pod is outdated.\n"),
            Ok(Some(replaced)) => format!("replaces {replaced}"),
            Err(reason) => format!("waits, because {reason}"),
        };
        if began.elapsed() >= args.wait {
            return Err(Failure::new(format!(
                "the time is over while the rollout {state}. Look at the pods' events and logs, \
                 mend the cause, and repeat the upgrade"
            )));
        }
        if state != shown {
            eprintln!("The rollout {state}");
            shown = state;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[derive(Default)]
struct Rollout {
    /// For each name, the UID of the last pod that was seen ready.
    seen_ready: BTreeMap<String, String>,
    /// Whether any pod was outdated. An upgrade that changes no pod does not wait for them.
    has_begun: bool,
}

impl Rollout {
    /// Replaces a pod and returns its name, or `None` at the end. An error is a reason to wait.
    async fn advance(
        &mut self,
        kubernetes: &Kubernetes,
        stateful_set: &str,
    ) -> Result<Option<String>, String> {
        let pods = kubernetes.pods(stateful_set).await?;
        let Some(next) = self.choose(&pods)? else { return Ok(None) };
        if next.health != Health::Down {
            let others = pods.iter().filter(|pod| pod.name != next.name);
            for pod in others.filter(|pod| pod.health == Health::Ready) {
                kubernetes.check_ready(pod).await?;
            }
        }
        kubernetes.delete(next).await?;
        Ok(Some(next.name.clone()))
    }

    /// Returns the pod to replace now, or `None` at the end. An error is a reason to wait.
    fn choose<'a>(&mut self, pods: &'a [Pod]) -> Result<Option<&'a Pod>, String> {
        let ready = pods.iter().filter(|pod| pod.health == Health::Ready);
        self.seen_ready.extend(ready.map(|pod| (pod.name.clone(), pod.uid.clone())));
        self.has_begun |= pods.iter().any(|pod| pod.is_outdated);
        let mut outdated = pods.iter().filter(|pod| pod.is_outdated && !pod.is_terminating);
        if let Some(next) = outdated.rfind(|pod| self.can_replace(pod, pods)) {
            return Ok(Some(next));
        }
        let problems: Vec<_> = pods.iter().filter_map(describe_problem).collect();
        if self.has_begun && !problems.is_empty() {
            return Err(problems.join(", and "));
        }
        Ok(None)
    }

    fn can_replace(&self, pod: &Pod, pods: &[Pod]) -> bool {
        let others = || pods.iter().filter(|other| other.name != pod.name);
        let ready = others().filter(|other| other.health == Health::Ready).count();
        if ready == others().count() {
            return true;
        }
        // A pod that fails during the rollout may return, and has a template that is known to work.
        if self.seen_ready.get(&pod.name) == Some(&pod.uid) {
            return false;
        }
        if pod.health == Health::Down {
            return true;
        }
        // If only a minority is ready, its quorum includes a member that is not ready yet. That may
        // be this one, so stopping it could cost the quorum.
        let is_needed = (1..=pods.len() / 2).contains(&ready);
        !is_needed && others().all(|other| other.health != Health::Down)
    }
}

fn describe_problem(pod: &Pod) -> Option<String> {
    let problem = match pod.health {
        Health::Ready => return None,
        Health::Running => "is not ready",
        Health::Down if pod.is_terminating => "is terminating",
        Health::Down => "does not run",
    };
    Some(format!("{} {problem}", pod.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a pod; `+` marks the new template.
    fn choose(rollout: &mut Rollout, words: &str) -> String {
        let pod = |(ordinal, word): (usize, &str)| Pod {
            name: format!("q-{ordinal}"),
            uid: word.ends_with('+').to_string(),
            health: match word.trim_end_matches('+') {
                "ready" => Health::Ready,
                "running" => Health::Running,
                _ => Health::Down,
            },
            is_outdated: !word.ends_with('+'),
            is_terminating: word == "terminating",
            probe_address: None,
        };
        let pods: Vec<_> = words.split(' ').enumerate().map(pod).collect();
        match rollout.choose(&pods) {
            Ok(next) => next.map_or("done", |pod| &pod.name).to_owned(),
            Err(reason) => reason,
        }
    }

    #[test]
    fn pod_is_replaced_only_if_no_other_is_less_healthy() {
        for (pods, expected) in [
            ("ready", "q-0"),
            ("ready ready ready", "q-2"),
            ("ready ready ready+", "q-1"),
            ("down ready ready", "q-0"),
            ("running ready ready", "q-0"),
            ("terminating ready ready", "q-0 is terminating"),
            ("down+ ready ready ready ready", "q-0 does not run"),
            ("ready ready running+", "q-2 is not ready"),
            ("down down down+", "q-1"),
            ("running running running+", "q-1"),
            (
                "running running+ down+",
                "q-0 is not ready, and q-1 is not ready, and q-2 does not run",
            ),
            ("ready running running+", "q-1 is not ready, and q-2 is not ready"),
            ("down+ ready+ ready+", "done"),
        ] {
            assert_eq!(choose(&mut Rollout::default(), pods), expected, "{pods}");
        }
    }

    #[test]
    fn pod_that_fails_during_the_rollout_waits_until_the_new_template_works() {
        let mut rollout = Rollout::default();
        for (pods, expected) in [
            ("ready ready ready", "q-2"),
            ("down ready down+", "q-0 does not run, and q-2 does not run"),
            ("down ready ready+", "q-0"),
            ("ready+ ready ready+", "q-1"),
            ("ready+ running+ ready+", "q-1 is not ready"),
            ("ready+ ready+ ready+", "done"),
        ] {
            assert_eq!(choose(&mut rollout, pods), expected, "{pods}");
        }
    }
}

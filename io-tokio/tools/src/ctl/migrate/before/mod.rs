//! The check before anything stops: what Quorate would do differently in the place of each etcd.
//!
//! It compares what Quorate makes of etcd's settings with what that etcd really does. It changes
//! nothing, and a part that cannot be examined is a row of its own.

mod data;
mod settings;

use std::fmt;

use quorate_core::membership::check_etcd_version;
use serde_json::Value;

pub(super) use self::data::directories_to_adopt;
use super::Program;
use super::survey::{Survey, SurveyedMember, page};
use crate::client::Client;
use crate::ctl::QUORATE_CTL;
use crate::usage::text;

/// What a row asks of the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Advice {
    Nothing,
    /// It is done while etcd is stopped, or can wait.
    Then(String),
    /// etcd must not be stopped before this is done.
    First(String),
}

#[derive(Clone, Debug)]
struct Row {
    subject: &'static str,
    finding: String,
    advice: Advice,
}

impl Row {
    fn same(subject: &'static str, finding: impl Into<String>) -> Self {
        Self { subject, finding: finding.into(), advice: Advice::Nothing }
    }

    fn then(self, advice: impl Into<String>) -> Self {
        Self { advice: Advice::Then(advice.into()), ..self }
    }

    fn first(self, advice: impl Into<String>) -> Self {
        Self { advice: Advice::First(advice.into()), ..self }
    }
}

/// The rows of all members that run etcd, each with its member's name.
#[derive(Debug, Default)]
pub(super) struct Table(Vec<(String, Row)>);

impl Table {
    pub(super) async fn examine(client: &Client, survey: &Survey, is_all_at_once: bool) -> Self {
        let mut table = Self::default();
        for member in survey.members.iter().filter(|member| member.runs(Program::Etcd)) {
            let mut rows = Vec::from_iter(release(member, is_all_at_once));
            rows.extend(old_keys(client, member).await);
            rows.extend(on_its_machine(survey, member).await);
            table.0.extend(rows.into_iter().map(|row| (member.name.clone(), row)));
        }
        table
    }

    /// Checks that Quorate can take the place of each etcd that was examined.
    pub(super) fn check(&self) -> Result<(), String> {
        for (member, Row { finding, advice, .. }) in &self.0 {
            if let Advice::First(advice) = advice {
                return Err(format!("on {member}, {finding}; {advice}"));
            }
        }
        Ok(())
    }
}

async fn on_its_machine(survey: &Survey, member: &SurveyedMember) -> Vec<Row> {
    let Some(local) = &member.local else {
        let row = Row::same("settings", "not examined: its process is not visible here");
        let advice =
            format!("before you stop it, run `{QUORATE_CTL} migrate` on its machine as root");
        return vec![row.then(advice)];
    };
    let review = match local.review() {
        Ok(review) => review,
        Err(error) => return vec![settings::refusal(&error.text)],
    };
    let mut rows = data::directories(local, &review.flags);
    match &review.settings {
        Ok(settings) => {
            rows.push(settings::listeners(local, settings));
            rows.extend(settings::advertised(member, settings));
            rows.push(settings::certificates(survey, settings).await);
        }
        Err(error) => rows.push(settings::refusal(&error.text)),
    }
    rows.extend(data::members(survey, local));
    rows.extend(settings::flags(member, &review));
    rows.push(data::space(member, local));
    rows
}

fn release(member: &SurveyedMember, is_all_at_once: bool) -> Option<Row> {
    let version = &member.status.as_ref()?.version;
    check_etcd_version(version).err()?;
    let row = Row::same("release", format!("etcd {version} cannot share a cluster with Quorate"));
    Some(match member.is_etcd_before(4) {
        true => row.first("upgrade it to 3.4, or restore its snapshot"),
        false if is_all_at_once => row,
        false => row.then("use --all-at-once, or upgrade etcd first to avoid downtime"),
    })
}

async fn old_keys(client: &Client, member: &SurveyedMember) -> Option<Row> {
    if !member.is_etcd_before(6) {
        return None;
    }
    let keys = page(client, &member.url, "/v2/keys").await.ok()?;
    let keys: Value = serde_json::from_str(&keys).ok()?;
    // An error means that the API is on, and has users of its own.
    if keys["node"]["nodes"].is_null() && keys["errorCode"].is_null() {
        return None;
    }
    let row = Row::same("API v2", "it serves keys through the API v2, which Quorate lacks");
    Some(row.first("move those clients to the API v3, and restart etcd with --enable-v2=false"))
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        let mut lines = vec![["MEMBER", "SUBJECT", "FINDING"].map(String::from).to_vec()];
        for (member, Row { subject, finding, advice }) in &self.0 {
            let (end, advice) = match advice {
                Advice::Nothing => ("; nothing to do", None),
                Advice::Then(advice) => ("", Some(format!("  to do: {advice}"))),
                Advice::First(advice) => ("", Some(format!("  DO FIRST: {advice}"))),
            };
            lines.push(vec![text::word(member), (*subject).to_owned(), format!("{finding}{end}")]);
            lines.extend(advice.map(|advice| vec![String::new(), String::new(), advice]));
        }
        writeln!(f, "\nQuorate in the place of etcd:")?;
        let printable = |line: &String| line.replace(char::is_control, " ");
        text::columns(&lines, 0..0).iter().try_for_each(|line| writeln!(f, "  {}", printable(line)))
    }
}

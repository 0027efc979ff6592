//! The check afterwards: a member of Quorate counts only if it is what etcd was.
//!
//! ```text
//!   members of etcd --each run--> record --once--> each member of Quorate
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_io_tokio::address::Url;
use quorate_proto::etcdserverpb::{HashKvRequest, MemberListRequest, StatusRequest};
use tonic::Code;

use super::Program;
use super::flags::LIMITS;
use super::process::{self, LocalProcess};
use super::record::{OldMember, Record};
use super::survey::{ANSWER_MAX, Survey, SurveyedMember};
use crate::client::{CallError, Calls as _, Client};

/// The calls to the members of one cluster.
pub(super) struct Check<'a> {
    pub(super) client: &'a Client,
    pub(super) survey: &'a Survey,
    /// The time that a member has for a hash.
    pub(super) within: Option<Duration>,
}

impl Check<'_> {
    /// Records the members of etcd, and compares those of Quorate. Returns the lines to print.
    pub(super) async fn run(&self) -> Result<Vec<String>, String> {
        let Some(mut record) = self.renew_record().await else {
            return Ok(vec![
                "not compared with etcd: this user has not run `migrate` here while etcd ran"
                    .into(),
            ]);
        };
        let compared = match record.is_done {
            true => self.check_still_there(&record).map(|()| Vec::new()),
            false => self.compare_all(&mut record).await,
        };
        let path = record.path().display().to_string();
        let saved = record.save();
        let mut lines =
            compared.map_err(|why| format!("{why}. If that is meant, remove {path}"))?;
        lines.extend(saved.err().map(|error| {
            format!("cannot write {path}, for the check afterwards: {error}; set XDG_STATE_HOME")
        }));
        Ok(lines)
    }

    async fn renew_record(&self) -> Option<Record> {
        let Survey { cluster, members, .. } = self.survey;
        let listed = members.iter().flat_map(|member| &member.client_urls);
        let urls = listed.flat_map(|url| Url::parse(url)).chain(self.client.urls());
        let places = urls.map(|url| url.place.to_string()).collect();
        let found = Record::find(*cluster, &places);
        let old: Vec<&SurveyedMember> =
            members.iter().filter(|it| it.runs(Program::Etcd)).collect();
        let Some(source) = old.iter().min_by_key(|member| member.is_learner) else { return found };
        let mut record =
            found.filter(|it| it.cluster == *cluster && !it.is_done).unwrap_or_default();
        let status = source.status.as_ref()?;
        // For a named revision that was compacted, etcd would answer with its hash from before.
        let newest = self.hash_of(source, 0).await.ok();
        let revision = newest.map_or(status.revision, |(_, revision)| revision);
        let hash = newest.map(|(hash, _)| hash);
        record = Record { cluster: *cluster, places, revision, hash, ..record };
        record.is_auth_on = status.is_auth_on;
        record.members.retain(|id, _| members.iter().any(|member| member.id == *id));
        for member in old {
            record.checked.remove(&member.id);
            note_member(record.members.entry(member.id).or_default(), member);
        }
        Some(record)
    }

    /// A member's hash with its compaction, and its newest revision.
    async fn hash_of(
        &self,
        member: &SurveyedMember,
        revision: i64,
    ) -> Result<((u32, i64), i64), CallError> {
        let at = self.client.at(&member.url);
        let answer = at.send_once(self.within, &HashKvRequest { revision }).await?;
        let newest = answer.header.map_or(0, |header| header.revision);
        Ok(((answer.hash, answer.compact_revision), newest))
    }

    /// After the migration anything may change, but the cluster's revision never falls.
    fn check_still_there(&self, record: &Record) -> Result<(), String> {
        let statuses = self.survey.members.iter().filter_map(|member| member.status.as_ref());
        match statuses.map(|status| status.revision).max() {
            Some(revision) if revision < record.revision => Err(format!(
                "the cluster has revision {revision}, but etcd had {}: {WRONG_DATA}",
                record.revision
            )),
            _ => Ok(()),
        }
    }

    async fn compare_all(&self, record: &mut Record) -> Result<Vec<String>, String> {
        let Survey { cluster, members, .. } = self.survey;
        if *cluster != record.cluster {
            return Err(format!(
                "cluster {cluster:x} answers where etcd had cluster {:x}: {WRONG_DATA}",
                record.cluster
            ));
        }
        let mut lines = Vec::new();
        for member in members.iter().filter(|member| member.runs(Program::Quorate)) {
            // A new learner may still lack data, and answers few calls.
            let is_new_learner = member.is_learner && !record.members.contains_key(&member.id);
            if is_new_learner || record.checked.contains(&member.id) {
                continue;
            }
            let name = &member.name;
            let compared =
                self.compare(member, record).await.map_err(|why| format!("{name} {why}"))?;
            lines.push(format!("checked: {name} {compared}"));
            record.checked.insert(member.id);
        }
        record.is_done = members.iter().all(|member| record.checked.contains(&member.id));
        Ok(lines)
    }

    /// Both outcomes are the rest of a sentence that begins with the member.
    async fn compare(
        &self,
        member: &SurveyedMember,
        record: &mut Record,
    ) -> Result<String, String> {
        let mut parts = vec![("cluster ID", true)];
        if !member.is_learner {
            parts.push(("revision", true));
            parts.push(("hash", self.compare_keys(member, record).await?));
            let is_auth_on = member.status.as_ref().and_then(|status| status.is_auth_on);
            parts.push(("authentication", compare_auth(is_auth_on, record.is_auth_on)?));
        }
        if let Some(old) = record.members.get(&member.id) {
            compare_place(member, old)?;
            compare_limits(member, old)?;
            parts.push(("listeners", compare_listeners(member.local.as_ref(), old)?));
        }
        let list = |is_compared: bool| {
            let names = parts.iter().filter(|part| part.1 == is_compared).map(|part| part.0);
            names.collect::<Vec<_>>().join(", ")
        };
        let equal = format!("has etcd's {} as of revision {}", list(true), record.revision);
        Ok(match list(false).as_str() {
            "" => equal,
            rest => format!("{equal}; not compared here: {rest}"),
        })
    }

    /// Returns whether the hashes were compared. Clients can raise the revision of wrong data and
    /// compact it, so a member that has once had such data needs more than its revision.
    async fn compare_keys(
        &self,
        member: &SurveyedMember,
        record: &mut Record,
    ) -> Result<bool, String> {
        let revision = self.revision_of(member).await?;
        if revision < record.revision {
            record.doubted.insert(member.id);
            let before = record.revision;
            return Err(format!("has revision {revision}, but etcd had {before}: {WRONG_DATA}"));
        }
        match self.has_equal_hash(member, revision, record).await? {
            Some(true) => Ok(true),
            Some(false) => {
                record.doubted.insert(member.id);
                Err(format!("has other keys than etcd had: {WRONG_DATA}"))
            }
            None if record.doubted.contains(&member.id) => Err(format!(
                "had other data than etcd at an earlier run, and its hash cannot be compared any \
                 more. Unless you have done so since, {WRONG_DATA}"
            )),
            None => Ok(false),
        }
    }

    async fn revision_of(&self, member: &SurveyedMember) -> Result<i64, String> {
        let at = self.client.at(&member.url);
        let silent = |error: CallError| format!("does not answer: {error}");
        // The record may be newer than the survey.
        let barrier = MemberListRequest { linearizable: true };
        at.send_once(Some(ANSWER_MAX), &barrier).await.map_err(silent)?;
        let status = at.send_once(Some(ANSWER_MAX), &StatusRequest {}).await.map_err(silent)?;
        Ok(status.header.map_or(0, |header| header.revision))
    }

    /// Returns `None` if the hashes cannot be compared, as after a compaction in between.
    async fn has_equal_hash(
        &self,
        member: &SurveyedMember,
        newest: i64,
        record: &Record,
    ) -> Result<Option<bool>, String> {
        let Some((expected, compaction)) = record.hash else { return Ok(None) };
        // Only the newest hash can be had if all history is compacted.
        let is_newest = newest == record.revision;
        for asked in [record.revision].into_iter().chain(is_newest.then_some(0)) {
            match self.hash_of(member, asked).await {
                Ok((_, now)) if asked == 0 && now != newest => {}
                Ok(((_, other), _)) if other != compaction => {}
                Ok(((hash, _), _)) => return Ok(Some(hash == expected)),
                Err(CallError::Refused(status)) if status.code() == Code::OutOfRange => {}
                Err(error) => return Err(format!("gave no hash: {error}")),
            }
        }
        Ok(None)
    }
}

const WRONG_DATA: &str = "stop Quorate there, and start it with the --data-dir that was adopted";

fn note_member(old: &mut OldMember, member: &SurveyedMember) {
    old.is_learner = member.is_learner;
    old.peer_urls = member.peer_urls.iter().cloned().collect();
    old.client_urls = member.client_urls.iter().cloned().collect();
    let limit = |flag: &str| Some((flag.to_owned(), member.flags.number(flag)?));
    old.limits.extend(LIMITS.into_iter().filter_map(limit));
    if let Some(local) = &member.local {
        old.listeners = Some(local.listeners.clone());
        old.needs_certificates = needs_certificates(local);
    }
}

fn needs_certificates(local: &LocalProcess) -> Option<bool> {
    Some(local.review().ok()?.settings.ok()?.client_security.must_clients_prove())
}

fn compare_auth(is_on: Option<bool>, was_on: Option<bool>) -> Result<bool, String> {
    let word = |is_on| if is_on { "on" } else { "off" };
    match is_on.zip(was_on) {
        Some((is_on, was_on)) if is_on != was_on => Err(format!(
            "has authentication {}, but etcd had it {}: {WRONG_DATA}",
            word(is_on),
            word(was_on)
        )),
        both => Ok(both.is_some()),
    }
}

fn compare_place(member: &SurveyedMember, old: &OldMember) -> Result<(), String> {
    if member.is_learner && !old.is_learner {
        return Err("is a learner, but it was a voter in etcd: see `member promote`".to_owned());
    }
    let parsed = |urls: &mut dyn Iterator<Item = &String>| -> BTreeSet<Url> {
        urls.flat_map(|url| Url::parse(url)).collect()
    };
    for (urls, before, remedy) in [
        (&member.client_urls, &old.client_urls, "set --advertise-client-urls"),
        (&member.peer_urls, &old.peer_urls, "see `member update`"),
    ] {
        if parsed(&mut urls.iter()) != parsed(&mut before.iter()) {
            let urls = urls.join(", ");
            let before = process::list(before);
            return Err(format!("is known at {urls}, but etcd was at {before}: {remedy}"));
        }
    }
    Ok(())
}

fn compare_limits(member: &SurveyedMember, old: &OldMember) -> Result<(), String> {
    for (flag, before) in &old.limits {
        if let Some(now) = member.flags.number(flag).filter(|now| now < before) {
            return Err(format!("has --{flag}={now}, but etcd had {before}: give it that value"));
        }
    }
    Ok(())
}

fn compare_listeners(local: Option<&LocalProcess>, old: &OldMember) -> Result<bool, String> {
    let Some((local, before)) = local.zip(old.listeners.as_ref()) else { return Ok(false) };
    if local.listeners != *before {
        let now = process::list(&local.listeners);
        let before = process::list(before);
        return Err(format!("listens on {now}, but etcd did on {before}: give it etcd's settings"));
    }
    match needs_certificates(local).zip(old.needs_certificates) {
        Some((false, true)) => Err("serves clients without a certificate, which etcd refused: \
             give it etcd's --client-cert-auth and --trusted-ca-file"
            .to_owned()),
        Some((true, false)) => Err("refuses clients without a certificate, which etcd served: \
             remove --client-cert-auth and --trusted-ca-file"
            .to_owned()),
        _ => Ok(true),
    }
}

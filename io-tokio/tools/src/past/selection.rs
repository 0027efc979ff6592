//! The keys that a command about the past concerns.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use bytes::Bytes;
use clap::Args;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;

use crate::client::{
    CallError, Calls as _, Client, Keys, PAGE_KEYS, Pages, Refusal, Session, insert, prefix_range,
};
use crate::command_line::Failure;

/// The prefix of Kubernetes' keys, unless its API server has another `--etcd-prefix`.
const REGISTRY: &str = "/registry/";
pub(crate) const COMPACTED: &str = "are compacted; `quorate backup` can read them from a backup";

/// Why keys could not be read.
pub(crate) enum ReadError {
    /// This revision is compacted.
    Compacted(i64),
    Call(CallError),
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Compacted(at) => Self::new(format!("the keys of revision {at} {COMPACTED}")),
            ReadError::Call(error) => error.into(),
        }
    }
}

/// The operand and flags that select keys.
#[derive(Args, Debug)]
pub(crate) struct SelectionArgs {
    /// all keys with this prefix
    #[arg(long)]
    prefix: bool,
    /// in the key, * stands for any text without a slash
    #[arg(long)]
    pattern: bool,
    /// this namespace of Kubernetes and all its objects; the key is the prefix, /registry/ if none
    #[arg(long, default_value = "")]
    namespace: String,
    #[arg(value_name = "key")]
    operands: Vec<OsString>,
}

/// A set of keys.
#[derive(Debug)]
pub(crate) struct Selection {
    /// All keys begin with it.
    start: Bytes,
    /// What must follow `start` in a key.
    rest: SuffixFilter,
}

#[derive(Debug)]
enum SuffixFilter {
    Pattern { pattern: Bytes, is_prefix: bool },
    Namespace(String),
}

impl SelectionArgs {
    pub(crate) fn selection(&self) -> Result<Selection, Failure> {
        let key = match (self.operands.as_slice(), self.namespace.is_empty()) {
            ([key], _) => Bytes::copy_from_slice(key.as_bytes()),
            ([], false) => REGISTRY.into(),
            _ => return Err(Failure::usage("name one key, or --namespace")),
        };
        if !self.namespace.is_empty() {
            let start = [key.strip_suffix(b"/").unwrap_or(&key), b"/"].concat().into();
            return Ok(Selection { start, rest: SuffixFilter::Namespace(self.namespace.clone()) });
        }
        let star = key.iter().position(|byte| self.pattern && *byte == b'*').unwrap_or(key.len());
        let rest = SuffixFilter::Pattern { pattern: key.slice(star..), is_prefix: self.prefix };
        Ok(Selection { start: key.slice(..star), rest })
    }
}

impl Selection {
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        key.strip_prefix(&self.start[..]).is_some_and(|rest| match &self.rest {
            SuffixFilter::Pattern { pattern, is_prefix } => matches(pattern, rest, *is_prefix),
            SuffixFilter::Namespace(name) => namespace_of(rest) == Some(name.as_bytes()),
        })
    }

    /// A range of keys that includes them all.
    pub(crate) fn range(&self) -> (Bytes, Bytes) {
        let is_one = matches!(
            &self.rest,
            SuffixFilter::Pattern { pattern, is_prefix: false } if pattern.is_empty()
        );
        if is_one { (self.start.clone(), Bytes::new()) } else { prefix_range(self.start.clone()) }
    }

    /// The cluster's newest revision.
    pub(crate) async fn revision(
        &self,
        client: &Client,
        session: &Session,
    ) -> Result<i64, Failure> {
        let (key, range_end) = self.range();
        let request = RangeRequest { key, range_end, count_only: true, ..Default::default() };
        let answer = client.send(session.within(), &request).await?;
        Ok(answer.header.map_or(0, |header| header.revision))
    }

    /// Reads the keys at a revision, or at the newest for 0. Also returns that revision.
    pub(crate) async fn read(
        &self,
        client: &Client,
        session: &Session,
        revision: i64,
    ) -> Result<(Keys, i64), ReadError> {
        let mut keys = Keys::new();
        let mut pages = Pages::new(self.range(), revision, PAGE_KEYS);
        while let Some(request) = pages.request() {
            let page = match client.send(session.within(), request).await {
                Err(error) if error.refusal() == Some(Refusal::Compacted) => {
                    return Err(ReadError::Compacted(request.revision));
                }
                answer => answer.map_err(ReadError::Call)?,
            };
            let selected = pages.advance(&page).iter().filter(|kv| self.has(&kv.key));
            selected.for_each(|kv| insert(&mut keys, kv));
        }
        Ok((keys, pages.revision()))
    }
}

/// The keys whose value or lease differs, in order, as they are in `old` and in `new`.
pub(crate) fn differences<'a>(
    old: &'a Keys,
    new: &'a Keys,
) -> impl Iterator<Item = (Option<&'a KeyValue>, Option<&'a KeyValue>)> {
    let mut keys: Vec<&Bytes> = old.keys().chain(new.keys()).collect();
    keys.sort();
    keys.dedup();
    let content = |kv: Option<&'a KeyValue>| kv.map(|kv| (&kv.value, kv.lease));
    let pairs = keys.into_iter().map(|key| (old.get(key), new.get(key)));
    pairs.filter(move |(old, new)| content(*old) != content(*new))
}

fn matches(pattern: &[u8], key: &[u8], is_prefix: bool) -> bool {
    // `ends[n]` says whether the pattern so far matches the first n bytes of the key.
    let mut ends = vec![false; key.len() + 1];
    ends[0] = true;
    for wanted in pattern {
        if *wanted == b'*' {
            (0..key.len()).for_each(|at| ends[at + 1] |= ends[at] && key[at] != b'/');
        } else {
            (0..key.len()).rev().for_each(|at| ends[at + 1] = ends[at] && key[at] == *wanted);
            ends[0] = false;
        }
    }
    if is_prefix { ends.contains(&true) } else { ends[key.len()] }
}

/// The namespace in a key of Kubernetes, without its prefix. Types of a group, whose name has a
/// dot, and those of services take two names.
fn namespace_of(key: &[u8]) -> Option<&[u8]> {
    let names: Vec<&[u8]> = key.split(|byte| *byte == b'/').collect();
    let has_two = names[0].contains(&b'.') || names[0] == b"services";
    match names[..] {
        [b"namespaces", name] => Some(name),
        [_, _, name, _] if has_two => Some(name),
        [_, name, _] if !has_two => Some(name),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn star_stays_between_slashes() {
        for (pattern, key, is_whole, is_prefix) in [
            ("", "", true, true),
            ("", "a", false, true),
            ("*/shop/", "pods/shop/", true, true),
            ("*/shop/", "pods/shop/web", false, true),
            ("*/shop/", "a/b/shop/web", false, false),
            ("*b*b", "abbab", true, true),
            ("*.json", "a.json.old", false, true),
        ] {
            let found = [false, true].map(|it| matches(pattern.as_bytes(), key.as_bytes(), it));
            assert_eq!(found, [is_whole, is_prefix], "{pattern} {key}");
        }
    }

    #[test]
    fn objects_of_the_whole_cluster_have_no_namespace() {
        for (key, namespace) in [
            ("namespaces/shop", Some("shop")),
            ("pods/shop/web", Some("shop")),
            ("services/specs/shop/web", Some("shop")),
            ("cert-manager.io/certificates/shop/web", Some("shop")),
            ("cert-manager.io/clusterissuers/shop", None),
            ("minions/shop", None),
            ("", None),
        ] {
            assert_eq!(namespace_of(key.as_bytes()), namespace.map(str::as_bytes), "{key}");
        }
    }
}

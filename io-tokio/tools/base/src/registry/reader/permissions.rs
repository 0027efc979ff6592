//! Lets a reader do with less if its user may not read a whole range: with the keys of its zones
//! in place of a source, and without maintenance.

use std::time::Duration;

use quorate_proto::etcdserverpb::RangeRequest;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};
use tracing::{info, warn};

use super::{KeyRange, QUESTION_WITHIN, Reader};
use crate::client::{CallError, Keys, PAGE_KEYS, Pages, insert};
use crate::registry::state::{Maintenance, Registry};

/// Interval at which ranges that the user may not read are tried again.
const DENIED_INTERVAL: Duration = Duration::from_secs(10);

impl KeyRange {
    /// The ranges that serve in its place if the user may not read it, and whether each is needed.
    fn substitutes(&self, registry: &Registry) -> Option<Vec<(Self, bool)>> {
        let source = registry.sources().iter().find(|it| *self == Self::prefix(&it.prefix));
        let mut parts = Vec::new();
        for (zone, prefix) in source.into_iter().flat_map(|source| source.zone_prefixes()) {
            let top =
                Self { start: prefix[..prefix.len() - 1].to_owned().into(), is_prefix: false };
            parts.extend([(Self::prefix(&prefix), !zone.is_reverse()), (top, false)]);
        }
        (!parts.is_empty() || *self == Self::prefix(Maintenance::PREFIX)).then_some(parts)
    }
}

impl Reader {
    /// Whether the last list had to do without this prefix.
    pub(in crate::registry) fn is_denied(&self, prefix: &str) -> bool {
        self.denied.contains_key(&KeyRange::prefix(prefix))
    }

    /// Reads a range. If the user may not, it reads the substitutes, and returns those.
    pub(super) async fn read_permitted(
        &self,
        range: &KeyRange,
        revision: &mut i64,
        keys: &mut Keys,
    ) -> Result<Option<Vec<KeyRange>>, CallError> {
        let mut read = async |range: &KeyRange| {
            let mut pages = Pages::new(range.bounds(), *revision, PAGE_KEYS);
            while let Some(request) = pages.request() {
                let page = self.range(request).await?;
                pages.advance(&page).iter().for_each(|kv| insert(keys, kv));
            }
            *revision = pages.revision();
            Ok(())
        };
        let substitutes = match read(range).await {
            Err(error) if is_denial(&error) => {
                range.substitutes(&self.shared.read()).ok_or_else(|| self.explain(range, error))?
            }
            outcome => return outcome.map(|()| None),
        };
        let mut permitted = Vec::new();
        for (part, is_needed) in substitutes {
            match read(&part).await {
                Err(error) if is_denial(&error) && !is_needed => {}
                Err(error) if is_denial(&error) => return Err(self.explain(&part, error)),
                outcome => permitted.push(outcome.map(|()| part)?),
            }
        }
        Ok(Some(permitted))
    }

    /// Adds to a denial which keys of services it concerns. Templates name their own keys.
    fn explain(&self, range: &KeyRange, error: CallError) -> CallError {
        let registry = self.shared.read();
        if !registry.sources().iter().any(|it| KeyRange::prefix(&it.prefix).covers(range)) {
            return error;
        }
        let prefix = range.start.escape_ascii();
        let advice = "grant that prefix, or set --zone and --source to what the user may read";
        Status::permission_denied(format!(
            "{} for {prefix}; {advice}",
            self.link.client.reason(&error)
        ))
        .into()
    }

    pub(super) fn note_permission(&mut self, range: &KeyRange, substitutes: Option<Vec<KeyRange>>) {
        if self.denied.get(range) == substitutes.as_ref() {
            return;
        }
        let datacenter = self.link.datacenter.as_deref();
        let prefix = range.start.escape_ascii();
        match &substitutes {
            None => info!(datacenter, %prefix, "the user may now read these keys"),
            Some(_) if *range == KeyRange::prefix(Maintenance::PREFIX) => warn!(
                datacenter, %prefix,
                "the user may not read these keys, so maintenance has no effect here; grant them"
            ),
            Some(parts) => {
                let parts: Vec<_> =
                    parts.iter().map(|it| it.start.escape_ascii().to_string()).collect();
                let instead = parts.join(" ");
                info!(datacenter, %prefix, instead, "the user may read only a part of these keys");
            }
        }
        self.denied.remove(range);
        self.denied.extend(substitutes.map(|parts| (range.clone(), parts)));
        self.watch = None;
    }

    /// Lists again if a permission has been granted.
    pub(super) async fn retry_denied(&mut self) {
        if self.retried_at.elapsed() >= DENIED_INTERVAL {
            self.retried_at = Instant::now();
            for (key, range_end) in self.denied.keys().map(KeyRange::bounds) {
                let request =
                    RangeRequest { key, range_end, count_only: true, ..Default::default() };
                if let Ok(Ok(_)) = timeout(QUESTION_WITHIN, self.range(&request)).await {
                    self.watch = None;
                }
            }
        }
    }
}

fn is_denial(error: &CallError) -> bool {
    matches!(error, CallError::Refused(status) if status.code() == Code::PermissionDenied)
}

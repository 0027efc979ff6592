//! A cluster of one member without consensus, disks or faults: its state, and its backup.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::auth::AuthInfo;
use quorate_core::backup::{Backup, Cause, Change, Input, Leadership, Notice, Origin, Output};
use quorate_core::ids::{LogIndex, MemberId, Term, Token};
use quorate_core::in_memory::{Executor, Outbox};
use quorate_core::input::{Request, Role};
use quorate_core::member::{Config, StateInput, ToReplica, ToState};
use quorate_core::membership::force_new_cluster;
use quorate_core::storage::Entry;
use quorate_core::time::{Duration, Time};
use quorate_core::{Machine as _, View};
use quorate_proto::etcdserverpb::{InternalRaftRequest, Member, PutRequest, RequestHeader};
use quorate_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};

use super::bucket::{Access, Answer, Objects};
use crate::world::factory::Factory;
use crate::world::table::Content;

/// The token of a request that a member makes itself.
pub(crate) const OWN_TOKEN: Token = Token(u64::MAX);

/// The configuration and store of a member.
#[derive(Clone)]
pub(crate) struct Directory {
    pub(crate) config: Config,
    pub(crate) store: Content,
}

/// The member, while it runs.
pub(crate) struct SingleMember<'a, F: Factory> {
    factory: &'a F,
    pub(crate) directory: Directory,
    state: F::State,
    pub(crate) view: Option<View>,
    /// Its last entry.
    pub(crate) last: (LogIndex, Term),
    pub(crate) backup: Option<Backup>,
    backlog: Objects,
    /// The timeline that it writes as an earlier release does, without heartbeats.
    pub(crate) released_timeline: Option<u64>,
    now: Time,
    now_ms: u64,
    /// The entries that its state has proposed.
    proposed: Vec<Bytes>,
}

/// The input by which a shell begins a timeline.
pub(crate) fn branch_request(origin: &Origin, view: &View, id: MemberId) -> Option<StateInput> {
    let request = origin.request(member_in(view, id)?);
    let who = Ok(AuthInfo { user: request.header.as_ref()?.username.as_str().into(), revision: 0 });
    Some(StateInput::Request { token: OWN_TOKEN, who, request: Request::Auth(request.into()) })
}

fn member_in(view: &View, id: MemberId) -> Option<&Member> {
    view.facts().members.iter().find(|it| it.id == id.get())
}

impl<'a, F: Factory> SingleMember<'a, F> {
    /// Opens a directory at this time of day.
    pub(crate) fn open(
        factory: &'a F,
        mut directory: Directory,
        backup: Option<Backup>,
        now_ms: u64,
    ) -> Option<Self> {
        directory.config.etcd_members = Default::default();
        let snapshot = Arc::new(directory.store.clone());
        let now = Time::ZERO;
        let state = factory.open_state(&directory.config, snapshot, now).ok()?;
        let last = factory.snapshot_metadata(&state);
        let mut this = Self {
            factory,
            directory,
            state,
            view: None,
            last: (last.index, last.term),
            backup,
            backlog: Objects::default(),
            released_timeline: None,
            now,
            now_ms,
            proposed: Vec::new(),
        };
        this.take_outputs();
        Some(this)
    }

    /// Does what `--force-new-cluster` does. `None` if it is no member.
    pub(crate) fn recover(&mut self, random: u64) -> Option<()> {
        let view = self.view.clone()?;
        let id = self.directory.config.member;
        self.commit(force_new_cluster(id, &view.facts().members, self.last)?);
        if self.released_timeline.is_none() {
            let parent = view.facts().timeline;
            let revision = view.kv().revision().get();
            let origin = Origin::branch(Cause::Recovery, parent, revision, self.now_ms, random);
            self.commit(vec![origin.entry(member_in(&view, id)?, self.last)]);
        }
        Some(())
    }

    /// Wins the next term, and publishes its attributes, as each start does.
    pub(crate) fn lead(&mut self) {
        let Config { member, name, client_urls, .. } = self.directory.config.clone();
        self.last.1 = Term(self.last.1.get() + 1);
        self.give(StateInput::FromReplica(ToState::Role(Role {
            term: self.last.1,
            leader: Some(member),
            is_leader: true,
        })));
        self.append(Bytes::new());
        let member_attributes = Some(Attributes { name, client_urls });
        let set = ClusterMemberAttrSetRequest { member_id: member.get(), member_attributes };
        self.apply(InternalRaftRequest {
            cluster_member_attr_set: Some(set.into()),
            ..<_>::default()
        });
    }

    /// Writes a value.
    pub(crate) fn put(&mut self, value: String) {
        let put = PutRequest { key: "fork".into(), value: value.into(), ..<_>::default() };
        self.apply(InternalRaftRequest { put: Some(put), ..<_>::default() });
    }

    fn apply(&mut self, request: InternalRaftRequest) {
        let header = RequestHeader { id: self.now_ms, username: "root".into(), auth_revision: !0 };
        self.append(InternalRaftRequest { header: Some(header), ..request }.encode_to_vec().into());
    }

    fn append(&mut self, data: Bytes) {
        let index = self.last.0.next();
        let term = self.last.1;
        self.commit(vec![Entry { index, term, data, ..Entry::default() }]);
    }

    fn commit(&mut self, entries: Vec<Entry>) {
        if let Some(last) = entries.last() {
            self.last = (last.index, last.term);
            self.give(StateInput::FromReplica(ToState::Committed { entries }));
        }
    }

    fn give(&mut self, input: StateInput) {
        self.factory.handle_state(&mut self.state, self.now, input);
        self.take_outputs();
    }

    fn show_to_backup(&mut self, mut changes: Vec<Change>, leads: Option<Leadership>) {
        let Some(backup) = &mut self.backup else { return };
        changes.iter_mut().for_each(|change| change.time_ms = self.now_ms);
        if let Some(timeline) = self.released_timeline {
            backup.handle(self.now, Input::Applied { changes, leads: leads.map(|_| timeline) });
        } else {
            backup.set_time_of_day(self.now, self.now_ms);
            backup.handle_news(self.now, changes, leads);
        }
    }

    fn take_outputs(&mut self) {
        let Self { state, directory: Directory { config, store }, .. } = self;
        let outbox = &mut Outbox::default();
        while let Some(output) = self.factory.poll_state(state) {
            let executor = Executor { id: config.member, now: self.now, state, store, outbox };
            if let Some(ToReplica::Propose { data, .. }) = executor.execute(output) {
                self.proposed.push(data);
            }
        }
        self.view = outbox.view.take().or(self.view.take());
        for (changes, leads) in outbox.backup.drain(..) {
            self.show_to_backup(changes, leads);
        }
    }

    /// Lets some time pass, and then runs all jobs that are due.
    pub(crate) fn pass(&mut self, objects: &Objects, ms: u64) {
        self.now += Duration::from_millis(ms);
        self.now_ms += ms;
        let now = self.now;
        let now_ms = self.now_ms;
        let (Some(backup), Some(view)) = (&mut self.backup, &self.view) else { return };
        let access = |objects| Access { objects, now_ms, answer: Answer::Honest };
        if self.released_timeline.is_none() {
            backup.set_time_of_day(now, now_ms);
        }
        backup.handle_timeout(now);
        while let Some(output) = backup.poll_output() {
            match output {
                Output::Job(job) => {
                    let done = job.run(&access(objects), &access(&self.backlog), now_ms);
                    backup.handle(now, Input::Done(done));
                }
                Output::TakeSnapshot => backup.handle(now, Input::Snapshot(view.clone())),
                Output::Event(_) => {}
            }
        }
        if let Some(Notice::Branch(origin)) = backup.poll_notice()
            && let Some(request) = branch_request(&origin, view, self.directory.config.member)
        {
            // Its other proposals would end leases, or change versions.
            self.proposed.clear();
            self.give(request);
            std::mem::take(&mut self.proposed).into_iter().for_each(|data| self.append(data));
        }
    }
}

//! A leader of three members with full disks, and a full member with clients.

use super::*;

impl Scripted {
    fn tell_disk(&mut self, of: u64, is_disk_low: bool) {
        if of == 1 {
            return self.feed(StateInput::DbSize { allocated: 0, in_use: 0, is_disk_low });
        }
        self.hear(of, Report { is_disk_low, ..Report::default() });
    }

    /// Returns the paused members and the chosen successors since the last call.
    fn decided(&mut self) -> (Vec<Vec<u64>>, Vec<Option<u64>>) {
        let mut paused = Vec::new();
        let mut heirs = Vec::new();
        for message in std::mem::take(&mut self.told) {
            match message {
                ToReplica::PauseReplication { to, in_term } => {
                    assert_eq!(in_term, TERM);
                    paused.push(to.iter().map(|id| id.get()).collect());
                }
                ToReplica::TransferLeader { to, .. } => heirs.push(to.map(MemberId::get)),
                _ => {}
            }
        }
        (paused, heirs)
    }

    fn takes_writes(&mut self) -> bool {
        match self.ask(put("a")) {
            Some(Ok(_)) => true,
            Some(Err(Refusal::NoSpace)) => false,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_member_with_a_full_disk_gets_no_entries_until_it_has_room() {
    let mut state = Scripted::of_three();
    state.tell_disk(3, true);
    assert_eq!(state.decided(), (vec![vec![3]], vec![]));
    state.tell_disk(3, true);
    state.wait(Duration::from_secs(60));
    assert!(state.takes_writes());
    assert_eq!(state.decided(), (vec![], vec![]), "nothing is new");
    state.tell_disk(3, false);
    assert_eq!(state.decided(), (vec![vec![]], vec![]));
}

#[test]
fn a_leader_with_a_full_disk_gives_way_to_a_member_with_room() {
    let mut state = Scripted::of_three();
    state.tell_disk(2, true);
    state.decided();
    state.answering(&[1, 3]);
    state.tell_disk(1, true);
    assert!(state.decided().1.is_empty(), "member 3 alone is no quorum");
    state.answering(&[1, 2, 3]);
    state.tell_disk(2, false);
    assert_eq!(state.decided().1, [Some(2)]);
    state.wait(Duration::from_secs(1));
    assert_eq!(state.decided().1, [Some(2)], "it is asked again");
}

#[test]
fn where_too_few_disks_have_room_writes_are_refused_until_one_has() {
    let mut state = Scripted::of_three();
    state.tell_disk(2, true);
    state.tell_disk(3, true);
    assert_eq!(state.decided().0, [vec![2], vec![]], "all must go on");
    assert!(!state.takes_writes());
    let delete = pb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
    assert!(matches!(state.ask(Request::DeleteRange(delete)), Some(Ok(_))), "it makes room");
    // Clearing the alarm by hand does not free any disk.
    let alarm = pb::AlarmRequest { action: 2, member_id: 0, alarm: 1 };
    assert!(matches!(state.ask(Request::Alarm(alarm)), Some(Ok(_))));
    assert!(!state.takes_writes());
    state.tell_disk(2, false);
    assert!(state.takes_writes(), "it ends by itself");
}

#[test]
fn a_member_that_is_away_for_a_moment_does_not_make_disks_full() {
    let mut state = Scripted::of_three();
    state.tell_disk(3, true);
    state.answering(&[1, 3]);
    state.wait(Duration::from_secs(2));
    assert_eq!(state.decided().0, [vec![3], vec![]], "member 3 is needed");
    assert!(state.takes_writes());
    state.wait(Duration::from_secs(6));
    assert!(!state.takes_writes());
    state.answering(&[1, 2, 3]);
    state.wait(Duration::from_secs(1));
    assert!(state.takes_writes());
    assert_eq!(state.decided().0, [vec![3]]);
}

#[test]
fn a_member_that_gets_no_entries_sends_its_clients_elsewhere() {
    let mut state = Scripted::following();
    state.feed(StateInput::DbSize { allocated: 0, in_use: 0, is_disk_low: true });
    assert_eq!(state.ask(put("a")), Some(Err(Refusal::Unhealthy)));
    let token = state.read();
    assert_eq!(state.shell.outbox.reads[&token].as_ref().err(), Some(&Refusal::Unhealthy));
    assert!(state.facts().is_disk_low && state.facts().is_paused);
    state.feed(StateInput::DbSize { allocated: 0, in_use: 0, is_disk_low: false });
    assert_eq!(state.ask(put("a")), None, "it waits for its entry");
}

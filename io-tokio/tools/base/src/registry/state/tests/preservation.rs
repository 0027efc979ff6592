use prost::Message as _;

use super::*;

#[test]
fn losses_of_up_to_half_take_effect_at_once() {
    let mut test = Test::with_instances(8);
    (1..=4).for_each(|lease| test.expire(lease));
    assert_eq!(test.count(), 4);
    test.pass(WINDOW);
    (5..=6).for_each(|lease| test.expire(lease));
    assert_eq!((test.count(), test.registry.poll_notices()), (2, vec![]));
}

#[test]
fn service_that_lost_most_keeps_them_for_a_bounded_time() {
    let mut test = Test::with_instances(10);
    (11..=13).for_each(|n| test.put(&format!("s/b/{n}"), &format!("192.0.2.{n}:80"), n));
    (1..=6).chain([11]).for_each(|lease| test.expire(lease));
    test.pass(POLICY.duration - SECOND);
    assert_eq!((test.count(), test.registry.preserved_count()), (12, 6));
    test.pass(SECOND);
    let service: Name = "a".parse().unwrap();
    let notices = [
        Notice::PreservationBegan { service: service.clone(), missing: 6 },
        Notice::PreservationEnded { service, dropped: 6 },
    ];
    assert_eq!((test.count(), test.registry.poll_notices()), (6, notices.into()));
}

#[test]
fn restart_neither_ends_nor_prolongs_it() {
    let mut test = Test::with_instances(10);
    (1..=6).for_each(|lease| test.expire(lease));
    for _ in 0..3 {
        assert_eq!(test.count(), 10);
        test.pass(POLICY.duration / 3);
        test.restart();
    }
    assert_eq!(test.count(), 4);
}

#[test]
fn state_with_one_end_for_all_keys_is_loaded() {
    let kv = |n: i64| KeyValue {
        key: format!("s/a/{n}").into(),
        value: format!("192.0.2.{n}:80").into(),
        lease: n,
        ..KeyValue::default()
    };
    let mut bytes = vec![1 << 3, 7];
    for (field, n) in [(2, 1), (3, 2), (3, 3)] {
        prost::encoding::message::encode(field, &kv(n), &mut bytes);
    }
    prost::encoding::uint64::encode(4, &1060, &mut bytes);
    let mut test = Test::new("go-zero:s");
    test.registry.load(test.now, SavedRegistry::decode(&bytes[..]).unwrap());
    test.pass(59 * SECOND);
    assert_eq!((test.count(), test.registry.revision), (3, 7));
    test.pass(SECOND);
    assert_eq!(test.count(), 1);
}

#[test]
fn returning_instances_replace_themselves_until_half_are_back() {
    let mut test = Test::with_instances(6);
    (1..=6).for_each(|lease| test.expire(lease));
    test.pass(2 * WINDOW);
    test.put("s/a/1", "192.0.2.1:80", 11);
    test.put("s/a/x", "192.0.2.2:80", 12);
    assert_eq!((test.count(), test.registry.preserved_count()), (6, 4));
    test.put("s/a/y", "192.0.2.3:80", 13);
    assert_eq!((test.count(), test.registry.preserved_count()), (3, 0));
}

#[test]
fn new_instance_replaces_the_lost_ones_before_or_after_their_end() {
    for is_before in [true, false] {
        let mut test = Test::with_instances(6);
        test.pass(2 * SECOND);
        let arrive = |test: &mut Test| test.put("s/a/x", "192.0.2.99:80", 99);
        is_before.then(|| arrive(&mut test));
        test.pass(WINDOW);
        (1..=6).for_each(|lease| test.expire(lease));
        (!is_before).then(|| arrive(&mut test));
        assert_eq!(test.listed(), ["x.a 192.0.2.99:80"]);
    }
}

#[test]
fn instance_that_has_left_does_not_return_when_the_others_withdraw() {
    for is_replaced in [true, false] {
        let mut test = Test::with_instances(if is_replaced { 1 } else { 2 });
        test.expire(1);
        test.pass(SECOND);
        test.put("s/a/2", "192.0.2.2:80", 2);
        test.apply(vec![Change::Delete("s/a/2".into())]);
        assert_eq!(test.count(), 0);
    }
}

#[test]
fn instance_that_has_left_does_not_return_when_the_others_go_into_maintenance() {
    let mut test = Test::with_instances(3);
    test.expire(1);
    (2..=3).for_each(|n| test.put(&format!("/quorate/maintenance/192.0.2.{n}"), "", 0));
    assert_eq!(test.count(), 0);
}

#[test]
fn new_instance_that_expires_with_the_others_replaces_none() {
    let mut test = Test::with_instances(3);
    test.pass(WINDOW);
    test.put("s/a/4", "192.0.2.4:80", 4);
    for lease in 1..=4 {
        test.pass(SECOND);
        test.expire(lease);
    }
    assert_eq!(test.count(), 4);
}

#[test]
fn key_that_returns_without_an_instance_ends_its_preservation() {
    for value in [member("a", "replica").replace("running", "starting"), "not JSON".into()] {
        let mut test = Test::new("patroni");
        test.put("/service/db/members/a", &member("a", "replica"), 1);
        test.expire(1);
        assert_eq!(test.count(), 1);
        test.put("/service/db/members/a", &value, 2);
        assert_eq!(test.count(), 0, "{value}");
    }
}

#[test]
fn address_of_another_service_is_not_preserved() {
    for is_before in [true, false] {
        let mut test = Test::with_instances(1);
        test.pass(WINDOW);
        let arrive = |test: &mut Test| test.put("s/b/1", "192.0.2.1:80", 2);
        is_before.then(|| arrive(&mut test));
        test.expire(1);
        (!is_before).then(|| arrive(&mut test));
        assert_eq!(test.listed(), ["1.b 192.0.2.1:80"]);
    }
}

#[test]
fn server_with_two_names_keeps_both() {
    let mut test = Test::with_instances(1);
    test.put("s/b/1", "192.0.2.1:80", 2);
    [1, 2].into_iter().for_each(|lease| test.expire(lease));
    test.pass(WINDOW);
    test.put("s/b/1", "192.0.2.1:80", 3);
    assert_eq!((test.count(), test.registry.preserved_count()), (2, 1));
}

#[test]
fn deleted_keys_whose_leases_live_are_not_preserved() {
    let mut test = Test::with_instances(100);
    test.apply(test.registry.differences(|_| true, BTreeMap::new()));
    assert_eq!(test.count(), 0);
}

#[test]
fn revoked_leases_are_not_preserved() {
    for age in [Duration::ZERO, POLICY.duration] {
        let mut test = Test { seconds_left: 7, ..Test::new("go-zero:s") };
        (1..=20).for_each(|n| test.put(&format!("s/a/{n}"), &format!("192.0.2.{n}:80"), n));
        test.pass(age);
        (1..=20).for_each(|lease| test.expire(lease));
        assert_eq!(test.count(), 0);
    }
}

#[test]
fn loss_that_was_not_seen_to_be_an_expiry_at_most_fills_an_empty_answer() {
    for (detection, lease, at_first, later) in [
        (Detection::AfterRestart, Lease::Ended, 0, 0),
        (Detection::Late, Lease::Ended, 4, 0),
        (Detection::Prompt, Lease::Unknown, 4, 4),
    ] {
        let mut test = Test { detection, ..Test::with_instances(4) };
        test.leases.extend((1..=4).map(|id| (id, lease)));
        (1..=3).for_each(|lease| test.expire(lease));
        assert_eq!(test.count(), 1, "{detection:?}");
        test.expire(4);
        assert_eq!(test.count(), at_first, "{detection:?}");
        test.pass(WINDOW);
        assert_eq!(test.count(), later, "{detection:?}");
    }
}

#[test]
fn name_above_a_lost_service_prefers_the_live_ones_beside_it() {
    let mut test = Test::new("go-zero:s");
    for (n, version) in [(1, "v1"), (2, "v1"), (3, "v2"), (4, "v2")] {
        test.put(&format!("s/web/{version}/{n}"), &format!("192.0.2.{n}:80"), n);
    }
    let counts = |test: &Test| {
        ["web", "v1.web"].map(|name| test.registry.find(&name.parse().unwrap(), false).count())
    };
    [1, 2].into_iter().for_each(|lease| test.expire(lease));
    assert_eq!(counts(&test), [2, 2]);
    [3, 4].into_iter().for_each(|lease| test.expire(lease));
    assert_eq!(counts(&test), [4, 2]);
}

#[test]
fn instance_in_maintenance_is_neither_preserved_nor_a_survivor() {
    let mut test = Test::with_instances(3);
    (2..=3).for_each(|n| test.put(&format!("/quorate/maintenance/192.0.2.{n}"), "", 0));
    [1, 2].into_iter().for_each(|lease| test.expire(lease));
    assert_eq!(test.listed(), ["1.a 192.0.2.1:80"]);
}

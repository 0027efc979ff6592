use super::preservation::WINDOW;
use super::*;

const POLICY: Policy = Policy { percent: 15, count_min: 3, duration: Duration::from_secs(300) };
const SECOND: Duration = Duration::from_secs(1);

/// A registry, with a clock and the leases of a cluster.
struct Test {
    registry: Registry,
    now: Duration,
    /// Leases that are not here have been renewed.
    leases: BTreeMap<i64, Lease>,
}

impl Test {
    fn new(source: &str) -> Self {
        let registry = Registry::new(vec![source.parse().unwrap()], POLICY);
        Self { registry, now: 1000 * SECOND, leases: BTreeMap::new() }
    }

    /// Instances `a/1` and up, each with the lease of its number.
    fn with_instances(count: i64) -> Self {
        let mut test = Self::new("go-zero:s");
        (1..=count).for_each(|n| test.put(&format!("s/a/{n}"), &format!("192.0.2.{n}:80"), n));
        test
    }

    fn apply(&mut self, changes: Vec<Change>) {
        let state = |id| (id, self.leases.get(&id).copied().unwrap_or(Lease::Renewed));
        let leases = self.registry.leases_to_ask(&changes).into_iter().map(state).collect();
        self.registry.apply(self.now, 1, changes, &leases);
    }

    fn put(&mut self, key: &str, value: &str, lease: i64) {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        self.apply(vec![Change::Put(KeyValue { key, value, lease, ..KeyValue::default() })]);
    }

    fn expire(&mut self, lease: i64) {
        self.leases.insert(lease, Lease::Gone);
        let keys = self.registry.keys.iter().filter(|(_, entry)| entry.lease == lease);
        self.apply(keys.map(|(key, _)| Change::Delete(key.clone())).collect());
    }

    fn pass(&mut self, time: Duration) {
        for _ in 0..time.as_secs() {
            self.now += SECOND;
            self.registry.handle_time(self.now);
        }
    }

    fn listed(&self) -> Vec<String> {
        let show = |it: &Listed| format!("{} {}", it.instance.name, it.address);
        self.registry.list(&Name::default()).iter().map(show).collect()
    }

    fn count(&self) -> usize {
        self.listed().len()
    }
}

#[test]
fn values_are_read_as_people_write_them() {
    for (value, address) in [
        (r#"{"host":"192.0.2.7","port":80}"#, "192.0.2.7:80"),
        (r#"{"Host":"192.0.2.7","PORT":" 80","weight":null,"other":[]}"#, "192.0.2.7:80"),
        ("\u{feff} {\"host\":\"192.0.2.7:80\",\"port\":80.0}\r\n", "192.0.2.7:80"),
        (r#"{"host":"DB.Example.test.","port":""}"#, "db.example.test"),
        (r#"{"host":"2001:db8::7","port":80}"#, "[2001:db8::7]:80"),
        (r#"{"host":"[2001:DB8::7]","port":80}"#, "[2001:db8::7]:80"),
    ] {
        let mut test = Test::new("skydns");
        test.put("/skydns/Test//Web/A/", value, 0);
        assert_eq!(test.listed(), [format!("a.web.test {address}")], "{value}");
    }
}

#[test]
fn bad_value_is_named_once_and_hides_no_other() {
    for (value, why) in [
        ("192.0.2.7:80", "it is not JSON"),
        ("[]", "it is not a JSON object"),
        ("{}", "it has neither a host nor a text"),
        (r#"{"host":7}"#, "its host is not a text"),
        (r#"{"host":"a b"}"#, "\"a b\" is no address"),
        (r#"{"host":"a","port":65536}"#, "its port is not a whole number"),
        (r#"{"host":"a","port":80.5}"#, "its port is not a whole number"),
        (r#"{"host":"a","weight":-1}"#, "its weight is not a whole number"),
        (r#"{"host":"a:1","port":2}"#, "it names two ports"),
    ] {
        let mut test = Test::new("skydns");
        test.put("/skydns/web/good", r#"{"host":"b"}"#, 0);
        test.put("/skydns/web/bad", value, 0);
        test.put("/skydns/web/bad", value, 7);
        let notices = test.registry.poll_notices();
        let [Notice::BadValue { key, why: said }] = &notices[..] else { panic!("{notices:?}") };
        assert!(key == "/skydns/web/bad" && said.starts_with(why), "{value}: {said}");
        assert_eq!(
            (test.listed(), test.registry.counts.bad_values),
            (vec!["good.web b".into()], 1)
        );
        test.put("/skydns/web/bad", r#"{"host":"c"}"#, 0);
        assert_eq!((test.count(), test.registry.counts.bad_values), (2, 0));
    }
}

#[test]
fn formats_of_other_programs_are_read() {
    let grpc = r#"{"Op":0,"Addr":"192.0.2.7:80","Metadata":{"weight":7}}"#;
    let kratos = r#"{"endpoints":["grpc://192.0.2.7:90?isSecure=false","http://[::1]:80"]}"#;
    for (source, key, value, listed) in [
        ("grpc:s", "s/web/192.0.2.7:80", grpc, &["192-0-2-7-80.web 192.0.2.7:80"][..]),
        ("grpc:s/web", "s/web/a", grpc, &["a.web 192.0.2.7:80"]),
        ("grpc:s", "s/shop/web/a", grpc, &["a.web.shop 192.0.2.7:80"]),
        ("grpc:s", "s/web/a", r#"{"Op":1,"Addr":"192.0.2.7:80"}"#, &[]),
        ("go-zero:user.rpc", "user.rpc/7587", "192.0.2.7:80", &["7587.user.rpc 192.0.2.7:80"]),
        (
            "kratos",
            "/microservices/web/a",
            kratos,
            &["a.grpc.web 192.0.2.7:90", "a.http.web [::1]:80"],
        ),
    ] {
        let mut test = Test::new(source);
        test.put(key, value, 1);
        assert_eq!(
            (test.listed(), test.registry.counts.bad_values),
            (listed.iter().map(|it| it.to_string()).collect(), 0)
        );
    }
}

fn member(name: &str, role: &str) -> String {
    format!(
        r#"{{"conn_url":"postgres://u:p@{name}.test/postgres","state":"running","role":"{role}"}}"#
    )
}

#[test]
fn primary_needs_the_leader_key_and_is_never_preserved() {
    let mut test = Test::new("patroni");
    test.put("/service/db/config", "{}", 0);
    for (lease, name, role) in
        [(1, "a", "master"), (2, "b", "replica"), (3, "c", "replica"), (4, "d", "replica")]
    {
        test.put(&format!("/service/db/members/{name}"), &member(name, role), lease);
    }
    let primaries = |test: &Test| -> Vec<_> {
        test.listed().into_iter().filter(|it| it.contains("primary")).collect()
    };
    assert_eq!((primaries(&test).len(), test.count()), (0, 3));
    test.put("/service/db/leader", "a", 1);
    assert_eq!(primaries(&test), ["a.primary.db a.test:5432"]);
    test.put("/service/db/leader", "b", 2);
    assert_eq!((primaries(&test).len(), test.count()), (0, 2), "b is not promoted yet");
    test.put("/service/db/members/b", &member("b", "primary"), 2);
    test.put("/service/db/members/a", &member("a", "replica"), 1);
    assert_eq!(primaries(&test), ["b.primary.db b.test:5432"]);
    [1, 3, 4, 2].into_iter().for_each(|lease| test.expire(lease));
    assert!(test.registry.is_preserving());
    assert_eq!((primaries(&test).len(), test.count()), (0, 3));
}

#[test]
fn few_losses_take_effect_at_once() {
    let mut test = Test::with_instances(40);
    (1..=6).for_each(|lease| test.expire(lease));
    assert_eq!(test.count(), 34, "15 % are not more than 15 %");
    test.pass(WINDOW);
    (7..=11).for_each(|lease| test.expire(lease));
    assert_eq!((test.count(), test.registry.poll_notices()), (29, vec![]));
}

#[test]
fn many_losses_are_preserved_for_a_bounded_time() {
    let mut test = Test::with_instances(10);
    (1..=3).for_each(|lease| test.expire(lease));
    test.pass(POLICY.duration - SECOND);
    test.expire(4);
    assert_eq!((test.count(), test.registry.preserved_count()), (10, 4));
    test.pass(SECOND);
    let notices = [
        Notice::PreservationBegan { missing: 3, of: 10 },
        Notice::PreservationEnded { dropped: 4 },
    ];
    assert_eq!((test.count(), test.registry.poll_notices()), (6, notices.into()));
}

#[test]
fn restart_does_not_prolong_preservation() {
    let mut test = Test::with_instances(10);
    (1..=5).for_each(|lease| test.expire(lease));
    for _ in 0..3 {
        assert_eq!(test.count(), 10);
        test.pass(POLICY.duration / 3);
        let saved = test.registry.save();
        test.registry = Test::new("go-zero:s").registry;
        test.registry.load(test.now, saved);
    }
    assert_eq!(test.count(), 5);
}

#[test]
fn new_keys_replace_preserved_ones_and_the_rest_follow() {
    let mut test = Test::with_instances(10);
    (1..=4).for_each(|lease| test.expire(lease));
    test.put("s/a/x", "192.0.2.3:80", 11);
    assert!(!test.listed().contains(&"3.a 192.0.2.3:80".into()));
    test.put("s/a/y", "192.0.2.99:80", 12);
    test.put("s/b/z", "192.0.2.4:80", 13);
    assert_eq!((test.count(), test.registry.preserved_count()), (11, 2));
    test.pass(WINDOW);
    assert_eq!((test.count(), test.registry.is_preserving()), (9, false));
}

#[test]
fn deleted_keys_whose_leases_live_are_not_preserved() {
    let mut test = Test::with_instances(100);
    test.apply(test.registry.differences(|_| true, BTreeMap::new()));
    assert_eq!((test.count(), test.registry.is_preserving()), (0, false));
}

#[test]
fn last_instance_stays_only_while_other_leases_are_overdue() {
    for (others, count) in [(Lease::Renewed, 20), (Lease::Overdue, 21)] {
        let mut test = Test::with_instances(20);
        test.put("s/b/1", "192.0.2.1:81", 21);
        test.leases.insert(5, others);
        test.expire(21);
        assert_eq!(test.count(), count);
        test.pass(WINDOW);
        assert_eq!(test.count(), 20);
    }
}

#[test]
fn only_keys_of_services_are_saved() {
    let mut test = Test::with_instances(1);
    test.put("secret", "x", 0);
    assert_eq!(test.registry.save().keys.iter().map(|kv| &kv.key).collect::<Vec<_>>(), ["s/a/1"]);
}

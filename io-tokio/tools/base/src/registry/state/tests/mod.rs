mod preservation;

use super::*;

const POLICY: Policy = Policy { percent: 50, count_min: 1, duration: Duration::from_secs(300) };
const SECOND: Duration = Duration::from_secs(1);

/// A registry, with a clock and the leases of a cluster.
struct Test {
    registry: Registry,
    now: Duration,
    /// Leases that are not here live, and have `seconds_left`.
    leases: BTreeMap<i64, Lease>,
    seconds_left: i64,
    detection: Detection,
}

impl Test {
    fn new(source: &str) -> Self {
        let registry = Registry::new(vec![source.parse().unwrap()], POLICY);
        Self {
            registry,
            now: 1000 * SECOND,
            leases: BTreeMap::new(),
            seconds_left: 0,
            detection: Detection::Prompt,
        }
    }

    /// Instances `a/1` and up, each with the lease of its number.
    fn with_instances(count: i64) -> Self {
        let mut test = Self::new("go-zero:s");
        (1..=count).for_each(|n| test.put(&format!("s/a/{n}"), &format!("192.0.2.{n}:80"), n));
        test
    }

    fn apply(&mut self, changes: Vec<Change>) {
        let update = Update { revision: 1, changes, detection: self.detection };
        let ids = self.registry.leases_to_ask(&update);
        let leases = ids.into_iter().map(|id| (id, self.lease(id))).collect();
        self.registry.apply(self.now, update, &leases);
    }

    fn lease(&self, id: i64) -> Lease {
        self.leases.get(&id).copied().unwrap_or(Lease::new(self.now, self.seconds_left))
    }

    fn put(&mut self, key: &str, value: &str, lease: i64) {
        let key = key.to_owned().into();
        let value = value.to_owned().into();
        self.apply(vec![Change::Put(KeyValue { key, value, lease, ..KeyValue::default() })]);
    }

    fn expire(&mut self, lease: i64) {
        self.leases.entry(lease).or_insert(Lease::Ended);
        let keys = self.registry.keys.iter().filter(|(_, entry)| entry.lease == lease);
        self.apply(keys.map(|(key, _)| Change::Delete(key.clone())).collect());
    }

    fn pass(&mut self, time: Duration) {
        for _ in 0..time.as_secs() {
            self.now += SECOND;
            self.registry.handle_time(self.now);
            for (key, lease) in self.registry.leases_to_check(self.now) {
                self.registry.handle_check(self.now, &key, self.lease(lease));
            }
        }
    }

    fn restart(&mut self) {
        let fresh = Registry::new(self.registry.sources.clone(), POLICY);
        let saved = std::mem::replace(&mut self.registry, fresh).save();
        self.registry.load(self.now, saved);
    }

    fn listed(&self) -> Vec<String> {
        let show = |it: &ListedInstance| format!("{} {}", it.instance.name, it.address);
        list_served(&[&self.registry], &Name::default()).iter().map(show).collect()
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
        let [Notice::BadValue { key, why: text }] = &notices[..] else { panic!("{notices:?}") };
        assert!(key == "/skydns/web/bad" && text.starts_with(why), "{value}: {text}");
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
    assert_eq!(test.registry.preserved_count(), 3);
    assert_eq!((primaries(&test).len(), test.count()), (0, 3));
}

#[test]
fn maintenance_holds_for_an_address_or_a_host_under_any_key() {
    let mut test = Test::with_instances(3);
    test.put("s/b/1", "192.0.2.1:81", 4);
    test.put("/quorate/maintenance/192.0.2.2:80", "new disk", 0);
    test.put("/quorate/maintenance/192.0.2.1", "", 0);
    test.put("/quorate/maintenance/no address", "", 0);
    test.expire(2);
    test.put("s/a/x", "192.0.2.2:80", 5);
    test.restart();
    assert_eq!(
        (test.listed(), test.registry.counts.bad_values),
        (vec!["3.a 192.0.2.3:80".into()], 1)
    );
    let all = list_all(&[&test.registry], &Name::default());
    let reasons: Vec<_> = all.iter().map(|it| it.maintenance.as_deref()).collect();
    assert_eq!(reasons, [Some(""), None, Some("new disk"), Some("")]);
    test.apply(vec![Change::Delete("/quorate/maintenance/192.0.2.1".into())]);
    assert_eq!(test.count(), 3);
}

#[test]
fn prefix_of_a_zone_gives_the_names_of_the_zone() {
    for (source, key) in [
        ("skydns:/skydns/", "/skydns/test/example/web/a"),
        ("skydns:/skydns/test/example/", "/skydns/test/example/web/a"),
        ("skydns:/test/example/", "/test/example/test/example/web/a"),
    ] {
        let source = source.parse::<Source>().unwrap().in_zones(&["example.test".parse().unwrap()]);
        let mut test =
            Test { registry: Registry::new(vec![source], POLICY), ..Test::new("skydns") };
        test.put(key, r#"{"host":"b"}"#, 0);
        assert_eq!(test.listed(), ["a.web.example.test b"], "{key}");
    }
}

#[test]
fn data_centre_with_live_instances_answers_and_the_local_one_first() {
    let mut all = [(); 3].map(|()| Test::with_instances(1));
    all.iter_mut().for_each(|test| test.registry.is_current = true);
    let chosen =
        |all: &[Test; 3]| choose(&all.each_ref().map(|it| &it.registry), &"a".parse().unwrap());
    all[0].registry.is_current = false;
    assert_eq!(chosen(&all), 0, "local instances outlive their cluster");
    all[0].expire(1);
    assert_eq!((all[0].count(), chosen(&all)), (1, 1), "a live instance beats a preserved one");
    all[1].registry.is_current = false;
    assert_eq!(chosen(&all), 2);
    all[2].put("/quorate/maintenance/192.0.2.1", "", 0);
    assert_eq!(chosen(&all), 1, "an old copy beats nothing");
    all[1].expire(1);
    assert_eq!(chosen(&all), 0);
}

#[test]
fn primary_of_another_data_centre_is_not_a_fallback() {
    let local = Test::new("patroni");
    let mut remote = Test::new("patroni");
    remote.put("/service/db/leader", "a", 1);
    remote.put("/service/db/members/a", &member("a", "primary"), 1);
    remote.put("/service/db/members/b", &member("b", "replica"), 2);
    let chosen = |name: &str| choose(&[&local.registry, &remote.registry], &name.parse().unwrap());
    assert_eq!((chosen("primary.db"), chosen("replica.db")), (0, 1));
    let listed = list_served(&[&local.registry, &remote.registry], &"db".parse().unwrap());
    assert_eq!(listed.iter().map(ListedInstance::service).collect::<Vec<_>>(), ["replica.db"]);
}

#[test]
fn only_keys_of_services_are_saved() {
    let mut test = Test::with_instances(1);
    test.put("secret", "x", 0);
    assert_eq!(test.registry.save().keys.iter().map(|kv| &kv.key).collect::<Vec<_>>(), ["s/a/1"]);
}

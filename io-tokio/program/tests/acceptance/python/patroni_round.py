"""Test program for Patroni, which elects a PostgreSQL leader through the JSON gateway."""

import threading
import time

from patroni.dcs import get_dcs

from steps import DEADLINE, ask, host_and_port, run

# TTL of a silent leader, in seconds.
TTL = 10


def node(name, urls, ttl=TTL):
    """Connects to the cluster as the database server with this name."""
    hosts = [f"{host}:{port}" for host, port in map(host_and_port, urls)]
    pace = {"ttl": ttl, "loop_wait": 1, "retry_timeout": 5}
    place = {"scope": "batman", "namespace": "/service/", "name": name}
    return get_dcs({**place, **pace, "etcd3": {"hosts": hosts}})


def wait_for(claim):
    deadline = time.monotonic() + DEADLINE
    while not claim():
        assert time.monotonic() < deadline, claim.__doc__ or "not within its time"
        time.sleep(0.05)


def leads(name, seen_by):
    """Waits until `seen_by` sees this leader through its watch, and returns the cluster."""
    wait_for(lambda: getattr(seen_by.get_cluster().leader, "name", None) == name)
    return seen_by.get_cluster()


def one_begins_and_one_leads(urls):
    a, b = node("a", urls), node("b", urls)
    assert a.touch_member({"state": "running"}) and b.touch_member({"state": "running"})
    assert a.initialize(create_new=True, sysid="1") and not b.initialize(create_new=True, sysid="2")
    assert a.attempt_to_acquire_leader() and not b.attempt_to_acquire_leader()
    cluster = leads("a", seen_by=b)
    assert sorted(member.name for member in cluster.members) == ["a", "b"], cluster
    assert cluster.initialize == "1", cluster
    assert a.update_leader(cluster, 1234)


def who_leads_hands_over(urls):
    a, b = node("a", urls), node("b", urls)
    # The leader of the previous step must lose its position first.
    wait_for(a.attempt_to_acquire_leader)
    leads("a", seen_by=b)
    woken = []
    sleeper = threading.Thread(target=lambda: woken.append(b.watch(None, DEADLINE)))
    sleeper.start()
    assert a.manual_failover("a", "b")
    assert a.delete_leader(leads("a", seen_by=a).leader)
    sleeper.join()
    assert woken == [True], woken
    wait_for(b.attempt_to_acquire_leader)
    assert leads("b", seen_by=a).failover.candidate == "b"


def who_is_silent_is_replaced(urls):
    a, b = node("a", urls), node("b", urls)
    wait_for(a.attempt_to_acquire_leader)
    assert not b.attempt_to_acquire_leader()
    begun = time.monotonic()
    wait_for(b.attempt_to_acquire_leader)
    assert time.monotonic() - begun > TTL / 2, "it lost its place early"
    leads("b", seen_by=a)


def who_leads_stays_while_a_member_is_dead(urls):
    # Nobody renews the lease while a member starts, however long that takes.
    a, b = node("a", urls, ttl=DEADLINE), node("b", urls)
    assert a.attempt_to_acquire_leader()
    for number in range(len(urls)):
        ask(f"kill {number}")
        wait_for(lambda: a.update_leader(leads("a", seen_by=a), 1))
        leads("a", seen_by=b)
        ask(f"start {number}")


if __name__ == "__main__":
    steps = (
        one_begins_and_one_leads,
        who_leads_hands_over,
        who_is_silent_is_replaced,
        who_leads_stays_while_a_member_is_dead,
    )
    run({step.__name__: step for step in steps})

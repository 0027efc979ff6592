//! Runs all inputs of the corpora. No thread may panic.

#[macro_use]
extern crate quorate_test_harness;

use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_fuzz::{backup, client, corpus, dns, envelopes, frames, gateway, peer, seeds};

static PANICS: AtomicUsize = AtomicUsize::new(0);

/// Counts all panics, including those of threads and tasks that are never joined.
fn count_panics() {
    let tell = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        PANICS.fetch_add(1, Ordering::Relaxed);
        tell(info);
    }));
}

fn replay(target: &str, run: fn(&[u8])) {
    count_panics();
    let put = |input: &Vec<u8>| {
        run(input);
        assert_eq!(PANICS.load(Ordering::Relaxed), 0, "{target}: {}", input.escape_ascii());
    };
    let seeds = seeds::of(target);
    assert!(!seeds.is_empty());
    seeds.iter().for_each(put);
    let packed = std::fs::read(corpus::path(target)).expect("a corpus is part of the workspace");
    let kept = corpus::read(&packed);
    assert!(kept.len() > 100, "only {} inputs", kept.len());
    kept.iter().for_each(put);
}

#[test]
fn what_clients_send() {
    replay("client", client::run);
}

#[test]
fn what_clients_of_the_gateway_send() {
    replay("gateway", gateway::run);
}

#[test]
fn http2_frames_pass_the_filters() {
    replay("frames", frames::run);
}

#[test]
fn what_other_members_send() {
    replay("peer", peer::run);
}

#[test]
fn objects_in_a_bucket() {
    replay("backup", backup::run);
}

#[test]
fn dns_packets_and_registered_keys() {
    replay("dns", dns::run);
}

#[test]
fn frames_between_members() {
    replay("envelopes", envelopes::run);
}

/// Runs one input: the file in `QUORATE_FUZZ_INPUT`, with the target in `QUORATE_FUZZ_TARGET`.
#[test]
fn one_input() {
    let Some(file) = std::env::var_os("QUORATE_FUZZ_INPUT") else {
        quorate_test_harness::ignore("QUORATE_FUZZ_INPUT is not set");
    };
    let input = std::fs::read(file).expect("the file can be read");
    match std::env::var("QUORATE_FUZZ_TARGET").as_deref() {
        Ok("backup") => backup::run(&input),
        Ok("dns") => dns::run(&input),
        Ok("envelopes") => envelopes::run(&input),
        Ok("frames") => frames::run(&input),
        Ok("gateway") => gateway::run(&input),
        Ok("peer") => peer::run(&input),
        _ => client::run(&input),
    }
}

fn main() {
    quorate_test_harness::run();
}

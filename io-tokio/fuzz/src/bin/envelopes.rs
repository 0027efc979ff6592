//! Fuzzes the reader of frames between members.
#![no_main]

use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};
use quorate_fuzz::{corpus, envelopes, records};

fuzz_target!(init: corpus::prepare("envelopes"), |input: &[u8]| envelopes::run(input));

fuzz_mutator!(|input: &mut [u8], size: usize, max_size: usize, seed: u32| {
    records::mutate(&mut input[..max_size], size, seed, |bytes, size| {
        let capacity = bytes.len();
        fuzzer_mutate(bytes, size, capacity)
    })
});

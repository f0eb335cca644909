//! The cluster state that the CA signs.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    caxton_cluster::fuzz::state(bytes);
});

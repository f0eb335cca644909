//! Requests of members to the CA, and the CA's roster.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    caxton_cluster::fuzz::requests(bytes);
});

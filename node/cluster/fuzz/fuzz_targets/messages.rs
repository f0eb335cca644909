//! Messages between the gateways of two nodes.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    caxton_cluster::fuzz::messages(bytes);
});

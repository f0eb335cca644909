//! Calls, entries and rows of the replicated state.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    caxton_metadata::fuzz::replicated(bytes);
});

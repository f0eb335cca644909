//! Enrolment tokens.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    caxton_remote::fuzz::token(bytes);
});

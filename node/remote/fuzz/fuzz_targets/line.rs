//! Lines of enrolment, control and messages, in both directions.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    caxton_remote::fuzz::line(bytes);
});

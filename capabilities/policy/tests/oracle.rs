//! Compares decisions with slices and cache to Cedar's authorizer over all policies, for random policies and requests.
//!
//! 80,000 requests at each run. A million: `cargo run --release -p caxton-policy --example million`.

mod random;

use random::compare;

#[test]
fn slices_and_cache_decide_like_plain_cedar() {
    let per_set = 1_000;
    let seen = compare(0x00ca_1170, 80, 32, per_set);
    assert_eq!(seen.differences, 0, "{seen:?}");
    assert_eq!(seen.requests, 80_000);
    for (what, count) in [
        ("permitted", seen.permits),
        ("forbidden", seen.forbidden),
        ("failed", seen.undecided),
        ("asked elsewhere", seen.elsewhere),
    ] {
        assert!(count > 200, "only {count} were {what}: {seen:?}");
    }
}

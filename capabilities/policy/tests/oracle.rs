//! Compares decisions with slices and cache to Cedar's authorizer over all policies, for random policies and requests.
//!
//! 10,000 requests, and 80,000 in a full run. A million: `cargo run --release -p caxton-policy --example million`.

use caxton_testing::rounds::few_or_all;

use crate::random::compare;

#[test]
fn slices_and_cache_decide_like_plain_cedar() {
    let (sets, per_set) = (few_or_all(10, 80), 1_000);
    let seen = compare(0x00ca_1170, sets, 32, per_set);
    assert_eq!(seen.differences, 0, "{seen:?}");
    assert_eq!(seen.requests, few_or_all(10_000, 80_000));
    for (what, count) in [
        ("permitted", seen.permits),
        ("forbidden", seen.forbidden),
        ("failed", seen.undecided),
        ("asked elsewhere", seen.elsewhere),
    ] {
        assert!(
            count > few_or_all(20, 200),
            "only {count} were {what}: {seen:?}"
        );
    }
}

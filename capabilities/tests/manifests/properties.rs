//! Properties of all manifests: each widening is reported, the encoding is canonical, and no bit can be changed.

use std::collections::BTreeSet;

use caxton_capabilities::{Contents, Rights, SignedManifest, widening};
use proptest::{collection::btree_set, option, prelude::*, sample};

use crate::manifests::{
    cast::{configured, deployer, deployers, full, least, manifest},
    model::{DEFAULT, DOMAINS, GRANTS, LIMITS, PROTOCOLS, VALUE_MAX, facts},
};

fn some(all: &'static [&'static str]) -> impl Strategy<Value = BTreeSet<&'static str>> {
    btree_set(sample::select(all), 0..=all.len())
}

/// Any manifest of the model.
fn any_contents() -> impl Strategy<Value = Contents> {
    let limit = || option::of(0..=VALUE_MAX);
    let grants = sample::subsequence(&GRANTS[..], 0..4);
    (
        prop_oneof![4 => Just("acme/billing"), 1 => Just("acme/other")],
        option::of(sample::select(&DOMAINS[..])),
        [limit(), limit()],
        some(&["caxton:agent/kv", "caxton:agent/log"]),
        some(&PROTOCOLS),
        some(&["invoices", "orders"]),
        grants,
        some(&["CITY", "LOG_LEVEL"]),
        (1_u64..9, any::<[u8; 32]>()),
    )
        .prop_map(
            |(address, domain, limits, imports, protocols, services, grants, names, rest)| {
                let set = LIMITS.iter().zip(limits);
                let set = set.filter_map(|(name, value)| Some(((*name).to_owned(), value?)));
                Contents {
                    address: address.parse().unwrap(),
                    trust_domain: domain.map(|domain| domain.parse().unwrap()),
                    limits: set.collect(),
                    imports: imports.into_iter().map(str::to_owned).collect(),
                    protocols: protocols.into_iter().map(str::to_owned).collect(),
                    services: services.iter().map(|name| name.parse().unwrap()).collect(),
                    rights: Rights::try_new(grants.iter().map(|(grant, _)| grant.parse().unwrap()))
                        .ok(),
                    number: rest.0,
                    program: rest.1,
                    environment: names
                        .into_iter()
                        .map(|name| (name.to_owned(), rest.1))
                        .collect(),
                    ..least()
                }
            },
        )
}

fn is_within(old: &Contents, new: &Contents) -> bool {
    let default = |name: &str| (name == DEFAULT.0).then_some(DEFAULT.1);
    widening(old, new, default).is_empty()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn no_widening_is_reported_exactly_if_the_new_manifest_is_within_the_old(
        old in any_contents(), new in any_contents(),
    ) {
        let within = facts(&new).is_subset(&facts(&old));
        prop_assert_eq!(is_within(&old, &new), within);
        prop_assert!(is_within(&old, &old));
    }

    // Two random manifests are seldom within each other, so the new one differs in one field only.
    #[test]
    fn each_field_is_reported_as_wider_exactly_if_it_is(
        old in any_contents(), other in any_contents(), field in 0..8,
    ) {
        let mut new = old.clone();
        match field {
            0 => new.address = other.address,
            1 => new.trust_domain = other.trust_domain,
            2 => new.limits = other.limits,
            3 => new.imports = other.imports,
            4 => new.protocols = other.protocols,
            5 => new.services = other.services,
            6 => new.environment = other.environment,
            _ => new.rights = other.rights,
        }
        let within = facts(&new).is_subset(&facts(&old));
        prop_assert_eq!(is_within(&old, &new), within);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn any_signed_manifest_round_trips(contents in any_contents()) {
        let signed = manifest(contents).sign(&deployer(1)).unwrap();
        let bytes = signed.to_bytes();
        prop_assert_eq!(SignedManifest::from_bytes(&bytes), Ok(signed.clone()));
        prop_assert_eq!(SignedManifest::from_text(&signed.to_text()), Ok(signed));
    }

    #[test]
    fn any_bytes_are_a_canonical_signed_manifest_or_fail(
        bytes in proptest::collection::vec(any::<u8>(), 0..600),
        changes in proptest::collection::vec((any::<sample::Index>(), any::<u8>()), 1..4),
        has_environment in any::<bool>(),
    ) {
        prop_assert!(SignedManifest::from_bytes(&bytes).is_err());
        let mut changed = sample_bytes(has_environment);
        // Any bytes are well-formed signatures, so only the bytes before them are changed.
        let contents = changed.len() - 3_373;
        for (place, byte) in changes {
            changed[place.index(contents)] = byte;
        }
        if let Ok(signed) = SignedManifest::from_bytes(&changed) {
            prop_assert_eq!(signed.to_bytes(), changed);
            prop_assert_eq!(SignedManifest::from_text(&signed.to_text()), Ok(signed));
        }
    }

    #[test]
    fn any_text_is_a_canonical_signed_manifest_or_fails(text in "(cxm1\\.)?[A-Za-z0-9_=+/-]{0,60}") {
        if let Ok(signed) = SignedManifest::from_text(&text) {
            prop_assert_eq!(signed.to_text(), text);
        }
    }
}

fn sample_bytes(has_environment: bool) -> Vec<u8> {
    static BYTES: std::sync::OnceLock<[Vec<u8>; 2]> = std::sync::OnceLock::new();
    let sign = |contents| manifest(contents).sign(&deployer(1)).unwrap().to_bytes();
    let all = BYTES.get_or_init(|| [full(), configured()].map(sign));
    all[usize::from(has_environment)].clone()
}

#[test]
fn signed_manifest_with_any_flipped_bit_is_refused() {
    let mut bytes = sample_bytes(true);
    let deployers = deployers();
    let counts = |bytes: &[u8]| {
        let read = SignedManifest::from_bytes(bytes);
        read.is_ok_and(|signed| signed.verify(&deployers).is_ok())
    };
    assert!(counts(&bytes));
    for bit in 0..bytes.len() * 8 {
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(!counts(&bytes), "bit {bit}");
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
    assert!(counts(&bytes));
}

#[test]
fn being_within_a_manifest_is_transitive() {
    // Three manifests in a row, with every limit and default of the model.
    let limit = |value: Option<u64>| {
        let set = value.map(|value| ("cpu".to_owned(), value));
        Contents {
            limits: set.into_iter().collect(),
            ..least()
        }
    };
    let all: Vec<_> = [None, Some(0), Some(1), Some(2), Some(3)].map(limit).into();
    for (one, two) in all
        .iter()
        .flat_map(|one| all.iter().map(move |two| (one, two)))
    {
        for three in &all {
            let steps = is_within(one, two) && is_within(two, three);
            assert!(!steps || is_within(one, three), "{one:?} {two:?} {three:?}");
        }
    }
}

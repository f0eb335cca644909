//! Fixtures for tests of manifests: keys from fixed seeds, and manifests with all fields and with none. The
//! library's own tests and fuzz targets use them too. No key here is secret.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{
    Contents, Deployer, Deployers, IssuerKey, Manifest, Moment, Rights, environment::digests,
};

/// When the manifests here were signed, in Unix seconds.
pub(crate) const SIGNED_AT: u64 = 1_800_000_000;
/// The cluster's trust domain.
pub(crate) const DOMAIN: &str = "acme.example";

/// The deployer's key for a seed. The issuers in the tests of tokens have the same keys.
pub(crate) fn deployer(seed: u8) -> IssuerKey {
    let mut secret = [seed; 64];
    secret[32..].fill(seed ^ 0xff);
    IssuerKey::from_secret(&secret).expect("any seed is a key")
}

/// Trusts the keys 1 (`ann`) and 2 (`bob`).
pub(crate) fn deployers() -> Deployers {
    let all = [(1, "ann"), (2, "bob")].map(|(seed, operator)| Deployer {
        key: deployer(seed).public().clone(),
        operator: operator.parse().expect("a name"),
    });
    Deployers::try_new(DOMAIN.parse().ok(), all).expect("two deployers")
}

/// The smallest possible contents.
pub(crate) fn least() -> Contents {
    Contents {
        trust_domain: None,
        address: "acme/billing".parse().expect("an address"),
        program: [0xa5; 32],
        number: 1,
        limits: BTreeMap::new(),
        imports: BTreeSet::new(),
        protocols: BTreeSet::new(),
        services: BTreeSet::new(),
        rights: None,
        environment: BTreeMap::new(),
        triggers: None,
        entities: None,
        signed_at: Moment::from_seconds(SIGNED_AT).expect("before the year 9999"),
    }
}

/// Contents with every field, and two entries in each list.
pub(crate) fn full() -> Contents {
    let grants = ["send acme/*", "kv acme#orders/*"].map(|text| text.parse().expect("a grant"));
    Contents {
        trust_domain: DOMAIN.parse().ok(),
        number: 7,
        limits: [("memory_bytes", 67_108_864), ("cpu", 1_000)]
            .map(|(name, value)| (name.to_owned(), value))
            .into(),
        imports: ["caxton:agent/kv@0.1.0", "caxton:agent/log"]
            .map(str::to_owned)
            .into(),
        protocols: ["contract-net", "request"].map(str::to_owned).into(),
        services: ["invoices", "orders"]
            .map(|name| name.parse().expect("a name"))
            .into(),
        rights: Rights::try_new(grants).ok(),
        ..least()
    }
}

/// [`full`] with an environment, so that it is encoded as version 2.
pub(crate) fn configured() -> Contents {
    let variables = [("CITY", "Graz"), ("LOG_LEVEL", "debug")];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Contents {
        environment: digests(&variables.into()),
        ..full()
    }
}

/// A manifest with these contents, which must be within the limits.
pub(crate) fn manifest(contents: Contents) -> Manifest {
    Manifest::try_new(contents).expect("within its bounds")
}

use super::*;
use crate::{
    cast::{BEGIN, at, first, issued, issuer, issuers, none_revoked},
    key::{CLASSICAL_BYTES, QUANTUM_BYTES, count},
    manifest_cast::{configured, deployer, deployers, full, least, manifest},
    token::Token,
    transcript,
    verify::{TokenRefused, verify},
    wire::{self, Seal, Signed},
};

fn signed(contents: Contents) -> SignedManifest {
    manifest(contents).sign(&deployer(1)).unwrap()
}

/// Discards the result of a change.
fn done<T>(_answer: T) {}

fn names<T: Ord + std::str::FromStr>(count: usize, prefix: &str) -> BTreeSet<T> {
    let all = (0..count).map(|nth| format!("{prefix}{nth}").parse().ok().unwrap());
    all.collect()
}

#[test]
fn contents_above_a_limit_are_refused() {
    let many = |field, most| {
        let count = most + 1;
        Err(ManifestError::Many { field, most, count })
    };
    let check = |change: &dyn Fn(&mut Contents), expected: Result<(), ManifestError>| {
        let mut contents = full();
        change(&mut contents);
        assert_eq!(Manifest::try_new(contents).map(drop), expected);
    };
    let limits = |count| (0..count).map(|nth| (format!("l{nth}"), 0)).collect();
    check(&|all| all.number = u64::MAX, Ok(()));
    check(&|all| all.number = 0, Err(ManifestError::Number));
    let entity = Address::parse_actor("acme/chat/ann").unwrap();
    check(
        &|all| all.address = entity.clone(),
        Err(ManifestError::Address),
    );
    for (max, idle_after_ms, expire_after_ms) in [(0, 1, None), (1, 0, None), (1, 1, Some(0))] {
        let terms = EntityTerms {
            max,
            idle_after_ms,
            expire_after_ms,
        };
        check(
            &|all| all.entities = Some(terms),
            Err(ManifestError::Entities),
        );
    }
    check(&|all| all.limits = limits(64), Ok(()));
    check(&|all| all.limits = limits(65), many("limits", 64));
    check(&|all| all.imports = names(64, "i"), Ok(()));
    check(&|all| all.imports = names(65, "i"), many("imports", 64));
    check(&|all| all.protocols = names(16, "p"), Ok(()));
    check(&|all| all.protocols = names(17, "p"), many("protocols", 16));
    check(&|all| all.services = names(64, "svc"), Ok(()));
    check(&|all| all.services = names(65, "svc"), many("services", 64));
    let variables = |count| (0..count).map(|nth| (format!("V{nth}"), [0; 32])).collect();
    check(&|all| all.environment = variables(64), Ok(()));
    check(
        &|all| all.environment = variables(65),
        many("variables", 64),
    );
}

#[test]
fn names_outside_their_grammar_are_refused() {
    for (name, limit, import, protocol, variable) in [
        ("cpu", true, true, true, true),
        ("cpu_ms", true, true, false, true),
        ("a-b", false, true, true, false),
        ("wasi:http/types@0.2.0", false, true, false, false),
        ("", false, false, false, false),
        ("a b", false, false, false, false),
        ("CPU", false, true, false, true),
        ("1a", true, true, true, false),
        ("é", false, false, false, false),
        (&"a".repeat(64), true, true, true, true),
        (&"a".repeat(65), false, true, false, false),
        (&"a".repeat(128), false, true, false, false),
        (&"a".repeat(129), false, false, false, false),
    ] {
        let [mut one, mut two, mut three, mut four] = [(); 4].map(|()| least());
        one.limits.insert(name.to_owned(), 1);
        two.imports.insert(name.to_owned());
        three.protocols.insert(name.to_owned());
        four.environment.insert(name.to_owned(), [0; 32]);
        let taken = [one, two, three, four].map(|contents| Manifest::try_new(contents).is_ok());
        assert_eq!(taken, [limit, import, protocol, variable], "{name}");
    }
}

#[test]
fn longest_possible_manifest_round_trips() {
    let long = |nth: usize, most: usize| format!("{}{nth:03}", "a".repeat(most - 3));
    let name = |nth| long(nth, 64).parse().unwrap();
    let grants = (0..32).map(|nth| {
        let text = format!("send {0}/{0}/{1}", long(nth, 64), long(nth, 256));
        text.parse().unwrap()
    });
    let largest = Contents {
        trust_domain: "a".repeat(255).parse().ok(),
        address: Address::new(long(0, 64).parse().unwrap(), name(0)),
        limits: (0..64).map(|nth| (long(nth, 64), u64::MAX)).collect(),
        imports: (0..64).map(|nth| long(nth, 128)).collect(),
        protocols: (0..16).map(|nth| long(nth, 64)).collect(),
        services: (0..64).map(name).collect(),
        rights: Some(Rights::try_new(grants).unwrap()),
        environment: (0..64).map(|nth| (long(nth, 64), [0; 32])).collect(),
        triggers: Some([0; 32]),
        entities: Some(EntityTerms::default()),
        ..least()
    };
    let signed = signed(largest);
    let bytes = signed.to_bytes();
    assert_eq!(bytes.len(), 40_723);
    assert_eq!(SignedManifest::from_bytes(&bytes).as_ref(), Ok(&signed));
    assert_eq!(SignedManifest::from_text(&signed.to_text()), Ok(signed));
    let more = vec![0; MANIFEST_BYTES_MAX + 1];
    let refused = SignedManifest::from_bytes(&more);
    assert_eq!(refused, Err(MalformedManifest::Long));
}

#[test]
fn truncated_or_extended_manifest_is_refused() {
    for contents in [full(), configured()] {
        let bytes = signed(contents).to_bytes();
        for length in 0..bytes.len() {
            let refused = SignedManifest::from_bytes(&bytes[..length]);
            assert_eq!(refused, Err(MalformedManifest::Short), "{length}");
        }
        let longer = [bytes.as_slice(), &[0]].concat();
        let refused = SignedManifest::from_bytes(&longer);
        assert_eq!(refused, Err(MalformedManifest::Trailing(1)));
    }
}

/// Nodes that know only version 1 go on accepting deployments without an environment.
#[test]
fn manifest_has_version_2_only_with_an_environment() {
    let begin = |contents| signed(contents).to_bytes()[..4].to_vec();
    assert_eq!(begin(full()), b"CXM\x01");
    assert_eq!(begin(configured()), b"CXM\x02");
}

#[test]
fn signature_of_one_version_is_not_valid_for_the_other() {
    let other = |mut signed: SignedManifest, contents| {
        signed.manifest = manifest(contents);
        signed.verify(&deployers()).map(drop)
    };
    let algorithm = "Ed25519";
    let refused = Err(ManifestRefused::Signature { algorithm });
    assert_eq!(other(signed(full()), configured()), refused);
    assert_eq!(other(signed(configured()), full()), refused);
    assert_eq!(other(signed(configured()), configured()), Ok(()));
}

#[test]
fn manifest_of_a_known_deployer_is_valid_and_names_its_operator() {
    let signed = signed(full());
    let verified = signed.verify(&deployers()).unwrap();
    assert_eq!(verified.manifest(), &manifest(full()));
    assert_eq!(verified.operator().as_str(), "ann");
    assert_eq!(verified.key(), deployer(1).public().id());
    assert_eq!(verified.digest(), signed.digest());
    let unknown = manifest(full()).sign(&deployer(3)).unwrap();
    let id = deployer(3).public().id();
    let refused = unknown.verify(&deployers()).map(drop);
    assert_eq!(refused, Err(ManifestRefused::UnknownDeployer(id)));
}

#[test]
fn manifest_is_valid_in_its_cluster_or_in_all_if_it_names_none() {
    let nowhere = Deployers::try_new(None, [ann(1)]).unwrap();
    let mut other = full();
    other.trust_domain = "other.example".parse().ok();
    for (contents, deployers, counts) in [
        (full(), &deployers(), true),
        (full(), &nowhere, false),
        (other.clone(), &deployers(), false),
        (other, &nowhere, false),
        (least(), &deployers(), true),
        (least(), &nowhere, true),
    ] {
        let domain = contents.trust_domain.clone();
        let verified = signed(contents).verify(deployers).map(drop);
        let expected = counts.then_some(()).ok_or(ManifestRefused::TrustDomain);
        assert_eq!(verified, expected, "{domain:?}");
    }
}

fn ann(seed: u8) -> Deployer {
    Deployer {
        key: deployer(seed).public().clone(),
        operator: "ann".parse().unwrap(),
    }
}

#[test]
fn deployer_keys_are_unique_and_bounded() {
    let twice = Deployers::try_new(None, [ann(1), ann(2), ann(1)]).map(drop);
    let id = deployer(1).public().id();
    assert_eq!(twice, Err(DeployersError::Twice(id)));
    // Keys that differ only in their Ed25519 half are distinct.
    let quantum = deployer(1).public().to_bytes().split_off(32);
    let mut all = (0_u64..).filter_map(|nth| {
        let mut secret = [0; 32];
        secret[..8].copy_from_slice(&nth.to_be_bytes());
        let holder = crate::key::HolderKey::from_secret(&secret).public();
        let bytes = [holder.as_bytes().as_slice(), &quantum].concat();
        let key = crate::key::IssuerPublic::from_bytes(&bytes).ok()?;
        let operator = "ann".parse().ok()?;
        Some(Deployer { key, operator })
    });
    let most: Vec<_> = all.by_ref().take(DEPLOYERS_MAX).collect();
    assert!(Deployers::try_new(None, most.clone()).is_ok());
    let more = most.into_iter().chain(all.next());
    let refused = Deployers::try_new(None, more).map(drop);
    assert_eq!(refused, Err(DeployersError::Many));
}

#[test]
fn both_signatures_of_a_deployer_must_be_valid() {
    let good = signed(full());
    let other = manifest(full()).sign(&deployer(2)).unwrap();
    let mut classical = good.clone();
    classical.seal.classical = other.seal.classical;
    let mut quantum = good.clone();
    quantum.seal.quantum = other.seal.quantum;
    assert!(good.verify(&deployers()).is_ok());
    for (forged, algorithm) in [(classical, "Ed25519"), (quantum, "ML-DSA-65")] {
        let refused = forged.verify(&deployers()).map(drop);
        assert_eq!(refused, Err(ManifestRefused::Signature { algorithm }));
    }
}

#[test]
fn signature_is_not_valid_for_another_key() {
    // The same contents and signatures with the id of another trusted key.
    let mut claimed = signed(full());
    claimed.key = deployer(2).public().id();
    let refused = claimed.verify(&deployers()).map(drop);
    let algorithm = "Ed25519";
    assert_eq!(refused, Err(ManifestRefused::Signature { algorithm }));
    assert_ne!(claimed.digest(), signed(full()).digest());
}

#[test]
fn verifying_a_manifest_costs_two_signatures_and_none_for_unknown_keys() {
    let [own, strange] = [1, 3].map(|seed| manifest(full()).sign(&deployer(seed)).unwrap());
    let deployers = deployers();
    count::taken();
    assert!(own.verify(&deployers).is_ok());
    assert_eq!(count::taken(), (1, 1));
    assert!(strange.verify(&deployers).is_err());
    assert_eq!(count::taken(), (0, 0));
}

// Here one key signs tokens and manifests, and a signature of one is used for the same bytes of the other: only the
// context string in front of the bytes separates the two.

#[test]
fn token_signature_is_not_valid_for_a_manifest() {
    let mut forged = signed(full());
    let body = bytes::body(&forged.key, &forged.manifest);
    forged.seal = deployer(1).sign(&transcript::to_issue(&body)).unwrap();
    let refused = forged.verify(&deployers()).map(drop);
    let algorithm = "Ed25519";
    assert_eq!(refused, Err(ManifestRefused::Signature { algorithm }));
    // The same with a valid Ed25519 signature.
    let own = deployer(1).sign(&transcript::to_deploy(&body)).unwrap();
    forged.seal.classical = own.classical;
    let refused = forged.verify(&deployers()).map(drop);
    let algorithm = "ML-DSA-65";
    assert_eq!(refused, Err(ManifestRefused::Signature { algorithm }));
    forged.seal = own;
    assert!(forged.verify(&deployers()).is_ok());
}

#[test]
fn manifest_signature_is_not_valid_for_a_token() {
    let token = issued(first(&["send acme/*"], None));
    let block = token.signed()[0].block.clone();
    let body = wire::body(&block);
    let refused = |seal| {
        let block = block.clone();
        let bytes = wire::encode(&[Signed { block, seal }]);
        let token = Token::from_bytes(&bytes).unwrap();
        verify(&token, &issuers(), &none_revoked(), at(BEGIN)).map(drop)
    };
    let seal = Seal::Issued(issuer(1).sign(&transcript::to_deploy(&body)).unwrap());
    let (block, algorithm) = (0, "Ed25519");
    assert_eq!(
        refused(seal),
        Err(TokenRefused::Signature { block, algorithm })
    );
    let seal = Seal::Issued(issuer(1).sign(&transcript::to_issue(&body)).unwrap());
    assert_eq!(refused(seal), Ok(()));
}

#[test]
fn digest_covers_the_signed_contents_and_not_the_signatures() {
    let [one, again] = [(); 2].map(|()| signed(full()));
    assert_ne!(one.to_bytes(), again.to_bytes());
    assert_eq!(one.digest(), again.digest());
    assert_ne!(one.digest(), signed(least()).digest());
    let length = one.to_bytes().len() - CLASSICAL_BYTES - QUANTUM_BYTES;
    assert_eq!(one.to_bytes()[..length], again.to_bytes()[..length]);
}

#[test]
fn deployment_that_differs_from_its_manifest_is_refused_with_the_field() {
    let verified = signed(configured()).verify(&deployers()).unwrap();
    let check = |change: &dyn Fn(&mut Contents), expected: Option<(&'static str, Option<&str>)>| {
        let mut asked = configured();
        change(&mut asked);
        let deployment = Deployment {
            address: &asked.address,
            program: &asked.program,
            limits: &asked.limits,
            protocols: &asked.protocols,
            services: &asked.services,
            environment: &asked.environment,
            triggers: asked.triggers,
            entities: asked.entities,
        };
        let altered = expected.map(|(field, entry)| Altered {
            field,
            entry: entry.map(str::to_owned),
        });
        assert_eq!(verified.of(&deployment).err(), altered);
    };
    check(&|_| (), None);
    check(
        &|all| all.address = "other/billing".parse().unwrap(),
        Some(("tenant", None)),
    );
    check(
        &|all| all.address = "acme/other".parse().unwrap(),
        Some(("name", None)),
    );
    check(&|all| all.program[31] ^= 1, Some(("program", None)));
    check(
        &|all| all.entities = Some(EntityTerms::default()),
        Some(("entities", None)),
    );
    let cpu = Some(("limits", Some("cpu")));
    check(&|all| done(all.limits.insert("cpu".into(), 999)), cpu);
    check(&|all| done(all.limits.remove("cpu")), cpu);
    check(
        &|all| done(all.limits.insert("wall".into(), 1)),
        Some(("limits", Some("wall"))),
    );
    let request = Some(("protocols", Some("request")));
    check(&|all| done(all.protocols.remove("request")), request);
    check(
        &|all| done(all.protocols.insert("aaa".into())),
        Some(("protocols", Some("aaa"))),
    );
    check(
        &|all| all.services.clear(),
        Some(("services", Some("invoices"))),
    );
    check(
        &|all| done(all.services.insert("spam".parse().unwrap())),
        Some(("services", Some("spam"))),
    );
    let city = Some(("environment", Some("CITY")));
    check(&|all| done(all.environment.remove("CITY")), city);
    check(
        &|all| done(all.environment.insert("CITY".into(), [0; 32])),
        city,
    );
    check(
        &|all| done(all.environment.insert("AREA".into(), [0; 32])),
        Some(("environment", Some("AREA"))),
    );
}

#[test]
fn program_may_import_only_what_its_manifest_lists() {
    let verified = signed(full()).verify(&deployers()).unwrap();
    assert_eq!(verified.imports([]), Ok(()));
    assert_eq!(verified.imports(["caxton:agent/log"]), Ok(()));
    let refused = verified.imports(["caxton:agent/log", "caxton:agent/kv"]);
    let told = "`imports` differs from the signed manifest: `caxton:agent/kv`";
    assert_eq!(refused.unwrap_err().to_string(), told);
}

#[test]
fn terms_of_entities_are_signed_in_version_4() {
    for (triggers, expire_after_ms) in [(None, None), (Some([7; 32]), Some(1_000))] {
        let terms = EntityTerms {
            expire_after_ms,
            ..EntityTerms::default()
        };
        let with = |entities| Contents {
            triggers,
            entities,
            ..full()
        };
        let mut signed = signed(with(Some(terms)));
        let mut bytes = signed.to_bytes();
        assert!(bytes.starts_with(b"CXM\x04"));
        assert_eq!(SignedManifest::from_bytes(&bytes).as_ref(), Ok(&signed));
        assert!(signed.verify(&deployers()).is_ok());
        for other in [None, Some(EntityTerms { max: 7, ..terms })] {
            signed.manifest = manifest(with(other));
            assert!(signed.verify(&deployers()).is_err());
        }
        let flag = bytes.len() - CLASSICAL_BYTES - QUANTUM_BYTES - triggers.map_or(1, |_| 33);
        bytes[flag] = 2;
        assert_eq!(
            SignedManifest::from_bytes(&bytes),
            Err(MalformedManifest::Value("triggers"))
        );
    }
}

//! How each test vector is made. Everything comes from fixed seeds except the ML-DSA-65 signatures, which are random:
//! the vector file keeps those of the first run.

mod malformed;

use caxton_capabilities::{Contents, EntityTerms, Rights};
use serde_json::{Value, json};

use self::malformed::malformed;
use crate::manifests::{
    cast::{configured, deployer, full, least, manifest},
    forge::{CLASSICAL, Pieces, SIGNATURES, WORD, counted, variable},
    vectors::said,
};

/// One vector: its bytes, the deployment it is compared with, and the expected result.
pub(crate) struct Made {
    pub(crate) name: String,
    pub(crate) bytes: Vec<u8>,
    pub(crate) deployment: Option<Value>,
    pub(crate) expect: String,
}

fn made(name: &str, bytes: Vec<u8>, expect: &str) -> Made {
    Made {
        name: name.to_owned(),
        bytes,
        deployment: None,
        expect: expect.to_owned(),
    }
}

fn signed(contents: Contents, seed: u8) -> Vec<u8> {
    manifest(contents).sign(&deployer(seed)).unwrap().to_bytes()
}

/// Every kind of right.
fn every_right() -> Contents {
    let texts = [
        "send *",
        "deploy cluster",
        "read node",
        "operate operator:ann",
        "kv acme/*",
        "secret acme/one",
        "tool acme#fetch",
        "trace acme#log/*",
        "issue acme#*",
    ];
    let grants = texts.iter().map(|text| text.parse().unwrap());
    Contents {
        rights: Rights::try_new(grants).ok(),
        ..full()
    }
}

/// The contents with schedules or topics, so that they are encoded as version 3.
fn triggered(contents: Contents) -> Contents {
    let triggers = Some([0x7c; 32]);
    Contents {
        triggers,
        ..contents
    }
}

/// Valid manifests, refused ones, and ones that are compared with another deployment.
pub(crate) fn all() -> Vec<Made> {
    let mut all = vec![
        made("every field", signed(full(), 1), "accepted"),
        made("as little as there can be", signed(least(), 1), "accepted"),
        made("another deployer", signed(full(), 2), "accepted"),
        made("every kind of right", signed(every_right(), 1), "accepted"),
        made("an environment", signed(configured(), 1), "accepted"),
        made("triggers", signed(triggered(full()), 1), "accepted"),
        made(
            "triggers and an environment",
            signed(triggered(configured()), 1),
            "accepted",
        ),
    ];
    for (name, mut contents, expire_after_ms) in [
        ("entities", full(), None),
        (
            "entities that expire, and triggers",
            triggered(configured()),
            Some(60_000),
        ),
    ] {
        contents.entities = Some(EntityTerms {
            max: 500,
            idle_after_ms: 2_000,
            expire_after_ms,
        });
        all.push(made(name, signed(contents, 1), "accepted"));
    }
    all.extend(malformed());
    all.extend(refused());
    all.extend(altered());
    all
}

/// Well-formed manifests whose signer or signature is not trusted.
fn refused() -> Vec<Made> {
    let mut elsewhere = full();
    elsewhere.trust_domain = "other.example".parse().ok();
    let flipped = |from_end: usize| {
        let mut bytes = signed(full(), 1);
        let at = bytes.len() - from_end;
        bytes[at] ^= 1;
        bytes
    };
    // A signed manifest with one part replaced.
    let swapped = |piece: &str, bytes: Vec<u8>| {
        let mut pieces = Pieces::of(&full(), 1);
        pieces.set(piece, bytes);
        pieces.bytes()
    };
    let by = |seed: u8, word: &[u8]| {
        let mut pieces = Pieces::of(&full(), 1);
        pieces.sign(seed, word);
        pieces.bytes()
    };
    let without_environment = || {
        let mut pieces = Pieces::of(&configured(), 1);
        pieces.set("magic", b"CXM\x01".to_vec());
        pieces.set("environment", Vec::new());
        pieces.bytes()
    };
    let without_triggers = || {
        let mut pieces = Pieces::of(&triggered(configured()), 1);
        pieces.set("magic", b"CXM\x02".to_vec());
        pieces.set("triggers", Vec::new());
        pieces.bytes()
    };
    let other_value = || {
        let mut pieces = Pieces::of(&configured(), 1);
        let value = variable("CITY", &[0xa5; 32]);
        pieces.set("environment", counted(&[value]));
        pieces.bytes()
    };
    let key = deployer(2).public().id().as_bytes().to_vec();
    let signature = "refused: signature";
    vec![
        made(
            "for another cluster",
            signed(elsewhere, 1),
            "refused: trust-domain",
        ),
        made(
            "by an unknown deployer",
            signed(full(), 3),
            "refused: unknown-deployer",
        ),
        made(
            "an Ed25519 signature with a flipped bit",
            flipped(SIGNATURES),
            signature,
        ),
        made(
            "an ML-DSA-65 signature with a flipped bit",
            flipped(SIGNATURES - CLASSICAL),
            signature,
        ),
        made("its last bit flipped", flipped(1), signature),
        made("signed by another deployer", by(2, WORD), signature),
        made("another deployer claimed", swapped("key", key), signature),
        made(
            "signed as a token",
            by(1, b"caxton-token-v1 issue\0"),
            signature,
        ),
        made("signed under no word", by(1, b""), signature),
        made(
            "a program put in afterwards",
            swapped("program", vec![1; 32]),
            signature,
        ),
        made(
            "a number raised afterwards",
            swapped("number", vec![9; 8]),
            signature,
        ),
        made(
            "a limit taken off afterwards",
            swapped("limits", vec![0]),
            signature,
        ),
        made(
            "a right added afterwards",
            swapped("rights", vec![1, 1, 0]),
            signature,
        ),
        made(
            "an environment taken off afterwards",
            without_environment(),
            signature,
        ),
        made("a variable changed afterwards", other_value(), signature),
        made(
            "triggers taken off afterwards",
            without_triggers(),
            signature,
        ),
    ]
}

/// Valid manifests that differ from the deployment.
fn altered() -> Vec<Made> {
    let compared = |contents: Contents, name: &str, change: &dyn Fn(&mut Value), expect: &str| {
        let said = said(&contents);
        let fields = [
            "address",
            "program",
            "limits",
            "protocols",
            "services",
            "imports",
            "environment",
            "triggers",
        ];
        let mut deployment: Value = json!({});
        for field in fields.into_iter().filter(|field| said.get(field).is_some()) {
            deployment[field] = said[field].clone();
        }
        change(&mut deployment);
        Made {
            deployment: Some(deployment),
            ..made(name, signed(contents, 1), expect)
        }
    };
    let held = |name: &str, change: &dyn Fn(&mut Value), expect: &str| {
        compared(full(), name, change, expect)
    };
    let with_environment = |name: &str, change: &dyn Fn(&mut Value), expect: &str| {
        compared(configured(), name, change, expect)
    };
    vec![
        held("what was signed", &|_| (), "accepted"),
        held(
            "fewer imports",
            &|all| all["imports"] = json!([]),
            "accepted",
        ),
        held(
            "another tenant",
            &|all| all["address"] = json!("other/billing"),
            "altered: tenant",
        ),
        held(
            "another name",
            &|all| all["address"] = json!("acme/other"),
            "altered: name",
        ),
        held(
            "another program",
            &|all| all["program"] = json!("00".repeat(32)),
            "altered: program",
        ),
        held(
            "a higher limit",
            &|all| all["limits"]["cpu"] = json!(1_001),
            "altered: limits",
        ),
        held(
            "a lower limit",
            &|all| all["limits"]["cpu"] = json!(999),
            "altered: limits",
        ),
        held(
            "a limit more",
            &|all| all["limits"]["wall"] = json!(1),
            "altered: limits",
        ),
        held(
            "a protocol less",
            &|all| all["protocols"] = json!(["request"]),
            "altered: protocols",
        ),
        held(
            "a service less",
            &|all| all["services"] = json!([]),
            "altered: services",
        ),
        held(
            "another import",
            &|all| all["imports"] = json!(["wasi:http/types"]),
            "altered: imports",
        ),
        held(
            "an environment where none was signed",
            &|all| all["environment"]["CITY"] = json!("a5".repeat(32)),
            "altered: environment",
        ),
        held(
            "triggers where none were signed",
            &|all| all["triggers"] = json!("7c".repeat(32)),
            "altered: triggers",
        ),
        compared(
            triggered(full()),
            "the signed triggers",
            &|_| (),
            "accepted",
        ),
        compared(
            triggered(full()),
            "other triggers",
            &|all| all["triggers"] = json!("a5".repeat(32)),
            "altered: triggers",
        ),
        with_environment("the signed environment", &|_| (), "accepted"),
        with_environment(
            "another value of a variable",
            &|all| all["environment"]["CITY"] = json!("a5".repeat(32)),
            "altered: environment",
        ),
        with_environment(
            "no environment where one was signed",
            &|all| all["environment"] = json!({}),
            "altered: environment",
        ),
    ]
}

/// Two manifests and the known defaults. The library and the peers must report the same widening.
pub(crate) fn changes() -> Vec<(&'static str, Contents, Contents)> {
    let mut less = full();
    less.number = 8;
    less.imports.clear();
    less.services.clear();
    less.rights = None;
    less.limits.insert("cpu".to_owned(), 1);
    let mut more = full();
    more.number = 8;
    more.limits.insert("cpu".to_owned(), 1_001);
    more.limits.insert("tables".to_owned(), 1);
    more.limits.remove("memory_bytes");
    more.imports.insert("caxton:agent/tools".to_owned());
    more.protocols.clear();
    more.services.insert("spam".parse().unwrap());
    more.rights = every_right().rights;
    let older = Contents {
        number: 6,
        ..full()
    };
    let mut one_number = full();
    one_number.program = [1; 32];
    let mut default = full();
    default.number = 8;
    default.limits.insert("wall".to_owned(), 5_000);
    let mut above = default.clone();
    above.limits.insert("wall".to_owned(), 5_001);
    let mut elsewhere = full();
    elsewhere.address = "acme/other".parse().unwrap();
    elsewhere.trust_domain = "other.example".parse().ok();
    let mut other_value = configured();
    other_value.number = 8;
    other_value
        .environment
        .insert("CITY".to_owned(), [0xa5; 32]);
    vec![
        ("the same once more", full(), full()),
        ("less of everything", full(), less),
        ("more of everything", full(), more),
        ("everything where there was nothing", least(), every_right()),
        ("nothing where there was everything", every_right(), least()),
        ("an older one", full(), older),
        ("one number for two", full(), one_number),
        ("a default that is set", full(), default),
        ("above a default", full(), above),
        ("another address and cluster", full(), elsewhere),
        ("a new environment", full(), configured()),
        ("another environment", configured(), other_value),
    ]
}

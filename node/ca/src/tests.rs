use std::{
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use caxton_pki::{
    CertificateRequest, CertificateSummary, MlDsa87Key, P384Key, Purpose, SealCost, SpiffeId,
    TrustBundle, VerifyChainError, pem,
};
use tempfile::TempDir;

use super::{
    error::{CaError, Responsible},
    folder::{CaFolder, CaView, Terms},
    inspect::{look, verify},
    issue::{Issue, Renew},
    keys::Protection,
    passphrase::{Passphrase, PassphraseError},
    revoke::{REASONS, Which},
};

mod passphrases;
mod steps;
mod web_roots;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const WORDS: &str = "a few words for tests";

/// 2027-01-15T08:00:00Z.
fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_800_000_000)
}

fn phrase(text: &str) -> Passphrase {
    Passphrase::read(text.as_bytes(), "a test").unwrap()
}

fn cheap() -> Protection {
    let cost = SealCost::try_new(8 * 1024, 1, 1).unwrap();
    Protection::Sealed(phrase(WORDS), cost)
}

fn made(root: &TempDir) -> PathBuf {
    let folder = root.path().join("ca");
    drop(create(&folder).unwrap());
    folder
}

fn create(folder: &Path) -> Result<CaFolder, CaError> {
    CaFolder::create(folder, "test.example", cheap(), Terms::default(), now())
}

fn open(folder: &Path) -> CaFolder {
    CaFolder::open(folder, Some(phrase(WORDS))).unwrap()
}

fn issue(ca: &mut CaFolder, node: &str, out: &Path) -> String {
    let wanted = Issue {
        node,
        hosts: &["n1.example".to_owned(), "10.0.0.7".to_owned()],
        lifetime: 90 * DAY,
        request: None,
        out: Some(out),
    };
    ca.issue(&wanted, now()).unwrap().certificate.serial
}

fn verdict(folder: &Path, out: &Path, at: SystemTime) -> Vec<String> {
    verify(Some(folder), None, &out.join("mesh.crt.pem"), at)
        .unwrap()
        .reasons
}

#[test]
fn new_ca_has_encrypted_keys_and_private_file_modes() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    assert_eq!(fs::metadata(&folder).unwrap().mode() & 0o777, 0o700);
    let keys: Vec<_> = fs::read_dir(folder.join("keys"))
        .unwrap()
        .flatten()
        .collect();
    assert_eq!(keys.len(), 3);
    for key in keys {
        assert_eq!(key.metadata().unwrap().mode() & 0o777, 0o600);
        let text = fs::read_to_string(key.path()).unwrap();
        assert!(text.starts_with("-----BEGIN CAXTON SEALED KEY-----"));
    }
    let state = fs::read_to_string(folder.join("ca.json")).unwrap();
    assert!(!state.contains(WORDS) && !state.contains("PRIVATE KEY"));
    let report = CaView::read(&folder).unwrap().report();
    let rows: Vec<_> = report
        .authorities
        .iter()
        .map(|one| {
            (
                one.name.as_str(),
                one.kind_of_key.as_str(),
                one.custody.as_str(),
            )
        })
        .collect();
    let sealed = "file under a passphrase";
    assert_eq!(
        rows,
        [
            ("mesh-root", "post-quantum", sealed),
            ("mesh-intermediate", "post-quantum", sealed),
            ("web-root", "classical", sealed),
        ]
    );
    assert_eq!(report.lists.len(), 3);
    assert_eq!(report.authorities[0].expires_at, "2037-01-15T08:00:00Z");
    // `trust.pem` has the same trust bundle.
    let text = fs::read_to_string(folder.join("trust.pem")).unwrap();
    let bundle = TrustBundle::from_pem(&text).unwrap();
    assert_eq!(bundle.fingerprint().to_string(), report.bundle);
    assert!(!root.path().join(".ca.draft").exists());
}

#[test]
fn ca_creation_rejects_a_folder_that_is_not_empty() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let before = fs::read(folder.join("ca.json")).unwrap();
    let refused = create(&folder).unwrap_err();
    assert!(matches!(refused, CaError::Exists(_)), "{refused}");
    assert_eq!(refused.fault(), Responsible::Conflict);
    assert_eq!(fs::read(folder.join("ca.json")).unwrap(), before);
    // Keys without the state: somebody may want to save them.
    fs::remove_file(folder.join("ca.json")).unwrap();
    assert!(matches!(create(&folder), Err(CaError::NotEmpty(_))));
    assert_eq!(fs::read_dir(folder.join("keys")).unwrap().count(), 3);
}

#[test]
fn interrupted_ca_creation_can_be_repeated() {
    let root = TempDir::new().unwrap();
    let draft = root.path().join(".ca.draft");
    fs::create_dir_all(draft.join("keys")).unwrap();
    fs::write(draft.join("keys/mesh-root-0.key.pem"), "half").unwrap();
    let folder = root.path().join("ca");
    assert!(matches!(CaView::read(&folder), Err(CaError::NoCa(_))));
    fs::create_dir(&folder).unwrap();
    drop(create(&folder).unwrap());
    assert_eq!(fs::read_dir(folder.join("keys")).unwrap().count(), 3);
    assert!(!draft.exists());
    assert_eq!(open(&folder).report().unwrap().authorities.len(), 3);
}

#[test]
fn ca_folder_needs_its_passphrase_a_lock_and_private_modes() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let wrong = CaFolder::open(&folder, Some(phrase("some other words"))).unwrap_err();
    assert!(matches!(wrong, CaError::OpenKey { .. }), "{wrong}");
    let none = CaFolder::open(&folder, None).unwrap_err();
    assert!(matches!(none, CaError::PassphraseNeeded), "{none}");
    let first = open(&folder);
    let second = CaFolder::open(&folder, Some(phrase(WORDS))).unwrap_err();
    assert!(matches!(second, CaError::Busy(_)), "{second}");
    drop(first);
    let key = fs::read_dir(folder.join("keys"))
        .unwrap()
        .flatten()
        .next()
        .unwrap();
    fs::set_permissions(key.path(), fs::Permissions::from_mode(0o644)).unwrap();
    let exposed = CaFolder::open(&folder, Some(phrase(WORDS))).unwrap_err();
    assert!(matches!(exposed, CaError::KeyExposed(_)), "{exposed}");
    fs::set_permissions(key.path(), fs::Permissions::from_mode(0o600)).unwrap();
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o770)).unwrap();
    let exposed = CaFolder::open(&folder, Some(phrase(WORDS))).unwrap_err();
    assert!(matches!(exposed, CaError::Exposed(_)), "{exposed}");
}

#[test]
fn swapped_ca_key_files_are_rejected() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let keys: Vec<_> = fs::read_dir(folder.join("keys"))
        .unwrap()
        .flatten()
        .map(|key| key.path())
        .filter(|path| path.to_string_lossy().contains("/mesh-"))
        .collect();
    let texts = [&keys[0], &keys[1]].map(|path| fs::read(path).unwrap());
    fs::write(&keys[0], &texts[1]).unwrap();
    fs::write(&keys[1], &texts[0]).unwrap();
    let refused = CaFolder::open(&folder, Some(phrase(WORDS))).unwrap_err();
    assert!(matches!(refused, CaError::WrongKey(_)), "{refused}");
}

#[test]
fn root_key_may_be_offline_but_the_intermediate_key_may_not() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let key_of = |place: &str| {
        let mut keys = fs::read_dir(folder.join("keys")).unwrap().flatten();
        let found = keys.find(|key| key.file_name().to_string_lossy().starts_with(place));
        found.unwrap().path()
    };
    let (there, away) = (key_of("mesh-root"), root.path().join("safe.pem"));
    fs::rename(&there, &away).unwrap();
    let mut ca = open(&folder);
    assert!(
        ca.report().unwrap().authorities[0]
            .custody
            .starts_with("elsewhere")
    );
    issue(&mut ca, "n1", &root.path().join("n1"));
    let refused = ca.rotate_intermediate(now()).unwrap_err();
    assert!(matches!(refused, CaError::Cluster(_)), "{refused}");
    assert_eq!(
        fs::read_dir(folder.join("keys")).unwrap().count(),
        2,
        "no key is left over"
    );
    drop(ca);
    fs::rename(&away, &there).unwrap();
    open(&folder).rotate_intermediate(now()).unwrap();
    fs::rename(key_of("mesh-intermediate"), &away).unwrap();
    let gone = CaFolder::open(&folder, Some(phrase(WORDS))).unwrap_err();
    assert!(matches!(gone, CaError::KeyGone(_)), "{gone}");
}

#[test]
fn issued_certificate_is_trusted_and_its_files_are_not_overwritten() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let (mut ca, out) = (open(&folder), root.path().join("n1"));
    let serial = issue(&mut ca, "n1", &out);
    drop(ca);
    assert_eq!(
        fs::metadata(out.join("mesh.key.pem")).unwrap().mode() & 0o777,
        0o600
    );
    let seen = look(&out.join("mesh.crt.pem")).unwrap();
    assert_eq!(seen.len(), 2, "leaf and intermediate");
    assert_eq!(
        seen[0].spiffe_id.as_deref(),
        Some("spiffe://test.example/node/n1")
    );
    assert_eq!(seen[0].hosts, ["n1.example", "10.0.0.7"]);
    assert_eq!(
        (seen[0].serial.clone(), seen[0].kind_of_key.as_str()),
        (serial, "post-quantum")
    );
    assert!(look(&out.join("mesh.key.pem")).is_err(), "no key is shown");
    assert_eq!(verdict(&folder, &out, now()), Vec::<String>::new());
    // The same with the trust bundle for members.
    let trust = folder.join("trust.pem");
    let by_bundle = verify(None, Some(&trust), &out.join("mesh.crt.pem"), now()).unwrap();
    assert!(by_bundle.is_trusted());
    assert_eq!(
        by_bundle.id.as_deref(),
        Some("spiffe://test.example/node/n1")
    );
    let again = open(&folder).issue(
        &Issue {
            node: "n1",
            hosts: &[],
            lifetime: DAY,
            request: None,
            out: Some(&out),
        },
        now(),
    );
    assert_eq!(again.unwrap_err().fault(), Responsible::Input);
}

#[test]
fn only_valid_certificate_requests_are_signed() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    let key = MlDsa87Key::generate().unwrap();
    let der = CertificateRequest::encode(&key).unwrap();
    let file = root.path().join("n1.csr");
    fs::write(&file, pem::encode_section("CERTIFICATE REQUEST", &der)).unwrap();
    let wanted = |lifetime| Issue {
        node: "n1",
        hosts: &[],
        lifetime,
        request: Some(&file),
        out: None,
    };
    let issued = ca.issue(&wanted(DAY), now()).unwrap();
    let chain = pem::decode_certificates(&issued.chain.unwrap()).unwrap();
    assert_eq!(chain.len(), 2);
    let refused = ca.issue(&wanted(101 * DAY), now()).unwrap_err();
    assert_eq!(
        refused.fault(),
        Responsible::Input,
        "longer than its list remembers it"
    );
    fs::write(&file, pem::encode_certificates(&chain)).unwrap();
    assert_eq!(
        ca.issue(&wanted(DAY), now()).unwrap_err().fault(),
        Responsible::Input
    );
    let bad = Issue {
        node: "../n1",
        ..wanted(DAY)
    };
    assert_eq!(
        ca.issue(&bad, now()).unwrap_err().fault(),
        Responsible::Input
    );
}

#[test]
fn failed_ca_write_has_no_effect_and_the_ca_recovers() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    // A folder blocks the draft of the state, for any user.
    fs::create_dir_all(folder.join("ca.json.draft/x")).unwrap();
    let out = root.path().join("n1");
    let wanted = Issue {
        node: "n1",
        hosts: &[],
        lifetime: DAY,
        request: None,
        out: Some(&out),
    };
    assert!(matches!(ca.issue(&wanted, now()), Err(CaError::File(_))));
    assert!(!out.join("mesh.crt.pem").exists());
    let lists = ca.state.bundle().unwrap().revocations().clone();
    let refused = ca.rotate_root(now()).unwrap_err();
    assert!(matches!(refused, CaError::File(_)), "{refused}");
    assert!(ca.set_list_lifetime(2 * DAY, now()).is_err());
    assert!(ca.revoke(Which::Node("n1"), "superseded", now()).is_err());

    fs::remove_dir_all(folder.join("ca.json.draft")).unwrap();
    let next = root.path().join("n2");
    let serial = issue(&mut ca, "n2", &next);
    assert_eq!(verdict(&folder, &next, now()), Vec::<String>::new());
    assert_eq!(
        ca.authority.revocations(),
        &lists,
        "what was not written is gone"
    );
    let noted: Vec<_> = ca.state.issued.iter().map(|one| &one.serial).collect();
    assert_eq!(noted, [&serial]);
    assert_eq!(ca.report().unwrap().authorities.len(), 3);
    ca.revoke(Which::Node("n2"), "superseded", now()).unwrap();
    drop(ca);
    assert!(CaView::read(&folder).unwrap().is_revoked(&serial));
}

#[test]
fn revocation_lists_are_valid_for_a_week_by_default() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let lifetime = |folder: &Path| CaView::read(folder).unwrap().report().list_lifetime_s / 86_400;
    assert_eq!(lifetime(&folder), 7);
    // As earlier releases wrote the default lifetime.
    let file = folder.join("ca.json");
    let former = fs::read_to_string(&file).unwrap();
    let former = former.replace("\"list_lifetime_s\": 604800", "\"list_lifetime_s\": 86400");
    fs::write(&file, former).unwrap();
    let mut ca = open(&folder);
    let ends = |ca: &CaFolder| {
        let bundle = ca.bundle().unwrap();
        let ends = bundle.revocations().lists().map(|list| list.next_update());
        ends.min().unwrap()
    };
    assert!(
        ca.renew_lists(now()).unwrap(),
        "the new default is adopted at once"
    );
    assert_eq!(ends(&ca), now() + 7 * DAY);
    assert!(!ca.renew_lists(now()).unwrap());
    ca.set_list_lifetime(DAY, now()).unwrap();
    assert_eq!(ends(&ca), now() + DAY);
    for bad in [Duration::from_secs(3_599), 31 * DAY] {
        let refused = ca.set_list_lifetime(bad, now()).unwrap_err();
        assert_eq!(refused.fault(), Responsible::Input);
    }
    drop(ca);
    let mut ca = open(&folder);
    assert!(
        !ca.renew_lists(now()).unwrap(),
        "a day that was chosen stays"
    );
    assert_eq!(lifetime(&folder), 1);
}

#[test]
fn revocation_lists_of_an_hour_are_renewed_at_half_time() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    let hour = Duration::from_secs(3_600);
    ca.set_list_lifetime(hour, now()).unwrap();
    assert!(!ca.renew_lists(now() + hour / 2 - hour / 60).unwrap());
    assert!(ca.renew_lists(now() + hour / 2).unwrap());
}

#[test]
fn revocation_lists_from_the_future_are_replaced() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    assert!(ca.renew_lists(now() + 300 * DAY).unwrap());
    assert!(ca.renew_lists(now()).unwrap());
    let bundle = ca.bundle().unwrap();
    assert!(
        bundle
            .revocations()
            .lists()
            .all(|list| list.is_valid_at(now()))
    );
}

#[test]
fn damaged_or_newer_ca_state_is_rejected() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let path = folder.join("ca.json");
    let text = fs::read_to_string(&path).unwrap();
    for bad in [
        text.replace("\"version\": 1", "\"version\": 2"),
        text.replace("\"sealed\"", "\"open\""),
        text.replace("BEGIN X509 CRL", "BEGIN DOG"),
        String::new(),
    ] {
        fs::write(&path, bad).unwrap();
        let refused = CaView::read(&folder).unwrap_err();
        assert!(matches!(refused, CaError::State { .. }), "{refused}");
    }
}

#[test]
fn passphrase_file_must_be_private_and_its_line_end_is_ignored() {
    for text in [
        WORDS.to_owned(),
        format!("{WORDS}\n"),
        format!("{WORDS}\r\n"),
    ] {
        assert_eq!(phrase(&text).expose(), WORDS.as_bytes());
    }
    assert_eq!(format!("{:?}", phrase(WORDS)), "Passphrase(..)");
    for bad in ["short", "", &"x".repeat(1_025), &"x".repeat(5_000)] {
        let refused = Passphrase::read(bad.as_bytes(), "a test");
        assert!(
            matches!(refused, Err(PassphraseError::Length)),
            "{}",
            bad.len()
        );
    }
    let root = TempDir::new().unwrap();
    let file = root.path().join("phrase");
    fs::write(&file, WORDS).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(matches!(
        Passphrase::from_file(&file),
        Err(PassphraseError::Exposed { .. })
    ));
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(
        Passphrase::from_file(&file).unwrap().expose(),
        WORDS.as_bytes()
    );
}

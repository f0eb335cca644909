//! Founding, and a node's certificate in files: issued, served, renewed in place, adopted by a member.

use std::{fs, path::PathBuf, time::UNIX_EPOCH};

use caxton_ca::{CaView, Issue, Renew, Responsible};
use caxton_config::{self, Flags, Tls};
use caxton_pki::{Purpose, SealCost};
use tempfile::TempDir;

use caxton_ca::Passphrase;

use super::*;
use crate::{identity::Identity, provided_certificate, state};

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

#[test]
fn founding_a_cluster_creates_its_ca_and_first_member() {
    let root = TempDir::new().unwrap();
    let data = root.path().join("data");
    let found = |node: &str, cluster: &str| {
        found_with(
            Founder::new(&data, cluster, node),
            &[],
            cheap(),
            Terms::default(),
            90 * DAY,
            now(),
        )
    };
    assert_eq!(
        found("Node One", "test.example").unwrap_err().fault(),
        Responsible::Input
    );
    let founded = found("node-1", "test.example").unwrap();
    assert_eq!(founded.spiffe_id, "spiffe://test.example/node/node-1");
    let member = Membership::read(&data, now()).unwrap().unwrap();
    assert_eq!(member.state.state.cluster, "test.example");
    assert_eq!(member.state.state.members, ["node-1"]);
    assert_eq!((member.mesh_chain.len(), member.web_chain.len()), (2, 1));
    assert_eq!(
        member.credentials().unwrap().id().to_string(),
        founded.spiffe_id
    );
    let bundle = open(&data.join("pki/ca")).bundle().unwrap();
    assert_eq!(member.state.bundle, bundle);
    // A node that joins knows only the root's SHA-256, and trusts this state.
    let root = *caxton_pki::fingerprint(&bundle.mesh_roots()[0]).as_bytes();
    assert_eq!(
        state::first(&member.state.bytes, &root, now()),
        Ok(member.state.clone())
    );
    let (leaf, above) = member.mesh_chain.split_first().unwrap();
    let purpose = Purpose::MeshServer;
    assert!(bundle.verify(leaf, above, now(), purpose).is_ok());
    let again = found("node-1", "test.example").unwrap_err();
    assert_eq!(again.fault(), Responsible::Conflict, "{again}");
    // After an interruption before the membership was written, the same authority is used.
    fs::remove_file(data.join("pki/member")).unwrap();
    assert_eq!(
        found("node-1", "other.example").unwrap_err().fault(),
        Responsible::Input
    );
    let second = found("node-1", "test.example").unwrap();
    let roots = |one: &Founded| one.authority.authorities[0].fingerprint.clone();
    assert_eq!(roots(&founded), roots(&second));
}

#[test]
fn interrupted_founding_is_repeated_only_from_the_same_backup() {
    let root = TempDir::new().unwrap();
    let (source, data) = (root.path().join("ca"), root.path().join("data"));
    let terms = Terms::default();
    let mut ca =
        CaFolder::create(&source, "test.example", Protection::Plain, terms, now()).unwrap();
    let files_of = |folder: &Path| CaView::read(folder).unwrap().files().unwrap();
    let backup = files_of(&source);
    ca.set_list_lifetime(3 * DAY, now()).unwrap();
    let founder = Founder::new(&data, "test.example", "node-1");
    let init = |saved: &Files| found_from(founder, &[], saved, &KeyAccess::default(), now());
    let (folder, marker) = (authority_folder(&data), data.join("pki/member"));
    init(&backup).unwrap();
    fs::remove_file(&marker).unwrap();

    let before = files_of(&folder);
    assert!(matches!(init(&files_of(&source)), Err(CaError::Exists(_))));
    assert_eq!(files_of(&folder), before);
    init(&backup).unwrap();
    assert!(files_of(&folder).keys().eq(before.keys()));
    assert!(matches!(init(&backup), Err(CaError::Taken(_))));

    // A node has used the authority.
    fs::remove_file(&marker).unwrap();
    CaView::read(&folder).unwrap().mark_replicated().unwrap();
    assert!(matches!(init(&backup), Err(CaError::Exists(_))));
}

fn wanted<'a>(node: &'a str, out: &'a Path) -> Issue<'a> {
    Issue {
        node,
        hosts: &[],
        lifetime: 90 * DAY,
        request: None,
        out: Some(out),
    }
}

fn files(folder: &Path) -> Tls {
    let ephemeral = Flags {
        ephemeral: true,
        ..Flags::default()
    };
    let text = "node: {certificate_path: node.crt, private_key_path: node.key, ca_certificate_path: ca.crt}";
    let file = folder.join("node.yaml");
    fs::write(&file, text).unwrap();
    let flags = Flags {
        config: Some(file),
        ..ephemeral
    };
    let loaded = caxton_config::load(&flags, &|_| None).unwrap();
    loaded.config.node.certificate.unwrap()
}

fn identity(files: Tls) -> Result<Identity, caxton_environment::key_files::IdentityError> {
    let flags = Flags {
        ephemeral: true,
        ..Flags::default()
    };
    let security = caxton_config::load(&flags, &|_| None)
        .unwrap()
        .config
        .security;
    let id: SpiffeId = "spiffe://test.example/node/n1".parse().unwrap();
    assert_eq!(
        Identity::id_in(&files.certificate).unwrap(),
        Some(id.clone())
    );
    Identity::from_files(files, &id, security)
}

#[test]
fn certificates_in_a_file_may_be_in_any_order() {
    let root = TempDir::new().unwrap();
    let mut ca = open(&made(&root));
    let out = root.path().join("certs");
    ca.issue_files(&wanted("n1", &out), now()).unwrap();
    identity(files(&out)).unwrap();
    let path = out.join("node.crt");
    let mut chain = pem::decode_certificates(&fs::read_to_string(&path).unwrap()).unwrap();
    chain.reverse();
    fs::write(&path, pem::encode_certificates(&chain)).unwrap();
    identity(files(&out)).unwrap();

    let other = root.path().join("other");
    ca.issue_files(&wanted("n1", &other), now()).unwrap();
    fs::copy(other.join("node.key"), out.join("node.key")).unwrap();
    let refused = identity(files(&out)).unwrap_err().to_string();
    assert!(refused.contains("belongs to this private key"), "{refused}");
}

#[test]
fn certificate_files_are_renewed_in_place_when_due() {
    let root = TempDir::new().unwrap();
    let mut ca = open(&made(&root));
    let out = root.path().join("certs");
    ca.issue_files(&wanted("n1", &out), now()).unwrap();
    let again = ca.issue_files(&wanted("n1", &out), now()).unwrap_err();
    assert!(again.to_string().contains("not overwritten"), "{again}");
    let path = out.join("node.crt");
    let renew = Renew {
        certificate: &path,
        before_expiry: 30 * DAY,
        out: None,
    };
    let before = fs::read(&path).unwrap();
    assert_eq!(ca.renew(&renew, now()).unwrap().outcome, "not due");
    assert_eq!(fs::read(&path).unwrap(), before);
    let renewed = ca.renew(&renew, now() + 65 * DAY).unwrap();
    assert_eq!(renewed.outcome, "renewed");
    assert_ne!(fs::read(&path).unwrap(), before);
    identity(files(&out)).unwrap();
}

#[test]
fn member_adopts_only_a_newer_certificate_issued_to_itself() {
    let root = TempDir::new().unwrap();
    let data = root.path().join("data");
    fs::create_dir(&data).unwrap();
    let founder = Founder::new(data.as_path(), "test.example", "node-1");
    found_with(founder, &[], cheap(), Terms::default(), 90 * DAY, now()).unwrap();
    let mut ca = CaFolder::open(&authority_folder(&data), Some(phrase(WORDS))).unwrap();
    let later = now() + DAY / 2;
    let leaf = || {
        let member = Membership::read(&data, later).unwrap().unwrap();
        member.mesh_chain.first().cloned().unwrap()
    };
    let (before, own, other) = (leaf(), root.path().join("own"), root.path().join("other"));
    ca.issue_files(&wanted("node-1", &own), later).unwrap();
    ca.issue_files(&wanted("node-2", &other), later).unwrap();
    let adopt = |folder: &Path| {
        let mut member = Membership::read(&data, later).unwrap().unwrap();
        provided_certificate::adopt(&mut member, &files(folder), &data, later)
    };
    let refused = adopt(&other).unwrap_err().to_string();
    assert!(
        refused.contains("issued to spiffe://test.example/node/node-2"),
        "{refused}"
    );
    assert_eq!(leaf(), before);
    adopt(&own).unwrap();
    let issued = fs::read_to_string(own.join("node.crt")).unwrap();
    let issued = pem::decode_certificates(&issued).unwrap();
    assert_eq!(Some(&leaf()), issued.first());
    let member = Membership::read(&data, later).unwrap().unwrap();
    member.credentials().unwrap();
}

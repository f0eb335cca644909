//! The rotation of the web root, and authorities from a backup.

use caxton_pki::{CertificateDer, CertificateRequest, MlDsa87Key, P384Key, SpiffeId, issued_by};

use super::*;
use crate::write_files;

/// The web certificates of a node and of an operator.
fn leaves(ca: &mut CaFolder) -> [CertificateDer<'static>; 2] {
    let mesh = CertificateRequest::of_own(&MlDsa87Key::generate().unwrap());
    let web = CertificateRequest::of_own(&P384Key::generate().unwrap());
    let id = SpiffeId::node(ca.trust_domain().clone(), "n1").unwrap();
    let node = ca
        .issue_member(&mesh, &web, &id, &[], DAY, now())
        .unwrap()
        .web;
    [node, ca.issue_operator(&web, "ada", DAY, now()).unwrap()].map(|mut chain| chain.remove(0))
}

fn web_roots(ca: &CaFolder) -> Vec<CertificateDer<'static>> {
    ca.bundle().unwrap().web_roots().to_vec()
}

#[test]
fn nodes_use_the_old_web_root_until_an_operator_retires_it() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    let old = web_roots(&ca).remove(0);
    ca.rotate_web_root(now()).unwrap();
    assert_eq!(ca.retire(now()).unwrap().rotation, "overlap");
    assert!(ca.rotate_web_root(now()).is_err());
    drop(ca);
    let mut ca = open(&folder);
    assert_eq!(
        leaves(&mut ca).map(|leaf| issued_by(&leaf, &old)),
        [true, false]
    );
    assert_eq!(ca.retire_all(now()).unwrap().rotation, "none");
    let [new] = web_roots(&ca).try_into().unwrap();
    assert_ne!(new, old);
    assert_eq!(
        leaves(&mut ca).map(|leaf| issued_by(&leaf, &new)),
        [true, true]
    );
    assert_eq!(fs::read_dir(folder.join("keys")).unwrap().count(), 3);
}

#[test]
fn restored_authority_does_not_revive_a_retired_web_root() {
    for has_successor in [false, true] {
        let root = TempDir::new().unwrap();
        let (folder, copy) = (made(&root), root.path().join("copy"));
        let save = || write_files(&copy, &CaView::read(&folder).unwrap().files().unwrap()).unwrap();
        let mut ca = open(&folder);
        let (first, old) = (ca.bundle().unwrap(), web_roots(&ca).remove(0));
        save();
        ca.rotate_web_root(now()).unwrap();
        if has_successor {
            save();
        }
        ca.retire_all(now()).unwrap();
        let mut restored = open(&copy);
        restored.adopt(&ca.bundle().unwrap(), now() + DAY).unwrap();
        let roots = web_roots(&restored);
        assert!(roots.len() == 1 && !roots.contains(&old));
        assert_eq!(roots == web_roots(&ca), has_successor);
        // An older bundle retires nothing.
        restored.adopt(&first, now() + DAY).unwrap();
        assert_eq!(web_roots(&restored), roots);
    }
}

#[test]
fn authority_from_a_backup_keeps_its_roots_and_trusts_no_earlier_certificate() {
    let root = TempDir::new().unwrap();
    let (folder, next) = (made(&root), root.path().join("next"));
    let mut ca = open(&folder);
    let [_, operator] = leaves(&mut ca);
    let (before, files) = (
        ca.bundle().unwrap(),
        CaView::read(&folder).unwrap().files().unwrap(),
    );
    let continued = |domain, words: Option<&str>| {
        CaFolder::continue_from(&next, domain, &files, &words.map(phrase).into(), now())
    };
    assert!(matches!(
        continued("test.example", None),
        Err(CaError::PassphraseNeeded)
    ));
    assert!(matches!(
        continued("other.example", Some(WORDS)),
        Err(CaError::Input(_))
    ));
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    let after = continued("test.example", Some(WORDS))
        .unwrap()
        .bundle()
        .unwrap();
    assert_eq!(
        (after.mesh_roots(), after.web_roots()),
        (before.mesh_roots(), before.web_roots())
    );
    let view = CaView::read(&next).unwrap();
    assert!(!view.is_replicated());
    for earlier in [&operator, &before.intermediates()[0]] {
        assert!(view.is_revoked(&caxton_pki::Serial::of(earlier).unwrap().to_string()));
    }
}

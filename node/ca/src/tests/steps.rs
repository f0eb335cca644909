//! Renewal, revocation and rotation, and the founding of a cluster.

use super::*;
use crate::Members;

#[test]
fn certificate_is_renewed_only_when_due() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let (mut ca, out, next) = (
        open(&folder),
        root.path().join("n1"),
        root.path().join("n1b"),
    );
    issue(&mut ca, "n1", &out);
    let file = out.join("mesh.crt.pem");
    let wanted = Renew {
        certificate: &file,
        before_expiry: 30 * DAY,
        out: Some(&next),
    };
    let early = ca.renew(&wanted, now()).unwrap();
    assert_eq!(early.outcome, "not due");
    assert!(!next.exists(), "nothing was made");
    let at = now() + 61 * DAY;
    ca.renew_lists(at).unwrap();
    let renewed = ca.renew(&wanted, at).unwrap();
    let certificate = renewed.certificate.unwrap().certificate;
    assert_eq!(renewed.outcome, "renewed");
    assert_eq!(certificate.hosts, ["n1.example", "10.0.0.7"]);
    assert_eq!(certificate.expires_at, crate::report::moment(at + 90 * DAY));
    let keys = [&out, &next].map(|out| fs::read(out.join("mesh.key.pem")).unwrap());
    assert_ne!(keys[0], keys[1]);
    assert_eq!(verdict(&folder, &next, at), Vec::<String>::new());
    // A revoked certificate is not renewed.
    ca.revoke(Which::Certificate(&file), "superseded", at)
        .unwrap();
    let other = root.path().join("n1c");
    let wanted = Renew {
        out: Some(&other),
        ..wanted
    };
    assert_eq!(
        ca.renew(&wanted, at).unwrap_err().fault(),
        Responsible::Refused
    );
}

#[test]
fn certificates_are_revoked_by_serial_number_file_or_node() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    let outs = ["n1", "n2", "n3"].map(|name| root.path().join(name));
    let serials: Vec<_> = outs
        .iter()
        .zip(["n1", "n2", "n3"])
        .map(|(out, name)| issue(&mut ca, name, out))
        .collect();
    let file = outs[1].join("mesh.crt.pem");
    ca.revoke(
        Which::Serial(&serials[0].to_uppercase()),
        "key-compromise",
        now(),
    )
    .unwrap();
    ca.revoke(Which::Certificate(&file), "superseded", now())
        .unwrap();
    ca.revoke(Which::Node("n3"), "cessation-of-operation", now())
        .unwrap();
    drop(ca);
    let view = CaView::read(&folder).unwrap();
    for (serial, out) in serials.iter().zip(&outs) {
        assert!(view.is_revoked(serial));
        assert!(
            verdict(&folder, out, now())[0].contains("revoked"),
            "{serial}"
        );
    }
    let mut ca = open(&folder);
    let again = ca
        .revoke(Which::Node("n3"), "key-compromise", now())
        .unwrap();
    assert_eq!(again[0].outcome, "revoked before");
    for (which, word, fault) in [
        (Which::Serial("zz"), "superseded", Responsible::Input),
        (Which::Serial("0102"), "superseded", Responsible::NotFound),
        (Which::Node("n9"), "superseded", Responsible::NotFound),
        (Which::Node("n3"), "on-hold", Responsible::Input),
    ] {
        assert_eq!(
            ca.revoke(which, word, now()).unwrap_err().fault(),
            fault,
            "{which:?}"
        );
    }
    for word in REASONS {
        issue(&mut ca, word, &root.path().join(word));
        ca.revoke(Which::Node(word), word, now()).unwrap();
    }
}

#[test]
fn certificate_of_another_ca_cannot_be_revoked() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let (other, out) = (root.path().join("other"), root.path().join("n1"));
    issue(&mut create(&other).unwrap(), "n1", &out);
    let file = out.join("mesh.crt.pem");
    let mut ca = open(&folder);
    let refused = ca
        .revoke(Which::Certificate(&file), "superseded", now())
        .unwrap_err();
    assert_eq!(refused.fault(), Responsible::Refused);
    assert!(!verdict(&folder, &out, now()).is_empty());
}

#[test]
fn revocation_lists_are_renewed_when_due() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    assert!(!ca.renew_lists(now() + 3 * DAY).unwrap());
    let at = now() + 4 * DAY;
    let view = CaView::read(&folder).unwrap();
    assert_eq!(view.lists(now()).due.len(), 0);
    assert_eq!(view.lists(at).due.len(), 2, "the root's counts for 90 days");
    assert!(ca.renew_lists(at).unwrap());
    let lists = CaView::read(&folder).unwrap().lists(at);
    assert_eq!(
        (lists.due.len(), lists.der.len(), lists.rows.len()),
        (0, 3, 3)
    );
    let file = root.path().join("lists.pem");
    fs::write(&file, &lists.pem).unwrap();
    let seen = look(&file).unwrap();
    assert!(seen.iter().all(|one| one.what == "revocation list"));
    fs::write(&file, &lists.der[0].1).unwrap();
    assert_eq!(look(&file).unwrap(), seen[..1]);
}

#[test]
fn rotation_keeps_old_certificates_valid_and_an_emergency_does_not() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let [old, new, newest] = ["n1", "n2", "n3"].map(|name| root.path().join(name));
    let mut ca = open(&folder);
    issue(&mut ca, "n1", &old);
    assert_eq!(ca.rotate_intermediate(now()).unwrap().authorities.len(), 4);
    drop(ca);
    // Each step is read back from the disk.
    let mut ca = open(&folder);
    issue(&mut ca, "n2", &new);
    let holds = |out: &Path| verdict(&folder, out, now()).is_empty();
    assert!(holds(&old) && holds(&new));
    let report = ca.retire(now()).unwrap();
    assert_eq!(report.authorities.len(), 3);
    assert!(!holds(&old) && holds(&new));
    drop(ca);
    assert_eq!(
        fs::read_dir(folder.join("keys")).unwrap().count(),
        3,
        "the old key is removed"
    );
    let mut ca = open(&folder);
    ca.rotate_root(now()).unwrap();
    drop(ca);
    let mut ca = open(&folder);
    issue(&mut ca, "n3", &newest);
    assert!(holds(&new) && holds(&newest));
    assert!(ca.emergency(" ", now()).is_err(), "without a reason");
    ca.emergency("the laptop is gone", now()).unwrap();
    assert!(!holds(&new) && !holds(&newest));
    drop(ca);
    let mut ca = open(&folder);
    ca.retire(now()).unwrap();
    let last = root.path().join("n4");
    issue(&mut ca, "n4", &last);
    assert!(holds(&last));
    let state = fs::read_to_string(folder.join("ca.json")).unwrap();
    assert!(state.contains("the laptop is gone"));
}

#[test]
fn emergency_rotation_ends_by_revoking_the_older_authorities() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let (old, new) = (root.path().join("n1"), root.path().join("n1b"));
    let mut ca = open(&folder);
    issue(&mut ca, "n1", &old);
    for reason in ["", " ", "two\nlines", &"x".repeat(501)] {
        let refused = ca.begin_emergency(reason, now()).unwrap_err();
        assert_eq!(refused.fault(), Responsible::Input, "{reason:?}");
    }
    ca.begin_emergency("a laptop is lost", now()).unwrap();
    assert!(ca.begin_emergency("again", now()).is_err());
    let behind = |ca: &CaFolder| {
        ca.behind(&Members::default(), now())
            .into_iter()
            .collect::<Vec<_>>()
    };
    assert_eq!(behind(&ca), ["spiffe://test.example/node/n1"]);
    assert_eq!(verdict(&folder, &old, now()), Vec::<String>::new());
    drop(ca);

    // The pending emergency survives a restart.
    let mut ca = open(&folder);
    assert!(ca.is_emergency() && ca.is_between());
    issue(&mut ca, "n1", &new);
    assert_eq!(behind(&ca), Vec::<String>::new());
    ca.disown_former(now()).unwrap();
    assert!(!ca.is_emergency() && !ca.is_between());
    drop(ca);
    assert!(verdict(&folder, &old, now())[0].contains("revoked"));
    assert_eq!(verdict(&folder, &new, now()), Vec::<String>::new());
}

#[test]
fn intermediate_is_due_for_rotation_at_half_its_lifetime() {
    let root = TempDir::new().unwrap();
    let mut ca = create(&root.path().join("ca")).unwrap();
    let half = now() + 366 * DAY;
    assert!(!ca.is_intermediate_due(now() + 365 * DAY));
    assert!(ca.is_intermediate_due(half));
    ca.rotate_intermediate(half).unwrap();
    assert!(!ca.is_intermediate_due(half));
}

#[test]
fn rotation_waits_until_a_member_uses_the_certificate_that_was_issued_to_it() {
    let root = TempDir::new().unwrap();
    let mut ca = create(&root.path().join("ca")).unwrap();
    let id = "spiffe://test.example/node/n1";
    let using_newest = |ca: &CaFolder| {
        let issuer = ca.authority.mesh_intermediate().issuer_id();
        Members {
            issuers: [(id.to_owned(), issuer.to_string())].into(),
            ..Members::default()
        }
    };
    issue(&mut ca, "n1", &root.path().join("first"));
    let before = using_newest(&ca);
    ca.rotate_intermediate(now()).unwrap();
    issue(&mut ca, "n1", &root.path().join("lost"));
    assert_eq!(Vec::from_iter(ca.behind(&before, now())), [id]);
    assert_eq!(ca.behind(&using_newest(&ca), now()).len(), 0);
}

#[test]
fn rotation_does_not_wait_for_revoked_certificates() {
    let root = TempDir::new().unwrap();
    let mut ca = create(&root.path().join("ca")).unwrap();
    issue(&mut ca, "n1", &root.path().join("n1"));
    ca.rotate_intermediate(now()).unwrap();
    assert_eq!(ca.behind(&Members::default(), now()).len(), 1);
    ca.revoke(Which::Node("n1"), "superseded", now()).unwrap();
    assert_eq!(ca.behind(&Members::default(), now()).len(), 0);
}

#[test]
fn rotation_does_not_wait_for_removed_nodes_of_retired_authorities() {
    let root = TempDir::new().unwrap();
    let mut ca = create(&root.path().join("ca")).unwrap();
    issue(&mut ca, "n1", &root.path().join("first"));
    ca.rotate_intermediate(now()).unwrap();
    issue(&mut ca, "n1", &root.path().join("second"));
    ca.retire(now()).unwrap();
    ca.rotate_intermediate(now()).unwrap();
    ca.revoke_member("n1", now()).unwrap();
    assert_eq!(ca.behind(&Members::default(), now()).len(), 1);
    let members = Members {
        removed: vec!["n1".to_owned()],
        ..Members::default()
    };
    assert_eq!(ca.behind(&members, now()).len(), 0);
}

#[test]
fn rotation_does_not_wait_for_operators_of_revoked_authorities() {
    let root = TempDir::new().unwrap();
    let mut ca = create(&root.path().join("ca")).unwrap();
    let request = CertificateRequest::of_own(&MlDsa87Key::generate().unwrap());
    ca.issue_operator(&request, "ada", 30 * DAY, now()).unwrap();
    ca.begin_emergency("a key is lost", now()).unwrap();
    assert_eq!(ca.behind(&Members::default(), now()).len(), 1);
    ca.disown_former(now()).unwrap();
    ca.rotate_intermediate(now()).unwrap();
    assert_eq!(ca.behind(&Members::default(), now()).len(), 0);
}

#[test]
fn emergency_rotation_needs_the_root_key() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let is_root =
        |entry: &fs::DirEntry| entry.file_name().to_string_lossy().starts_with("mesh-root");
    for key in fs::read_dir(folder.join("keys"))
        .unwrap()
        .flatten()
        .filter(is_root)
    {
        fs::rename(key.path(), root.path().join("elsewhere")).unwrap();
    }
    let mut ca = open(&folder);
    let refused = ca.begin_emergency("a laptop is lost", now()).unwrap_err();
    assert_eq!(refused.fault(), Responsible::Refused);
    assert!(!ca.is_between());
}

#[test]
fn operator_certificates_of_both_kinds_are_issued_and_revoked() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    let requests = [
        CertificateRequest::of_own(&MlDsa87Key::generate().unwrap()),
        CertificateRequest::of_own(&P384Key::generate().unwrap()),
    ];
    for request in &requests {
        let chain = ca.issue_operator(request, "n1", 30 * DAY, now()).unwrap();
        let verdict = |ca: &CaFolder| {
            let verified = ca
                .bundle()
                .unwrap()
                .verify_caller(&chain[0], &chain[1..], now());
            verified.map(|chain| chain.id().to_string())
        };
        let id = format!("spiffe://{}/operator/n1", ca.trust_domain());
        assert_eq!(verdict(&ca), Ok(id));
        let serial = CertificateSummary::parse(&chain[0]).unwrap().serial;
        assert_eq!(
            ca.owner_of(&serial, caxton_pki::Role::Node),
            None,
            "the member `n1` is somebody else"
        );
        ca.revoke(Which::Serial(&serial), "key-compromise", now())
            .unwrap();
        let verdict = verdict(&ca);
        assert!(
            matches!(verdict, Err(VerifyChainError::Revoked { .. })),
            "{verdict:?}"
        );
    }
}

#[test]
fn operator_certificates_are_limited_in_number_and_lifetime() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    let request = CertificateRequest::of_own(&P384Key::generate().unwrap());
    let long = ca.issue_operator(&request, "ada", 101 * DAY, now());
    assert_eq!(long.unwrap_err().fault(), Responsible::Input);
    for _ in 0..16 {
        ca.issue_operator(&request, "ada", DAY, now()).unwrap();
    }
    let full = ca.issue_operator(&request, "ada", DAY, now()).unwrap_err();
    assert_eq!(full.fault(), Responsible::Refused);
    ca.issue_operator(&request, "bob", DAY, now()).unwrap();
    ca.issue_operator(&request, "ada", DAY, now() + 2 * DAY)
        .unwrap();
}

#[test]
fn revoking_a_member_revokes_its_mesh_and_web_certificates() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    let id = SpiffeId::node(ca.trust_domain().clone(), "n1").unwrap();
    let mesh = CertificateRequest::of_own(&MlDsa87Key::generate().unwrap());
    let web = CertificateRequest::of_own(&P384Key::generate().unwrap());
    let chains = ca
        .issue_member(&mesh, &web, &id, &[], 90 * DAY, now())
        .unwrap();
    ca.revoke_member("n1", now()).unwrap();
    ca.revoke_member("nobody", now()).unwrap();
    let bundle = ca.bundle().unwrap();
    for (chain, purpose) in [
        (&chains.mesh, Purpose::MeshClient),
        (&chains.web, Purpose::WebServer),
    ] {
        let verdict = bundle.verify(&chain[0], &chain[1..], now(), purpose);
        assert!(
            matches!(verdict, Err(VerifyChainError::Revoked { .. })),
            "{verdict:?}"
        );
    }
}

#[test]
fn emergency_rotation_does_not_wait_for_earlier_rotations() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    let away = root.path().join("n1");
    issue(&mut ca, "n1", &away);
    ca.rotate_intermediate(now()).unwrap();
    ca.rotate_intermediate(now()).unwrap();
    let refused = ca.rotate_intermediate(now()).unwrap_err();
    assert_eq!(
        refused.fault(),
        Responsible::Refused,
        "a third would have to wait"
    );
    ca.begin_emergency("a key is lost", now()).unwrap();
    assert!(ca.is_emergency());
    assert!(verdict(&folder, &away, now())[0].contains("revoked"));
    ca.disown_former(now()).unwrap();
    assert!(!ca.is_between() && !ca.is_emergency());
    let back = root.path().join("n1b");
    issue(&mut ca, "n1", &back);
    assert_eq!(verdict(&folder, &back, now()), Vec::<String>::new());
}

#[test]
fn restored_ca_replaces_its_lost_intermediate_after_an_error() {
    let root = TempDir::new().unwrap();
    let (folder, backup) = (made(&root), root.path().join("backup"));
    for part in ["", "keys"] {
        let (from, to) = (folder.join(part), backup.join(part));
        fs::create_dir(&to).unwrap();
        fs::set_permissions(&to, fs::metadata(&from).unwrap().permissions()).unwrap();
        for file in fs::read_dir(&from).unwrap().flatten() {
            if file.path().is_file() {
                fs::copy(file.path(), to.join(file.file_name())).unwrap();
            }
        }
    }
    let mut ca = open(&folder);
    ca.rotate_intermediate(now() + DAY).unwrap();
    let (later, at) = (ca.bundle().unwrap(), now() + 2 * DAY);

    let mut restored = open(&backup);
    let (keys, away) = (backup.join("keys"), root.path().join("away"));
    fs::rename(&keys, &away).unwrap();
    assert!(restored.adopt(&later, at).is_err(), "no key can be written");
    fs::rename(&away, &keys).unwrap();
    restored.adopt(&later, at).unwrap();
    assert!(!restored.authority.is_superseded(&later));
}

#[test]
fn other_steps_do_not_cancel_an_emergency() {
    let root = TempDir::new().unwrap();
    let folder = made(&root);
    let mut ca = open(&folder);
    let before = ca.bundle().unwrap();
    let leaked = caxton_pki::Serial::of(&before.intermediates()[0]).unwrap();
    ca.begin_emergency("a key is lost", now()).unwrap();
    ca.rotate_intermediate(now()).unwrap();
    assert!(ca.is_emergency());
    ca.retire_all(now()).unwrap();
    assert!(!ca.is_emergency());
    assert!(
        CaView::read(&folder)
            .unwrap()
            .is_revoked(&leaked.to_string())
    );
}

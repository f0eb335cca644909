//! Keys by their labels: wrapping, P-384, and a login that has ended.

use caxton_pkcs11::{Connection, TokenConfig, TokenError};
use caxton_pki::KeyAlgorithm;
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, KeyType};
use cryptoki::session::Session;

use crate::fixture::{Library, raw, with_token};

/// A session that shares the login of this process.
fn session(config: &TokenConfig) -> Session {
    let module = raw(&config.module);
    let slot = module.get_slots_with_initialized_token().unwrap().remove(0);
    module.open_rw_session(slot).unwrap()
}

fn make(session: &Session, label: &str, bytes: u64, sensitive: bool, extractable: bool) {
    let template = [
        Attribute::Token(true),
        Attribute::Private(true),
        Attribute::Sensitive(sensitive),
        Attribute::Extractable(extractable),
        Attribute::Encrypt(true),
        Attribute::Decrypt(true),
        Attribute::KeyType(KeyType::AES),
        Attribute::ValueLen(bytes.into()),
        Attribute::Label(label.as_bytes().to_vec()),
    ];
    session
        .generate_key(&Mechanism::AesKeyGen, &template)
        .unwrap();
}

fn check_keys(config: &TokenConfig) {
    let mut token = Connection::new(config.clone());
    for label in ["one", "other"] {
        token.generate_wrapping_key(label).unwrap();
    }
    let sealed = token.encrypt("one", [1; 12], b"context", b"key").unwrap();
    let mut open = |label, context: &[u8], sealed: &[u8]| {
        token.decrypt(label, [1; 12], context, sealed).unwrap()
    };
    assert_eq!(**open("one", b"context", &sealed).unwrap(), *b"key");
    assert_eq!(open("one", b"another", &sealed), None);
    assert_eq!(open("other", b"context", &sealed), None);
    for byte in 0..sealed.len() {
        let mut damaged = sealed.clone();
        *damaged.get_mut(byte).unwrap() ^= 1;
        assert_eq!(open("one", b"context", &damaged), None);
    }
    let public = token.generate_key("web", KeyAlgorithm::P384).unwrap();
    // One number in 256 begins with a zero byte.
    for message in (0..1_000_u32).map(u32::to_be_bytes) {
        let signature = token.sign("web", KeyAlgorithm::P384, &message).unwrap();
        assert!(public.verifies(&message, &signature), "{signature:?}");
    }
    session(config).logout().unwrap();
    let signature = token.sign("web", KeyAlgorithm::P384, b"later").unwrap();
    assert!(public.verifies(b"later", &signature));
}

#[test]
fn softhsm_wraps_and_signs() {
    with_token(
        Library::SoftHsm,
        "connection::softhsm_wraps_and_signs",
        check_keys,
    );
}

#[test]
fn kryoptic_wraps_and_signs() {
    with_token(
        Library::Kryoptic,
        "connection::kryoptic_wraps_and_signs",
        check_keys,
    );
}

#[test]
fn exportable_mismatching_and_replaced_keys_do_not_wrap() {
    let name = "connection::exportable_mismatching_and_replaced_keys_do_not_wrap";
    with_token(Library::SoftHsm, name, |config| {
        let mut token = Connection::new(config.clone());
        token.probe().unwrap();
        let session = session(config);
        make(&session, "readable", 32, false, false);
        make(&session, "extractable", 32, true, true);
        make(&session, "short", 16, true, false);
        for label in ["good", "twin", "twin"] {
            make(&session, label, 32, true, false);
        }
        let mut seal = |label| token.encrypt(label, [1; 12], b"", b"key");
        for label in ["readable", "extractable"] {
            assert!(
                matches!(seal(label), Err(TokenError::MayLeave { .. })),
                "{label}"
            );
        }
        assert!(matches!(seal("short"), Err(TokenError::WrongKind { .. })));
        assert!(matches!(seal("twin"), Err(TokenError::LabelTaken { .. })));
        assert!(seal("good").is_ok());
        let good = session
            .find_objects(&[Attribute::Label(b"good".to_vec())])
            .unwrap();
        session.destroy_object(good[0]).unwrap();
        make(&session, "good", 32, true, false);
        drop(session);
        assert!(matches!(seal("good"), Err(TokenError::Replaced)));
    });
}

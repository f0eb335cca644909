//! Opening the certificate authority on a node that leads a control group of one.

use caxton_ca::{Passphrase, Protection, Terms};
use caxton_environment::Environment;
use caxton_pki::{CertificateRequest, P384Key, SealCost, Serial};

use super::*;
use crate::{
    ca::{RevokedCertificates, Rotation},
    founding::{Founder, found_with},
    testing::{authority, elected, placement},
};

const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn ca_that_cannot_be_opened_is_tried_less_and_less_often() {
    let delays = [0, 1, 2, 3, 5, 6, u32::MAX].map(|failures| retry_after(failures).as_secs());
    assert_eq!(delays, [1, 1, 2, 4, 16, 30, 30]);
}

#[tokio::test]
async fn node_with_a_wrong_passphrase_reports_that_it_cannot_sign() {
    let data = tempfile::tempdir().unwrap();
    let phrase = |text: &str| Passphrase::read(text.as_bytes(), "a test").unwrap();
    let cost = SealCost::try_new(8 * 1024, 1, 1).unwrap();
    let sealed = Protection::Sealed(phrase("a few words for tests"), cost);
    let founder = Founder::new(data.path(), "acme.example", "node-1");
    let now = Environment::new().now();
    found_with(founder, &[], sealed, Terms::default(), DAY, now).unwrap();
    let mut placement = placement(data.path()).await;
    placement.keys = Arc::new(Some(phrase("other words for tests")).into());
    let control = Arc::clone(&placement.control);
    assert!(control.can_sign());

    let (authority, stop) = (Arc::new(MemberCa::new(placement)), CancellationToken::new());
    let tried = async {
        while control.can_sign() {
            sleep(Duration::from_millis(10)).await;
        }
        assert!(authority.ca().is_none() && authority.lacks_passphrase());
        stop.cancel();
    };
    let running = run(Arc::clone(&authority), stop.clone());
    let both = async { tokio::join!(running, tried) };
    timeout(Duration::from_secs(30), both).await.unwrap();
}

#[tokio::test]
async fn next_leader_continues_with_everything_that_was_committed() {
    let (data, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let now = Environment::new().now();
    let founder = Founder::new(data.path(), "acme.example", "node-1");
    found_with(founder, &[], Protection::Plain, Terms::default(), DAY, now).unwrap();
    let placement = placement(data.path()).await;
    let former = authority(placement.clone()).await;
    let ca = former.ca().unwrap();
    let token = ca
        .token_create(DAY, 1, "admin", Vec::new())
        .await
        .unwrap()
        .token;
    ca.rotate(Rotation::Intermediate, async {}).await.unwrap();
    let request = CertificateRequest::of_own(&P384Key::generate().unwrap());
    let chain = ca.issue_operator(request, "ann".to_owned(), DAY).await;
    let serial = Serial::of(&chain.unwrap()[0]).unwrap().to_string();

    let next = Ca::open(elected(&placement, other.path()), false).await;
    let next = next.unwrap();
    assert!(next.roster().tokens.contains_key(token.id()));
    assert_eq!(next.published().bytes, ca.published().bytes);
    let taken = RevokedCertificates::Serial(serial);
    let revoked = next.revoke(taken, "key-compromise").await.unwrap();
    assert_eq!(
        revoked.len(),
        1,
        "it knows the certificates of the former CA"
    );
    next.rotate(Rotation::Retire, async {}).await.unwrap();

    // The former leader has not noticed the election.
    assert!(ca.token_revoke(token.id()).await.is_err());
    assert!(former.ca().is_none());
    assert!(next.roster().tokens.contains_key(token.id()));
    // It is elected again, and continues what the other has done.
    next.close().await;
    former.open(false).await.unwrap();
    let again = former.ca().unwrap();
    assert_eq!(again.published().bundle, next.published().bundle);
    assert!(again.token_revoke(token.id()).await.unwrap());
}

#[test]
fn missing_passphrase_is_an_error_only_if_no_other_node_can_take_over() {
    let can_sign = BTreeMap::from([("a".to_owned(), true), ("b".to_owned(), false)]);
    let (missing, both) = (CaServiceError::NoPassphrase, ["a".into(), "b".into()]);
    assert!(is_expected(&missing, &can_sign, &both));
    assert!(!is_expected(&missing, &can_sign, &both[1..]));
    assert!(!is_expected(&CaServiceError::State, &can_sign, &both));
}

#[tokio::test]
async fn request_waits_for_a_ca_that_opens_slowly() {
    let data = tempfile::tempdir().unwrap();
    let now = Environment::new().now();
    let founder = Founder::new(data.path(), "acme.example", "node-1");
    found_with(founder, &[], Protection::Plain, Terms::default(), DAY, now).unwrap();
    let authority = MemberCa::new(placement(data.path()).await);
    let decrypting = authority.copying.lock().await;
    let slowly = async {
        sleep(OPEN_TIMEOUT + Duration::from_millis(100)).await;
        drop(decrypting);
    };
    let (opened, acting, ()) = tokio::join!(authority.open(true), authority.acting(), slowly);
    opened.unwrap();
    assert!(acting.is_some());
}

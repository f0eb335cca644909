use std::time::Duration;

use caxton_pki::{
    AuthorityLifetimes, CertificateRequest, ClusterAuthority, ListTerms, MlDsa87Key, P384Key,
    SpiffeId, TrustDomain, sign_statement,
};

use super::*;
use crate::files;

type TestCa = ClusterAuthority<MlDsa87Key, P384Key>;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const LIFETIMES: AuthorityLifetimes = AuthorityLifetimes {
    root: Duration::from_secs(3_653 * 86_400),
    intermediate: Duration::from_secs(731 * 86_400),
};

/// 2027-01-15T08:00:00Z.
fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_800_000_000)
}

fn key() -> MlDsa87Key {
    MlDsa87Key::generate().unwrap()
}

fn authority() -> TestCa {
    let domain: TrustDomain = "test.example".parse().unwrap();
    let web = P384Key::generate().unwrap();
    ClusterAuthority::generate(
        &domain,
        [key(), key()],
        web,
        LIFETIMES,
        ListTerms::default(),
        now(),
    )
    .unwrap()
}

/// A state with this trust bundle, signed by this authority.
fn signed_bytes(by: &TestCa, bundle: &TrustBundle, version: u64, members: &[&str]) -> Vec<u8> {
    let state = State {
        version,
        cluster: "test.example".to_owned(),
        bundle: bundle.encode(),
        members: members.iter().map(|&name| name.to_owned()).collect(),
        removed: Vec::new(),
        former_access: Vec::new(),
        control: Vec::new(),
    };
    let sign = |body: &[u8]| sign_statement(by.mesh_intermediate(), CONTEXT, body).ok();
    assemble(&state, sign).unwrap()
}

fn state_bytes(by: &TestCa, version: u64) -> Vec<u8> {
    signed_bytes(by, &by.bundle().unwrap(), version, &["a"])
}

fn root_of(authority: &TestCa) -> [u8; 32] {
    let root = authority.mesh_root().unwrap();
    *fingerprint(root.certificate()).as_bytes()
}

fn held(authority: &TestCa, version: u64) -> SignedState {
    first(&state_bytes(authority, version), &root_of(authority), now()).unwrap()
}

#[test]
fn first_state_is_trusted_only_under_the_root_of_the_token() {
    let (ours, theirs) = (authority(), authority());
    let bytes = state_bytes(&ours, 1);
    assert!(first(&bytes, &root_of(&ours), now()).is_ok());
    assert_eq!(
        first(&bytes, &root_of(&theirs), now()),
        Err(StateError::OtherRoot)
    );
    // An attacker adds the real root beside its own, and signs.
    let both = [
        ours.bundle().unwrap().mesh_roots(),
        theirs.bundle().unwrap().mesh_roots(),
        theirs.bundle().unwrap().intermediates(),
    ]
    .concat();
    let bundle = TrustBundle::try_new(both, &[]).unwrap();
    let forged = signed_bytes(&theirs, &bundle, 1, &["a"]);
    assert_eq!(
        first(&forged, &root_of(&ours), now()),
        Err(StateError::Signature)
    );
}

#[test]
fn only_a_later_signed_state_replaces_the_current_one() {
    let ours = authority();
    let held = held(&ours, 5);
    let later = held.next(&state_bytes(&ours, 6), now()).unwrap().unwrap();
    assert_eq!(later.state.version, 6);
    assert!(later.rank > held.rank);
    assert_eq!(held.next(&state_bytes(&ours, 4), now()), Ok(None));
    assert_eq!(held.next(&state_bytes(&ours, 5), now()), Ok(None));
    let other = signed_bytes(&ours, &ours.bundle().unwrap(), 5, &["a", "b"]);
    assert_eq!(held.next(&other, now()), Err(StateError::Conflict));
    assert_eq!(
        held.next(&state_bytes(&authority(), 6), now()),
        Err(StateError::Signature)
    );
    let mut flipped = state_bytes(&ours, 6);
    flipped[10] ^= 1;
    assert!(held.next(&flipped, now()).is_err());
    assert!(held.next(&[], now()).is_err());
}

#[test]
fn state_signed_with_a_wrong_clock_does_not_end_trust() {
    let mut ours = authority();
    let held = held(&ours, 5);
    let request = CertificateRequest::of_own(&key());
    let id = SpiffeId::node(ours.trust_domain().clone(), "a").unwrap();
    let chain = ours
        .issue_mesh_node(&request, &id, &[], DAY, now())
        .unwrap();
    ours.renew_lists(now() + 3 * DAY).unwrap();
    let next = held.next(&state_bytes(&ours, 6), now()).unwrap().unwrap();
    let verified = |held: &SignedState| {
        let bundle = &held.bundle;
        bundle.verify(
            &chain[0],
            &chain[1..],
            now(),
            caxton_pki::Purpose::MeshClient,
        )
    };
    assert!(verified(&next).is_ok());
    assert!(verified(&own(&next.bytes, now()).unwrap()).is_err());
    // The next process reads the state and the lists that were kept.
    let data = tempfile::tempdir().unwrap();
    let pki = data.path().join("pki");
    std::fs::create_dir(&pki).unwrap();
    files::write_state(data.path(), &next).unwrap();
    let again = files::read_state(data.path(), now()).unwrap().unwrap();
    assert!(verified(&again).is_ok());
    ours.renew_lists(now()).unwrap();
    let right = again.next(&state_bytes(&ours, 7), now()).unwrap().unwrap();
    assert!(verified(&right).is_ok());
    files::write_state(data.path(), &right).unwrap();
    assert!(!pki.join("kept-lists.pem").exists());
}

#[test]
fn state_keeps_its_rank_when_the_clock_is_wrong() {
    let ours = authority();
    let held = held(&ours, 5);
    for wrong in [UNIX_EPOCH, now() + 3_000 * DAY] {
        let restarted = own(&held.bytes, wrong).unwrap();
        assert_eq!(restarted.rank, held.rank);
        assert_eq!(restarted.next(&state_bytes(&ours, 4), now()), Ok(None));
    }
}

#[test]
fn damaged_state_on_disk_is_refused() {
    let held = held(&authority(), 5);
    // The fields at the beginning, where most changes leave a well-formed state, and the rest in steps.
    for at in (0..64).chain((64..held.bytes.len()).step_by(997)) {
        let mut damaged = held.bytes.clone();
        damaged[at] ^= 1;
        assert!(own(&damaged, now()).is_err(), "byte {at}");
    }
}

#[test]
fn new_intermediate_is_trusted_under_a_known_root() {
    let mut ours = authority();
    let held = held(&ours, 5);
    let later = now() + DAY;
    ours.next_intermediate(key(), LIFETIMES.intermediate, later)
        .unwrap();
    let next = held.next(&state_bytes(&ours, 6), later).unwrap().unwrap();
    assert_eq!(next.bundle.intermediates().len(), 2);
}

#[test]
fn state_signed_with_a_stolen_key_ranks_below_the_next_ca() {
    let mut ours = authority();
    let honest = held(&ours, 5);
    let poison = signed_bytes(&ours, &honest.bundle, u64::MAX, &["a"]);
    let poisoned = honest.next(&poison, now()).unwrap().unwrap();
    let later = now() + DAY;
    ours.emergency(key(), LIFETIMES.intermediate, later)
        .unwrap();
    let healed = poisoned
        .next(&state_bytes(&ours, 6), later)
        .unwrap()
        .unwrap();
    assert_eq!(healed.state.version, 6);
    // From then on the old key can sign nothing.
    assert_eq!(healed.next(&poison, later), Err(StateError::Signature));
}

#[test]
fn new_root_must_be_certified_by_the_old_one() {
    let mut ours = authority();
    let held = held(&ours, 5);
    let later = now() + DAY;
    // An attacker with only the intermediate's key adds a root and an intermediate of its own.
    let theirs = authority();
    let both = [
        held.bundle.mesh_roots(),
        held.bundle.intermediates(),
        theirs.bundle().unwrap().mesh_roots(),
        theirs.bundle().unwrap().intermediates(),
    ]
    .concat();
    let bundle = TrustBundle::try_new(both, &[]).unwrap();
    let forged = signed_bytes(&ours, &bundle, 6, &["a"]);
    assert_eq!(held.next(&forged, later), Err(StateError::Root));

    ours.next_root([key(), key()], LIFETIMES, later).unwrap();
    let both = held.next(&state_bytes(&ours, 6), later).unwrap().unwrap();
    assert_eq!(both.bundle.mesh_roots().len(), 2);
    ours.retire();
    let new = both.next(&state_bytes(&ours, 7), later).unwrap().unwrap();
    assert_eq!(new.bundle.mesh_roots().len(), 1);
    // A node that missed both rotations trusts neither.
    assert_eq!(
        held.next(&state_bytes(&ours, 7), later),
        Err(StateError::Signature)
    );
}

#[test]
fn unknown_web_root_is_rejected() {
    let ours = authority();
    let held = held(&ours, 5);
    let other = authority().bundle().unwrap();
    let mesh = [held.bundle.mesh_roots(), held.bundle.intermediates()].concat();
    let bundle = TrustBundle::try_new([&mesh, other.web_roots()].concat(), &[]).unwrap();
    let forged = signed_bytes(&ours, &bundle, 6, &["a"]);
    assert_eq!(held.next(&forged, now()), Err(StateError::Root));
}

#[test]
fn web_root_is_accepted_only_with_a_new_intermediate() {
    let mut ours = authority();
    let held = held(&ours, 5);
    ours.next_web_root(P384Key::generate().unwrap(), LIFETIMES.root, now())
        .unwrap();
    assert_eq!(
        held.next(&state_bytes(&ours, 6), now()),
        Err(StateError::Root)
    );
    ours.next_intermediate(key(), LIFETIMES.intermediate, now())
        .unwrap();
    let next = held.next(&state_bytes(&ours, 6), now()).unwrap().unwrap();
    assert_eq!(next.bundle.web_roots().len(), 2);
    let both = ours.bundle().unwrap();
    ours.retire_web_root();
    let retired = next.next(&state_bytes(&ours, 7), now()).unwrap().unwrap();
    assert_eq!(retired.bundle.web_roots().len(), 1);
    let revived = signed_bytes(&ours, &both, 8, &["a"]);
    assert_eq!(retired.next(&revived, now()), Err(StateError::Root));
}

#[test]
fn state_of_the_first_format_names_no_control_node() {
    let ours = authority();
    let held = held(&ours, 5);
    let fields = (
        6_u64,
        "test.example",
        &held.state.bundle,
        vec!["a"],
        [""; 0].to_vec(),
        vec![7_u8],
    );
    let state = postcard::to_vec(&fields).unwrap();
    let signature = sign_statement(ours.mesh_intermediate(), CONTEXT, &state).unwrap();
    let bytes = postcard::to_vec(&Signed { state, signature }).unwrap();
    let expected = State {
        version: 6,
        former_access: vec![7],
        ..held.state.clone()
    };
    assert_eq!(held.next(&bytes, now()).unwrap().unwrap().state, expected);
}

#[test]
fn chain_of_an_older_intermediate_is_detected() {
    let mut ours = authority();
    let id = SpiffeId::node(ours.trust_domain().clone(), "a").unwrap();
    let request = CertificateRequest::of_own(&key());
    let old = ours
        .issue_mesh_node(&request, &id, &[], DAY, now())
        .unwrap();
    let before = held(&ours, 5);
    assert!(before.is_newest(&old));
    let later = now() + DAY;
    ours.next_intermediate(key(), LIFETIMES.intermediate, later)
        .unwrap();
    let after = before.next(&state_bytes(&ours, 6), later).unwrap().unwrap();
    assert!(!after.is_newest(&old));
    let new = ours.issue_mesh_node(&request, &id, &[], DAY, later);
    assert!(after.is_newest(&new.unwrap()));
}

#[test]
fn state_mark_contains_its_rank() {
    let held = held(&authority(), 7);
    assert_eq!(held.mark().parse(), Ok(held.rank));
    for text in ["", "1", "x.1", "1.x", "-1.2", "1.99999999999999999999999"] {
        assert_eq!(text.parse::<Rank>(), Err(ParseRankError), "{text}");
    }
}

/// A state in which these nodes were removed.
fn state_bytes_without(by: &TestCa, version: u64, removed: &[&str]) -> Vec<u8> {
    let state = State {
        version,
        cluster: "test.example".to_owned(),
        bundle: by.bundle().unwrap().encode(),
        members: vec!["a".to_owned()],
        removed: removed.iter().map(|name| (*name).to_owned()).collect(),
        former_access: Vec::new(),
        control: Vec::new(),
    };
    let sign = |body: &[u8]| sign_statement(by.mesh_intermediate(), CONTEXT, body).ok();
    assemble(&state, sign).unwrap()
}

#[test]
fn isolated_restored_ca_ranks_below_confirmed_states() {
    let backup = next_version(1_797_608_507_123, true);
    let confirmed = next_version(backup, true);
    let mut alone = backup;
    for _ in 0..10_000 {
        alone = next_version(alone, false);
        assert!(is_provisional(alone) && alone < confirmed);
    }
    assert!(!is_provisional(confirmed));
    assert_eq!(next_version(alone, true), confirmed);
    assert!(!has_control_group(backup), "it may be the only CA");
    let grouped = group_version(next_version(backup, true));
    assert!(has_control_group(grouped) && !is_provisional(grouped));
    assert!(next_version(grouped, true) > grouped);
}

#[test]
fn changes_of_an_old_copy_are_void_once_other_nodes_have_the_ca() {
    let by = authority();
    let now = now();
    let state = |version: u64, removed: &[&str]| {
        own(&state_bytes_without(&by, version, removed), now).unwrap()
    };
    let (before, alone) = (["gone"], ["gone", "stolen"]);
    let copy = Offered::from(&state(8, &alone));
    assert!(
        state(9, &before).is_behind(&copy, now),
        "the only CA merges"
    );
    let cluster = state(group_version(9), &before);
    assert!(cluster.voids(&copy) && !cluster.is_behind(&copy, now));
}

#[test]
fn state_without_a_known_revocation_is_rejected() {
    let mut ours = authority();
    let (before, revoked) = (["gone"], ["gone", "stolen"]);
    let first = first(
        &state_bytes_without(&ours, 5, &before),
        &root_of(&ours),
        now(),
    )
    .unwrap();
    let held = first.next(&state_bytes_without(&ours, 6, &revoked), now());
    let held = held.unwrap().unwrap();
    let restored = state_bytes_without(&ours, 9, &before);
    assert_eq!(held.next(&restored, now()), Err(StateError::Forgets));
    // A state with fewer members is refused as well.
    assert_eq!(
        held.next(&state_bytes(&ours, 9), now()),
        Err(StateError::Forgets)
    );
    // The CA that signed it detects that it is behind. After that nothing is missing.
    let restored = first.next(&restored, now()).unwrap().unwrap();
    let offered = restored.verified(&held.bytes, now()).unwrap();
    assert!(restored.is_behind(&offered, now()));
    assert!(!held.is_behind(&Offered::from(&first), now()));
    assert!(held.covers(&first.bytes, now()) && !restored.covers(&held.bytes, now()));

    // A revoked certificate stays revoked in every later state.
    let id = SpiffeId::node(ours.trust_domain().clone(), "a").unwrap();
    let request = CertificateRequest::of_own(&key());
    let leaf = ours
        .issue_mesh_node(&request, &id, &[], DAY, now())
        .unwrap();
    let backup = ours.bundle().unwrap();
    let issuer = ours.mesh_intermediate().issuer_id();
    let serial = caxton_pki::Serial::of(&leaf[0]).unwrap();
    let reason = caxton_pki::RevocationReason::KeyCompromise;
    ours.revoke(issuer, &serial, reason, now()).unwrap();
    let bytes = state_bytes_without(&ours, 10, &revoked);
    let held = held.next(&bytes, now()).unwrap().unwrap();
    let key = caxton_pki::pem::encode_key(ours.mesh_intermediate().signer()).unwrap();
    let mut restored = TestCa::load(
        &backup,
        vec![caxton_pki::pem::decode_key(&key).unwrap()],
        None,
        ListTerms::default(),
    )
    .unwrap();
    assert!(restored.is_behind(&held.bundle, now()));
    let later = now() + DAY / 2;
    restored.renew_lists(later).unwrap();
    assert!(restored.is_behind(&held.bundle, later));
    let forgotten = later + ListTerms::default().remember;
    assert!(!restored.is_behind(&held.bundle, forgotten));
    let unaware = state_bytes_without(&restored, 11, &revoked);
    assert_eq!(held.next(&unaware, later), Err(StateError::Forgets));
    restored.adopt(&held.bundle, later).unwrap();
    let merged = state_bytes_without(&restored, 12, &revoked);
    assert!(matches!(held.next(&merged, later), Ok(Some(_))));
    assert!(!restored.is_behind(&held.bundle, later));
}

#[test]
fn state_of_a_later_format_is_reported_as_newer() {
    let ours = authority();
    let body = postcard::to_vec(&(0_u64, 3_u64, "whatever follows")).unwrap();
    let signature = sign_statement(ours.mesh_intermediate(), CONTEXT, &body).unwrap();
    let signed = Signed {
        state: body,
        signature,
    };
    let bytes = postcard::to_vec(&signed).unwrap();
    let held = held(&ours, 5);
    assert_eq!(held.next(&bytes, now()), Err(StateError::Newer(3)));
    // Signed values have one exact encoding.
    let longer = [state_bytes(&ours, 6), vec![0]].concat();
    assert_eq!(held.next(&longer, now()), Err(StateError::Malformed));
}

#[test]
fn lists_signed_without_a_leader_do_not_hide_revocations_of_the_ca() {
    let mut ca = authority();
    let mut own = ca.bundle().unwrap();
    let issuer = ca.mesh_intermediate().issuer_id();
    let number = own.revocations().list(issuer).unwrap().number() + 5;
    let list = ca
        .mesh_intermediate()
        .revocation_list(number, &[], DAY, now());
    own.add_list(list.unwrap().der()).unwrap();
    let bytes = signed_bytes(&ca, &own, next_version(CONFIRMED_STEP, false), &["a"]);
    let held = first(&bytes, &root_of(&ca), now()).unwrap();
    let serial = "0102".parse().unwrap();
    ca.revoke(
        issuer,
        &serial,
        caxton_pki::RevocationReason::KeyCompromise,
        now(),
    )
    .unwrap();
    let next = held
        .next(&state_bytes(&ca, 2 * CONFIRMED_STEP), now())
        .unwrap()
        .unwrap();
    assert_eq!(
        next.bundle
            .revocations()
            .list(issuer)
            .unwrap()
            .revocations()
            .len(),
        1
    );
}

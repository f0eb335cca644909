use std::{path::Path, time::SystemTime};

use caxton_audit_service::{Audit, Owner};
use caxton_ca::{CaFolder, Protection, Terms, Which, authority_folder};
use caxton_environment::Environment;
use caxton_mesh::{Credentials, MeshConfig, Trust, Wire};
use caxton_pki::{CertificateRequest, Purpose, SpiffeId, VerifyChainError};
use caxton_store::{Options, Store};
use tokio::sync::watch;

use super::*;
use crate::{
    cosign::witness::MemberWitness,
    files::{Keys, Membership},
    founding::{Founder, found_with},
    handler_slot::HandlerSlot,
    member_service::Calls,
    state::{CONTEXT, assemble, own},
    state_sync::StateSync,
};

const DAY: Duration = Duration::from_secs(86_400);
/// A member flushes a state before it answers, on a disk that other tests use too.
const SLOW_DISK: Duration = Duration::from_secs(60);

/// A member with this state; with `state_sync` it adopts newer ones.
async fn member(
    data: &Path,
    credentials: Credentials,
    state: watch::Receiver<Arc<SignedState>>,
    state_sync: Option<Arc<StateSync>>,
) -> Arc<Mesh> {
    let environment = Arc::new(Environment::new());
    let store = Store::open(data, Options::default(), environment.clone()).unwrap();
    let owner = Owner {
        id: "spiffe://acme.example/node/any",
        retention: caxton_audit::Retention::DEFAULT,
    };
    let audit = Audit::start(data, &owner, &environment).await.unwrap();
    let witness = MemberWitness::open(&Arc::new(store), &audit, &environment).unwrap();
    let roots = state.borrow().bundle.mesh_roots().to_vec();
    let mesh_handle = Arc::new(std::sync::OnceLock::new());
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let mesh = Mesh::start(MeshConfig {
        advertise: socket.local_addr().unwrap(),
        wire: Wire::Udp(socket),
        cluster: "acme.example".to_owned(),
        generation: 1,
        boot: environment.bytes(),
        seed: 1,
        credentials,
        trust: Arc::new(Trust::new(roots)),
        seeds: Vec::new(),
        agreed: Vec::new(),
        service: Arc::new(Calls {
            filter: caxton_config::AddressFilter::default(),
            environment,
            authority: None,
            control: None,
            partitions: HandlerSlot::default(),
            devices: HandlerSlot::default(),
            state,
            state_sync,
            witness: Arc::new(witness),
            access: None,
            mesh: Arc::clone(&mesh_handle),
            lanes: crate::lanes::LaneSlot::default(),
            api: HandlerSlot::default(),
        }),
        join_handler: None,
    });
    let mesh = Arc::new(mesh.unwrap());
    mesh_handle.set(Arc::downgrade(&mesh)).unwrap();
    mesh
}

/// The state after `held`, of this size.
fn next(ca: &CaFolder, held: &SignedState, bytes: usize, now: SystemTime) -> SignedState {
    let mut state = held.state.clone();
    state.version += 1;
    state.former_access = vec![0; bytes];
    state.bundle = ca.bundle().unwrap().encode();
    let sign = |body: &[u8]| ca.sign_statement(CONTEXT, body).ok();
    own(&assemble(&state, sign).unwrap(), now).unwrap()
}

#[tokio::test]
async fn cluster_state_of_any_size_reaches_a_member() {
    let (data, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let now = Environment::new().now();
    let founder = Founder::new(data.path(), "acme.example", "node-1");
    found_with(founder, &[], Protection::Plain, Terms::default(), DAY, now).unwrap();
    let founder = Membership::read(data.path(), now).unwrap().unwrap();
    let mut ca = CaFolder::open(&authority_folder(data.path()), None).unwrap();
    let keys = Keys::make().unwrap();
    let requests = (
        CertificateRequest::of_own(&keys.mesh),
        CertificateRequest::of_own(&keys.web),
    );
    let id = SpiffeId::node("acme.example".parse().unwrap(), "node-2").unwrap();
    let chains = ca
        .issue_member(&requests.0, &requests.1, &id, &[], DAY, now)
        .unwrap();
    std::fs::create_dir(other.path().join("pki")).unwrap();

    let of_b = Credentials::new(chains.mesh, &keys.mesh).unwrap();
    let state_sync = StateSync::new(founder.state.clone(), other.path().to_owned());
    let state_sync = Arc::new(state_sync);
    let b = member(other.path(), of_b, state_sync.state(), Some(state_sync)).await;
    let current = watch::Sender::new(Arc::new(founder.state.clone()));
    let of_a = founder.credentials().unwrap();
    let a = member(data.path(), of_a, current.subscribe(), None).await;
    a.dial(b.advertised()).await.unwrap();
    let name: PeerName = "node-2".into();
    for bytes in [10, 1_000_000] {
        let held = next(&ca, &current.borrow().clone(), bytes, now);
        current.send_replace(Arc::new(held.clone()));
        pass_within(&a, &name, &held, SLOW_DISK).await.unwrap();
        assert!(fetch(&a, &name).await.unwrap() == held.bytes, "{bytes}");
        assert_eq!(b.watch().violations(), 0);
    }
    // A member that has responded trusts no certificate that the state revokes.
    let id = SpiffeId::node("acme.example".parse().unwrap(), "node-3").unwrap();
    let stolen = ca
        .issue_member(&requests.0, &requests.1, &id, &[], DAY, now)
        .unwrap()
        .mesh;
    let verdict = || {
        let (leaf, others) = stolen.split_first().unwrap();
        b.trust().verify(leaf, others, now, Purpose::MeshClient)
    };
    assert!(verdict().is_ok());
    ca.revoke(Which::Node("node-3"), "key-compromise", now)
        .unwrap();
    let held = next(&ca, &current.borrow().clone(), 10, now);
    pass_within(&a, &name, &held, SLOW_DISK).await.unwrap();
    assert!(matches!(verdict(), Err(VerifyChainError::Revoked { .. })));
    a.stop().await;
    b.stop().await;
}

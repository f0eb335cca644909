//! A node that leads a control group of one, without a mesh, for tests.

use std::{path::Path, sync::Arc, time::Duration};

use caxton_audit_service::{Audit, Owner};
use caxton_environment::Environment;
use caxton_metadata::{ControlParts, ControlState, control_folder};
use caxton_store::{Options, Store};

use super::{
    authority::MemberCa, ca::CaPlacement, files, import::open_control, state::SignedState,
    state_sync::StateSync,
};

/// The name of the node.
pub(crate) const NODE: &str = "node-1";
/// Its SPIFFE ID.
pub(crate) const ID: &str = "spiffe://acme.example/node/node-1";

/// The control group of the node in this data folder.
pub(crate) async fn control(
    data: &Path,
    store: &Store,
    environment: &Arc<Environment>,
) -> Arc<ControlState> {
    let parts = ControlParts {
        name: NODE.into(),
        folder: control_folder(data),
        log: store.log(),
        voters: 3,
        can_sign: true,
        environment: Arc::clone(environment),
    };
    open_control(parts, data, store, None).await.unwrap()
}

/// What a CA of the cluster `acme.example` in this data folder needs.
pub(crate) async fn placement(data: &Path) -> CaPlacement {
    let environment = Arc::new(Environment::new());
    let store = Store::open(data, Options::default(), environment.clone()).unwrap();
    let owner = Owner {
        id: ID,
        retention: caxton_audit::Retention::DEFAULT,
    };
    let held = files::read_state(data, environment.now()).unwrap().unwrap();
    CaPlacement {
        cluster: "acme.example".to_owned(),
        node: NODE.to_owned(),
        hosts: Vec::new(),
        lifetime: Duration::from_secs(10 * 86_400),
        data: data.to_owned(),
        keys: Arc::default(),
        provider: None,
        control: control(data, &store, &environment).await,
        state: Arc::new(StateSync::new(held, data.to_owned())),
        audit: Audit::start(data, &owner, &environment).await.unwrap(),
        environment,
    }
}

/// The certificate authority of this node, which leads.
pub(crate) async fn authority(placement: CaPlacement) -> Arc<MemberCa> {
    let authority = Arc::new(MemberCa::new(placement));
    authority.open(true).await.unwrap();
    authority
}

/// The same for a node that is elected next, with its own data folder. Both take part in one control group.
pub(crate) fn elected(placement: &CaPlacement, data: &Path) -> CaPlacement {
    std::fs::create_dir(data.join("pki")).unwrap();
    let held = SignedState::clone(&placement.state.current());
    CaPlacement {
        data: data.to_owned(),
        state: Arc::new(StateSync::new(held, data.to_owned())),
        ..placement.clone()
    }
}

//! A refused change has no effect.

use std::{path::Path, pin::pin, sync::mpsc, time::UNIX_EPOCH};

use caxton_access::{issuer::TokenIssuer, state::Access};
use caxton_access::{
    local_freeze::LocalFreeze,
    replica::AccessReplica,
    service::{AccessParts, AccessService, Author, ChangeAccessError},
    state::ChangeRecord,
};
use caxton_actors::{auth::TrustPublisher, supervision::BoundedRef};
use caxton_ca::{Protection, Terms};
use caxton_capabilities::{Name, Trust};
use caxton_environment::Environment;
use futures_util::FutureExt as _;

use super::*;
use crate::{
    ca::{Ca, CaPlacement},
    founding::{Founder, found_with},
    testing::{ID, NODE, authority, elected, placement},
};

const LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// A node that founds a cluster, and leads.
async fn founded(data: &Path) -> CaPlacement {
    let (now, terms) = (Environment::new().now(), Terms::default());
    let founder = Founder::new(data, "acme.example", NODE);
    found_with(founder, &[], Protection::Plain, terms, LIFETIME, now).unwrap();
    placement(data).await
}

/// The access service of this node, with or without a cluster.
async fn service(placement: &CaPlacement, authority: Option<Arc<MemberCa>>) -> Arc<AccessService> {
    let environment = Arc::clone(&placement.environment);
    let issuer = TokenIssuer::open(&placement.data, ID, &environment).unwrap();
    let parts = AccessParts {
        owner: "admin".parse().unwrap(),
        founding: [0; 32],
        issuers: issuer.issuers().unwrap().into(),
        replica: AccessReplica::open(
            &placement.data,
            &placement.control,
            &placement.audit,
            &environment,
            crate::upgrade::former_access(&placement.data, environment.now()).unwrap(),
        )
        .await
        .unwrap(),
        lists: authority.map(|authority| authority as Arc<dyn RevocationLists>),
        environment,
        contact: Default::default(),
        local_freeze: LocalFreeze::open(&placement.data),
    };
    AccessService::open(parts).await.unwrap()
}

async fn put(service: &AccessService, name: &str) -> Result<(), ChangeAccessError> {
    let by: Name = "admin".parse().unwrap();
    let text = format!(
        "@id(\"{name}\")\nforbid(principal == Agent::\"acme/{name}\", action, resource);\n"
    );
    let name: Name = name.parse().unwrap();
    let change = |access: &mut Access| {
        let put = access.put_policy(&name, text, (by.clone(), 0), None);
        put.map(drop)
    };
    let author = Author {
        operator: &by,
        force: false,
    };
    service.change(author, change).await.map(drop)
}

fn policies(service: &AccessService) -> Vec<String> {
    let access = Arc::clone(&service.in_force().access);
    access.policies.keys().map(ToString::to_string).collect()
}

#[tokio::test]
async fn access_is_changed_without_the_ca() {
    let (data, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let placement = founded(data.path()).await;
    let first = authority(placement.clone()).await;
    let service = service(&placement, Some(Arc::clone(&first))).await;
    put(&service, "first").await.unwrap();
    // Another CA, with a folder of its own, deposes this one.
    Ca::open(elected(&placement, other.path()), false)
        .await
        .unwrap();
    let refused = first
        .ca()
        .unwrap()
        .token_create(LIFETIME, 1, "admin", Vec::new())
        .await;
    assert!(refused.is_err() && first.ca().is_none());
    let state = placement.control.get("state").unwrap();
    put(&service, "second").await.unwrap();
    assert_eq!(policies(&service), ["first", "second"]);
    assert_eq!(placement.control.get("state").unwrap(), state);
}

#[tokio::test]
async fn access_state_is_unknown_until_the_policy_actor_decides_by_it() {
    let data = tempfile::tempdir().unwrap();
    let service = service(&founded(data.path()).await, None).await;
    assert!(service.is_known());
    let known = service.trust();
    let (policies, snapshot) = (Arc::clone(known.policies()), Arc::clone(known.snapshot()));
    let actor = TrustPublisher::new(Trust::new(policies, snapshot, Some(UNIX_EPOCH)));
    service.attach(BoundedRef::new(1, 1), actor.subscribe());
    assert!(!service.is_known());
    actor.publish(known);
    assert!(service.is_known());
}

#[tokio::test]
async fn cancelled_access_change_takes_effect_as_it_was_committed() {
    let data = tempfile::tempdir().unwrap();
    let placement = founded(data.path()).await;
    let service = service(&placement, None).await;
    let by: Name = "admin".parse().unwrap();
    let author = Author {
        operator: &by,
        force: false,
    };
    let change = |access: &mut Access| {
        access.frozen = Some(ChangeRecord {
            by: "operator:admin".to_owned(),
            at_ms: 1,
            reason: String::new(),
        });
        Ok(())
    };
    // Polled once, and dropped during the commit.
    let _left = service.change(author, change).now_or_never();
    put(&service, "later").await.unwrap();
    let rows = placement.control.list(caxton_metadata::ACCESS);
    let kept =
        caxton_access::replica::export(rows.iter().map(|(name, row)| (name.as_str(), &*row.bytes)));
    assert_eq!(kept.unwrap().unwrap(), *service.in_force().access);
}

/// Occupies the only blocking thread of the runtime once it is free.
struct Occupied {
    has_begun: mpsc::Receiver<()>,
    end: mpsc::Sender<()>,
}

fn occupy() -> Occupied {
    let (begun, has_begun) = mpsc::channel();
    let (end, until) = mpsc::channel();
    tokio::task::spawn_blocking(move || {
        begun.send(()).unwrap();
        until.recv().unwrap();
    });
    Occupied { has_begun, end }
}

/// In a large cluster the check takes seconds, in which the node must serve other requests.
#[test]
fn lockout_check_does_not_block_the_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(1)
        .build()
        .unwrap();
    let data = tempfile::tempdir().unwrap();
    runtime.block_on(async {
        let placement = founded(data.path()).await;
        let authority = authority(placement.clone()).await;
        let service = service(&placement, Some(authority)).await;
        let by: Name = "admin".parse().unwrap();
        let author = Author {
            operator: &by,
            force: true,
        };
        let change = |access: &mut Access| {
            let text = "@id(\"one\") forbid (principal is Operator, action, resource is Agent);";
            let put = access.put_policy(&by, text.to_owned(), (by.clone(), 0), None);
            put.map(drop)
        };
        let mut checking = pin!(service.try_policies(author, change));
        // Only the thread for blocking work compiles the policies, and then compares what they decide.
        let first = occupy();
        first.has_begun.recv().unwrap();
        assert!(checking.as_mut().now_or_never().is_none());
        let second = occupy();
        first.end.send(()).unwrap();
        second.has_begun.recv().unwrap();
        assert!(checking.as_mut().now_or_never().is_none());
        second.end.send(()).unwrap();
        let (_engine, lockouts) = checking.await.unwrap();
        assert_eq!(lockouts.lines().len(), 1);
    });
}

//! Agents that narrow their tokens, delegate rights and act on behalf of others, from reaction to hop.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative, Step},
    gateway::Gateway,
    new_message::NewMessage,
    ports::{Accepts, Authorship, Desired, Ids as _, Ledger as _, Reaction},
    registry::Deployment,
};
use caxton_capabilities::{
    Address, Caveats, Narrowing, Principal, Refusal, Revoked, Rights, Token, Verified,
};

use crate::stage::{Stage, World, draft};

const ASKER: &str = "acme/asker";
const HELPER: &str = "acme/helper";
const TOOL: &str = "acme/tool";
const OTHER: &str = "acme/other";

fn address(text: &str) -> Address {
    text.parse().unwrap()
}

fn only(right: &str) -> Narrowing {
    Narrowing {
        rights: Some(Rights::try_new([right.parse().unwrap()]).unwrap()),
        caveats: Caveats::default(),
    }
}

fn send(world: &World, to: &str, authority: Authorship) -> NewMessage {
    NewMessage {
        authority,
        ..draft(world.message(), Performative::Inform, to)
    }
}

fn with(token: Verified) -> Authorship {
    Authorship {
        budget: None,
        token: Some(token),
        delegated_token: None,
    }
}

/// The rights that the asker delegated to the helper with a message, sealed for use.
fn delegated(gateway: &Gateway, handled: &Envelope) -> Result<Verified, Refusal> {
    let part = handled.delegated_token.as_ref().unwrap();
    gateway.seal(&address(HELPER), &gateway.delegated_token(part)?)
}

/// The asker delegates only the right to send to the tool. The tool accepts messages only from the asker. The
/// helper's own token does not grant that right. The helper sends the messages of `sends`.
async fn stage(
    sends: impl Fn(&World, Verified) -> Vec<NewMessage> + Send + Sync + 'static,
) -> (Stage, Arc<Mutex<Vec<Arc<Envelope>>>>) {
    let stage = Stage::new().await;
    let (gateway, world) = (stage.tree.gateway.clone(), Arc::clone(&stage.world));
    stage.play(ASKER, move |handled| {
        // Ignore the health message.
        if handled.sender == Principal::Node {
            return Ok(Reaction::default());
        }
        let (asker, helper) = (address(ASKER), address(HELPER));
        let own = gateway.own(&asker).unwrap();
        let part = gateway.hand_on(&asker, &own, &helper, only("send acme/tool"));
        let authority = Authorship {
            budget: None,
            token: None,
            delegated_token: Some(part.unwrap()),
        };
        Ok(Reaction {
            sent: vec![send(&world, HELPER, authority)],
            ..Reaction::default()
        })
    });
    let (gateway, world) = (stage.tree.gateway.clone(), Arc::clone(&stage.world));
    stage.play(HELPER, move |handled| {
        let sent = match &handled.delegated_token {
            Some(_) => sends(&world, delegated(&gateway, handled).unwrap()),
            None => Vec::new(),
        };
        Ok(Reaction {
            sent,
            ..Reaction::default()
        })
    });
    let taken: Arc<Mutex<Vec<_>>> = Arc::default();
    for name in [TOOL, OTHER] {
        let taken = Arc::clone(&taken);
        stage.play(name, move |handled| {
            if handled.sender != Principal::Node {
                taken.lock().unwrap().push(Arc::new(handled.clone()));
            }
            Ok(Reaction::default())
        });
    }
    for (name, right) in [
        (ASKER, "send acme/*"),
        (HELPER, "send acme/asker"),
        (TOOL, "send acme/*"),
        (OTHER, "send acme/*"),
    ] {
        let deployment = Deployment {
            rights: vec![right.to_owned()],
            accepts: Accepts {
                senders: match name {
                    TOOL => vec![ASKER.to_owned()],
                    _ => Vec::new(),
                },
                ..Accepts::default()
            },
            ..Stage::deployment(name, 1, &[])
        };
        stage.tree.registry.deploy(deployment, false).await.unwrap();
    }
    (stage, taken)
}

async fn ask(stage: &Stage, delivery: Delivery) {
    let order = stage.order(ASKER, "x", delivery);
    stage.tree.gateway.send(order).await.unwrap();
}

/// Waits until a message from `sender` to `receiver` was handled or refused. Returns the steps of all of them.
async fn hops(stage: &Stage, sender: &str, receiver: &str) -> Vec<Step> {
    let (sender, receiver): (Principal, Principal) =
        (sender.parse().unwrap(), receiver.parse().unwrap());
    let found = || {
        let all = stage.world.hops.lock().unwrap();
        let is_between = |step: &Step| matches!(step, Step::Accepted { sender: from, receiver: to, .. } if *from == sender && *to == receiver);
        let messages: Vec<_> = all
            .iter()
            .filter(|hop| is_between(&hop.step))
            .map(|hop| hop.message)
            .collect();
        let of_them = all.iter().filter(|hop| messages.contains(&hop.message));
        of_them.map(|hop| hop.step.clone()).collect::<Vec<_>>()
    };
    let is_over = |step: &Step| matches!(step, Step::Handled { .. } | Step::Refused { .. });
    until(|| found().iter().any(is_over)).await;
    found()
}

/// Waits until the condition holds. Only this wait advances the paused time.
async fn until(holds: impl Fn() -> bool) {
    let look = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let looked = tokio::time::timeout(Duration::from_secs(10), look).await;
    looked.expect("the condition holds in time");
}

/// The reasons of all refused messages.
fn refused(stage: &Stage) -> Vec<String> {
    let all = stage.world.hops.lock().unwrap();
    let reasons = all.iter().filter_map(|hop| match &hop.step {
        Step::Refused { reason, .. } | Step::Unsent { reason, .. } => Some(reason.clone()),
        _ => None,
    });
    reasons.collect()
}

fn chain(steps: &[Step]) -> Vec<String> {
    let accepted = steps.iter().find_map(|step| match step {
        Step::Accepted { chain, .. } => Some(chain),
        _ => None,
    });
    accepted.unwrap().iter().map(ToString::to_string).collect()
}

/// Revokes an agent's token.
async fn revoke(stage: &Stage, agent: &str) {
    let record = stage.tree.registry.get(address(agent)).await.unwrap();
    let token = Token::from_bytes(&record.current_version().unwrap().token).unwrap();
    let revoked = Revoked::try_new(2, token.ids().last().copied(), []).unwrap();
    stage
        .change_snapshot(|snapshot| snapshot.revoked = revoked)
        .await;
}

#[tokio::test(start_paused = true)]
async fn delegate_reaches_the_tool_only_on_behalf_of_the_requester() {
    let (stage, taken) = stage(|world, part| {
        vec![
            send(world, OTHER, with(part.clone())),
            send(world, TOOL, Authorship::default()),
            send(world, TOOL, with(part)),
        ]
    })
    .await;
    ask(&stage, Delivery::AtMostOnce).await;
    let steps = hops(&stage, HELPER, TOOL).await;
    assert_eq!(chain(&steps), ["operator:admin", ASKER, HELPER]);
    let first = hops(&stage, ASKER, HELPER).await;
    assert_eq!(chain(&first), ["operator:admin", ASKER]);
    let taken = taken.lock().unwrap().clone();
    assert_eq!(taken.len(), 1, "{taken:?}");
    assert_eq!(taken[0].sender, HELPER.parse().unwrap());
    assert_eq!(*taken[0].behalf, [ASKER.parse().unwrap()]);
    assert_eq!(
        taken[0].delegated_token, None,
        "delegated authority is not forwarded"
    );
    let refused = refused(&stage);
    let expected = ["acme/other", "acme/tool"];
    for start in expected
        .map(|to| format!("`send {to}` is not permitted: the sender's capability token: block"))
    {
        assert_eq!(
            refused.iter().filter(|why| why.starts_with(&start)).count(),
            1,
            "{start}: {refused:?}"
        );
    }
    assert!(
        refused
            .iter()
            .all(|why| why.ends_with("no right covers this request"))
    );
}

#[tokio::test(start_paused = true)]
async fn queued_delegated_message_is_denied_after_either_token_is_revoked() {
    for whose in [ASKER, HELPER] {
        let (stage, taken) = stage(|world, part| vec![send(world, TOOL, with(part))]).await;
        let registry = &stage.tree.registry;
        let order = |desired| registry.set_desired(address(TOOL), desired);
        let tool = order(Desired::Stopped).await.unwrap().id;
        ask(&stage, Delivery::AtLeastOnce).await;
        until(|| stage.ledger.pending(tool, 0, 10).unwrap().len() == 1).await;
        revoke(&stage, whose).await;
        order(Desired::Running).await.unwrap();
        let steps = hops(&stage, HELPER, TOOL).await;
        let ends = steps.iter().any(
            |step| matches!(step, Step::Refused { kind: "revoked", reason } if reason.contains("revoked")),
        );
        assert!(ends, "{whose}: {steps:?}");
        assert!(taken.lock().unwrap().is_empty(), "{whose}");
    }
}

#[tokio::test(start_paused = true)]
async fn delegated_authority_is_refused_after_its_sender_is_revoked() {
    let (stage, _) = stage(|_, _| Vec::new()).await;
    let gateway = &stage.tree.gateway;
    let own = gateway.own(&address(ASKER)).unwrap();
    let helper = address(HELPER);
    let part = gateway.hand_on(&address(ASKER), &own, &helper, Narrowing::default());
    let part = part.unwrap();
    assert!(gateway.delegated_token(&part).is_ok());
    // The part is bound to the helper's key: the tool cannot use it.
    let held = gateway.delegated_token(&part).unwrap();
    let by_another = gateway.seal(&address(TOOL), &held).unwrap_err();
    assert!(by_another.to_string().contains("holder"), "{by_another}");
    revoke(&stage, ASKER).await;
    let refused = gateway.delegated_token(&part).unwrap_err();
    assert!(refused.to_string().contains("revoked"), "{refused}");
    assert!(gateway.own(&address(HELPER)).is_ok());
}

#[tokio::test(start_paused = true)]
async fn message_beyond_its_narrowed_rights_is_denied_with_a_reason() {
    let stage = Stage::new().await;
    let (gateway, world) = (stage.tree.gateway.clone(), Arc::clone(&stage.world));
    stage.play(ASKER, move |handled| {
        if !matches!(handled.sender, Principal::Operator(_)) {
            return Ok(Reaction::default());
        }
        let asker = address(ASKER);
        let own = gateway.own(&asker).unwrap();
        let less = gateway
            .narrow(&asker, &own, only("send acme/tool"))
            .unwrap();
        let more = gateway.narrow(&asker, &less, only("send acme/other"));
        assert!(matches!(more, Err(Refusal::Extend(_))), "{more:?}");
        let sealed = gateway.seal(&asker, &less).unwrap();
        let to = |name| send(&world, name, with(sealed.clone()));
        Ok(Reaction {
            sent: vec![to(OTHER), to(TOOL)],
            ..Reaction::default()
        })
    });
    for name in [TOOL, OTHER] {
        stage.play(name, |_| Ok(Reaction::default()));
    }
    for name in [ASKER, TOOL, OTHER] {
        stage.deploy(name, &[]).await;
    }
    ask(&stage, Delivery::AtMostOnce).await;
    let steps = hops(&stage, ASKER, TOOL).await;
    assert_eq!(chain(&steps), ["operator:admin", ASKER]);
    let answers = hops(&stage, "node", ASKER).await;
    assert!(!answers.is_empty());
    let refused = refused(&stage);
    assert_eq!(refused.len(), 1, "{refused:?}");
    assert!(refused[0].contains("send acme/other"), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn delegate_needs_a_valid_token_of_its_own() {
    let (stage, taken) = stage(|world, part| vec![send(world, TOOL, with(part))]).await;
    revoke(&stage, HELPER).await;
    ask(&stage, Delivery::AtMostOnce).await;
    hops(&stage, ASKER, HELPER).await;
    let is_refused = || {
        refused(&stage)
            .iter()
            .any(|why| why.contains("was revoked"))
    };
    until(is_refused).await;
    assert!(taken.lock().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn delegated_token_sealed_earlier_is_refused_after_a_revocation() {
    let (stage, taken) = stage(|_, _| Vec::new()).await;
    let gateway = stage.tree.gateway.clone();
    let (asker, helper) = (address(ASKER), address(HELPER));
    let own = gateway.own(&asker).unwrap();
    let part = gateway.hand_on(&asker, &own, &helper, only("send acme/tool"));
    let held = gateway.delegated_token(&part.unwrap()).unwrap();
    let chosen = gateway.seal(&helper, &held).unwrap();
    let world = Arc::clone(&stage.world);
    stage.play(HELPER, move |handled| {
        // Messages of the node get no answer, or the exchange would never end.
        let sent = match handled.sender {
            Principal::Operator(_) => vec![send(&world, TOOL, with(chosen.clone()))],
            Principal::Agent(_) | Principal::Node => Vec::new(),
        };
        Ok(Reaction {
            sent,
            ..Reaction::default()
        })
    });
    let again = Stage::deployment(HELPER, 2, &[]);
    stage.tree.registry.deploy(again, false).await.unwrap();
    let order = || stage.order(HELPER, "x", Delivery::AtMostOnce);
    stage.tree.gateway.send(order()).await.unwrap();
    hops(&stage, HELPER, TOOL).await;
    assert_eq!(taken.lock().unwrap().len(), 1);
    revoke(&stage, ASKER).await;
    stage.tree.gateway.send(order()).await.unwrap();
    until(|| {
        refused(&stage)
            .iter()
            .any(|why| why.contains("was revoked"))
    })
    .await;
    assert_eq!(taken.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_the_reply_to_the_handled_message_needs_no_right() {
    let stage = Stage::new().await;
    let taken: Arc<Mutex<Vec<String>>> = Arc::default();
    for name in [ASKER, OTHER] {
        let (taken, world) = (Arc::clone(&taken), Arc::clone(&stage.world));
        stage.play(name, move |handled| {
            let mut reaction = Reaction::default();
            match &handled.sender {
                Principal::Operator(_) => {
                    (reaction.sent).push(send(&world, HELPER, Authorship::default()));
                }
                Principal::Agent(_) => (taken.lock().unwrap())
                    .push(format!("{name} {}", handled.performative.as_str())),
                Principal::Node => {}
            }
            Ok(reaction)
        });
    }
    let world = Arc::clone(&stage.world);
    stage.play(HELPER, move |handled| {
        if handled.sender == Principal::Node {
            return Ok(Reaction::default());
        }
        let naming = |label: Arc<str>, performative, to| NewMessage {
            in_reply_to: Some(label),
            ..draft(world.message(), performative, to)
        };
        let sent = vec![
            naming(handled.label(), Performative::Inform, OTHER),
            naming(handled.label(), Performative::Request, ASKER),
            naming("another".into(), Performative::Inform, ASKER),
            naming(handled.label(), Performative::Agree, ASKER),
        ];
        Ok(Reaction {
            sent,
            ..Reaction::default()
        })
    });
    for name in [ASKER, OTHER] {
        stage.deploy(name, &[]).await;
    }
    let deployment = Deployment {
        rights: vec!["send acme/tool".to_owned()],
        ..Stage::deployment(HELPER, 1, &[])
    };
    stage.tree.registry.deploy(deployment, false).await.unwrap();

    ask(&stage, Delivery::AtLeastOnce).await;
    until(|| refused(&stage).len() + taken.lock().unwrap().len() == 4).await;
    assert_eq!(*taken.lock().unwrap(), ["acme/asker agree"]);
    for why in refused(&stage) {
        assert!(why.ends_with("no right covers this request"), "{why}");
    }
}

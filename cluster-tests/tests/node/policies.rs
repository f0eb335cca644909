//! Operators' policies, agents' rights and their terms for accepting messages, enforced by a running node.

use std::fs;

use anyhow::{Context as _, Result};
use caxton_api::{
    paths::{self, fill},
    types::{Accepts, Deployed, Deployment},
};
use caxton_cli::{
    client::{Client, Request},
    error::CliError,
};
use caxton_cluster_tests::{
    Home,
    operator::{Operator, message},
};

use crate::node::{
    access::{client_of, operator_with, run_json},
    node,
    revocations::failure_reason,
    unsigned_node,
};

/// Agent `ping` may not send requests to `pong`, and no operator may send an `inform` to `echo`.
const QUIET: &str = r#"
@id("no-question-to-pong")
forbid (principal == Agent::"default/ping", action == Action::"send", resource == Agent::"default/pong")
when { context has performative && context.performative == "request" };
@id("no-word-to-echo")
forbid (principal is Operator, action == Action::"send", resource == Agent::"default/echo")
when { context has performative && context.performative == "inform" };
"#;

fn write_file(home: &Home, name: &str, text: &str) -> Result<String> {
    let path = home.path().join(name);
    fs::write(&path, text)?;
    let path = path.to_str().context("a path that is not UTF-8")?;
    Ok(path.to_owned())
}

/// Names and versions of the documents in force.
fn in_force(home: &Home) -> Result<Vec<(String, u64)>> {
    let listed = run_json(home, "policy list")?;
    let items = listed["items"].as_array().context("no items")?;
    let row = |item: &serde_json::Value| {
        let name = item["name"].as_str().context("no name")?;
        let version = item["version"].as_u64().context("no version")?;
        Ok((name.to_owned(), version))
    };
    items.iter().map(row).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_denials_apply_to_operators_and_agents_and_are_explained() -> Result<()> {
    let (home, _node, operator) = node()?;
    for agent in ["pong", "ping", "echo"] {
        operator.run(agent, &format!("demo:{agent}")).await?;
    }
    assert_eq!(operator.ask(message("ping", "request", "hi")).await?, "hi");
    let quiet = write_file(&home, "quiet.cedar", QUIET)?;
    home.run(["policy", "apply", &quiet])?.expect(0)?;

    let sent = operator.send(&message("echo", "inform", "x"), None).await;
    let refused = sent.unwrap_err();
    assert_eq!(refused.code, "CX0403", "{refused:?}");
    let asked = operator.ask(message("echo", "request", "x")).await?;
    assert_eq!(asked, "x", "other performatives are permitted");

    // The agent learns that it was denied, but not by which rule.
    let why = failure_reason(&operator, "ping").await?;
    assert!(why.contains("denied") && !why.contains("quiet"), "{why}");

    let request = "principal: default/ping\naction: send\nresource: agent:default/pong\ncontext: {performative: request}\n";
    let request = write_file(&home, "request.yaml", request)?;
    let explained = run_json(&home, &format!("policy explain {request} --node"))?;
    assert_eq!(explained["permitted"], false, "{explained}");
    let considered = explained["considered"].as_array().context("no rules")?;
    let forbids = considered
        .iter()
        .find(|one| one["rule"] == "quiet/no-question-to-pong");
    let forbids = forbids.with_context(|| explained.to_string())?;
    assert_eq!(forbids["effect"], "forbid", "{explained}");
    assert_eq!(forbids["decided"], true, "{explained}");

    home.run(["policy", "delete", "quiet", "--yes"])?
        .expect(0)?;
    let inform = message("echo", "inform", "x");
    operator.send(&inform, None).await?;
    assert_eq!(operator.ask(message("ping", "request", "hi")).await?, "hi");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_policies_and_self_lockouts_are_rejected() -> Result<()> {
    let (home, _node, operator) = node()?;
    operator.run("echo", "demo:echo").await?;
    let quiet = write_file(&home, "quiet.cedar", QUIET)?;
    home.run(["policy", "apply", &quiet])?.expect(0)?;
    assert_eq!(in_force(&home)?, [("quiet".to_owned(), 1)]);

    let misspelt = QUIET.replace("context.performative ==", "context.performtive ==");
    let broken = write_file(&home, "broken.cedar", &misspelt)?;
    let refused = home.run(["policy", "apply", &broken])?.expect(2)?;
    for part in [
        "CX0422",
        "performtive",
        "broken.cedar:4:36",
        "broken.cedar:7:36",
        "^",
    ] {
        assert!(refused.stderr.contains(part), "{part}: {}", refused.stderr);
    }
    let replaced = write_file(&home, "quiet.cedar", &misspelt)?;
    home.run(["policy", "apply", &replaced])?.expect(2)?;

    let locked =
        "@id(\"closed\") forbid (principal, action == Action::\"policy-write\", resource);\n";
    let locked = write_file(&home, "locked.cedar", locked)?;
    for more in [&["--dry-run"][..], &[]] {
        let apply = ["policy", "apply", &locked];
        let refused = home.run([&apply[..], more].concat())?.expect(5)?;
        assert!(refused.stderr.contains("CX0409"), "{}", refused.stderr);
        assert!(
            refused.stderr.contains("policy-write"),
            "{}",
            refused.stderr
        );
    }

    assert_eq!(in_force(&home)?, [("quiet".to_owned(), 1)]);
    let sent = operator.send(&message("echo", "inform", "x"), None).await;
    assert_eq!(
        sent.unwrap_err().code,
        "CX0403",
        "the policy is still in force"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_that_locks_out_operators_names_them_and_requires_force() -> Result<()> {
    let (home, _node, operator) = node()?;
    operator.run("echo", "demo:echo").await?;
    let bob = operator_with(&home, "bob", &["operator"])?;
    let closed = "@id(\"closed\") forbid (principal is Operator, action, resource is Agent);\n";
    let closed = write_file(&home, "closed.cedar", closed)?;
    let refused = home.run(["policy", "apply", &closed])?.expect(5)?;
    for part in [
        "operator `admin` (you): agents",
        "operator `bob`: agents",
        "--force",
    ] {
        assert!(refused.stderr.contains(part), "{part}: {}", refused.stderr);
    }
    assert_eq!(in_force(&home)?, []);
    let applied = home
        .run(["policy", "apply", &closed, "--force"])?
        .expect(0)?;
    assert!(applied.stderr.contains("`bob`"), "{}", applied.stderr);
    let client = client_of(&home, &bob)?;
    let path = fill(paths::AGENT, &["default", "echo"]);
    let seen = client.call::<serde_json::Value>(Request::get(&path)).await;
    assert_eq!(seen.unwrap_err().code, "CX0403");
    home.run(["policy", "delete", "closed", "--yes"])?
        .expect(0)?;

    // The check knows the owners of tenants and agents that these rules refer to: they lock out no other operator.
    home.run(["tenant", "create", "acme"])?.expect(0)?;
    let owners = "@id(\"removes\") forbid (principal is Operator, action == Action::\"remove\", resource is Agent)
        when { resource.tenant has owner && resource.tenant.owner != principal };
        @id(\"helps\") permit (principal is Operator, action, resource is Agent)
        when { resource has owner && resource.owner.viewer_of.contains(resource.tenant) };\n";
    let owners = write_file(&home, "owners.cedar", owners)?;
    home.run(["policy", "apply", &owners])?.expect(0)?;
    client
        .call::<serde_json::Value>(Request::get(&path))
        .await?;
    let request = |who: &str| {
        let text = format!(
            "principal: operator:{who}\nroles: [administrator]\naction: remove\nresource: agent:acme/one\n"
        );
        write_file(&home, &format!("{who}.yaml"), &text)
    };
    for (who, permitted) in [("bob", false), ("admin", true)] {
        let explained = run_json(&home, &format!("policy explain {} --node", request(who)?))?;
        assert_eq!(explained["permitted"], permitted, "{who}: {explained}");
    }
    Ok(())
}

async fn deploy(
    client: &Client,
    at: (&str, &str),
    deployment: &Deployment,
) -> Result<Deployed, CliError> {
    let path = fill(paths::AGENT, &[at.0, at.1]);
    let put = "PUT".parse().map_err(std::io::Error::other)?;
    client.call(Request::new(put, path).json(deployment)?).await
}

fn echo_with(rights: Option<&[&str]>, grant: bool) -> Deployment {
    let texts = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect();
    Deployment {
        program: "demo:echo".to_owned(),
        rights: rights.map(texts),
        grant,
        ..Deployment::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_rights_stay_within_the_deployers_and_more_require_a_grant() -> Result<()> {
    let (home, _node, operator) = unsigned_node()?;
    let designer = operator_with(&home, "ann", &["agent-designer@acme"])?;
    let designer = client_of(&home, &designer)?;
    let one = ("acme", "one");
    for rights in [
        &["send other/*"][..],
        &["send acme/*", "send other/one"],
        &["send *"],
    ] {
        for grant in [false, true] {
            let refused = deploy(&designer, one, &echo_with(Some(rights), grant)).await;
            let refused = refused.unwrap_err();
            assert_eq!(refused.code, "CX0403", "{rights:?}: {refused:?}");
        }
    }
    let absent = operator
        .client
        .call::<serde_json::Value>(Request::get(fill(paths::AGENT, &["acme", "one"])));
    assert_eq!(
        absent.await.unwrap_err().code,
        "CX0404",
        "no agent was created"
    );

    let own = echo_with(Some(&["send acme/one", "send acme/two"]), false);
    let made = deploy(&designer, one, &own).await?;
    assert_eq!((made.outcome.as_str(), made.agent.version), ("created", 1));
    // The owner has this right, but a wider deployment requires a grant.
    let more = ["send acme/one", "send acme/two", "send other/*"];
    let refused = deploy(&operator.client, one, &echo_with(Some(&more), false)).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code, "CX0409", "{refused:?}");
    assert_eq!(
        refused.why[1..],
        ["+ a new right: `send other/*`"],
        "{refused:?}"
    );
    let given = deploy(&operator.client, one, &echo_with(Some(&more), true)).await?;
    assert_eq!(
        (given.outcome.as_str(), given.agent.version),
        ("updated", 2)
    );
    // Fewer rights require no grant.
    let less = deploy(&operator.client, one, &echo_with(Some(&more[..1]), false)).await?;
    assert_eq!((less.outcome.as_str(), less.agent.version), ("updated", 3));
    Ok(())
}

async fn echo_on_terms(operator: &Operator, name: &str, terms: Accepts) -> Result<()> {
    let deployment = Deployment {
        program: "demo:echo".to_owned(),
        accepts: Some(terms.into()),
        ..Deployment::default()
    };
    operator.deploy(name, &deployment).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn receiver_refuses_messages_outside_its_terms_with_the_reason() -> Result<()> {
    let (_home, _node, operator) = node()?;
    let of = |senders: &[&str], performatives: &[&str], rate: Option<&str>| {
        let texts = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect();
        Accepts {
            senders: texts(senders),
            performatives: texts(performatives),
            rate: rate.map(str::to_owned),
            signed: false,
        }
    };
    echo_on_terms(&operator, "private", of(&["default/ping"], &[], None)).await?;
    echo_on_terms(&operator, "asked", of(&[], &["query"], None)).await?;
    echo_on_terms(&operator, "seldom", of(&[], &[], Some("2/3600"))).await?;
    echo_on_terms(
        &operator,
        "public",
        of(&["operator:admin"], &["request"], None),
    )
    .await?;

    let refused = |agent: &'static str, performative: &'static str| {
        let operator = operator.clone();
        async move {
            let sent = operator
                .send(&message(agent, performative, "x"), None)
                .await;
            let error = sent.unwrap_err();
            (error.code.clone(), format!("{error:?}"))
        }
    };
    for (agent, performative, code, why) in [
        (
            "private",
            "request",
            "CX0403",
            "does not accept messages from this sender",
        ),
        (
            "asked",
            "request",
            "CX0403",
            "does not accept this performative",
        ),
        (
            "public",
            "query",
            "CX0403",
            "does not accept this performative",
        ),
    ] {
        let (found, text) = refused(agent, performative).await;
        assert_eq!(found, code, "{text}");
        assert!(text.contains(why), "{text}");
    }
    assert_eq!(operator.ask(message("asked", "query", "x")).await?, "x");
    assert_eq!(operator.ask(message("public", "request", "x")).await?, "x");
    for _ in 0..2 {
        operator.ask(message("seldom", "request", "x")).await?;
    }
    let (found, text) = refused("seldom", "request").await;
    assert_eq!(found, "CX0429", "{text}");
    assert!(text.contains("rate"), "{text}");
    Ok(())
}

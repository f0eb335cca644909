//! Every operation of the API, for every role, in its own tenant, in another one and in a missing one: permitted
//! callers succeed; the others receive 403 and cannot tell existing resources from missing ones.
//!
//! The operations come from the OpenAPI document of the running node: an operation that is missing in the table fails
//! the test, so that a new one cannot be added without saying who may call it.

pub(crate) mod callers;
mod console;
mod external;
mod remote;
pub(crate) mod runs;
mod table;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail, ensure};
use caxton_api::{
    operations::{self, Access},
    paths::{self, fill},
};
use caxton_cli::client::{Client, JSON, Request, WASM};
use caxton_cluster_tests::operator::{Operator, durable, until};
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use self::{
    callers::{BY_SERVICE_TOKEN, Caller, Maker, Who, call, callers, expired, text},
    table::{Allowed, NO_PROGRAM, Row, Scope, Target, table},
};
use crate::node::{
    jwt::{JWT, configured},
    unsigned_node,
};

/// The tenant of callers who have a role in one tenant only.
const OWN: &str = "acme";
/// A tenant in which they have no role.
const OTHER: &str = "other";
/// Tenants and names of agents: existing and missing ones, the last in a missing tenant.
const AGENTS: [(&str, &str); 5] = [
    (OWN, "one"),
    (OWN, "none"),
    (OTHER, "one"),
    (OTHER, "none"),
    ("nowhere", "none"),
];
/// The resource that a request is about.
#[derive(Clone, Debug)]
struct Resource {
    parts: Vec<String>,
    tenant: Option<&'static str>,
    is_there: bool,
    /// A key that signs deployments.
    public_key: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Expected {
    Through,
    Forbidden,
    Unknown,
    /// Either of the two.
    Refused,
}

/// The expected result of a request.
fn expected(row: &Row, resource: &Resource, caller: &Caller) -> Expected {
    let who = caller.who;
    // A service token, valid for a quarter of an hour, must not create credentials that are valid for years.
    let is_valid = !matches!(who, Who::Nobody | Who::Expiring | Who::Revoked);
    if is_valid && row.makes_keys() && caller.name.ends_with(BY_SERVICE_TOKEN) {
        return Expected::Forbidden;
    }
    let through_if = |is_permitted: bool| {
        if is_permitted {
            Expected::Through
        } else {
            Expected::Forbidden
        }
    };
    let roles = match (row.allowed, who) {
        (Allowed::Anyone, _) | (_, Who::Owner) => return Expected::Through,
        (_, Who::Nobody | Who::Expiring) => return Expected::Unknown,
        (_, Who::Revoked) => return Expected::Refused,
        (Allowed::Authenticated, _) => return Expected::Through,
        (Allowed::Own, Who::Scoped(_)) => return Expected::Forbidden,
        (Allowed::Own, _) => return Expected::Through,
        (Allowed::Roles(roles), _) => roles,
    };
    let is_own = resource.tenant == Some(OWN);
    let is_one = resource.parts.get(1).is_some_and(|agent| agent == "one");
    match who {
        Who::Role(role, _) if resource.is_there && row.in_tenant.contains(role) => {
            Expected::Through
        }
        Who::Role(role, in_one) => through_if(roles.contains(role) && (!in_one || is_own)),
        Who::Scoped(Scope::Observe) => {
            let is_own = is_own || (resource.is_there && !row.in_tenant.is_empty());
            through_if(row.scope == Scope::Observe && is_own)
        }
        Who::Scoped(Scope::Send) => through_if(row.scope == Scope::Send && is_own && is_one),
        _ => Expected::Forbidden,
    }
}

/// Names that the node assigned.
struct AssignedNames {
    node: String,
    message: String,
    trace: String,
    public_key: String,
}

impl AssignedNames {
    fn resolve(&self, name: &str) -> String {
        match name {
            "@node" => self.node.clone(),
            "@message" => self.message.clone(),
            "@trace" => self.trace.clone(),
            name => name.to_owned(),
        }
    }

    fn resources(&self, target: Target) -> Vec<Resource> {
        let resource = |parts: &[&str], tenant, is_there| Resource {
            parts: parts.iter().map(|part| self.resolve(part)).collect(),
            tenant,
            is_there,
            public_key: self.public_key.clone(),
        };
        match target {
            Target::Whole => vec![resource(&[], None, true)],
            Target::Thing(there, absent) => {
                vec![
                    resource(&[there], None, true),
                    resource(&[absent], None, false),
                ]
            }
            Target::Tenant => [OWN, OTHER, "nowhere"]
                .iter()
                .map(|tenant| resource(&[tenant], Some(tenant), *tenant != "nowhere"))
                .collect(),
            Target::Agent => AGENTS
                .iter()
                .map(|(tenant, agent)| resource(&[tenant, agent], Some(tenant), *agent == "one"))
                .collect(),
        }
    }
}

/// A text of the table with the names of a resource filled in.
fn filled(text: &str, resource: &Resource) -> String {
    let part = |nth: usize| resource.parts.get(nth).map_or("", String::as_str);
    text.replace("{tenant}", part(0))
        .replace("{agent}", part(1))
        .replace("{thing}", part(0))
        .replace("{public_key}", &resource.public_key)
}

fn request(row: &Row, resource: &Resource) -> Result<Request> {
    let own = Vec::from_iter(row.parts.iter().map(|part| filled(part, resource)));
    let parts = if own.is_empty() {
        &resource.parts
    } else {
        &own
    };
    let parts = parts.iter().map(String::as_str);
    // Names below a resource do not exist.
    let parts: Vec<&str> = parts.chain(["none"]).collect();
    let path = fill(row.path, &parts) + &filled(row.query, resource);
    let request = Request::new(row.method.parse()?, path);
    Ok(match row.body {
        "" => request,
        NO_PROGRAM => request.body(WASM, NO_PROGRAM.into()),
        body => request.body(JSON, filled(body, resource).into_bytes()),
    })
}

/// The status of the response, and the body if it is an error. Streams are not read.
async fn ask(caller: &Caller, row: &Row, resource: &Resource) -> Result<(u16, Value)> {
    until("the node accepts the request", async || {
        let answer = caller.client.send(request(row, resource)?).await?;
        let status = answer.status().as_u16();
        let kind = answer.headers().get("content-type");
        let is_stream = kind.is_some_and(|kind| kind == "text/event-stream");
        let body = if is_stream {
            Vec::new()
        } else {
            caller.client.bytes(answer).await?
        };
        let body = match status {
            400.. => {
                serde_json::from_slice(&body).context("a problem document that is not JSON")?
            }
            _ => Value::Null,
        };
        // 429 neither permits nor denies.
        Ok((status != 429).then_some((status, body)))
    })
    .await
}

/// A refusal without the parts that may differ: the trace id and the requested name.
fn anonymous(status: u16, mut body: Value, resource: &Resource) -> String {
    if let Some(fields) = body.as_object_mut() {
        fields.remove("trace_id");
    }
    let text = format!("{status} {body}");
    match (resource.tenant, resource.parts.as_slice()) {
        (Some(tenant), [_, agent]) => text.replace(&format!("{tenant}/{agent}"), "THING"),
        (Some(tenant), _) => text.replace(&format!("{tenant}/*"), "THING"),
        (None, [name]) => text.replace(&format!(":{name}"), ":THING"),
        (None, _) => text,
    }
}

/// Sends all requests of a row as one caller; returns descriptions of the wrong responses.
async fn wrong_responses(
    caller: &Caller,
    row: &Row,
    resources: &[Resource],
) -> Result<Vec<String>> {
    let most = if caller.once { 1 } else { resources.len() };
    let (mut wrong, mut refusals) = (Vec::new(), BTreeSet::new());
    for resource in resources.iter().take(most) {
        let wanted = expected(row, resource, caller);
        if wanted == Expected::Through && row.breaks && resource.is_there {
            continue;
        }
        let (status, body) = ask(caller, row, resource).await?;
        let is_right = match wanted {
            Expected::Through => !matches!(status, 401 | 403 | 500),
            Expected::Forbidden => status == 403,
            Expected::Unknown => status == 401,
            Expected::Refused => matches!(status, 401 | 403),
        };
        if !is_right {
            wrong.push(format!(
                "{} {}{} {:?} by {}: {wanted:?} expected, {status} {body}",
                row.method, row.path, row.query, resource.parts, caller.name
            ));
        }
        if matches!(status, 401 | 403) {
            refusals.insert(anonymous(status, body, resource));
        }
    }
    if refusals.len() > 1 {
        let (method, path, name) = (row.method, row.path, &caller.name);
        wrong.push(format!(
            "{method} {path} reveals to {name} what exists: {refusals:#?}"
        ));
    }
    Ok(wrong)
}

/// Creates the agents and other resources that the table names.
async fn create_resources(operator: &Operator) -> Result<AssignedNames> {
    let client = &operator.client;
    for tenant in [OWN, OTHER] {
        let path = fill(paths::AGENT, &[tenant, "one"]);
        call(client, "PUT", &path, json!({ "program": "demo:echo" })).await?;
    }
    let witness = fill(paths::OPERATOR, &["witness"]);
    call(client, "PUT", &witness, json!({})).await?;
    let key = json!({ "name": "witness-key", "operator": "witness" });
    call(client, "POST", paths::API_KEYS, key).await?;
    let policy =
        r#"@id("quiet") forbid (principal is Agent, action == Action::"connect", resource);"#;
    let path = fill(paths::POLICY, &["witness"]);
    call(client, "PUT", &path, json!({ "text": policy })).await?;
    let sent = operator
        .send(&durable("acme/one", "request", "x"), None)
        .await?;
    Ok(AssignedNames {
        node: operator.node().await?.name,
        message: sent.message,
        trace: sent.trace,
        public_key: String::new(),
    })
}

/// The table has exactly the operations of the node's OpenAPI document.
async fn check_table_is_complete(client: &Client, rows: &[Row]) -> Result<()> {
    let document = call(client, "GET", paths::OPENAPI, Value::Null).await?;
    let paths = document.get("paths").and_then(Value::as_object);
    let paths = paths.context("no paths")?;
    let described: BTreeSet<String> = paths
        .iter()
        .flat_map(|(path, item)| {
            let words = item.as_object().into_iter().flatten();
            let methods = words.filter(|(_, what)| what.get("responses").is_some());
            methods.map(move |(method, _)| format!("{} {path}", method.to_uppercase()))
        })
        .collect();
    let known = rows
        .iter()
        .map(|row| format!("{} {}", row.method, row.path));
    let known: BTreeSet<String> = known.collect();
    ensure!(described.len() > 60, "{described:?}");
    let forgotten: Vec<_> = described.difference(&known).collect();
    ensure!(
        forgotten.is_empty(),
        "operations that the table lacks: {forgotten:?}"
    );
    let gone: Vec<_> = known.difference(&described).collect();
    ensure!(gone.is_empty(), "operations that do not exist: {gone:?}");
    Ok(())
}

/// Sends all requests of a row as every caller, and undoes their effect.
async fn wrong_responses_of_all(
    callers: &[Caller],
    row: &Row,
    resources: &[Resource],
) -> Result<Vec<String>> {
    let all = callers
        .iter()
        .map(|caller| wrong_responses(caller, row, resources));
    let wrong = try_join_all(all).await?.into_iter().flatten().collect();
    let owner = callers.iter().find(|caller| caller.who == Who::Owner);
    let Some(((method, path), owner)) = row.undo.zip(owner) else {
        return Ok(wrong);
    };
    for resource in resources.iter().filter(|resource| resource.is_there) {
        let parts: Vec<&str> = resource.parts.iter().map(String::as_str).collect();
        call(&owner.client, method, &fill(path, &parts), Value::Null).await?;
    }
    Ok(wrong)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_enforces_its_roles_and_denials_reveal_nothing() -> Result<()> {
    let unsigned = "security:\n  require_signed_deployment: false\n";
    let (home, _node, client) = configured(&format!("{unsigned}{JWT}"))?;
    let operator = Operator { client };
    let (rows, mut given) = (table(), create_resources(&operator).await?);
    home.run(["agent", "deploy", "demo:echo", "--name", "signed"])?
        .expect(0)?;
    let public_key = home.path().join(".config/caxton/deployer.key.pub");
    let public_key = std::fs::read_to_string(public_key)?;
    public_key.trim().clone_into(&mut given.public_key);
    check_table_is_complete(&operator.client, &rows).await?;
    let mut now = callers(&home, &operator.client).await?;
    let is_expiring = |caller: &mut Caller| caller.who == Who::Expiring;
    let mut later: Vec<Caller> = now.extract_if(.., is_expiring).collect();
    let mut wrong = Vec::new();
    for row in &rows {
        let found = wrong_responses_of_all(&now, row, &given.resources(row.target)).await;
        wrong.extend(found.with_context(|| format!("{} {}", row.method, row.path))?);
    }
    for caller in &mut later {
        expired(caller).await?;
    }
    for row in &rows {
        wrong.extend(wrong_responses_of_all(&later, row, &given.resources(row.target)).await?);
    }
    let list = wrong.join("\n");
    ensure!(wrong.is_empty(), "{} wrong responses:\n{list}", wrong.len());
    Ok(())
}

/// An administrator who may do everything but the actions of an operation is refused: its row names the right ones.
#[tokio::test(flavor = "multi_thread")]
async fn every_operation_refuses_a_caller_without_its_actions() -> Result<()> {
    let (home, _node, operator) = unsigned_node()?;
    let (admin, given) = (&operator.client, create_resources(&operator).await?);
    let mut maker = Maker {
        home: &home,
        admin,
        callers: Vec::new(),
    };
    let (rows, mut wrong) = (table(), Vec::new());
    for operation in operations::all() {
        let is_its =
            |row: &&Row| (row.method, row.path) == (operation.method.as_str(), operation.path);
        let actions = Vec::from_iter(operation.actions().iter().map(|action| action.as_str()));
        let name = format!("no-{}", actions.join("-").replace('_', "-"));
        if !actions.is_empty() && maker.callers.iter().all(|caller| caller.name != name) {
            maker.operator(&name, &["administrator".to_owned()]).await?;
            let list = Vec::from_iter(
                actions
                    .iter()
                    .map(|action| format!(r#"Action::"{action}""#)),
            )
            .join(", ");
            let text = format!(
                r#"@id("only") forbid (principal == Operator::"{name}", action in [{list}], resource);"#
            );
            call(
                admin,
                "PUT",
                &fill(paths::POLICY, &[&name]),
                json!({"text": text, "force": true}),
            )
            .await?;
            let key = maker.key(&name, &name, Value::Null).await?;
            maker.push(&name, Who::Roleless, Some(key), true)?;
        }
        let caller = maker.callers.iter().find(|caller| caller.name == name);
        for row in rows.iter().filter(is_its) {
            assert_eq!(
                matches!(row.allowed, Allowed::Anyone),
                operation.access == Access::Public,
                "{}",
                operation.id
            );
            // The others are lists that leave out items, and resources that are unknown to such a caller.
            if let Allowed::Roles(_) = row.allowed {
                let caller = caller.with_context(|| format!("{} names no action", operation.id))?;
                let (status, body) = ask(caller, row, &given.resources(row.target)[0]).await?;
                if status != 403 {
                    wrong.push(format!(
                        "{}{} by {name}: {status} {body}",
                        operation.id, row.query
                    ));
                }
            }
        }
    }
    assert_eq!(wrong, [""; 0]);
    Ok(())
}

/// This field of all items in a list.
async fn listed(caller: &Caller, path: &str, field: &str) -> Result<BTreeSet<String>> {
    let page = call(&caller.client, "GET", path, Value::Null).await?;
    let Some(items) = page.get("items").and_then(Value::as_array) else {
        bail!("no items: {page}");
    };
    items.iter().map(|item| text(item, field)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_contain_only_what_the_caller_may_read() -> Result<()> {
    let (home, _node, operator) = unsigned_node()?;
    create_resources(&operator).await?;
    let callers = Vec::new();
    let admin = &operator.client;
    let home = &home;
    let mut maker = Maker {
        home,
        admin,
        callers,
    };
    let own = ["viewer@acme".to_owned()];
    maker.operator("of-acme", &own).await?;
    let key = maker.key("of-acme", "of-acme", Value::Null).await?;
    maker.push("of acme", Who::Role('v', true), Some(key), false)?;
    maker.operator("of-all", &["viewer".to_owned()]).await?;
    let key = maker.key("of-all", "of-all", Value::Null).await?;
    maker.push("of all", Who::Role('v', false), Some(key), false)?;
    maker.operator("of-none", &[]).await?;
    let key = maker.key("of-none", "of-none", Value::Null).await?;
    maker.push("of none", Who::Roleless, Some(key), false)?;
    let body = json!({ "scopes": ["observe acme/*"] });
    let key = maker.key("scoped", "of-all", body).await?;
    let scoped = Who::Scoped(Scope::Observe);
    maker.push("scoped to acme", scoped, Some(key), false)?;
    let seen = [&[OWN][..], &[OWN, OTHER], &[], &[OWN]];
    for (caller, tenants) in maker.callers.iter().zip(seen) {
        let tenants: BTreeSet<String> = tenants.iter().map(|one| (*one).to_owned()).collect();
        let agents = tenants.iter().map(|tenant| format!("{tenant}/one"));
        let agents: BTreeSet<String> = agents.collect();
        let name = &caller.name;
        assert_eq!(
            listed(caller, paths::TENANTS, "name").await?,
            tenants,
            "{name}"
        );
        assert_eq!(
            listed(caller, paths::TOKENS, "agent").await?,
            agents,
            "{name}"
        );
    }
    Ok(())
}

//! Commands about an agent cover its entities on all nodes, and those about an entity reach its node.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use caxton_api::{
    paths::{self, fill},
    types::Entity,
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, until},
};
use serde_json::json;
use tokio::time::timeout;

use crate::{
    binary,
    node::{
        calls::{script, until_key},
        permissions::callers::{call, text, with_key},
        shell::{succeed, three_nodes},
    },
};

/// The agent `acme/one`, with one entity on each of three nodes.
struct Spread<'a> {
    home: &'a Home,
    operator: Operator,
    /// By address.
    entities: Vec<Entity>,
}

fn of_entity(id: &str) -> String {
    format!(
        "{}?entity={id}",
        fill(paths::AGENT_ENTITY, &["acme", "one"])
    )
}

impl<'a> Spread<'a> {
    async fn deploy(home: &'a Home) -> Result<Self> {
        let operator = Operator {
            client: home.client()?,
        };
        let deploy = "caxton --tenant acme agent deploy demo:script --name one";
        succeed(home, deploy)?;
        succeed(home, &format!("{deploy} --entities --idle-after 1h"))?;
        // The node that was asked knows the shards at once.
        script(&operator, "acme/one/first", "delete-entity").await?;
        succeed(home, "caxton cluster status --wait healthy --timeout 60s")?;
        let mut by_node = BTreeMap::new();
        for id in (10..74).map(|number| format!("user-{number}")) {
            script(&operator, &format!("acme/one/{id}"), "set n 0").await?;
            let entity: Entity = operator.client.call(Request::get(of_entity(&id))).await?;
            ensure!(entity.partition.is_some(), "{entity:?}");
            if let Some(other) = by_node.insert(entity.node.clone(), entity) {
                operator
                    .client
                    .succeed(Request::delete(of_entity(&other.id)))
                    .await?;
            }
            if by_node.len() == 3 {
                let mut entities = Vec::from_iter(by_node.into_values());
                entities.sort_by(|one, other| one.id.cmp(&other.id));
                return Ok(Self {
                    home,
                    operator,
                    entities,
                });
            }
        }
        bail!("entities run only on {:?}", by_node.keys())
    }

    fn addresses(&self) -> Vec<&str> {
        self.entities
            .iter()
            .map(|entity| &*entity.address)
            .collect()
    }

    fn caxton(&self, line: &str) -> Result<String> {
        succeed(
            self.home,
            &format!("export CAXTON_TENANT=acme; caxton {line}"),
        )
    }

    fn expect(&self, line: &str, part: &str) -> Result<()> {
        let printed = self.caxton(&format!("{line} 2>&1"))?;
        let printed = Vec::from_iter(printed.split_whitespace()).join(" ");
        ensure!(printed.contains(part), "{line}: {printed}");
        Ok(())
    }

    async fn until_prints(&self, line: &str, output: &str) -> Result<()> {
        let mut printed = String::new();
        let found = until("the output", async || {
            printed = self.caxton(line)?;
            Ok((printed == output).then_some(()))
        });
        found.await.with_context(|| format!("{line}: {printed}"))
    }

    async fn streams_have_all_entities(&self) -> Result<()> {
        let mut streams = Vec::new();
        for request in [
            Request::get(paths::LOGS_STREAM).query("agent", "acme/one"),
            Request::get(paths::MESSAGES_STREAM).query("agents", "acme/one"),
        ] {
            streams.push(self.operator.client.stream(request).await?);
        }
        for address in self.addresses() {
            let text = format!("log {address}\nsubscribe news\nafter 3600000 later add n");
            script(&self.operator, address, &text).await?;
        }
        for mut stream in streams {
            let mut missing = BTreeSet::from_iter(self.addresses());
            while !missing.is_empty() {
                let event = timeout(Duration::from_secs(60), stream.next()).await??;
                let data = event.context("the stream has ended")?.data;
                missing.retain(|address| !data.contains(address));
            }
        }
        Ok(())
    }

    fn commands_reach_each_entity(&self) -> Result<()> {
        for entity in &self.entities {
            let node = entity.node.as_deref().context("no node")?;
            for (line, part) in [
                ("entity show ID --jq .node", node),
                ("agent kv set ID n 41", "set"),
                (
                    "message send --to ID --content 'add n' --wait --sign --jq .answer.content",
                    "42",
                ),
                (
                    "message send --to ID --content 'part early' --stream",
                    "early",
                ),
                ("message send --to ID --content x --dry-run", "running"),
                ("agent timers cancel ID later --yes", "cancelled"),
                ("agent logs ID", &entity.address),
                (
                    "trace list --agent ID --jq '.items[].receiver'",
                    &entity.address,
                ),
                ("top --filter ID --jq '.entities[].node'", node),
            ] {
                self.expect(&line.replace("ID", &entity.address), part)?;
            }
        }
        Ok(())
    }

    async fn lists_cover_all_nodes(&self) -> Result<()> {
        let all = self.addresses().join("\n");
        for (line, output) in [
            ("entity list one -o name", &*all),
            ("agent logs one --grep acme/one/ --jq '.items[].text'", &all),
            ("agent subscriptions list -o name", &all),
            (
                "top --entities --sort name --filter user- --jq '.entities[].entity'",
                &all,
            ),
            ("top --jq '.agents_total, .agents[].agent'", "1\nacme/one"),
            ("agent list --jq '.items[].name'", "one"),
            (
                "agent show one --jq '.entities, .entities_by_node[]'",
                "3\n1\n1\n1",
            ),
            (
                "agent show one --jq '.handled >= 12 and .outdated_shards == null'",
                "true",
            ),
        ] {
            self.until_prints(line, output).await?;
        }
        self.expect("agent delete one --dry-run", "3 entities")
    }

    async fn subscriptions_are_cancelled_on_each_node(&self) -> Result<()> {
        for address in self.addresses() {
            let cancel = format!("agent subscriptions cancel {address} news");
            self.expect(&format!("{cancel} --dry-run"), "of entity")?;
            self.expect(&format!("{cancel} --yes"), "unsubscribed")?;
            for flag in ["--dry-run", "--yes"] {
                self.expect(
                    &format!("{cancel} {flag} 2>&1 || true"),
                    "unknown subscription",
                )?;
            }
        }
        self.until_prints("agent subscriptions list --jq '.items | length'", "0")
            .await
    }

    async fn each_node_knows_the_owner_and_the_used_storage(&self) -> Result<()> {
        let client = &self.operator.client;
        self.caxton("operator set guest --group guests")?;
        let policy = r#"@id("owned") permit (principal == Operator::"guest", action == Action::"read", resource is Agent)
            when { resource has owner };"#;
        call(
            client,
            "PUT",
            &fill(paths::POLICY, &["owned"]),
            json!({"text": policy}),
        )
        .await?;
        let key = json!({"name": "guest", "operator": "guest"});
        let key = call(client, "POST", paths::API_KEYS, key).await?;
        let guest = with_key(client, Some(text(&key, "key")?))?;
        // Less than one entity needs.
        let (tenant, quota) = (
            fill(paths::TENANT, &["acme"]),
            json!({"storage_bytes": 500}),
        );
        call(client, "PUT", &tenant, json!({"quota": quota})).await?;
        for entity in &self.entities {
            guest.succeed(Request::get(of_entity(&entity.id))).await?;
            let key = fill(paths::AGENT_KEY, &["acme", "one"]);
            let set = Request::new("PUT".parse()?, key)
                .query("entity", &entity.id)
                .query("key", "n");
            let refusal = client
                .send(set.json(&json!({"content": "1"}))?)
                .await?
                .text()
                .await?;
            ensure!(refusal.contains("storage quota"), "{refusal}");
        }
        call(client, "PUT", &tenant, json!({"quota": {}})).await?;
        Ok(())
    }

    async fn dead_letters_of_deleted_entities_are_replayed_and_purged(&self) -> Result<()> {
        let addresses = self.addresses();
        self.caxton("agent stop one")?;
        let messages = Vec::from_iter(addresses.iter().map(|to| durable(to, "inform", "add n")));
        call(
            &self.operator.client,
            "POST",
            paths::MESSAGE_BATCHES,
            json!({"messages": messages}),
        )
        .await?;
        self.expect(
            "entity delete one --prefix user- --yes",
            "3 entities deleted",
        )?;
        let list = "message dead-letters list --agent one --jq '[.items[].receiver] | sort | .[]'";
        self.until_prints(list, &addresses.join("\n")).await?;
        self.caxton("agent start one")?;
        let (first, others) = addresses.split_first().context("no entity")?;
        self.caxton(&format!("message dead-letters purge --agent {first} --yes"))?;
        assert_eq!(self.caxton(list)?, others.join("\n"));
        self.caxton("message dead-letters replay --agent one --yes")?;
        for address in others {
            until_key(&self.operator, address, "n", "1").await?;
        }
        Ok(())
    }

    async fn revoked_token_of_the_agent_stops_the_messages_of_each_entity(&self) -> Result<()> {
        let ask = "ask acme/one/first say hello";
        for address in self.addresses() {
            assert_eq!(script(&self.operator, address, ask).await?, "hello");
        }
        let token = self.caxton("token list -o name")?;
        self.caxton(&format!("revoke token {token} --yes"))?;
        for address in self.addresses() {
            let refusal = until("the revocation", async || {
                let reply = script(&self.operator, address, ask).await?;
                Ok((reply != "hello").then_some(reply))
            })
            .await?;
            ensure!(refusal.contains("denied"), "{address}: {refusal}");
        }
        Ok(())
    }

    async fn deleted_tenant_leaves_no_entity(&self) -> Result<()> {
        self.caxton("tenant delete acme --yes")?;
        self.until_prints(
            r#"tenant list --jq '[.items[] | select(.name == "acme")] | length'"#,
            "0",
        )
        .await?;
        self.caxton("agent deploy demo:script --name one --entities")?;
        assert_eq!(self.caxton("agent show one --jq .entities")?, "0");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_cover_the_entities_on_all_nodes() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    let spread = Spread::deploy(&home).await?;
    spread.streams_have_all_entities().await?;
    spread.commands_reach_each_entity()?;
    spread.lists_cover_all_nodes().await?;
    spread.subscriptions_are_cancelled_on_each_node().await?;
    spread
        .each_node_knows_the_owner_and_the_used_storage()
        .await?;
    spread
        .dead_letters_of_deleted_entities_are_replayed_and_purged()
        .await?;
    spread
        .revoked_token_of_the_agent_stops_the_messages_of_each_entity()
        .await?;
    spread.deleted_tenant_leaves_no_entity().await
}

//! The node under test: a complete node, called like the management API calls it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_actors::{
    envelope::{Delivery, Performative},
    gateway::Gateway,
    new_message::NewMessage,
    ports::{Accepts, PartitionId},
    registry::Deployment,
};
use caxton_capabilities::{Address, Principal, Triggers};
use caxton_config::Config;
use caxton_runtime::{demos::Demo, runnable::Runnable};
use caxton_sandbox::{Host, Instance, Limits};
use tokio::time::Instant;

use super::{BenchError, limits::Silent};
use crate::node::Node;

/// The timeout of a request. A machine that needs longer is too busy for a measurement.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A running node and its operator.
pub(super) struct Rig {
    node: Node,
    operator: Principal,
    grace: Duration,
}

impl Rig {
    pub(super) async fn start(mut config: Config) -> Result<Self, BenchError> {
        // Its agents are deployed inside this process, without signatures.
        config.security.require_signed_deployment = false;
        let grace = config.shutdown_grace;
        let (node, ready) = Node::start(config, None).await?;
        let operator = format!("operator:{}", ready.operator);
        let operator = operator
            .parse()
            .map_err(|error| BenchError::Demo(format!("{operator}: {error}")))?;
        Ok(Self {
            node,
            operator,
            grace,
        })
    }

    pub(super) async fn stop(self) {
        let _lost = self.node.stop(self.grace).await;
    }

    pub(super) fn node(&self) -> &Node {
        &self.node
    }

    /// Deploys a sample agent as `address`.
    pub(super) async fn deploy(&self, address: &Address, demo: &str) -> Result<(), BenchError> {
        self.deploy_in(None, address, demo).await
    }

    /// The same in a partition that this node leads.
    pub(super) async fn deploy_in(
        &self,
        partition: Option<PartitionId>,
        address: &Address,
        demo: &str,
    ) -> Result<(), BenchError> {
        self.deploy_with(partition, address, demo, |_| {}).await
    }

    /// The same with other settings than those of the demo.
    pub(super) async fn deploy_with(
        &self,
        partition: Option<PartitionId>,
        address: &Address,
        demo: &str,
        change: impl FnOnce(&mut Deployment),
    ) -> Result<(), BenchError> {
        let program = self.node.app.wasm.resolve(&format!("demo:{demo}")).await?;
        let demo = Demo::find(demo);
        let limits = demo.map(|demo| demo.limits).unwrap_or_default();
        let services = demo.map(|demo| demo.services).unwrap_or_default();
        let mut deployment = Deployment {
            address: address.clone(),
            by: self.operator.clone(),
            program: program.digest,
            source: "bench".to_owned(),
            limits: limits
                .iter()
                // The cost of a journal is measured separately.
                .chain(&[("journal_bytes", 0)])
                .map(|(name, value)| ((*name).to_owned(), *value))
                .collect(),
            protocols: Vec::new(),
            services: services
                .iter()
                .filter_map(|name| name.parse().ok())
                .collect(),
            rights: vec![format!("send {}/*", address.tenant)],
            accepts: Accepts::default(),
            environment: BTreeMap::new(),
            manifest: Vec::new(),
            if_version: None,
            triggers: Triggers::default(),
            entities: None,
            idle_after_ms: None,
            card: caxton_actors::ports::Card::default(),
            canary: None,
            force: false,
        };
        change(&mut deployment);
        self.node
            .app
            .tree
            .registry
            .deploy_in(partition, deployment, false)
            .await?;
        Ok(())
    }

    /// Deploys `count` echo agents and returns their addresses.
    pub(super) async fn echoes(
        &self,
        tenant: &str,
        count: usize,
    ) -> Result<Vec<Principal>, BenchError> {
        let mut addresses = Vec::with_capacity(count);
        for number in 0..count {
            let address = address(tenant, &format!("echo-{number}"))?;
            self.deploy(&address, "echo").await?;
            addresses.push(Principal::Agent(address));
        }
        Ok(addresses)
    }

    /// A client that sends requests as the operator.
    pub(super) fn client(&self) -> Client {
        Client {
            gateway: self.node.app.tree.gateway.clone(),
            operator: self.operator.clone(),
        }
    }

    /// An instance of a sample agent without the rest of the node.
    pub(super) async fn bare(&self, demo: &str) -> Result<Instance, BenchError> {
        let wasm = &self.node.app.wasm;
        let resolved = wasm.resolve(&format!("demo:{demo}")).await?;
        let program = wasm
            .program(resolved.digest)
            .await
            .map_err(|error| BenchError::Demo(error.to_string()))?;
        let Runnable::Loaded(program) = program else {
            return Err(BenchError::Demo("programs run in workers".to_owned()));
        };
        let host: Arc<dyn Host> = Arc::new(Silent);
        program
            .start(Arc::new(Limits::default()), Arc::default(), host)
            .await
            .map_err(|fault| BenchError::Demo(fault.to_string()))
    }
}

/// Sends requests of an operator, like the management API.
#[derive(Clone)]
pub(super) struct Client {
    gateway: Gateway,
    pub(super) operator: Principal,
}

impl Client {
    /// Sends a request, waits for the reply and returns the latency.
    pub(super) async fn ask(
        &self,
        to: &Principal,
        content: &Arc<[u8]>,
        delivery: Delivery,
    ) -> Result<Duration, BenchError> {
        Ok(self.reply(to, content, delivery).await?.0)
    }

    /// The same with the content of the reply.
    pub(super) async fn reply(
        &self,
        to: &Principal,
        content: &Arc<[u8]>,
        delivery: Delivery,
    ) -> Result<(Duration, Arc<[u8]>), BenchError> {
        let message = NewMessage {
            delivery: Some(delivery),
            ..NewMessage::new(
                self.operator.clone(),
                to.clone(),
                Performative::Request,
                Arc::clone(content),
            )
        };
        let begun = Instant::now();
        let (_accepted, answer) = self.gateway.request(message, REQUEST_TIMEOUT).await?;
        let took = begun.elapsed();
        match answer.performative {
            Performative::Refuse | Performative::Failure | Performative::NotUnderstood => {
                let why = String::from_utf8_lossy(&answer.content).into_owned();
                Err(BenchError::Answer(why))
            }
            _ => Ok((took, Arc::clone(&answer.content))),
        }
    }
}

/// Parses an agent's address.
pub(super) fn address(tenant: &str, name: &str) -> Result<Address, BenchError> {
    let text = format!("{tenant}/{name}");
    text.parse()
        .map_err(|error| BenchError::Demo(format!("{text}: {error}")))
}

/// Content of `bytes` bytes.
pub(super) fn content(bytes: usize) -> Arc<[u8]> {
    "measure ".bytes().cycle().take(bytes).collect()
}

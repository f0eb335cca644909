//! Operations on agents and programs.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_audit::EventType::{
    AgentDeployed, AgentRemoved, AgentStarted, AgentStopped, AgentUpdated, ResourceCreated,
    ResourceDeleted, ResourceUpdated,
};
use caxton_capabilities::PolicyAction::{
    Deploy, KvRead, KvWrite, Read, Remove, Start, Stop, TenantAdmin,
};

use super::{
    Access, Content, LimitClass, List, Merge, Operation, Responder, Target, Timeout,
    row::{DEPLOYING, delete, get, post, put, section},
};
use crate::{
    queries::{
        AgentsQuery, ChangedKeyQuery, ChangesQuery, DeletedEntitiesQuery, EntitiesQuery,
        EntityQuery, EntitySubscriptionsQuery, KeyQuery, KeysQuery, PageQuery, ProgramQuery,
        SubscriptionQuery, TimerQuery,
    },
    types::{
        Agent, AgentChange, Classify, DeletedEntities, Deployed, Deployment, Entity,
        EntitySubscription, NewValue, Program, Rollback, StoredKey, StoredValue, Timer, Unpin,
    },
};

pub const AGENTS_STREAM: &str = "/api/v1/agents/stream";
pub const PROGRAMS: &str = "/api/v1/programs";
pub const PROGRAM: &str = "/api/v1/programs/{program}";
pub const AGENTS: &str = "/api/v1/agents";
pub const AGENT: &str = "/api/v1/tenants/{tenant}/agents/{agent}";
pub const AGENT_START: &str = "/api/v1/tenants/{tenant}/agents/{agent}/start";
pub const AGENT_STOP: &str = "/api/v1/tenants/{tenant}/agents/{agent}/stop";
pub const AGENT_ROLLBACK: &str = "/api/v1/tenants/{tenant}/agents/{agent}/rollback";
pub const AGENT_UNPIN: &str = "/api/v1/tenants/{tenant}/agents/{agent}/unpin";
pub const AGENT_CLASS: &str = "/api/v1/tenants/{tenant}/agents/{agent}/classification";
pub const AGENT_KEYS: &str = "/api/v1/tenants/{tenant}/agents/{agent}/kv";
pub const AGENT_KEY: &str = "/api/v1/tenants/{tenant}/agents/{agent}/kv/value";
pub const AGENT_ENTITIES: &str = "/api/v1/tenants/{tenant}/agents/{agent}/entities";
pub const AGENT_ENTITY: &str = "/api/v1/tenants/{tenant}/agents/{agent}/entity";
pub const AGENT_TIMERS: &str = "/api/v1/tenants/{tenant}/agents/{agent}/timers";
pub const AGENT_SUBSCRIPTIONS: &str = "/api/v1/tenants/{tenant}/agents/{agent}/subscriptions";
pub const ENTITY_SUBSCRIPTIONS: &str = "/api/v1/tenants/{tenant}/entity-subscriptions";

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![
        section("agents", agents()),
        section("entities", entities()),
        section("programs", programs()),
    ]
}

fn agents() -> Vec<Operation> {
    vec![
        get("stream_agents", AGENTS_STREAM)
            .doc(
                "Streams changes of the state or the version of agents, on all nodes.\n\n\
                 A change that is undone within a second may be missing. List the agents after \
                 opening the stream to know all of them.",
            )
            .needs(Read, Target::TenantOrNode)
            .merged(Merge::LogStream)
            .query::<ChangesQuery>()
            .stream::<AgentChange>("Server-sent events `agent`"),
        get("list_agents", AGENTS)
            .doc("Lists agents, by address.")
            .needs(Read, Target::TenantOrNode)
            .merged_list(List::Agents)
            .local()
            .query::<AgentsQuery>()
            .page::<Agent>("A page of agents"),
        get("get_agent", AGENT)
            .doc("Shows an agent with its versions.")
            .needs(Read, Target::Agent)
            .at(Responder::Agent)
            .local()
            .json::<Agent>(200, "The agent"),
        put("deploy_agent", AGENT)
            .doc(
                "Deploys an agent: creates it, or changes its program and the settings that the body names.\n\n\
                 Repeating the request changes nothing. A new version first runs a trial: an \
                 instance is started and receives a health message. The current version stays in \
                 use until the trial has passed.",
            )
            .access(Access::OneOf(&[Deploy]))
            .changes(&[AgentDeployed, AgentUpdated])
            .at(Responder::Agent)
            .limit(LimitClass::Deployment)
            .timeout(Timeout::Compilation)
            .with_dry_run_field()
            .body::<Deployment>()
            .json::<Deployed>(
                200,
                "The agent was updated or is unchanged, or this is a dry run",
            )
            .json::<Deployed>(201, "The agent was created")
            .status(
                409,
                "Another deployment of this agent is in progress, it is a remote agent, or the \
                 node is drained",
            )
            .status(412, "`if_version` is not the current version")
            .status(
                422,
                "A value is out of bounds, the program is refused, or its trial failed",
            ),
        delete("remove_agent", AGENT)
            .doc(
                "Removes an agent with its stored keys, its entities and its log. Unhandled \
                 messages become dead letters.",
            )
            .needs(Remove, Target::Agent)
            .changes(&[AgentRemoved])
            .at(Responder::Agent)
            .timeout(Timeout::Compilation)
            .json::<Agent>(200, "The removed agent; `sequence` is that of the removal")
            .status(409, DEPLOYING),
        post("start_agent", AGENT_START)
            .doc("Starts an agent. A running agent is unchanged.")
            .needs(Start, Target::Agent)
            .changes(&[AgentStarted])
            .at(Responder::Agent)
            .timeout(Timeout::Work)
            .json::<Agent>(200, "The agent")
            .status(409, DEPLOYING),
        post("stop_agent", AGENT_STOP)
            .doc("Stops an agent. Durable messages to it are kept until it starts again.")
            .needs(Stop, Target::Agent)
            .changes(&[AgentStopped])
            .at(Responder::Agent)
            .limit(LimitClass::Emergency)
            .timeout(Timeout::Work)
            .json::<Agent>(200, "The agent")
            .status(409, DEPLOYING),
        post("roll_back_agent", AGENT_ROLLBACK)
            .doc("Rolls an agent back to an earlier version, by default to the previous one.")
            .needs(Deploy, Target::Agent)
            .changes(&[AgentUpdated])
            .at(Responder::Agent)
            .timeout(Timeout::Compilation)
            .optional_body::<Rollback>()
            .json::<Deployed>(200, "The result of the rollback")
            .status(
                409,
                "A deployment of this agent is in progress, it is a remote agent, or the version \
                 has more rights and `grant` is absent",
            )
            .status(422, "The version failed its trial"),
        put("classify_agent", AGENT_CLASS)
            .doc(
                "Gives an agent the class of its data.\n\n\
                 The class belongs to the name: it can be set before the first deployment, and outlasts the agent.",
            )
            .needs(TenantAdmin, Target::Tenant)
            .changes(&[ResourceUpdated])
            .at(Responder::Leader)
            .body::<Classify>()
            .status(204, "The agent has this class")
            .status(409, "This node does not lead the cluster")
            .status(422, "A class is unknown, or `declassifies_to` is not lower"),
        post("unpin_agent", AGENT_UNPIN)
            .doc(
                "Moves a pinned agent into a partition, with its keys and waiting messages. An \
                 agent in a partition is unchanged.\n\n\
                 Messages to the agent wait while it moves.",
            )
            .needs(Deploy, Target::Agent)
            .changes(&[AgentUpdated])
            .at(Responder::Agent)
            .timeout(Timeout::Work)
            .optional_body::<Unpin>()
            .json::<Agent>(200, "The agent, with its partition")
            .status(
                409,
                "Another operation on this agent is in progress, or its messages wait for their \
                 receivers",
            ),
        get("list_keys", AGENT_KEYS)
            .doc(
                "Lists the keys that an agent stores, in byte order, with the sizes of their \
                 values.",
            )
            .needs(KvRead, Target::AgentKeys)
            .at(Responder::Agent)
            .query::<KeysQuery>()
            .page::<StoredKey>("A page of keys"),
        get("get_key", AGENT_KEY)
            .doc("Shows the value of a key.")
            .needs(KvRead, Target::AgentKeys)
            .at(Responder::Agent)
            .query::<KeyQuery>()
            .json::<StoredValue>(200, "The key with its value"),
        put("set_key", AGENT_KEY)
            .doc(
                "Sets a key. The value is durable when the response arrives, and the agent reads \
                 it at its next call.",
            )
            .needs(KvWrite, Target::AgentKeys)
            .changes(&[ResourceUpdated])
            .at(Responder::Agent)
            .query::<ChangedKeyQuery>()
            .body::<NewValue>()
            .json::<StoredValue>(200, "The key, without its value")
            .status(409, "The value is not the expected one"),
        delete("delete_key", AGENT_KEY)
            .doc("Deletes a key.")
            .needs(KvWrite, Target::AgentKeys)
            .changes(&[ResourceDeleted])
            .at(Responder::Agent)
            .query::<ChangedKeyQuery>()
            .status(204, "The key was deleted")
            .status(409, "The value is not the expected one"),
        get("list_timers", AGENT_TIMERS)
            .doc(
                "Lists the schedules of an agent and then its pending timers, each by name. Names \
                 of timers are data of the agent, like its keys.",
            )
            .needs(KvRead, Target::AgentOrEntity)
            .at(Responder::Agent)
            .query::<KeysQuery>()
            .page::<Timer>("A page of schedules and timers"),
        delete("cancel_timer", AGENT_TIMERS)
            .doc("Cancels a timer. Its message is not delivered, also if it is due.")
            .needs(KvWrite, Target::AgentOrEntity)
            .changes(&[ResourceDeleted])
            .at(Responder::Agent)
            .timeout(Timeout::Work)
            .query::<TimerQuery>()
            .status(204, "The timer was cancelled")
            .status(
                409,
                "The timer has begun a run, or the agent has been handling one message for ten seconds",
            ),
        delete("cancel_subscription", AGENT_SUBSCRIPTIONS)
            .doc(
                "Cancels a subscription of the agent's program. Copies that it was sent before are \
                 still delivered.",
            )
            .needs(KvWrite, Target::AgentOrEntity)
            .changes(&[ResourceDeleted])
            .at(Responder::Agent)
            .timeout(Timeout::Work)
            .query::<SubscriptionQuery>()
            .status(204, "The subscription was cancelled")
            .status(
                409,
                "The deployment names the topic, or the agent has been handling one message for \
                 ten seconds",
            ),
    ]
}

fn entities() -> Vec<Operation> {
    vec![
        get("list_entities", AGENT_ENTITIES)
            .doc(
                "Lists the entities of an agent, in the byte order of their ids.\n\n\
                 Entities that a policy denies to the caller are left out.",
            )
            .needs(Read, Target::Agent)
            .at(Responder::Agent)
            .query::<EntitiesQuery>()
            .page::<Entity>("A page of entities"),
        delete("delete_entities", AGENT_ENTITIES)
            .doc(
                "Deletes the entities whose ids have a prefix, or all, at most 1,000 at once. Repeat the \
                 request with `cursor` for the others.\n\n\
                 Entities that the caller may not delete remain. A dry run counts up to 10,000.",
            )
            .needs(Remove, Target::Agent)
            .changes(&[ResourceDeleted])
            .at(Responder::Agent)
            .timeout(Timeout::Work)
            .query::<DeletedEntitiesQuery>()
            .json::<DeletedEntities>(200, "The number of deleted entities"),
        get("get_entity", AGENT_ENTITY)
            .doc("Shows an entity, without activating it.")
            .needs(Read, Target::AgentOrEntity)
            .at(Responder::Agent)
            .query::<EntityQuery>()
            .json::<Entity>(200, "The entity"),
        delete("delete_entity", AGENT_ENTITY)
            .doc(
                "Deletes an entity with its keys and timers. Unhandled durable messages become \
                 dead letters.\n\n\
                 A later message creates it again.",
            )
            .needs(Remove, Target::AgentOrEntity)
            .changes(&[ResourceDeleted])
            .at(Responder::Agent)
            .timeout(Timeout::Work)
            .query::<EntityQuery>()
            .status(204, "The entity was deleted"),
        get("list_entity_subscriptions", ENTITY_SUBSCRIPTIONS)
            .doc(
                "Lists the subscriptions of a tenant's entities, by topic and address.\n\n\
                 Entities that a policy denies to the caller are left out.",
            )
            .needs(Read, Target::Tenant)
            .merged_list(List::EntitySubscriptions)
            .query::<EntitySubscriptionsQuery>()
            .page::<EntitySubscription>("A page of subscriptions"),
    ]
}

fn programs() -> Vec<Operation> {
    vec![
        get("list_programs", PROGRAMS)
            .doc(
                "Lists the built-in demos, then the stored programs by digest.\n\n\
                 `bytes`, `imports` and `took_us` are zero or empty here.",
            )
            .needs(Read, Target::Node)
            .query::<PageQuery>()
            .page::<Program>("A page of programs"),
        post("upload_program", PROGRAMS)
            .doc(
                "Checks, compiles and stores a program.\n\n\
                 Repeating the upload changes nothing.",
            )
            .needs(Deploy, Target::TenantOrNode)
            .changes(&[ResourceCreated])
            .timeout(Timeout::Compilation)
            .query::<ProgramQuery>()
            .raw_body(
                Content::Bytes("application/wasm"),
                "A component of the world `caxton:agent`, or a core module that embeds that \
                 component type",
            )
            .json::<Program>(200, "The program was already stored")
            .json::<Program>(201, "The program was compiled and stored")
            .status(413, "The program is too large")
            .status(415, "The body is not `application/wasm`")
            .status(422, "The program cannot run here"),
        get("show_program", PROGRAM)
            .doc(
                "Shows a program.\n\n\
                 A demo is unpacked and compiled on first use.",
            )
            .needs(Deploy, Target::TenantOrNode)
            .parameter("program", "`sha256:…`, or `demo:NAME`")
            .query::<ProgramQuery>()
            .json::<Program>(200, "The program")
            .status(422, "The program can no longer run on this node"),
    ]
}

//! Operations on remote agents: enrolment tokens, sessions and groups.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_audit::EventType::{
    EnrollmentTokenCreated, EnrollmentTokenRevoked, GroupUpdated, SessionsTerminated,
};
use caxton_capabilities::PolicyAction::{Deploy, Freeze, GroupAdmin, Read};

use super::{
    Access, LimitClass, Operation, Responder, Target,
    row::{NO_CLUSTER, delete, get, post, put, section},
};
use crate::{
    queries::{PageQuery, SessionsQuery, TokensQuery},
    types::{
        EnrollmentToken, Group, Incident, NewEnrollmentToken, Session, TerminateAll, Terminated,
    },
};

pub const ENROLLMENT_TOKENS: &str = "/api/v1/enrollment-tokens";
pub const ENROLLMENT_TOKEN: &str = "/api/v1/enrollment-tokens/{id}";
pub const SESSIONS: &str = "/api/v1/sessions";
pub const SESSION: &str = "/api/v1/sessions/{id}";
pub const SESSION_SOCKET: &str = "/api/v1/sessions/{id}/ws";
pub const SESSION_TERMINATE: &str = "/api/v1/sessions/{id}/terminate";
pub const SESSIONS_TERMINATE_ALL: &str = "/api/v1/sessions/terminate-all";
pub const ADMIN_REVOKE_ALL_SESSIONS: &str = "/api/v1/admin/revoke-all-sessions";
pub const GROUPS: &str = "/api/v1/groups";
pub const GROUP: &str = "/api/v1/groups/{group}";
pub const GROUP_AGENT: &str = "/api/v1/groups/{group}/agents/{tenant}/{agent}";

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![section("remote agents", remote_agents())]
}

fn remote_agents() -> Vec<Operation> {
    vec![
        get("list_enrollment_tokens", ENROLLMENT_TOKENS)
            .doc(
                "Lists the enrolment tokens whose agents the caller may deploy, without their \
                 secrets.",
            )
            .access(Access::Filtered(Deploy))
            .query::<TokensQuery>()
            .page::<EnrollmentToken>("A page of tokens, by id")
            .status(409, NO_CLUSTER),
        post("create_enrollment_token", ENROLLMENT_TOKENS)
            .doc(
                "Creates an enrolment token.\n\n\
                 Only this response contains the secret token. The caller needs `deploy` on the \
                 agent if the token names one, otherwise on the tenant, and `group-admin` on each \
                 group.",
            )
            .access(Access::OneOf(&[Deploy]))
            .changes(&[EnrollmentTokenCreated])
            .at(Responder::Leader)
            .body::<NewEnrollmentToken>()
            .json::<EnrollmentToken>(201, "The token with its secret")
            .status(
                409,
                "This node is in no cluster, or `agent` is revoked or runs a program",
            )
            .status(422, "A value is invalid or out of bounds"),
        delete("revoke_enrollment_token", ENROLLMENT_TOKEN)
            .doc(
                "Revokes an enrolment token.\n\n\
                 Devices that have enrolled with the token keep their access.",
            )
            .access(Access::OneOf(&[Deploy]))
            .changes(&[EnrollmentTokenRevoked])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .parameter("id", "Id of the token")
            .status(204, "The token is revoked")
            .status(409, NO_CLUSTER),
        get("list_sessions", SESSIONS)
            .doc("Lists the sessions of the remote agents that the caller may read.")
            .access(Access::Filtered(Read))
            .query::<SessionsQuery>()
            .page::<Session>("A page of sessions, by id")
            .status(409, NO_CLUSTER),
        get("get_session", SESSION)
            .doc("Shows a session.")
            .access(Access::OneOf(&[Read]))
            .parameter("id", "Id of the session")
            .json::<Session>(200, "The session")
            .status(409, NO_CLUSTER),
        delete("delete_session", SESSION)
            .doc("Terminates a session, as `POST` of its `terminate` does.")
            .access(Access::OneOf(&[Freeze]))
            .changes(&[SessionsTerminated])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .parameter("id", "Id of the session")
            .optional_body::<Incident>()
            .json::<Terminated>(200, "The session has ended")
            .status(409, NO_CLUSTER),
        get("session_socket", SESSION_SOCKET)
            .doc(
                "Sends and receives the messages of a remote agent over a WebSocket.\n\n\
                 The first frame is `{\"type\": \"hello\", \"token\": SESSION_TOKEN}`. The others \
                 are specified in docs/internals/formats/remote.md.",
            )
            .access(Access::Public)
            .parameter("id", "Id of a session that is connected to this node")
            .status(101, "The connection is a WebSocket")
            .status(
                400,
                "The request is not an upgrade of HTTP/1.1 to a WebSocket",
            ),
        post("terminate_session", SESSION_TERMINATE)
            .doc(
                "Terminates a session.\n\n\
                 When this returns, the members in `effective_on` have closed its connection. The \
                 device can open a new session unless its agent is revoked.",
            )
            .access(Access::OneOf(&[Freeze]))
            .changes(&[SessionsTerminated])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .parameter("id", "Id of the session")
            .optional_body::<Incident>()
            .json::<Terminated>(200, "The session has ended")
            .status(409, NO_CLUSTER),
        post("terminate_all_sessions", SESSIONS_TERMINATE_ALL)
            .doc(
                "Terminates all sessions of the cluster, or of one tenant.\n\n\
                 When this returns, the members in `effective_on` have closed their connections. \
                 Devices can open new sessions unless their agents are revoked.",
            )
            .access(Access::OneOf(&[Freeze]))
            .changes(&[SessionsTerminated])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .optional_body::<TerminateAll>()
            .json::<Terminated>(200, "The sessions have ended")
            .status(409, NO_CLUSTER)
            .status(422, "The tenant or the reason is invalid"),
        post("revoke_all_sessions", ADMIN_REVOKE_ALL_SESSIONS)
            .doc(
                "Terminates all sessions of devices, and without a tenant also all sessions of the \
                 console.\n\n\
                 The path also works without its prefix.",
            )
            .access(Access::OneOf(&[Freeze]))
            .changes(&[SessionsTerminated])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .optional_body::<TerminateAll>()
            .json::<Terminated>(200, "The sessions have ended")
            .status(409, NO_CLUSTER)
            .status(422, "The tenant or the reason is invalid"),
        get("list_groups", GROUPS)
            .doc("Lists groups with their agents and operators.")
            .needs(Read, Target::Cluster)
            .query::<PageQuery>()
            .page::<Group>("A page of groups, by name"),
        get("get_group", GROUP)
            .doc("Shows a group.")
            .needs(Read, Target::Cluster)
            .json::<Group>(200, "The group"),
        put("add_to_group", GROUP_AGENT)
            .doc("Adds a remote agent to a group.")
            .needs(GroupAdmin, Target::Group)
            .changes(&[GroupUpdated])
            .at(Responder::Leader)
            .status(204, "The agent is in the group")
            .status(409, "This node is in no cluster"),
        delete("remove_from_group", GROUP_AGENT)
            .doc(
                "Removes an agent from a group.\n\n\
                 Its session ends if policies no longer permit it.",
            )
            .needs(GroupAdmin, Target::Group)
            .changes(&[GroupUpdated])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .status(204, "The agent was removed from the group")
            .status(409, NO_CLUSTER),
    ]
}

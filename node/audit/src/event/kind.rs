//! Types of events: a closed list, with the category of each.
//!
//! An unknown type is an error, so that the log has no event that exporters and alerts do not know. A new
//! type needs a line in the table below and one in `export/ocsf.rs`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::Severity;

/// The first word of an event's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Category {
    /// Proving an identity.
    Authentication,
    /// Permission for an action.
    Authorization,
    /// Operations on a resource.
    Resource,
    /// An agent's life.
    Agent,
    /// A remote agent's connection.
    Session,
    /// Certificates.
    Certificate,
    /// Policies.
    Policy,
    /// Settings.
    Configuration,
    /// Operations on the node, by operators and by itself.
    Administration,
}

macro_rules! kinds {
    ($($name:ident = $word:literal in $category:ident, $doc:literal;)+) => {
        /// The type of an event, from this list.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "std::borrow::Cow<'_, str>", into = "&'static str")]
        pub enum EventType { $(#[doc = $doc] $name,)+ }

        impl EventType {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// Its dotted word.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => $word,)+ }
            }

            /// What it records.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self { $(Self::$name => $doc,)+ }
            }

            /// Its category.
            #[must_use]
            pub fn category(self) -> Category {
                match self { $(Self::$name => Category::$category,)+ }
            }
        }
    };
}

kinds! {
    AuthenticationSuccess = "authentication.success" in Authentication, "An authentication succeeded.";
    AuthenticationFailure = "authentication.failure" in Authentication, "An authentication failed.";
    AuthenticationRefresh = "authentication.refresh" in Authentication, "A token was renewed.";
    AuthenticationLogout = "authentication.logout" in Authentication, "A caller logged out.";
    AuthenticationLocked = "authentication.locked" in Authentication, "Authentication is locked after too many failures.";
    AuthorizationAllow = "authorization.allow" in Authorization, "An action was allowed.";
    AuthorizationDeny = "authorization.deny" in Authorization, "An action was denied.";
    ApprovalRequested = "authorization.approval_requested" in Authorization, "A call of a run was held for approval.";
    ApprovalGranted = "authorization.approval_granted" in Authorization, "An operator approved a held call.";
    ApprovalRefused = "authorization.approval_refused" in Authorization, "An operator refused a held call.";
    ApprovalExpired = "authorization.approval_expired" in Authorization, "A held call was not approved in time.";
    ResourceCreated = "resource.created" in Resource, "A resource was created.";
    ResourceRead = "resource.read" in Resource, "A resource was read.";
    ResourceUpdated = "resource.updated" in Resource, "A resource was updated.";
    ResourceDeleted = "resource.deleted" in Resource, "A resource was deleted.";
    AgentDeployed = "agent.deployed" in Agent, "An agent was deployed.";
    AgentRemoved = "agent.removed" in Agent, "An agent was removed.";
    AgentStarted = "agent.started" in Agent, "An agent was started.";
    AgentStopped = "agent.stopped" in Agent, "An agent was stopped.";
    AgentFailed = "agent.failed" in Agent, "An agent failed too often and stays down.";
    AgentUpdated = "agent.updated" in Agent, "An agent runs another version.";
    AgentRestored = "agent.restored" in Agent, "An agent's revoked authority was restored.";
    AgentEnrolled = "agent.enrolled" in Agent, "A remote agent received an identity.";
    AgentUnenrolled = "agent.unenrolled" in Agent, "A remote agent gave up its identity.";
    AgentRevoked = "agent.revoked" in Agent, "An agent's authority was revoked, for all its versions or for one.";
    AgentCompromised = "agent.compromised" in Agent, "An agent is considered compromised.";
    RunEnded = "agent.run_ended" in Agent, "A run ended. The event has the hash of the statement in its receipt.";
    RunCancelled = "agent.run_cancelled" in Agent, "The cancellation of a run was requested.";
    PromiseResolved = "agent.promise_resolved" in Agent, "A promise of a run received its value.";
    SessionOpened = "session.opened" in Session, "A remote agent connected.";
    SessionRenewed = "session.renewed" in Session, "A remote agent's session has a new token.";
    SessionSuspended = "session.suspended" in Session, "A remote agent missed a heartbeat.";
    SessionEnded = "session.ended" in Session, "A remote agent's session ended.";
    SessionTunnelUp = "session.tunnel_up" in Session, "A tunnel was opened.";
    SessionTunnelDown = "session.tunnel_down" in Session, "A tunnel was closed.";
    SessionTunnelRekeyed = "session.tunnel_rekeyed" in Session, "A tunnel has new keys.";
    FlowOpened = "session.flow_opened" in Session, "A flow of packets through a tunnel was permitted.";
    FlowClosed = "session.flow_closed" in Session, "A flow of packets through a tunnel ended.";
    CertificateIssued = "certificate.issued" in Certificate, "A certificate was issued.";
    CertificateRenewed = "certificate.renewed" in Certificate, "A certificate was renewed.";
    CertificateRotated = "certificate.rotated" in Certificate, "An authority was rotated.";
    CertificateRevoked = "certificate.revoked" in Certificate, "A certificate or an authority was revoked.";
    EnrollmentTokenCreated = "certificate.enroll_token_created" in Certificate, "An enrolment token was created.";
    EnrollmentTokenRevoked = "certificate.enroll_token_revoked" in Certificate, "An enrolment token was revoked.";
    PolicyUpdated = "policy.updated" in Policy, "A policy was added or changed.";
    PolicyRemoved = "policy.removed" in Policy, "A policy was removed.";
    ConfigurationChanged = "configuration.changed" in Configuration, "A setting was changed.";
    ConfigurationApplied = "configuration.applied" in Configuration, "A node started with these settings.";
    RoleGranted = "administration.role_granted" in Administration, "A role was granted.";
    RoleRemoved = "administration.role_removed" in Administration, "A role was removed.";
    OperatorUpdated = "administration.operator_updated" in Administration, "An operator was created, or has other roles.";
    OperatorRevoked = "administration.operator_revoked" in Administration, "An operator's authority was revoked.";
    OperatorRestored = "administration.operator_restored" in Administration, "An operator's authority was restored.";
    KeyCreated = "administration.key_created" in Administration, "An operator's API or deployment key was created or added.";
    KeyRevoked = "administration.key_revoked" in Administration, "An operator's key was revoked.";
    SessionsTerminated = "administration.sessions_ended" in Administration, "An operator ended sessions of remote agents.";
    GroupUpdated = "administration.group_updated" in Administration, "A remote agent was added to a group, or removed from it.";
    TokenRevoked = "administration.token_revoked" in Administration, "A capability token was revoked.";
    TenantUpdated = "administration.tenant_updated" in Administration, "A tenant was created, or has another quota.";
    TenantBlocked = "administration.tenant_blocked" in Administration, "A tenant was blocked.";
    TenantUnblocked = "administration.tenant_unblocked" in Administration, "A tenant was unblocked.";
    Frozen = "administration.frozen" in Administration, "The programs of all tenants were stopped.";
    Unfrozen = "administration.unfrozen" in Administration, "The programs of all tenants may run again.";
    PrivilegeEscalation = "administration.escalation" in Administration, "A caller tried to gain rights that it does not have.";
    KeyUsed = "administration.key_used" in Administration, "A key that protects other keys was used.";
    NodeStarted = "administration.node_started" in Administration, "A node started.";
    NodeStopped = "administration.node_stopped" in Administration, "A node stopped.";
    ClockChanged = "administration.clock_changed" in Administration, "The system clock of a node was changed.";
    MemberAdmitted = "administration.member_admitted" in Administration, "A node joined the cluster.";
    MemberRemoved = "administration.member_removed" in Administration, "A node was removed from the cluster.";
    MemberDown = "administration.member_down" in Administration, "The reporting node considers another node down.";
    MemberReturned = "administration.member_returned" in Administration, "A node that was down is reachable again.";
    AuditDoubted = "administration.audit_doubted" in Administration, "Another node's audit log contradicts what was seen of it before.";
    AuditRetention = "administration.audit_retention" in Administration, "Text past its retention period was erased from this log.";
    AuditRepaired = "administration.audit_repaired" in Administration, "A batch that was never acknowledged was removed, or the log can be written again.";
    AuditSuppressed = "administration.audit_suppressed" in Administration, "Repeated events of one type were counted, not written.";
    AlertRaised = "administration.alert_raised" in Administration, "A security rule has matched events of this log.";
    PasswordChanged = "administration.password_changed" in Administration, "An operator's password was set, deleted or unlocked.";
    AdminCreated = "administration.resource_created" in Administration, "A secret, model, tool, database, webhook, backup or join token was created.";
    AdminUpdated = "administration.resource_updated" in Administration, "A secret, model, tool, database or webhook was changed, a node was drained, or partitions were recovered.";
    AdminDeleted = "administration.resource_deleted" in Administration, "An operator, tenant, secret, model, tool, database, webhook, backup or join token was deleted.";
    BackupRestored = "administration.backup_restored" in Administration, "A part of a backup was restored.";
    AuditGap = "administration.audit_gap" in Administration, "The node crashed, and events of permitted messages may be missing.";
}

impl EventType {
    /// The severity of its events, unless their author knows a higher one.
    #[must_use]
    pub fn severity(self) -> Severity {
        match self {
            Self::AgentCompromised | Self::Frozen => Severity::High,
            Self::AgentRevoked
            | Self::CertificateRevoked
            | Self::EnrollmentTokenRevoked
            | Self::KeyRevoked
            | Self::OperatorRevoked
            | Self::SessionsTerminated
            | Self::TenantBlocked
            | Self::TokenRevoked => Severity::Medium,
            _ => Severity::Info,
        }
    }
}

/// The word is not in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown event type")]
pub struct ParseEventTypeError;

impl FromStr for EventType {
    type Err = ParseEventTypeError;

    fn from_str(word: &str) -> Result<Self, ParseEventTypeError> {
        let found = Self::ALL.iter().find(|kind| kind.as_str() == word);
        found.copied().ok_or(ParseEventTypeError)
    }
}

impl TryFrom<std::borrow::Cow<'_, str>> for EventType {
    type Error = ParseEventTypeError;

    fn try_from(word: std::borrow::Cow<'_, str>) -> Result<Self, ParseEventTypeError> {
        word.parse()
    }
}

impl From<EventType> for &'static str {
    fn from(kind: EventType) -> Self {
        kind.as_str()
    }
}

impl fmt::Display for EventType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_types_start_with_their_category_and_parse_again() {
        for kind in EventType::ALL {
            assert_eq!(kind.as_str().parse(), Ok(*kind));
            let category = format!("{:?}.", kind.category()).to_lowercase();
            assert!(kind.as_str().starts_with(&category), "{kind}");
        }
        assert_eq!(
            "agent.exploded".parse::<EventType>(),
            Err(ParseEventTypeError)
        );
    }

    #[test]
    fn no_revocation_has_the_severity_info() {
        let revocations = EventType::ALL
            .iter()
            .filter(|kind| kind.as_str().ends_with("revoked"));
        let severities: Vec<_> = revocations.map(|kind| kind.severity()).collect();
        assert_eq!(severities, [Severity::Medium; 6]);
    }
}

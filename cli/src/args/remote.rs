//! `caxton enroll-token …`, `caxton session …` and `caxton group …`: what operators do about remote agents.

use std::time::Duration;

use caxton_api::resources;
use caxton_capabilities::{Name, Topic};
use clap::{Args, Subcommand};
use clap_complete::ArgValueCandidates;

use super::{AgentRef, Paging, RevokeOptions, Watching};
use crate::{complete, values::parse_duration};

/// `caxton enroll-token …`.
#[derive(Subcommand, Debug)]
pub enum EnrollTokenCommand {
    /// Create a token with which devices enrol as remote agents, and print it
    Create(CreateEnrollToken),
    /// Revoke an enrolment token; devices that have enrolled with it keep their access
    Revoke {
        /// ID of the token; a unique prefix is enough
        #[arg(add = complete::names(&resources::ENROLLMENT_TOKEN))]
        id: String,
    },
}

/// `caxton enroll-token create`.
#[derive(Args, Debug)]
pub struct CreateEnrollToken {
    /// Label of the token; each device chooses the name of its agent
    #[arg(long, value_name = "LABEL")]
    pub name: Name,
    /// Put the agents into this group, for use in policies; can be repeated
    #[arg(long = "group", value_name = "GROUP", add = complete::names(&resources::GROUP))]
    pub groups: Vec<Name>,
    /// How long devices can enrol: 1m to 365d; if absent, 24h or until your credential expires
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub expires_in: Option<Duration>,
    /// How many devices can enrol
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub max_uses: u32,
    /// Permit only this name or tenant/name; if it is a remote agent already, the enrolment replaces its key and keeps its groups and other settings
    #[arg(long, value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
    pub agent: Option<String>,
    /// A right of the agents, such as 'send acme/billing', 'model default' or 'tool shop/*'; can be repeated. If absent, they may send within the tenant
    #[arg(long = "right", value_name = "RIGHT")]
    pub rights: Vec<String>,
    /// A service under which other agents find them; can be repeated
    #[arg(long = "service", value_name = "SERVICE")]
    pub services: Vec<Name>,
    /// A topic to which they are subscribed; can be repeated
    #[arg(long = "topic", value_name = "TOPIC")]
    pub topics: Vec<Topic>,
    /// An interaction protocol to enforce: request, query or contract-net; can be repeated
    #[arg(long = "protocol", value_name = "PROTOCOL")]
    pub protocols: Vec<String>,
    /// Give the agents entities, such as default/NAME/job-7, so that several programs on a device handle messages at the same time
    #[arg(long)]
    pub entities: bool,
    /// Make it independent of your credential, with which it otherwise ends and expires; for administrators
    #[arg(long)]
    pub lasting: bool,
}

/// `caxton session …`.
#[derive(Subcommand, Debug)]
pub enum SessionCommand {
    /// List the sessions of remote agents
    List(ListSessions),
    /// Show a session, with the posture of its device
    Show {
        /// The session.
        #[command(flatten)]
        session: SessionRef,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// End a session; the device can open a new one unless its agent is revoked
    Terminate {
        /// The session.
        #[command(flatten)]
        session: SessionRef,
        /// Reason in one line, for the audit log
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End all sessions, or with --tenant those of one tenant
    TerminateAll(IncidentOptions),
}

/// `caxton session list`.
#[derive(Args, Debug)]
pub struct ListSessions {
    /// List only the session of this agent
    #[arg(long, value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
    pub agent: Option<String>,
    /// List only sessions of agents in this group
    #[arg(long, value_name = "GROUP", add = complete::names(&resources::GROUP))]
    pub group: Option<Name>,
    /// List only sessions in this state
    #[arg(long, value_name = "STATE", value_parser = ["active", "suspended", "disconnected"])]
    pub state: Option<String>,
    /// The flag `--limit`.
    #[command(flatten)]
    pub paging: Paging,
    /// The flag `--watch`.
    #[command(flatten)]
    pub watching: Watching,
}

/// The session that a command is about.
#[derive(Args, Debug)]
pub struct SessionRef {
    /// ID of the session, a unique prefix of it, or the name of its agent
    #[arg(value_name = "SESSION", add = complete::names(&resources::SESSION))]
    pub id: String,
}

/// The options of a response to an incident.
#[derive(Args, Debug)]
pub struct IncidentOptions {
    /// Reason in one line, for the audit log
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The same as --yes: the command always takes effect at once
    #[arg(long)]
    pub immediate: bool,
}

impl From<IncidentOptions> for RevokeOptions {
    fn from(options: IncidentOptions) -> Self {
        Self {
            reason: options.reason,
            yes: options.yes || options.immediate,
        }
    }
}

/// `caxton group …`.
#[derive(Subcommand, Debug)]
pub enum GroupCommand {
    /// Create, change or delete a team: a group of operators that belongs to a tenant
    #[command(group = clap::ArgGroup::new("members").required(true))]
    Set {
        /// NAME@TENANT
        group: String,
        /// A member; repeatable. The list replaces the former one
        #[arg(long = "operator", value_name = "NAME", value_delimiter = ',', group = "members", add = complete::names(&resources::OPERATOR))]
        operators: Vec<String>,
        /// Remove all members, which deletes the group with its roles
        #[arg(long, group = "members")]
        none: bool,
    },
    /// Add a remote agent to a group
    Add(GroupMember),
    /// Remove a remote agent from a group
    Delete(GroupMember),
}

/// A group and one of its agents.
#[derive(Args, Debug)]
pub struct GroupMember {
    /// Name of the group
    #[arg(add = complete::names(&resources::GROUP))]
    pub group: Name,
    /// The agent.
    #[command(flatten)]
    pub agent: AgentRef,
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{AgentCommand, Cli, Command};

    #[test]
    fn immediate_revocation_needs_no_confirmation() {
        let is_confirmed = |line: &str| {
            let command = Cli::parse_from(line.split(' ')).command;
            let Some(Command::Agent(command)) = command else {
                panic!("{command:?}");
            };
            let AgentCommand::Revoke { options, .. } = *command else {
                panic!("{command:?}");
            };
            RevokeOptions::from(options).yes
        };
        assert!(is_confirmed("caxton agent revoke laptop --immediate"));
        assert!(!is_confirmed("caxton agent revoke laptop --reason lost"));
    }
}

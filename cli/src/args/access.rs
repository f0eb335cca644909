//! `caxton operator …`, `caxton apikey …`, `caxton tenant …` and `caxton revoke …`: who may do what in a cluster.

use std::{path::PathBuf, time::Duration};

use caxton_api::resources;
use clap::{Args, Subcommand, ValueHint};
use clap_complete::ArgValueCandidates;

use super::{Paging, Watching};
use crate::{
    complete,
    values::{parse_duration, parse_size},
};

/// `caxton operator …`.
#[derive(Subcommand, Debug)]
pub enum OperatorCommand {
    /// Create an operator, or change roles and groups
    #[command(alias = "add")]
    Set(SetOperator),
    /// Set the password and the one-time codes with which an operator signs in to the console
    Password(super::SetPassword),
    /// Add or delete a key with which an operator signs deployments
    Key {
        /// Name of the operator
        #[arg(add = complete::names(&resources::OPERATOR))]
        name: String,
        /// File with the public key to add, as written by `caxton agent deploy` and `caxton token keygen issuer`
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, required_unless_present = "remove")]
        add: Option<PathBuf>,
        /// ID of the key to delete, or its beginning
        #[arg(long = "delete", value_name = "ID", conflicts_with = "add")]
        remove: Option<String>,
    },
    /// Issue a client certificate, with which an operator authenticates instead of an API key
    #[command(
        after_help = "The private key is created on this machine and stays here; the certificate authority of the cluster signs the certificate.
To revoke the certificate, use its serial number."
    )]
    Certificate(MakeCertificate),
    /// Reinstate a revoked operator
    Reinstate {
        /// Name of the operator
        #[arg(add = complete::names(&resources::OPERATOR))]
        name: String,
    },
}

/// `caxton operator certificate`.
#[derive(Args, Clone, Debug)]
pub struct MakeCertificate {
    /// Name of the operator
    #[arg(add = complete::names(&resources::OPERATOR))]
    pub name: String,
    /// Folder for the new files operator.key.pem (0600) and operator.crt.pem
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub out: PathBuf,
    /// Lifetime, 1h to 100d; if absent, 30d or until your credential expires
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub ttl: Option<Duration>,
    /// Use P-384, for clients that do not support ML-DSA; not post-quantum
    #[arg(long)]
    pub classical: bool,
    /// Make it independent of your credential, with which it otherwise ends and expires; for administrators
    #[arg(long)]
    pub lasting: bool,
}

/// `caxton operator set`.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Roles: administrator, project-manager, agent-designer, operator, viewer; for everything, or for one tenant as ROLE@TENANT.
--role replaces all roles, --group all groups except teams, and --identity all identities. An absent flag changes nothing, and the value `none` removes all."
)]
pub struct SetOperator {
    /// Name of the operator
    #[arg(add = complete::names(&resources::OPERATOR))]
    pub name: String,
    /// Role, for everything or in one tenant; repeatable. `none` removes all roles
    #[arg(long = "role", value_name = "ROLE[@TENANT]")]
    pub roles: Vec<String>,
    /// Group that policies can refer to; repeatable. `none` removes all groups except teams
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Identity in JSON Web Tokens: exact values of claims that never change; repeatable. `none` removes all identities
    #[arg(long = "identity", value_name = "CLAIM=VALUE[,...]")]
    pub identities: Vec<String>,
}

/// `caxton apikey …`.
#[derive(Subcommand, Debug)]
pub enum ApiKeyCommand {
    /// Create an API key and print it once
    Create(CreateApiKey),
    /// Exchange your credential for a service token, which is valid for 15 minutes on this node
    Token {
        /// Restrict the token to this scope; repeatable. If absent, it has the scopes of your credential
        #[arg(long = "scope", value_name = "ACTION PATTERN")]
        scopes: Vec<String>,
    },
}

/// `caxton apikey create`.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "A scope is ACTION PATTERN. The action is one of the actions of policies, a group of them (observe, manage, run) or *;
the pattern is *, cluster, node, TENANT/* or TENANT/AGENT. A scope restricts the rights of the operator and never adds any."
)]
pub struct CreateApiKey {
    /// Name of the key, unique in the cluster
    pub name: String,
    /// Operator for whom the key acts; if absent, you
    #[arg(long, value_name = "NAME", add = complete::names(&resources::OPERATOR))]
    pub operator: Option<String>,
    /// Restrict the key to this scope; repeatable. If absent, the key has all rights of the operator
    #[arg(long = "scope", value_name = "ACTION PATTERN")]
    pub scopes: Vec<String>,
    /// Accept the key only from this network; repeatable. If absent, from those of your credential
    #[arg(long = "from", value_name = "CIDR")]
    pub networks: Vec<String>,
    /// Lifetime, 1m to 3650d; if absent, 90d or until your credential expires
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub ttl: Option<Duration>,
    /// Write the key to this new file (0600) instead of printing it
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub out: Option<PathBuf>,
    /// Make it independent of your credential, with which it otherwise ends and expires; for administrators
    #[arg(long)]
    pub lasting: bool,
}

/// The role of a group in a tenant.
#[derive(Args, Debug)]
pub struct GroupRole {
    /// Name of the tenant
    #[arg(add = complete::names(&resources::TENANT))]
    pub name: String,
    /// The group, such as web@shop
    #[arg(long, add = complete::names(&resources::GROUP))]
    pub group: String,
    /// The role
    #[arg(long, value_parser = ["administrator", "project-manager", "agent-designer", "operator", "viewer"])]
    pub role: String,
}

/// `caxton tenant …`.
#[derive(Subcommand, Debug)]
pub enum TenantCommand {
    /// Create a tenant
    Create {
        /// Name of the tenant: 3 to 64 characters of a-z, 0-9 and hyphen
        name: String,
        /// The quota.
        #[command(flatten)]
        quota: QuotaFlags,
    },
    /// Show or change the quota of a tenant
    #[command(
        after_help = "Only the given limits change. --none also removes all other limits of the tenant."
    )]
    Quota {
        /// Name of the tenant
        #[arg(add = complete::names(&resources::TENANT))]
        name: String,
        /// The quota.
        #[command(flatten)]
        quota: QuotaFlags,
        /// Remove all limits that are not given
        #[arg(long)]
        none: bool,
    },
    /// Give a group of operators a role in a tenant
    Grant(GroupRole),
    /// Take a role in a tenant from a group
    Revoke(GroupRole),
    /// Delete a tenant with its agents, messages, dead letters and secrets
    #[command(
        after_help = "The tenant is blocked at once. Its name is free when every member has erased its data."
    )]
    Delete {
        /// Name of the tenant
        #[arg(add = complete::names(&resources::TENANT))]
        name: String,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Block a tenant: its agents neither run, send nor receive until --undo
    Block {
        /// Name of the tenant
        #[arg(add = complete::names(&resources::TENANT))]
        name: String,
        /// Unblock the tenant
        #[arg(long)]
        undo: bool,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// The quota of a tenant.
#[derive(Args, Clone, Debug, Default)]
pub struct QuotaFlags {
    /// Maximum number of agents
    #[arg(long, value_name = "N")]
    pub agents: Option<u64>,
    /// Maximum memory of all its programs together
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    pub memory: Option<u64>,
    /// Maximum size of all messages in flight
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    pub in_flight: Option<u64>,
    /// Maximum disk space
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    pub storage: Option<u64>,
    /// Maximum messages per second
    #[arg(long, value_name = "N")]
    pub messages: Option<u64>,
    /// Maximum CPU time per second, in milliseconds
    #[arg(long, value_name = "MS")]
    pub cpu: Option<u64>,
    /// Maximum size of its secrets, models, tools, databases and webhooks together; 4 MiB if not set
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    pub secret_bytes: Option<u64>,
}

/// `caxton revoke …`.
#[derive(Subcommand, Debug)]
pub enum RevokeCommand {
    /// Revoke a capability token and all tokens derived from it
    Token {
        /// ID of the token or of one of its blocks, or its beginning
        #[arg(add = ArgValueCandidates::new(complete::capability_tokens))]
        id: String,
        /// Reason and confirmation.
        #[command(flatten)]
        options: RevokeOptions,
    },
    /// Revoke a join token; nodes that have joined with it stay members
    JoinToken {
        /// ID of the token, or its beginning
        #[arg(add = ArgValueCandidates::new(complete::join_tokens))]
        id: String,
    },
    /// Revoke an API key
    Key {
        /// Name of the key, or its credential as the audit log has it
        #[arg(add = complete::names(&resources::API_KEY))]
        name: String,
        /// Reason and confirmation.
        #[command(flatten)]
        options: RevokeOptions,
    },
    /// Revoke an operator: their keys, sessions and tokens are refused until they are reinstated
    Operator {
        /// Name of the operator
        #[arg(add = complete::names(&resources::OPERATOR))]
        name: String,
        /// Reason and confirmation.
        #[command(flatten)]
        options: RevokeOptions,
    },
    /// Revoke an agent or entity: it neither sends nor receives until it is reinstated
    Agent {
        /// Name, tenant/name or id of the agent, or tenant/name/ID of an entity
        #[arg(value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
        name: String,
        /// Reason and confirmation.
        #[command(flatten)]
        options: RevokeOptions,
    },
    /// Revoke a version of an agent: it never runs again
    Deployment {
        /// Agent and number of the version
        #[arg(value_name = "AGENT@VERSION")]
        version: String,
        /// Reason and confirmation.
        #[command(flatten)]
        options: RevokeOptions,
    },
    /// List revocations
    List {
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
}

/// The options of a revocation.
#[derive(Args, Clone, Debug, Default)]
pub struct RevokeOptions {
    /// Reason in one line, recorded with the revocation
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::Parser as _;

    use crate::args::{Cli, parse};

    fn parses(line: &str) -> bool {
        let words = std::iter::once("caxton").chain(line.split(' '));
        parse(&Vec::from_iter(words.map(OsString::from))).is_ok()
    }

    #[test]
    fn access_commands_parse() {
        for line in [
            "operator list",
            "operator show ada",
            "operator set ada",
            "operator add ada --role viewer --role operator@acme --group night",
            "operator reinstate ada",
            "operator certificate ada --out d",
            "operator certificate ada --out d --ttl 12h",
            "operator certificate ada --out d --ttl 100d --classical",
            "context add prod --server u --ca-file c --certificate c --certificate-key-file k",
            "apikey create laptop",
            "apikey create laptop --operator ada --scope observe\u{a0}acme/* --from 192.0.2.0/24 --ttl 30d --out k",
            "apikey ls",
            "tenant create acme --agents 3",
            "tenant quota acme",
            "tenant quota acme --memory 1GiB --in-flight 64KiB --storage 5 --messages 100 --cpu 250",
            "tenant quota acme --none",
            "tenant block acme --undo",
            "tenant block acme --yes",
            "revoke token tok_1",
            "revoke join-token jt_1",
            "revoke key laptop --yes",
            "revoke operator ada --reason gone",
            "revoke agent acme/billing",
            "revoke deployment acme/billing@3",
            "revoke list --limit 3",
        ] {
            assert!(parses(line), "{line}");
        }
    }

    #[test]
    fn missing_and_invalid_arguments_are_rejected() {
        for line in [
            "operator set",
            "operator certificate ada",
            "context add prod --server u --ca-file c --certificate c",
            "context add prod --server u --ca-file c --certificate-key-file k",
            "apikey create",
            "apikey create laptop --ttl soon",
            "tenant quota",
            "tenant quota acme --memory much",
            "tenant quota acme --agents -1",
            "tenant block",
            "revoke",
            "revoke key",
            "revoke join-token",
            "revoke laptop",
        ] {
            assert!(!parses(line), "{line}");
        }
    }

    #[test]
    fn tenant_argument_and_tenant_flag_are_independent() {
        let cli = Cli::try_parse_from(["caxton", "tenant", "block", "acme", "--tenant", "other"]);
        assert_eq!(cli.unwrap().global.tenant.as_deref(), Some("other"));
    }
}

//! `caxton entity …`.

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use clap_complete::ArgValueCandidates;

use super::{AgentRef, Paging, Watching};
use crate::complete;

/// `caxton entity …`.
#[derive(Subcommand, Debug)]
pub enum EntityCommand {
    /// List the entities of an agent
    List {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// List only ids that start with this text
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Show details of an entity
    Show {
        /// The entity: TENANT/AGENT/ID
        entity: String,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Delete entities with their keys and timers
    Delete(DeleteEntities),
}

/// `caxton entity delete`.
#[derive(Args, Debug)]
pub struct DeleteEntities {
    /// The entity, TENANT/AGENT/ID; with --prefix or --all, the agent
    #[arg(add = ArgValueCandidates::new(complete::agents))]
    pub target: String,
    /// Delete the entities whose ids start with this text
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub prefix: Option<String>,
    /// Delete all entities of the agent
    #[arg(long, conflicts_with = "prefix")]
    pub all: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
}

//! `caxton console …` and `caxton operator password`: signing in to the web console.

use std::path::PathBuf;

use caxton_api::resources;
use clap::{Args, Subcommand, ValueHint};

use crate::complete;

/// `caxton console …`.
#[derive(Subcommand, Debug)]
pub enum ConsoleCommand {
    /// Sign in to the console with a link that is valid once, for 60 seconds
    #[command(
        after_help = "The session has the rights of your credential. BROWSER names the browser; without a display, the link is only printed."
    )]
    Open(OpenConsole),
    /// Print the root certificates that browsers and other clients must trust, as PEM
    #[command(
        after_help = "A browser that trusts it accepts the cluster's CA for any site: use a profile of its own, or give the nodes a certificate of your own CA (api.tls)."
    )]
    Certificate,
}

/// `caxton console open`.
#[derive(Args, Debug)]
pub struct OpenConsole {
    /// What to show: an agent, a node, or the ID of a trace, message or conversation
    pub id: Option<String>,
    /// Print the link, and start no browser
    #[arg(long)]
    pub print: bool,
}

/// `caxton operator password`.
#[derive(Args, Debug)]
pub struct SetPassword {
    /// Name of the operator
    #[arg(add = complete::names(&resources::OPERATOR))]
    pub name: String,
    /// Read the password from this file, or with - from standard input, instead of asking for it
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with_all = ["delete", "unlock"])]
    pub password_file: Option<PathBuf>,
    /// Delete the password
    #[arg(long, conflicts_with = "unlock")]
    pub delete: bool,
    /// Unlock the password after failed attempts
    #[arg(long)]
    pub unlock: bool,
}

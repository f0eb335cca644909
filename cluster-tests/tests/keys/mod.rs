//! Keys in providers, and credentials that outlast the loss of a cluster's nodes.

mod offline;
mod outages;
mod providers;
mod recovery;
mod site;

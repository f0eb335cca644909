//! Verifies the files with what the cluster agrees on, in the data folder of a stopped node.

use std::path::Path;

use super::{files::read_state, import::control_folder};
use crate::{environment::Environment, replicated::verify_files};

/// The files with which a node would not start, each with its name and cause. Nothing is written.
#[must_use]
pub fn damaged_files(data: &Path) -> Vec<String> {
    let state = read_state(data, Environment::new().now()).err();
    let mut findings: Vec<String> = state.iter().map(ToString::to_string).collect();
    findings.extend(verify_files(&control_folder(data)));
    findings
}

//! Verifies the files with what the cluster agrees on, in the data folder of a stopped node.

use std::path::Path;

use caxton_environment::Environment;
use caxton_metadata::{control_folder, verify_files};

use super::files::read_state;

/// The files with which a node would not start, each with its name and cause. Nothing is written.
#[must_use]
pub fn damaged_files(data: &Path) -> Vec<String> {
    let state = read_state(data, Environment::new().now()).err();
    let mut findings: Vec<String> = state.iter().map(ToString::to_string).collect();
    findings.extend(verify_files(&control_folder(data)));
    findings
}

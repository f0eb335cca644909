//! Checks of this machine: the resources that a node needs.

use std::fs;

use rustix::process::{Resource, getrlimit};

use super::Check;

/// Each connection, store file and log needs one.
const OPEN_FILES_GOOD: u64 = 65_536;
/// The default of Linux; a lower limit fails the check.
const OPEN_FILES_POOR: u64 = 1_024;
/// Enough for 10,000 agents and the node.
const MAPPINGS_GOOD: u64 = 65_530;

pub(super) fn checks() -> Vec<Check> {
    vec![
        open_files(getrlimit(Resource::Nofile).current),
        mappings(
            fs::read_to_string("/proc/sys/vm/max_map_count")
                .ok()
                .as_deref(),
        ),
    ]
}

fn open_files(limit: Option<u64>) -> Check {
    let advice = "raise the limit before you start a node here; the systemd unit does";
    let command = "ulimit -n 65536";
    match limit {
        None => Check::pass("open files", "no limit"),
        Some(limit) if limit >= OPEN_FILES_GOOD => Check::pass("open files", limit.to_string()),
        Some(limit) if limit >= OPEN_FILES_POOR => {
            Check::warn("open files", format!("{limit} in this shell"), advice)
                .with_command(command)
        }
        Some(limit) => Check::fail("open files", format!("{limit} in this shell"), advice)
            .with_command(command),
    }
}

fn mappings(text: Option<&str>) -> Check {
    let Some(limit) = text.and_then(|text| text.trim().parse::<u64>().ok()) else {
        return Check::skip("mappings", "vm.max_map_count cannot be read");
    };
    let found = format!(
        "vm.max_map_count {limit}: about {} agents at once",
        crate::node::agents_at_once(limit)
    );
    if limit >= MAPPINGS_GOOD {
        Check::pass("mappings", found)
    } else {
        Check::warn("mappings", found, "raise the limit")
            .with_command("sudo sysctl vm.max_map_count=1048576")
    }
}

#[cfg(test)]
mod tests {
    use super::{super::CheckStatus, *};

    #[test]
    fn scarce_resources_are_reported() {
        let results =
            |checks: &[Check]| checks.iter().map(|check| check.result).collect::<Vec<_>>();
        assert_eq!(
            results(&[None, Some(65_536), Some(1_024), Some(256)].map(open_files)),
            [
                CheckStatus::Pass,
                CheckStatus::Pass,
                CheckStatus::Warn,
                CheckStatus::Fail
            ]
        );
        assert_eq!(
            results(&[Some("65530\n"), Some("10000\n"), Some("?"), None].map(mappings)),
            [
                CheckStatus::Pass,
                CheckStatus::Warn,
                CheckStatus::Skip,
                CheckStatus::Skip
            ]
        );
    }
}

//! Keeps the versions that unfinished runs use in the record of their agent or shard, and so their programs in the store.
//!
//! Such a version is dropped by the first deployment after the end of its last run.

use caxton_capabilities::Digest;

use crate::{
    gateway::Gateway,
    ports::{AgentRecord, Ledger, Version},
    runs::has_open_runs,
};

impl AgentRecord {
    /// The numbers of the versions with which new runs begin.
    fn active_numbers(&self) -> [u64; 2] {
        [
            self.current,
            self.canary.map_or(self.current, |canary| canary.version),
        ]
    }

    /// Also `true` if the ledger cannot be read.
    fn may_have_runs(&self, ledger: &dyn Ledger, version: &Version) -> bool {
        has_open_runs(ledger, &self.address, version.number).unwrap_or(true)
    }

    /// The programs of the current version, the canary, and the unfinished runs in `ledger`.
    #[must_use]
    pub fn needed_programs(&self, ledger: &dyn Ledger) -> Vec<Digest> {
        let active = self.active_numbers();
        let needed = self.versions.iter().filter(|version| {
            active.contains(&version.number) || self.may_have_runs(ledger, version)
        });
        needed.filter_map(Version::stored_program).collect()
    }

    /// Adds the versions that runs may use from `stored`, which this record replaces.
    pub(super) fn keep_pinned(&mut self, stored: &Self, gateway: &Gateway, ledger: &dyn Ledger) {
        self.keep_versions(
            stored,
            |version| gateway.has_journal(version),
            |version| stored.may_have_runs(ledger, version),
        );
    }

    pub(super) fn keep_versions(
        &mut self,
        stored: &Self,
        has_journal: impl Fn(&Version) -> bool,
        has_runs: impl Fn(&Version) -> bool,
    ) {
        let before = stored.active_numbers();
        for version in &stored.versions {
            let Err(position) = self
                .versions
                .binary_search_by_key(&version.number, |kept| kept.number)
            else {
                continue;
            };
            // A run is in the ledger only after its first commit. So a version stays until the next change of versions, and a new token
            // or a stop right after a deployment does not drop it.
            let is_recent = before.contains(&version.number) || before == self.active_numbers();
            if (is_recent && has_journal(version)) || has_runs(version) {
                self.versions.insert(position, version.clone());
            }
        }
    }
}

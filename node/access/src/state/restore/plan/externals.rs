//! The secrets, models, tools, databases and webhooks that a restore adds.

use caxton_capabilities::Address;

use super::{Planner, RestoreKind};
use crate::state::{Access, Table, deleted_tenants::DeletedTenant};

impl Planner<'_> {
    pub(super) fn externals(&mut self) {
        use RestoreKind::{Databases, Hooks, Models, Secrets, Tools};
        let secrets = self.select(Secrets, |all| &all.secrets, |row| row.set.at_ms);
        for (name, row) in secrets.iter() {
            let mut row = row.clone();
            let granted = row.agents.clone();
            for last in self.records(&name.tenant) {
                last.restrict_secret(name, &mut row);
            }
            let why = if self.was_deleted_alone(Secrets, name) {
                // SECURITY: nothing records which of its grants were revoked before that.
                row.agents.clear();
                "the secret was deleted; grant it again"
            } else {
                "revoked since the backup"
            };
            let dropped = granted.difference(&row.agents);
            (self.report.left_out).extend(
                dropped.map(|agent| format!("the grant of secret {name} to {agent} ({why})")),
            );
            self.rows.secrets.insert(name.clone(), row);
        }
        self.rows.models = self.select(Models, |all| &all.models, |row| row.changed.at_ms);
        self.rows.tools = self.select(Tools, |all| &all.tools, |row| row.changed.at_ms);
        self.rows.databases = self.select(Databases, |all| &all.databases, |row| row.changed.at_ms);
        self.rows.hooks = self.select(Hooks, |all| &all.hooks, |row| row.changed.at_ms);
    }

    /// Whether a missing row was deleted on its own, and not with its tenant.
    fn was_deleted_alone(&self, kind: RestoreKind, name: &Address) -> bool {
        let key = format!("{kind}/{name}");
        let is_recorded = (self.deleted_at)(&key).is_some();
        self.has_deleted((kind, &name.tenant), is_recorded, |last| {
            (is_recorded || self.report.is_own) && !last.has_row(&key)
        })
    }

    fn select<R: Clone + PartialEq>(
        &mut self,
        kind: RestoreKind,
        table: fn(&Access) -> &Table<Address, R>,
        changed_ms: fn(&R) -> u64,
    ) -> Table<Address, R> {
        let (own, mut rows, noun) = (table(self.own), Table::default(), kind.noun());
        for (name, row) in table(self.backup).iter() {
            if !self.reaches(&name.tenant) {
                continue;
            }
            if let Some(present) = own.get(name) {
                let is_later =
                    self.whole.contains(&name.tenant) && changed_ms(present) != changed_ms(row);
                if is_later && self.is_asked(kind) {
                    self.report.left_out.push(format!(
                        "{noun} {name}, whose name a later one has; what is restored uses that one"
                    ));
                }
                continue;
            }
            let key = format!("{kind}/{name}");
            // SECURITY: a value may have been replaced because it had leaked, and a model changed to lower its budget.
            let is_outdated = |last: &DeletedTenant| last.has_changed(&key, changed_ms(row));
            let why_not = if self.records(&name.tenant).any(is_outdated) {
                Some("changed since the backup")
            } else {
                self.was_deleted_alone(kind, name)
                    .then_some("deleted since the backup")
            };
            if self.takes_unless(kind, why_not, name) {
                rows.insert(name.clone(), row.clone());
                let note = why_not.map(|why| {
                    format!("{noun} {name} was {why}, and returns because `--only` names its kind")
                });
                self.report.notes.extend(note);
            }
        }
        self.count(kind, rows.len());
        rows
    }
}

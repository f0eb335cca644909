//! The access state as named rows of JSON: `KIND/KEY`, and `frozen` and `sign-outs`, which have no key.

use serde_json::Value;

use super::{
    Access,
    table::{JsonTable, from_json, to_json},
};

const FROZEN: &str = "frozen";
const SIGN_OUTS: &str = "sign-outs";

/// A row to write, or to delete.
pub(crate) type Edited = (String, Option<Vec<u8>>);

/// A row of a later version of Caxton, or a damaged one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("row `{name}` cannot be read: {reason}")]
pub struct RowError {
    pub(crate) name: String,
    pub(crate) reason: String,
}

/// What the limits and a restore must know of a kind of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Counts towards the quota of the tenant with which its key begins.
    OfTenant,
    /// The row is a revocation, and their number has no bound of its own.
    Revocation,
    /// The row is an emergency action that exists once.
    Switch,
    /// This field of the row is a revocation.
    Revocable(&'static str),
    /// The row belongs to a deletion or a block, which must be possible when nothing else can be added.
    OfDeletion,
    Other,
}

impl Class {
    pub(crate) fn of(name: &str) -> Self {
        match name.split_once('/').map_or(name, |(kind, _)| kind) {
            "secrets" | "models" | "tools" | "hooks" | "databases" | "classes" => Self::OfTenant,
            "tokens" | "agents" | "deployments" => Self::Revocation,
            "deleted-operators" | "deleted-tenants" | "former" | "retired-deployers" | "levels" => {
                Self::OfDeletion
            }
            FROZEN | SIGN_OUTS => Self::Switch,
            "keys" | "operators" => Self::Revocable("revoked"),
            "tenants" => Self::Revocable("blocked"),
            _ => Self::Other,
        }
    }

    /// The record of the revocation in a row of this class.
    pub(crate) fn revocation(self, json: &[u8]) -> Option<Value> {
        let mut row: Value = serde_json::from_slice(json).ok()?;
        let record = match self {
            Self::Revocation | Self::Switch => row,
            Self::Revocable(field) => row.get_mut(field)?.take(),
            Self::OfTenant | Self::OfDeletion | Self::Other => return None,
        };
        record.is_object().then_some(record)
    }
}

impl Access {
    fn tables(&mut self) -> [(&'static str, &mut dyn JsonTable); 21] {
        // INVARIANT: revocations come first, so that a restore that stops halfway has added nothing that they revoke.
        [
            ("tokens", &mut self.tokens),
            ("agents", &mut self.agents),
            ("deployments", &mut self.deployments),
            ("deleted-operators", &mut self.deleted_operators),
            ("deleted-tenants", &mut self.deleted_tenants),
            ("former", &mut self.former),
            ("retired-deployers", &mut self.retired_deployers),
            ("lineages", &mut self.lineages),
            ("levels", &mut self.levels),
            ("policies", &mut self.policies),
            ("tenants", &mut self.tenants),
            ("tenant-keys", &mut self.tenant_keys),
            ("classes", &mut self.classes),
            ("operators", &mut self.operators),
            ("keys", &mut self.keys),
            ("secrets", &mut self.secrets),
            ("models", &mut self.models),
            ("tools", &mut self.tools),
            ("hooks", &mut self.hooks),
            ("databases", &mut self.databases),
            ("groups", &mut self.groups),
        ]
    }

    /// The rows that were edited in this copy of `committed`.
    pub(crate) fn edited(&mut self, committed: &Self) -> Vec<Edited> {
        let mut rows = Vec::new();
        if self.frozen != committed.frozen {
            rows.push((FROZEN.to_owned(), self.frozen.as_ref().map(to_json)));
        }
        if self.sign_outs != committed.sign_outs {
            rows.push((SIGN_OUTS.to_owned(), Some(to_json(&self.sign_outs))));
        }
        for (kind, table) in self.tables() {
            let edited = table.edited().into_iter();
            rows.extend(edited.map(|(key, json)| (format!("{kind}/{key}"), json)));
        }
        rows
    }

    /// Whether a row of a table was edited since the last commit.
    pub fn has_edits(&mut self) -> bool {
        (self.tables().iter()).any(|(_, table)| !table.edited().is_empty())
    }

    /// Replaces or removes a row.
    pub(crate) fn put(&mut self, name: &str, json: Option<&[u8]>) -> Result<(), RowError> {
        let (kind, key) = name.split_once('/').unwrap_or((name, ""));
        let put = match kind {
            FROZEN => (json.map(from_json).transpose()).map(|record| self.frozen = record),
            SIGN_OUTS => json
                .map_or(Ok(0), from_json)
                .map(|count| self.sign_outs = count),
            _ => match self.tables().into_iter().find(|(own, _)| *own == kind) {
                Some((_, table)) => table.put(key, json),
                None => Err("unknown kind".to_owned()),
            },
        };
        put.map_err(|reason| RowError {
            name: name.to_owned(),
            reason,
        })
    }

    /// Regards the present rows as committed.
    pub(crate) fn forget_edits(&mut self) {
        self.index = self.index();
        for (_, table) in self.tables() {
            table.forget_edits();
        }
    }

    /// Splits the rows of a decoded export into parts of about this size.
    pub fn split(mut self, bytes_max: usize) -> Result<Vec<Self>, RowError> {
        let (mut parts, mut part, mut bytes) = (Vec::new(), Self::default(), 0);
        for (name, json) in self.edited(&Self::default()) {
            if bytes >= bytes_max {
                parts.push(std::mem::take(&mut part));
                bytes = 0;
            }
            bytes += name.len() + json.as_ref().map_or(0, Vec::len);
            part.put(&name, json.as_deref())?;
        }
        parts.push(part);
        Ok(parts)
    }
}

//! Operators: their roles and groups, the keys with which they sign deployments, and their API keys.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{Name, Role, SharedMap, TenantId};
use caxton_config::identities::{Identities, Identity};
use serde::{Deserialize, Serialize};

use super::{
    Access, ChangeError, ChangeRecord, CreationKind, bounded, external::SENDER_PREFIX,
    teams::GROUPS_MAX, tenants::NODE, unknown,
};

const OPERATORS_MAX: usize = 1_024;
/// Including expired keys that were not removed yet.
pub(super) const KEYS_MAX: usize = 200_000;
/// Expired keys that one change removes.
const EXPIRED_MAX: usize = 1_000;
/// Per operator: each has 2 KiB of public key.
const DEPLOYERS_MAX: usize = 8;
/// Per operator.
const IDENTITIES_MAX: usize = 16;

/// A role, in one tenant or everywhere.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct RoleGrant {
    pub role: Role,
    pub tenant: Option<TenantId>,
}

impl std::fmt::Display for RoleGrant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.tenant {
            Some(tenant) => write!(f, "{}@{tenant}", self.role),
            None => write!(f, "{}", self.role),
        }
    }
}

impl From<RoleGrant> for String {
    fn from(held: RoleGrant) -> Self {
        held.to_string()
    }
}

impl TryFrom<String> for RoleGrant {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl std::str::FromStr for RoleGrant {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (role, tenant) = match text.split_once('@') {
            Some((role, tenant)) => (role, Some(tenant)),
            None => (text, None),
        };
        let tenant = tenant.map(str::parse).transpose();
        let known = Role::ALL.iter().map(|role| role.as_str());
        Ok(Self {
            role: Role::from_word(role).ok_or_else(|| {
                let known: Vec<_> = known.collect();
                format!("expected one of {}", known.join(", "))
            })?,
            tenant: tenant
                .map_err(|error: caxton_capabilities::ParseNameError| error.to_string())?,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorRow {
    pub roles: BTreeSet<RoleGrant>,
    pub groups: BTreeSet<String>,
    /// Public keys with which the operator signs deployments, by id.
    pub deployers: BTreeMap<String, String>,
    /// Identities of the operator at the issuer of JSON Web Tokens: `tid=…,oid=…`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub identities: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<crate::password::PasswordRow>,
    pub made: ChangeRecord,
    /// Set while the operator's authority is revoked.
    pub revoked: Option<ChangeRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRow {
    /// SHA-256 of the key, which has 256 random bits.
    pub hash: [u8; 32],
    pub operator: Name,
    /// `ACTION PATTERN`; empty: all of the operator's authority.
    pub scopes: Vec<String>,
    /// Networks in CIDR form; empty: everywhere.
    pub networks: Vec<String>,
    pub made: ChangeRecord,
    pub expires_ms: u64,
    /// Set for the key of a session of the console: the groups that the identity provider has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<BTreeSet<String>>,
    pub revoked: Option<ChangeRecord>,
    /// Whether its sources, if it has any, are in a [`Lineage`](super::Lineage). Those of the keys of 0.2 are not known.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_lineage: bool,
}

/// The key of a deployer after its deletion, or that of its operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetiredDeployer {
    pub(crate) operator: Name,
    pub(crate) public: String,
}

impl Access {
    /// Creates an operator or replaces its roles and groups. Returns whether it is new.
    pub fn set_operator(
        &mut self,
        name: &Name,
        roles: BTreeSet<RoleGrant>,
        groups: BTreeSet<String>,
        made: ChangeRecord,
    ) -> Result<bool, ChangeError> {
        if let Some(row) = self.operators.get_mut(name) {
            (row.roles, row.groups) = (roles, groups);
            return Ok(false);
        }
        if self.hook_of_sender(name).is_some() {
            return Err(ChangeError::Exists {
                kind: "the sender of a webhook",
                name: name.to_string(),
            });
        }
        self.refuse_deleted_operator(name)?;
        // SECURITY: runs and policies may still name the sender of a deleted webhook.
        if name.as_str().starts_with(SENDER_PREFIX) {
            return Err(ChangeError::Invalid(format!(
                "names that begin with `{SENDER_PREFIX}` are those of webhooks: choose another name"
            )));
        }
        bounded(self.operators.len(), "operators", OPERATORS_MAX)?;
        let row = OperatorRow {
            roles,
            groups,
            deployers: BTreeMap::new(),
            identities: BTreeSet::new(),
            password: None,
            made,
            revoked: None,
        };
        self.operators.insert(name.clone(), row);
        Ok(true)
    }

    /// Creates an operator, or replaces only what is given. They stay in their teams, whose owners decide who is in them.
    pub fn change_operator(
        &mut self,
        name: &Name,
        roles: Option<BTreeSet<RoleGrant>>,
        groups: Option<BTreeSet<String>>,
        made: ChangeRecord,
    ) -> Result<(), ChangeError> {
        let before = self.operators.get(name);
        let roles = roles.or_else(|| before.map(|row| row.roles.clone()));
        let kept = before.iter().flat_map(|row| &row.groups);
        let kept = kept.filter(|group| groups.is_none() || self.is_team(group));
        let groups: BTreeSet<String> = kept.chain(groups.iter().flatten()).cloned().collect();
        bounded(
            groups.len().saturating_sub(1),
            "groups of one operator",
            GROUPS_MAX,
        )?;
        self.set_operator(name, roles.unwrap_or_default(), groups, made)
            .map(drop)
    }

    /// Sets the identities of an operator at the issuer of JSON Web Tokens.
    pub fn set_identities(
        &mut self,
        name: &Name,
        identities: BTreeSet<Identity>,
    ) -> Result<(), ChangeError> {
        if identities.len() > IDENTITIES_MAX {
            let what = "identities per operator";
            let max = IDENTITIES_MAX;
            return Err(ChangeError::Full { what, max });
        }
        let identities: BTreeSet<String> = identities.iter().map(ToString::to_string).collect();
        let taken = (self.operators.iter())
            .filter(|(other, _)| *other != name)
            .find_map(|(_, row)| row.identities.intersection(&identities).next());
        if let Some(taken) = taken {
            let (kind, name) = ("another operator with identity", taken.clone());
            return Err(ChangeError::Exists { kind, name });
        }
        let row = self.operators.get_mut(name);
        row.ok_or_else(|| unknown("operator", name))?.identities = identities;
        Ok(())
    }

    /// The operators by their identities at the issuer of JSON Web Tokens.
    pub(crate) fn identities(&self) -> Identities {
        let all = self.operators.iter();
        Identities::of(
            all.flat_map(|(name, row)| row.identities.iter().map(move |one| (name, one))),
        )
    }

    /// Adds or removes a key with which an operator signs deployments.
    pub fn set_deployer(
        &mut self,
        name: &Name,
        id: String,
        public: Option<String>,
        made: ChangeRecord,
    ) -> Result<(), ChangeError> {
        let is_taken = (self.operators.iter())
            .any(|(other, row)| other != name && row.deployers.contains_key(&id));
        if public.is_some() && is_taken {
            let kind = "another operator with deployer key";
            return Err(ChangeError::Exists { kind, name: id });
        }
        if !self.operators.contains_key(name) {
            self.set_operator(name, BTreeSet::new(), BTreeSet::new(), made)?;
        }
        let row = self.operators.get_mut(name);
        let row = row.ok_or_else(|| unknown("operator", name))?;
        match public {
            Some(public) => {
                if !row.deployers.contains_key(&id) {
                    bounded(
                        row.deployers.len(),
                        "deployer keys per operator",
                        DEPLOYERS_MAX,
                    )?;
                }
                row.deployers.insert(id, public);
            }
            None => {
                let gone = row.deployers.remove(&id);
                let public = gone.ok_or_else(|| unknown("deployer key", &id))?;
                self.retire_deployer(name, id, public);
            }
        }
        Ok(())
    }

    fn retire_deployer(&mut self, operator: &Name, id: String, public: String) {
        let operator = operator.clone();
        (self.retired_deployers).insert(id, RetiredDeployer { operator, public });
    }

    /// Whether the key of a deployer was deleted, and not added again.
    pub fn is_retired_deployer(&self, id: &str) -> bool {
        self.retired_deployers.contains_key(id)
            && !self
                .operators
                .values()
                .any(|row| row.deployers.contains_key(id))
    }

    /// Revokes an operator's authority, or reinstates it.
    pub fn revoke_operator(
        &mut self,
        name: &Name,
        revoked: Option<ChangeRecord>,
    ) -> Result<(), ChangeError> {
        let row = self.operators.get_mut(name);
        let row = row.ok_or_else(|| unknown("operator", name))?;
        row.revoked = match (row.revoked.take(), revoked) {
            (Some(before), Some(_)) => Some(before),
            (_, revoked) => revoked,
        };
        // SECURITY: a stolen session does not return when the operator is reinstated.
        if let Some(record) = row.revoked.clone() {
            self.revoke_logins(name, &record);
        }
        Ok(())
    }

    pub(super) fn refuse_deleted_operator(&self, name: &Name) -> Result<(), ChangeError> {
        if self.deleted_operators.contains_key(name) {
            return Err(ChangeError::DeletedOperator(name.clone()));
        }
        Ok(())
    }

    /// Deletes an operator with their API keys. The name is never used again. Their tenants stay, without an owner.
    pub fn delete_operator(&mut self, name: &Name) -> Result<(), ChangeError> {
        let row = (self.operators.remove(name)).ok_or_else(|| unknown("operator", name))?;
        for (id, public) in row.deployers {
            self.retire_deployer(name, id, public);
        }
        let keys = SharedMap::clone(&self.keys);
        for (key, _) in keys.iter().filter(|(_, row)| row.operator == *name) {
            self.keys.remove(key);
        }
        self.deleted_operators.insert(name.clone(), ());
        for tenant in self.tenants_of(name) {
            if let Some(row) = self.tenants.get_mut(&tenant) {
                NODE.clone_into(&mut row.made.by);
            }
        }
        Ok(())
    }

    /// Adds an API key. When the list is full, expired keys are removed.
    pub fn add_key(&mut self, name: &Name, row: KeyRow) -> Result<(), ChangeError> {
        if self.keys.contains_key(name) {
            let (kind, name) = ("key", name.to_string());
            return Err(ChangeError::Exists { kind, name });
        }
        if self.keys.len() >= KEYS_MAX {
            let keys = SharedMap::clone(&self.keys);
            let expired = keys
                .iter()
                .filter(|(_, key)| key.expires_ms <= row.made.at_ms);
            for (name, _) in expired.take(EXPIRED_MAX) {
                self.keys.remove(name);
            }
        }
        bounded(self.keys.len(), "keys", KEYS_MAX)?;
        self.keys.insert(name.clone(), row);
        self.lineages.remove(&CreationKind::Key.named(name));
        Ok(())
    }

    /// Revokes an API key. It stays in the list.
    pub fn revoke_key(&mut self, name: &Name, record: ChangeRecord) -> Result<(), ChangeError> {
        let row = self.keys.get_mut(name);
        let row = row.ok_or_else(|| unknown("key", name))?;
        row.revoked.get_or_insert(record);
        Ok(())
    }
}

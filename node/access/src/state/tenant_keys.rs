//! The keys with which tenants' restricted content is encrypted. A tenant has one, or more after a restore into a cluster in use.

use caxton_capabilities::{Address, TenantId};
use caxton_keys::secrets::Sealed;
use serde::{Deserialize, Serialize};

use super::{Access, of_tenant};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TenantKeyRow {
    /// Random. Each ciphertext begins with it.
    pub id: [u8; 8],
    /// `None` once the tenant is deleted. The row stays, because a node that lacks a row may only be behind.
    pub sealed: Option<Sealed>,
}

impl TenantKeyRow {
    /// What the key is sealed with.
    pub fn context(name: &Address) -> Vec<u8> {
        format!("caxton tenant key 1 {name}").into_bytes()
    }
}

impl Access {
    /// The key that encrypts a tenant's new content.
    pub fn tenant_key<'a>(
        &'a self,
        tenant: &'a TenantId,
    ) -> Option<(&'a Address, &'a TenantKeyRow)> {
        of_tenant(&self.tenant_keys, tenant).find(|(_, row)| row.sealed.is_some())
    }

    /// The keys that were not destroyed.
    pub fn sealed_tenant_keys(&self) -> impl Iterator<Item = (&Address, &Sealed)> {
        (self.tenant_keys.iter()).filter_map(|(name, row)| Some((name, row.sealed.as_ref()?)))
    }

    pub(super) fn destroy_keys_of(&mut self, tenant: &TenantId) {
        let names = of_tenant(&self.tenant_keys, tenant).map(|(name, _)| name.clone());
        for name in Vec::from_iter(names) {
            if let Some(row) = self.tenant_keys.get_mut(&name) {
                row.sealed = None;
            }
        }
    }

    /// A backup brings back the content of a deleted tenant, and so its keys.
    pub(super) fn adopt_tenant_keys(&mut self, other: &Self) {
        for (name, row) in other.tenant_keys.iter() {
            if (self.tenant_keys.get(name)).is_none_or(|own| own.sealed.is_none() && own != row) {
                self.tenant_keys.insert(name.clone(), row.clone());
            }
        }
    }
}

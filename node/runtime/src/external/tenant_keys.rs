//! The keys of tenants on this node, with which its ledgers seal restricted content.

use std::{
    collections::HashMap,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use caxton_access::{
    service::{Author, InForce},
    state::{Access, TenantKeyRow},
};
use caxton_actors::ports::LedgerError;
use caxton_audit::{Ending, EventType};
use caxton_capabilities::{Address, Classification, Name, TenantId, hex::hex};
use caxton_keys::secrets::{ContentKey, SealError, Sealed, SecretKeys};
use caxton_store::TenantKeys;
use tokio::{sync::watch, time::timeout};

use super::{
    service::External,
    values::{ValueError, blocking},
};

/// The pause before a key that could not be opened is tried again.
const OPEN_AGAIN: Duration = Duration::from_secs(5);

type KeyId = [u8; 8];

pub(super) struct OpenKeys {
    node: Name,
    in_force: watch::Receiver<Arc<InForce>>,
    keys: Arc<SecretKeys>,
    /// With the last failure of those that are not open.
    opened: RwLock<HashMap<KeyId, Result<Arc<ContentKey>, SealError>>>,
}

impl OpenKeys {
    pub(super) fn new(
        node: Name,
        in_force: watch::Receiver<Arc<InForce>>,
        keys: Arc<SecretKeys>,
    ) -> Self {
        Self {
            node,
            in_force,
            keys,
            opened: RwLock::default(),
        }
    }

    fn in_force(&self) -> Arc<InForce> {
        Arc::clone(&self.in_force.borrow())
    }

    fn cached(&self, id: KeyId) -> Option<Result<Arc<ContentKey>, SealError>> {
        let opened = self.opened.read().unwrap_or_else(PoisonError::into_inner);
        opened.get(&id).cloned()
    }

    /// Blocks, unless the key-encryption key is in memory.
    fn unseal(
        &self,
        name: &Address,
        id: KeyId,
        sealed: &Sealed,
    ) -> Result<Arc<ContentKey>, SealError> {
        let bytes = (self.keys).unseal(&name.to_string(), &TenantKeyRow::context(name), sealed);
        let key = bytes.map(|bytes| Arc::new(ContentKey::new(&bytes)));
        let mut opened = self.opened.write().unwrap_or_else(PoisonError::into_inner);
        opened.insert(id, key.clone());
        key
    }

    fn locked(&self, tenant: &TenantId, error: &SealError) -> LedgerError {
        let reason = match error {
            SealError::Damaged => "it is damaged".to_owned(),
            other => other.to_string(),
        };
        let node = &self.node;
        LedgerError::Locked(
            format!("node `{node}` cannot use the key of tenant `{tenant}`: {reason}").into(),
        )
    }

    /// The key of a row; `None` if it was destroyed.
    pub(super) fn key(
        &self,
        name: &Address,
        row: &TenantKeyRow,
    ) -> Result<Option<Arc<ContentKey>>, LedgerError> {
        let Some(sealed) = &row.sealed else {
            return Ok(None);
        };
        let key = match self.cached(row.id) {
            Some(Ok(key)) => Ok(key),
            _ if self.keys.is_local(&sealed.kek) => self.unseal(name, row.id, sealed),
            Some(Err(error)) => Err(error),
            None if self.keys.has(&sealed.kek) => Err(SealError::Unavailable(
                "its provider has not answered yet".to_owned(),
            )),
            None => Err(self.keys.missing(&sealed.kek)),
        };
        key.map(Some)
            .map_err(|error| self.locked(&name.tenant, &error))
    }

    /// Opens the new keys, and forgets the destroyed ones. Returns whether all are open. Blocks.
    fn update(&self, access: &Access) -> bool {
        let mut are_open = true;
        for (name, row) in access.tenant_keys.iter() {
            match (&row.sealed, self.cached(row.id)) {
                (Some(sealed), None | Some(Err(_))) => {
                    are_open &= self.unseal(name, row.id, sealed).is_ok();
                }
                (None, Some(_)) => {
                    let mut opened = self.opened.write().unwrap_or_else(PoisonError::into_inner);
                    opened.remove(&row.id);
                }
                (Some(_), Some(Ok(_))) | (None, None) => {}
            }
        }
        are_open
    }
}

impl TenantKeys for OpenKeys {
    fn overhead(&self) -> usize {
        size_of::<KeyId>() + ContentKey::OVERHEAD
    }

    fn are_used(&self) -> bool {
        !self.in_force.borrow().access.tenant_keys.is_empty()
    }

    fn seal(&self, agent: &Address, content: &[u8]) -> Result<Option<Vec<u8>>, LedgerError> {
        let (in_force, tenant) = (self.in_force(), &agent.tenant);
        if in_force.trust().snapshot().holds(agent) != Classification::Restricted {
            return Ok(None);
        }
        let missing = || self.locked(tenant, &SealError::NoKey);
        let (name, row) = in_force.access.tenant_key(tenant).ok_or_else(missing)?;
        let key = self.key(name, row)?.ok_or_else(missing)?;
        let sealed = key.seal(&row.id, content);
        sealed
            .map(Some)
            .map_err(|error| self.locked(tenant, &error))
    }

    fn open(&self, sealed: &[u8]) -> Result<Vec<u8>, LedgerError> {
        let damaged = || LedgerError::Unreadable("restricted content is damaged".into());
        let (id, sealed) = sealed.split_first_chunk().ok_or_else(damaged)?;
        let key = if let Some(Ok(key)) = self.cached(*id) {
            Some(key)
        } else {
            let in_force = self.in_force();
            let found = (in_force.access.tenant_keys.iter()).find(|(_, row)| row.id == *id);
            let (name, row) = found.ok_or_else(|| {
                let node = &self.node;
                LedgerError::Locked(
                    format!("node `{node}` has not received the key of a tenant yet").into(),
                )
            })?;
            self.key(name, row)?
        };
        key.map_or(Ok(Vec::new()), |key| {
            key.open(sealed).map_err(|_tag| damaged())
        })
    }
}

impl External {
    /// For [`caxton_store::Sealing::attach`].
    pub fn tenant_keys(&self) -> Arc<dyn TenantKeys> {
        self.tenant_keys.clone()
    }

    /// Asks the provider of the key-encryption key, if there is one, for the keys that are not open. Returns whether all are.
    pub async fn open_tenant_keys(&self) -> bool {
        let keys = Arc::clone(&self.tenant_keys);
        if !keys.are_used() {
            return true;
        }
        let updated = blocking(move || Ok(keys.update(&keys.in_force().access)));
        updated.await.unwrap_or(false)
    }

    pub(super) async fn follow_tenant_keys(&self) {
        let mut changes = self.access.changes();
        loop {
            changes.mark_unchanged();
            let are_open = self.open_tenant_keys().await;
            let pause = if are_open { Duration::MAX } else { OPEN_AGAIN };
            if let Ok(Err(_ended)) = timeout(pause, changes.changed()).await {
                return;
            }
        }
    }

    /// A new key for a tenant, with the name of its row. A dry run only checks that this node could seal one.
    ///
    /// # Errors
    /// As [`Self::seal`].
    pub async fn new_tenant_key(
        &self,
        tenant: &TenantId,
        is_dry_run: bool,
    ) -> Result<Option<(Address, TenantKeyRow)>, ValueError> {
        let id: KeyId = self.environment.bytes();
        let name = format!("k{}", hex(&id)).parse();
        let name = Address::new(tenant.clone(), name.map_err(|_never| SealError::Damaged)?);
        self.check_sealing(&name)?;
        if is_dry_run {
            return Ok(None);
        }
        let (keys, now_ms) = (Arc::clone(&self.values.keys), self.now_ms());
        blocking(move || {
            let (context, key) = (TenantKeyRow::context(&name), ContentKey::generate()?);
            let sealed = Some(keys.seal(&name.to_string(), &context, &key, now_ms)?);
            Ok(Some((name, TenantKeyRow { id, sealed })))
        })
        .await
    }

    /// Seals the keys of tenants with this node's key-encryption key, if they have its previous one.
    pub(super) async fn reseal_tenant_keys(&self, access: &Access) -> Result<(), ValueError> {
        let keys = &self.values.keys;
        let is_due = |sealed: &Sealed| {
            keys.has(&sealed.kek) && keys.current_id().is_some_and(|own| own != sealed.kek)
        };
        for (name, before) in access.sealed_tenant_keys().filter(|(_, it)| is_due(it)) {
            let (keys, own, sealed) = (Arc::clone(keys), name.clone(), before.clone());
            let next = blocking(move || {
                let (context, name) = (TenantKeyRow::context(&own), own.to_string());
                let key = keys.unseal(&name, &context, &sealed)?;
                Ok(keys.seal(&name, &context, &key, sealed.sealed_ms)?)
            });
            let next = next.await?;
            let reason = format!("sealed under key {}", next.kek);
            let author = Author {
                operator: self.access.owner(),
                force: false,
            };
            // SECURITY: a key that was destroyed meanwhile stays destroyed.
            let change = |access: &mut Access| {
                let row = access.tenant_keys.get_mut(name);
                if let Some(row) = row.filter(|row| row.sealed.as_ref() == Some(before)) {
                    row.sealed = Some(next);
                }
                Ok(())
            };
            if self.access.change(author, change).await.is_err() {
                break;
            }
            let resource = format!("tenant:{}", name.tenant);
            let event = self.audit.event(EventType::KeyUsed, "rotate", &resource);
            self.audit.append(event.ended(Ending::Success, &reason));
        }
        Ok(())
    }
}

//! Work in the background: new data keys and new versions of secrets, commits of what was used, and the end of unused sessions.

use std::{sync::Arc, time::Duration};

use caxton_access::{
    service::Author,
    state::{Access, SecretRow},
};
use caxton_audit::{Ending, EventType};
use caxton_metadata::Role;
use tokio::time::{Instant, sleep, timeout};

use super::service::External;

/// The longest time between two rounds, while the cluster has secrets, tools, databases or keys of tenants.
const ROUND_MAX: Duration = Duration::from_secs(15);
/// The pause before a provider that was down at the start is asked again.
const IDENTIFY_AGAIN: Duration = Duration::from_secs(5);
/// Secrets that get new data keys in one change.
const RESEALED_MAX: usize = 256;

impl External {
    /// Runs until it is dropped.
    pub async fn run(&self) {
        tokio::join!(
            self.usage.run(),
            self.keep_up(),
            self.identify_keys(),
            self.follow_tenant_keys(),
            self.follow_aws()
        );
    }

    async fn follow_aws(&self) {
        while let Some(aws) = &self.values.aws {
            let access = Arc::clone(&self.access.in_force().access);
            aws.read_all(&access).await;
            drop(access);
            aws.retain(&self.access.in_force().access);
            sleep(aws.refresh).await;
        }
    }

    /// Returns once the providers of the key-encryption keys have answered.
    async fn identify_keys(&self) {
        while !self.values.keys.are_identified() {
            sleep(IDENTIFY_AGAIN).await;
            let keys = Arc::clone(&self.values.keys);
            let _stopping = tokio::task::spawn_blocking(move || keys.identify()).await;
        }
    }

    async fn keep_up(&self) {
        let mut changes = self.access.changes();
        let (mut searched, mut job): (Option<Instant>, _) = (None, None);
        loop {
            let access = Arc::clone(&changes.borrow_and_update().access);
            self.values.retain(&access);
            self.sessions.retain(&access);
            self.pools.retain(&access);
            let round = ROUND_MAX.min(self.rotate_after / 4);
            let is_leader = matches!(*self.control.role().borrow(), Role::Leader { .. });
            if !is_leader || (access.secrets.is_empty() && access.tenant_keys.is_empty()) {
                job = None;
            } else if searched.is_none_or(|searched| searched.elapsed() >= round) {
                // Not at each change, because it reads all secrets.
                let job = job.get_or_insert_with(|| self.environment.job("rotation-secrets"));
                let of_tenants = self.reseal_tenant_keys(&access).await;
                if let Err(error) = &of_tenants {
                    tracing::warn!(%error, "cannot seal the key of a tenant with the new key");
                }
                let (due, resealed) = self.reseal(&access).await;
                let (backlog, is_full) = ((due - resealed) as u64, resealed == RESEALED_MAX);
                if of_tenants.is_ok() && (backlog == 0 || is_full) {
                    job.succeed(backlog);
                } else {
                    job.fail("a new key cannot be made or stored", backlog);
                }
                searched = (!is_full).then(Instant::now);
            }
            let is_unused = access.secrets.is_empty()
                && access.tools.is_empty()
                && access.databases.is_empty()
                && access.tenant_keys.is_empty();
            let pause = if is_unused { Duration::MAX } else { round };
            if let Ok(Err(_ended)) = timeout(pause, changes.changed()).await {
                return;
            }
        }
    }

    /// Whether this node should give a secret a new data key.
    fn is_due(&self, row: &SecretRow) -> bool {
        let (Some(sealed), Some(own)) = (&row.sealed, self.values.keys.current_id()) else {
            return false;
        };
        let now_ms = self.now_ms();
        // A key from the future was made while the clock was wrong.
        let is_old = Duration::from_millis(now_ms.abs_diff(sealed.sealed_ms)) >= self.rotate_after;
        let has_expired = row
            .previous
            .as_ref()
            .is_some_and(|previous| previous.until_ms <= now_ms);
        self.values.keys.has(&sealed.kek) && (is_old || has_expired || sealed.kek != own)
    }

    /// Calls go on meanwhile: a node opens the old row until it has the new one. Returns the number of secrets that were due, and
    /// of those that no longer are.
    async fn reseal(&self, access: &Access) -> (usize, usize) {
        let due = Vec::from_iter(access.secrets.iter().filter(|(_, row)| self.is_due(row)));
        let mut rows = Vec::new();
        for &(name, row) in &due {
            match self.resealed(name, row).await {
                Ok(next) => rows.push((name, row, next)),
                Err(error) => {
                    tracing::warn!(secret = %name, %error, "cannot rotate the data key of a secret");
                    if error.is_of_node() {
                        break;
                    }
                }
            }
            if rows.len() == RESEALED_MAX {
                break;
            }
        }
        let resealed = rows.len();
        if rows.is_empty() {
            return (due.len(), 0);
        }
        let author = Author {
            operator: self.access.owner(),
            force: false,
        };
        // A secret that an operator has changed meanwhile is left to the next round.
        let change = |access: &mut Access| {
            rows.retain(|(name, before, next)| access.replace_secret(name, before, next));
            Ok(())
        };
        if let Err(error) = self.access.change(author, change).await {
            tracing::debug!(%error, "cannot commit new data keys of secrets; trying again");
            return (due.len(), 0);
        }
        for (name, _, next) in &rows {
            let key = next.sealed.as_ref().map_or("", |sealed| &sealed.kek);
            let event = self
                .audit
                .event(EventType::KeyUsed, "rotate", &format!("secret:{name}"));
            self.audit
                .append(event.ended(Ending::Success, &format!("new data key under key {key}")));
        }
        tracing::info!(secrets = rows.len(), "gave secrets new data keys");
        (due.len(), resealed)
    }
}

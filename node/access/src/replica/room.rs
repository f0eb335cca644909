//! The size of the access state. Everything but revocations stops growing early, so that an emergency finds room. Pure.

use caxton_capabilities::SharedMap;

use crate::state::{Access, ChangeError, Class};

/// Above this only revocations, blocks and the freeze are added. Each node has the rows in memory, at about three times their size.
const GROWTH_BYTES_MAX: i64 = 160 << 20;
/// Above this no token, agent or version is added to its list.
const LISTS_BYTES_MAX: i64 = 172 << 20;
/// With the other rows, the replicated state then still fits into a snapshot of 256 MiB.
const BYTES_MAX: i64 = 184 << 20;

/// The bytes of rows and their names, or how a change would alter them.
#[derive(Clone, Debug, Default)]
pub(super) struct Sizes {
    all: i64,
    /// Of secrets, models, tools, databases and webhooks.
    pub(super) tenants: SharedMap<String, i64>,
}

/// The size of one row.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) bytes: usize,
    pub(super) is_deleted: bool,
}

impl Sizes {
    /// Counts the replacement of a row, and returns by how much it grows.
    pub(super) fn replace(&mut self, name: &str, before: Option<Size>, after: Option<Size>) -> i64 {
        let bytes = |size: Option<Size>| {
            size.map_or(0, |size| {
                i64::try_from(name.len() + size.bytes).unwrap_or(i64::MAX)
            })
        };
        let growth = bytes(after) - bytes(before);
        self.all += growth;
        if let (Class::OfTenant, Some(tenant)) = (Class::of(name), name.split('/').nth(1)) {
            let live = |size: Option<Size>| bytes(size.filter(|size| !size.is_deleted));
            let tenant = tenant.to_owned();
            let used = self.tenants.get(&tenant).unwrap_or(&0) + live(after) - live(before);
            if used == 0 {
                self.tenants.remove(&tenant);
            } else {
                self.tenants.insert(tenant, used);
            }
        }
        growth
    }
}

/// Checks the rows of one change against the limits.
pub(super) struct Room<'a> {
    used: &'a Sizes,
    growth: Sizes,
    /// The lowest limit among the rows that grow.
    bytes_max: i64,
}

impl<'a> Room<'a> {
    pub(super) fn new(used: &'a Sizes) -> Self {
        Self {
            used,
            growth: Sizes::default(),
            bytes_max: i64::MAX,
        }
    }

    pub(super) fn add(
        &mut self,
        name: &str,
        json: Option<&[u8]>,
        before: Option<Size>,
        after: Size,
    ) {
        if self.growth.replace(name, before, Some(after)) <= 0 {
            return;
        }
        let class = Class::of(name);
        let is_revoked = || json.is_some_and(|json| class.revocation(json).is_some());
        self.bytes_max = self.bytes_max.min(match class {
            Class::Switch => i64::MAX,
            Class::OfDeletion => BYTES_MAX,
            Class::Revocation => LISTS_BYTES_MAX,
            Class::Revocable(_) if is_revoked() => BYTES_MAX,
            Class::Revocable(_) | Class::OfTenant | Class::Other => GROWTH_BYTES_MAX,
        });
    }

    /// A change that makes nothing larger is always possible.
    pub(super) fn check(&self, next: &Access) -> Result<(), ChangeError> {
        for (tenant, growth) in self.growth.tenants.iter() {
            let used = self.used.tenants.get(tenant).unwrap_or(&0) + growth;
            let max = next.secret_bytes_max(tenant);
            if *growth > 0 && used.unsigned_abs() > max {
                return Err(ChangeError::Invalid(format!(
                    "the secrets, models, tools, databases and webhooks of tenant `{tenant}` would exceed its quota of {}: delete some, or \
                     raise it with `caxton tenant quota {tenant} --secret-bytes SIZE`",
                    caxton_config::show_bytes(max)
                )));
            }
        }
        if self.growth.all <= 0 || self.used.all + self.growth.all <= self.bytes_max {
            return Ok(());
        }
        Err(match self.bytes_max {
            GROWTH_BYTES_MAX => ChangeError::Full {
                what: "bytes of operators, keys, tenants, policies and secrets in the cluster",
                max: usize::try_from(GROWTH_BYTES_MAX).unwrap_or(usize::MAX),
            },
            LISTS_BYTES_MAX => ChangeError::Invalid(
                "the lists of revoked tokens, agents and versions are full: block the tenant, revoke the operator, or freeze \
                 all programs"
                    .to_owned(),
            ),
            _ => ChangeError::Invalid(
                "the cluster has no room for more revocations: freeze all programs, and delete secrets".to_owned(),
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ChangeRecord;

    const REVOKED: &[u8] = br#"{"revoked":{"at_ms":1},"blocked":{"at_ms":1}}"#;

    fn live(bytes: usize) -> Size {
        Size {
            bytes,
            is_deleted: false,
        }
    }

    fn fits(access: &Access, used: &Sizes, name: &str, json: &[u8], before: usize) -> bool {
        let mut room = Room::new(used);
        room.add(name, Some(json), Some(live(before)), live(json.len()));
        room.check(access).is_ok()
    }

    #[test]
    fn full_state_shrinks_and_takes_emergency_actions() {
        let changes: [(&str, &[u8], usize); 7] = [
            ("policies/one", b"{}", 9),
            ("frozen", b"{}", 0),
            ("keys/one", REVOKED, 2),
            ("tenants/one", REVOKED, 2),
            ("tokens/one", b"{}", 0),
            ("keys/one", br#"{"revoked":null}"#, 2),
            ("secrets/one/one", b"{}", 0),
        ];
        let levels = [
            (0, 7),
            (GROWTH_BYTES_MAX, 5),
            (LISTS_BYTES_MAX, 4),
            (BYTES_MAX, 2),
        ];
        for (all, possible) in levels {
            let used = Sizes {
                all,
                ..Sizes::default()
            };
            for (number, (name, json, before)) in changes.into_iter().enumerate() {
                let is_possible = fits(&Access::default(), &used, name, json, before);
                assert_eq!(is_possible, number < possible, "{name} at {all}");
            }
        }
    }

    #[test]
    fn each_tenant_has_its_own_quota() {
        let (mut access, mut used) = (Access::default(), Sizes::default());
        let name = "models/acme/large";
        let full = live((4 << 20) - name.len());
        used.replace(name, None, Some(full));
        assert!(!fits(&access, &used, "secrets/acme/one", b"{}", 1));
        assert!(fits(&access, &used, "secrets/acme/one", b"{}", 2));
        assert!(fits(&access, &used, "secrets/other/one", b"{}", 1));
        let deleted = Size {
            is_deleted: true,
            ..full
        };
        let mut emptied = used.clone();
        emptied.replace(name, Some(full), Some(deleted));
        assert!(emptied.tenants.is_empty());

        let made = ChangeRecord {
            by: String::new(),
            at_ms: 0,
            reason: String::new(),
        };
        let quota = [("secret_bytes".to_owned(), (4 << 20) + 1)].into();
        (access.set_tenant(&"acme".parse().unwrap(), quota, made)).unwrap();
        assert!(fits(&access, &used, "secrets/acme/one", b"{}", 1));
        assert!(!fits(&access, &used, "secrets/acme/one", b"{}", 0));
    }
}

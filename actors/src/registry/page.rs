//! Selects the records for a list, so that only those are copied: a node may have ten thousand.

use std::{collections::BTreeMap, ops::Bound};

use caxton_capabilities::{Address, Name, TenantId};

use crate::ports::AgentRecord;

/// A page of the list of agents, which is ordered by address.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PageOf {
    /// Only agents of this tenant; `None` for all.
    pub tenant: Option<TenantId>,
    /// Only agents after this address.
    pub after: Option<Address>,
    /// The maximum number of records.
    pub limit: usize,
}

impl PageOf {
    pub(super) fn of(&self, records: &BTreeMap<Address, AgentRecord>) -> Vec<AgentRecord> {
        let first = (self.tenant.clone()).map(|tenant| Address::new(tenant, Name::first()));
        let start = match (first, &self.after) {
            (Some(first), Some(after)) if first > *after => Bound::Included(first),
            (_, Some(after)) => Bound::Excluded(after.clone()),
            (Some(first), None) => Bound::Included(first),
            (None, None) => Bound::Unbounded,
        };
        let is_wanted =
            |address: &Address| (self.tenant.as_ref()).is_none_or(|of| address.tenant == *of);
        let found = records.range((start, Bound::Unbounded));
        found
            .take_while(|(address, _)| is_wanted(address))
            .filter(|(address, _)| address.shard.is_none())
            .take(self.limit)
            .map(|(_, record)| record.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use caxton_capabilities::AgentId;
    use uuid::Uuid;

    use super::*;
    use crate::ports::Desired;

    fn records(addresses: &[&str]) -> BTreeMap<Address, AgentRecord> {
        let record = |(number, address): (usize, &&str)| {
            let address: Address = address.parse().unwrap();
            let record = AgentRecord {
                entity_topics: std::collections::BTreeSet::new(),
                is_sharded: false,
                id: AgentId::from_uuid(Uuid::from_u128(number as u128)),
                address: address.clone(),
                created_ms: 0,
                owner: "operator:admin".parse().unwrap(),
                desired: Desired::Running,
                current: 1,
                versions: Vec::new(),
                sequence: 0,
                partition: None,
                canary: None,
                last_canary: None,
                subscribed: std::collections::BTreeSet::new(),
            };
            (address, record)
        };
        addresses.iter().enumerate().map(record).collect()
    }

    fn check(tenant: Option<&str>, after: Option<&str>, limit: usize, expected: &[&str]) {
        let records = records(&["abc/one", "abc/two", "acme/0-0", "acme/one", "b-c/one"]);
        let page = PageOf {
            tenant: tenant.map(|text| text.parse().unwrap()),
            after: after.map(|text| text.parse().unwrap()),
            limit,
        };
        let found = page.of(&records);
        let found: Vec<String> = found.iter().map(|one| one.address.to_string()).collect();
        assert_eq!(found, expected, "{page:?}");
    }

    #[test]
    fn page_has_the_tenants_records_after_the_cursor_up_to_the_limit() {
        check(None, None, 2, &["abc/one", "abc/two"]);
        check(None, Some("abc/two"), 2, &["acme/0-0", "acme/one"]);
        check(None, Some("b-c/one"), 2, &[]);
        check(Some("acme"), None, 9, &["acme/0-0", "acme/one"]);
        check(Some("acme"), Some("abc/one"), 1, &["acme/0-0"]);
        check(Some("acme"), Some("acme/0-0"), 9, &["acme/one"]);
        check(Some("acme"), Some("b-c/one"), 9, &[]);
        check(Some("nobody"), None, 9, &[]);
        check(None, None, 0, &[]);
    }
}

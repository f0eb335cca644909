//! Which rows a member may write. Pure.
//!
//! | row | writer |
//! |---|---|
//! | `agents/TENANT/NAME` | the node that it names, or one with a copy of its partition; a row of another node only if that one was removed. A node can move an agent that it can run into any partition |
//! | `issuers/NODE`, `disks/NODE`, `gateways/NODE`, `erased/NODE`, `erasures/NODE`, `usage/NODE/…` | that node |
//! | all others | the leader |
//!
//! SECURITY: the leader evaluates this for every transaction of another member, whose name its certificate proves. A
//! compromised member cannot write the rows of others.

use crate::state_row::State;

use super::{
    DISKS, PartitionRow,
    agent_row::{AGENTS, AgentRow},
    change::Change,
    rows::Rows,
};

/// The signing keys of nodes.
pub const ISSUERS: &str = "issuers/";
/// Where remote agents reach each node.
pub const GATEWAYS: &str = "gateways/";
/// The ledgers in which each node has erased the tenants that are being deleted.
pub const ERASED: &str = "erased/";
/// The deleted agents and entities whose traces and logs each node asks the others to erase.
pub const ERASURES: &str = "erasures/";
/// What the agents on each node have used today.
pub(crate) const USAGE: &str = "usage/";
/// Operators, keys, tenants, policies, secrets and revocations.
pub const ACCESS: &str = "access/";
/// The key by which the leader recognizes those rows.
pub const ACCESS_KEY: &str = "authority/access-key";
/// The signed cluster state.
pub(super) const STATE: &str = "state";
/// The files of the certificate authority.
pub(super) const AUTHORITY: &str = "authority/";
/// Members and join tokens.
pub(super) const ROSTER: &str = "roster";
/// Bytes of a row that a member writes. An agent's row has about 100.
const MEMBER_ROW_BYTES_MAX: usize = 64 << 10;

/// Whether nodes outside the control group receive a row. Only members of the group have the keys of the authority, which
/// are sealed, and the secrets' hashes of join tokens.
pub(super) fn is_public(name: &str) -> bool {
    !name.starts_with(AUTHORITY) && name != ROSTER
}

/// Whether the member `author` may commit `change`.
///
/// Returns conditions on the rows that this decision depends on. The transaction is committed only if they are still met.
pub(super) fn permit(
    rows: &Rows,
    author: &str,
    change: &Change,
) -> Result<Vec<(String, u64)>, String> {
    let mut conditions = Vec::new();
    for (name, bytes) in &change.writes {
        if bytes
            .as_ref()
            .is_some_and(|bytes| bytes.len() > MEMBER_ROW_BYTES_MAX)
        {
            return Err(format!(
                "row `{name}` has more than {MEMBER_ROW_BYTES_MAX} bytes"
            ));
        }
        if [ISSUERS, DISKS, GATEWAYS, ERASED, ERASURES]
            .iter()
            .any(|prefix| name.strip_prefix(prefix) == Some(author))
        {
            continue;
        }
        let meter = name
            .strip_prefix(USAGE)
            .and_then(|rest| rest.split_once('/'));
        if meter.is_some_and(|(node, _)| node == author) {
            continue;
        }
        if !name.starts_with(AGENTS) {
            return Err(format!("node `{author}` must not write row `{name}`"));
        }
        let present = rows.get(name);
        conditions.push((name.clone(), present.as_ref().map_or(0, |row| row.revision)));
        // SECURITY: a later version wrote a row that cannot be read, and its node still runs the agent.
        let owner = present.map(|row| AgentRow::decode(&row.bytes)).transpose();
        let owner = owner.map_err(|error| format!("row `{name}` cannot be replaced: {error}"))?;
        if let Some(bytes) = bytes {
            let agent = AgentRow::decode(bytes).map_err(|error| error.to_string())?;
            let moves_own = agent.partition.is_some()
                && (owner.as_ref())
                    .is_some_and(|owner| runs(rows, author, owner) && owner.id == agent.id);
            if !moves_own && !runs(rows, author, &agent) {
                return Err(format!("row `{name}` must name node `{author}`"));
            }
        }
        let Some(owner) = owner.filter(|owner| !runs(rows, author, owner)) else {
            continue;
        };
        if let Some(partition) = owner.partition {
            return Err(format!("agent `{name}` is in partition {}", partition.id));
        }
        match removal(rows, &owner.node) {
            Some(revision) => conditions.push((STATE.to_owned(), revision)),
            None => return Err(format!("agent `{name}` runs on node `{}`", owner.node)),
        }
    }
    Ok(conditions)
}

/// Whether the author's own condition on this row is not met.
pub(super) fn is_outdated(rows: &Rows, change: &Change, name: &str) -> bool {
    let mut conditions = change.conditions.iter();
    conditions.any(|condition| condition.0 == name && !rows.meets(condition))
}

/// The row of an agent that has moved since the author read it, if such rows are all that forbids `change`.
pub(super) fn outdated_agent(rows: &Rows, author: &str, change: &Change) -> Option<String> {
    let (outdated, writes): (Vec<_>, Vec<_>) = (change.writes.iter().cloned())
        .partition(|(name, _)| name.starts_with(AGENTS) && is_outdated(rows, change, name));
    let rest = Change {
        conditions: Vec::new(),
        writes,
    };
    permit(rows, author, &rest).ok()?;
    outdated.into_iter().next().map(|(name, _)| name)
}

/// Whether `node` can run this agent.
fn runs(rows: &Rows, node: &str, agent: &AgentRow) -> bool {
    let Some(partition) = agent.partition else {
        return agent.node == node;
    };
    let row = rows.get(&PartitionRow::name(partition.id));
    let row = row.and_then(|row| PartitionRow::decode(&row.bytes));
    row.is_some_and(|row| row.has_copy(node))
}

/// The names of the cluster's members, if there is a cluster state.
pub(super) fn members(rows: &Rows) -> Option<(Vec<String>, u64)> {
    let row = rows.get(STATE)?;
    // The leader verified the signature before it wrote the row.
    let (state, _signature): (&[u8], &[u8]) = postcard::from_bytes_exact(&row.bytes).ok()?;
    let state = State::decode(state).ok()?;
    Some((state.members, row.revision))
}

/// The revision of a cluster state that does not contain this node. Without a readable state no node was removed.
fn removal(rows: &Rows, node: &str) -> Option<u64> {
    let (members, revision) = members(rows)?;
    (!members.iter().any(|member| member == node)).then_some(revision)
}

#[cfg(test)]
pub(super) mod tests {
    use caxton_capabilities::AgentId;

    use super::*;
    use crate::change::{Applied, Entry};

    pub(crate) fn agent(node: &str) -> Vec<u8> {
        let agent = AgentRow {
            partition: None,
            id: AgentId::from_uuid(uuid::Uuid::from_u128(1)),
            node: node.to_owned(),
            services: Vec::new(),
            created_ms: 0,
        };
        agent.encode()
    }

    pub(crate) fn state(members: &[&str]) -> Vec<u8> {
        let state = State {
            version: 1,
            cluster: "acme.example".to_owned(),
            bundle: Vec::new(),
            members: members.iter().map(|name| (*name).to_owned()).collect(),
            removed: Vec::new(),
            former_access: Vec::new(),
            control: Vec::new(),
        };
        let state = state.encode();
        postcard::to_vec(&(state, Vec::<u8>::new())).unwrap()
    }

    fn change(name: &str, bytes: Option<Vec<u8>>) -> Change {
        Change {
            conditions: Vec::new(),
            writes: vec![(name.to_owned(), bytes)],
        }
    }

    fn rows(members: &[&str]) -> Rows {
        let mut rows = Rows::default();
        let mut first = change("agents/acme/a", Some(agent("node-1")));
        first.writes.push((STATE.to_owned(), Some(state(members))));
        let entry = Entry::Change(first).encode().unwrap();
        assert_eq!(rows.apply(5, &entry), Applied::Done(5));
        rows
    }

    #[test]
    fn members_write_only_their_own_rows() {
        let rows = rows(&["node-1", "node-2"]);
        let (own, other) = (Some(agent("node-2")), Some(agent("node-1")));
        let cases = [
            ("agents/acme/b", own.clone(), true),
            ("agents/acme/b", other.clone(), false),
            ("agents/acme/b", Some(b"x".to_vec()), false),
            ("agents/acme/b", None, true),
            ("agents/acme/a", own.clone(), false),
            ("agents/acme/a", None, false),
            ("issuers/node-2", Some(b"key".to_vec()), true),
            (
                "issuers/node-2",
                Some(vec![0; MEMBER_ROW_BYTES_MAX + 1]),
                false,
            ),
            ("issuers/node-1", Some(b"key".to_vec()), false),
            ("issuers/node-1", None, false),
            ("gateways/node-2", own.clone(), true),
            ("gateways/node-1", own.clone(), false),
            ("remote/agents/acme/a", own.clone(), false),
            ("usage/node-2/http/acme/a", own.clone(), true),
            ("usage/node-1/http/acme/a", None, false),
            ("usage/node-22/http/acme/a", None, false),
            ("authority/ca.key", own.clone(), false),
            ("roster", None, false),
            ("access/keys/one", own.clone(), false),
            ("state", own.clone(), false),
            ("voters/1", own.clone(), false),
            ("other", own, false),
        ];
        for (name, bytes, is_permitted) in cases {
            let permitted = permit(&rows, "node-2", &change(name, bytes));
            assert_eq!(permitted.is_ok(), is_permitted, "{name}: {permitted:?}");
        }
    }

    #[test]
    fn outdated_condition_excuses_only_the_write_of_that_agent() {
        let rows = rows(&["node-1", "node-2"]);
        let outdated = |written: &[&str], condition: (&str, u64)| {
            let write = |name: &&str| ((*name).to_owned(), Some(agent("node-2")));
            let change = Change {
                conditions: vec![(condition.0.to_owned(), condition.1)],
                writes: written.iter().map(write).collect(),
            };
            outdated_agent(&rows, "node-2", &change)
        };
        let moved = "agents/acme/a";
        assert_eq!(outdated(&[moved], (moved, 4)).as_deref(), Some(moved));
        assert_eq!(outdated(&[moved], (moved, 5)), None);
        assert_eq!(outdated(&[moved], (STATE, 4)), None);
        assert_eq!(outdated(&[moved, STATE], (moved, 4)), None);
        assert_eq!(outdated(&[STATE], (STATE, 4)), None);
    }

    #[test]
    fn agent_in_a_later_format_cannot_be_replaced() {
        let mut rows = rows(&["node-1", "node-2"]);
        let mut later = agent("node-1");
        later[0] += 1;
        let entry = Entry::Change(change("agents/acme/a", Some(later)));
        let applied = rows.apply(6, &entry.encode().unwrap());
        assert_eq!(applied, Applied::Done(6));
        for bytes in [Some(agent("node-2")), None] {
            let refused = permit(&rows, "node-2", &change("agents/acme/a", bytes));
            assert!(refused.unwrap_err().contains("later format"));
        }
    }

    #[test]
    fn agent_of_a_removed_node_can_be_replaced() {
        let replaced = change("agents/acme/a", Some(agent("node-2")));
        let permitted = permit(&rows(&["node-2"]), "node-2", &replaced);
        let conditions = [("agents/acme/a".to_owned(), 5), (STATE.to_owned(), 5)];
        assert_eq!(permitted.unwrap(), conditions);
        assert!(permit(&rows(&["node-1", "node-2"]), "node-2", &replaced).is_err());
    }
}

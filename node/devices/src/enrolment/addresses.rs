//! Assigns the addresses of devices in the tunnel.

use std::{collections::HashSet, net::Ipv4Addr};

use caxton_metadata::Change;
use caxton_remote::protocol::RefusalKind;
use ipnet::Ipv4Net;

use super::Answer;
use crate::{
    Devices, DevicesError, Enrolment,
    rows::{self, ENROLMENTS, LAST_ADDRESS},
};

/// About 200 bytes each, on every node.
const ENROLMENTS_MAX: usize = 100_000;

impl Devices {
    pub(crate) fn tunnel_network(&self) -> Ipv4Net {
        let (address, prefix) = self.parts.settings.tunnel_network;
        Ipv4Net::new(address, prefix).unwrap_or_else(|_checked| address.into())
    }

    /// Adds the keys in another cluster's backup, on the leader: those of restored agents that have none here. A device keeps its
    /// tunnel address unless that is taken; then it gets another with its next certificate. Returns how many were added.
    pub async fn adopt_keys(&self, saved: Vec<(String, Vec<u8>)>) -> Result<usize, DevicesError> {
        let (_one, control) = (self.changing.lock().await, self.control());
        let present = rows::list::<Enrolment>(control, ENROLMENTS);
        let mut used: HashSet<Ipv4Addr> =
            present.iter().map(|(_, row)| row.tunnel_address).collect();
        let mut change = Change::default();
        for (agent, row) in saved {
            let Some((agent, mut row)) = agent.parse().ok().zip(rows::decode::<Enrolment>(&row))
            else {
                continue;
            };
            let name = rows::enrolment_name(&agent);
            if row.agent.is_none()
                || row.agent != self.agent_id(&agent)
                || control.get(&name).is_some()
            {
                continue;
            }
            if !used.insert(row.tunnel_address) {
                row.tunnel_address = Ipv4Addr::UNSPECIFIED;
            }
            change.writes.push((name, rows::encode(&row)));
        }
        let added = change.writes.len();
        if present.len() + added > ENROLMENTS_MAX {
            return Err(DevicesError::Conflict(format!(
                "the cluster would have more than {ENROLMENTS_MAX} remote agents"
            )));
        }
        if added > 0 {
            // With this count, the next enrolment looks for an address that is not in use.
            let last = used.iter().max().map_or(0, |address| address.to_bits());
            change
                .writes
                .push((LAST_ADDRESS.to_owned(), rows::encode(&(last, u32::MAX))));
            control.commit(change).await?;
        }
        Ok(added)
    }

    /// The next address after the last assigned one, so that policies which name an address do not soon apply to another device.
    /// Also the number of all that were assigned.
    pub(super) fn free_address(&self) -> Answer<(Ipv4Addr, u32)> {
        let (last, assigned) = rows::read::<(u32, u32)>(self.control(), LAST_ADDRESS.to_owned())
            .0
            .unwrap_or_default();
        let network = self.tunnel_network();
        let (first, end) = (
            network.network().to_bits() + 1,
            network.broadcast().to_bits(),
        );
        let next = last.saturating_add(1).clamp(first, end);
        let count = assigned.saturating_add(1);
        // Until the addresses wrap around, all later ones are free.
        if next < end && next - first == assigned && (assigned as usize) < ENROLMENTS_MAX {
            return Ok((Ipv4Addr::from_bits(next), count));
        }
        let enrolments = rows::list::<Enrolment>(self.control(), ENROLMENTS);
        let used: HashSet<Ipv4Addr> = enrolments
            .iter()
            .map(|(_, row)| row.tunnel_address)
            .collect();
        let free = (next..end)
            .chain(first..next)
            .map(Ipv4Addr::from_bits)
            .find(|address| !used.contains(address));
        free.filter(|_| enrolments.len() < ENROLMENTS_MAX).map(|free| (free, count))
            .ok_or_else(|| RefusalKind::Invalid.because(format!("the cluster has {ENROLMENTS_MAX} remote agents, or no address left in remote.tunnel_network")))
    }
}

//! The format of requests between nodes: a bundle of items, each with its length. The answer is a bundle with a result for each.

use caxton_actors::ports::{Carried, PartitionId};
use caxton_consensus::VoterId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::planning::Creation;
use crate::{ports::Refusal, report::Report};

pub(crate) const MALFORMED: &str = "the request is malformed, or has a later format";

/// The most items of a bundle.
pub(super) const ITEMS_MAX: usize = 512;

/// The beginning of an item. Later versions add variants at the end.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// Followed by a request for this member of a group.
    Consensus(PartitionId, VoterId),
    /// Followed by a request for the host.
    Host,
    /// The report of the caller; the answer is that of the called node.
    Exchange(Report),
    /// Is answered once the node has opened this copy.
    Opened(PartitionId, VoterId),
    /// Messages for the next leadership of the called node.
    Carry(PartitionId, Vec<Carried>),
    /// For the leader of the control group; the answer is the partition.
    Create(Creation),
}

/// A value, followed by `rest`.
pub(crate) fn encode(value: &impl Serialize, rest: &[u8]) -> Vec<u8> {
    // Values without floats always have an encoding.
    let mut bytes = postcard::to_vec(value).unwrap_or_default();
    bytes.extend_from_slice(rest);
    bytes
}

/// Undoes [`encode`].
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), String> {
    postcard::take_from_bytes(bytes).map_err(|_malformed| MALFORMED.to_owned())
}

/// Appends an item of these parts to a bundle.
pub(super) fn push(bundle: &mut Vec<u8>, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    bundle.extend(u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes());
    for part in parts {
        bundle.extend_from_slice(part);
    }
}

pub(super) fn push_result(bundle: &mut Vec<u8>, result: &Result<Vec<u8>, Refusal>) {
    match result {
        Ok(answer) => push(bundle, &[&[0], answer]),
        Err(Refusal::Other(reason)) => push(bundle, &[&[1], reason.as_bytes()]),
        Err(Refusal::NotLeader) => push(bundle, &[&[2]]),
    }
}

/// The items of a bundle; `None` if it is malformed.
pub(super) fn items(mut bundle: &[u8]) -> Option<Vec<&[u8]>> {
    let mut items = Vec::new();
    while !bundle.is_empty() && items.len() < ITEMS_MAX {
        let (length, rest) = bundle.split_first_chunk()?;
        let (item, rest) =
            rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
        items.push(item);
        bundle = rest;
    }
    bundle.is_empty().then_some(items)
}

/// Undoes [`push_result`].
pub(super) fn result(item: &[u8]) -> Result<Vec<u8>, Refusal> {
    match item.split_first() {
        Some((0, answer)) => Ok(answer.to_vec()),
        Some((2, _)) => Err(Refusal::NotLeader),
        Some((_, reason)) => Err(Refusal::Other(
            String::from_utf8_lossy(reason)
                .chars()
                .filter(|one| !one.is_control())
                .take(512)
                .collect(),
        )),
        None => Err(MALFORMED.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundles_round_trip_and_truncated_ones_are_refused() {
        let (results, mut bundle) = (
            [
                Ok(vec![1, 2]),
                Err("no".into()),
                Err(Refusal::NotLeader),
                Ok(Vec::new()),
            ],
            Vec::new(),
        );
        results.iter().for_each(|one| push_result(&mut bundle, one));
        assert_eq!(
            items(&bundle)
                .unwrap()
                .into_iter()
                .map(result)
                .collect::<Vec<_>>(),
            results
        );
        assert_eq!(items(&bundle[..bundle.len() - 1]), None);
        assert_eq!(items(&vec![0; 4 * (ITEMS_MAX + 1)]), None);
    }
}

//! Fuzz target for rows of the store.

use std::fmt::Debug;

use caxton_actors::{
    envelope::Envelope,
    ports::{DeadLetter, LedgerError},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    agent_row::{decode_agent, encode_agent},
    tables::{
        MessageRow, RowError, UsageRow, dead_key, decode, encode, pending_key, split_dead_key,
        split_pending_key, split_stamp, stamped,
    },
};

/// Upper limit for the growth of a row when it is encoded again.
const GROWTH_MAX: usize = 64;

/// A row of any table is decoded or rejected, and decoded rows survive encoding and decoding.
pub(crate) fn target(bytes: &[u8]) -> bool {
    let read = [
        same::<MessageRow>(bytes),
        round_trips(bytes, UsageRow::decode, UsageRow::encode),
        same::<Envelope>(bytes),
        round_trips(bytes, decode_agent, encode_agent),
        same::<DeadLetter>(bytes),
        same::<u64>(bytes),
    ];
    if let Ok((sequence, row)) = split_stamp("any", bytes) {
        assert_eq!(stamped(sequence, row), bytes);
    }
    if let Some(key) = bytes.first_chunk() {
        let (agent, sequence) = split_pending_key(key);
        assert_eq!(pending_key(&agent, sequence), *key);
        let (at_ms, id) = split_dead_key(key);
        assert_eq!(dead_key(at_ms, &id), *key);
    }
    read.contains(&true)
}

fn same<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) -> bool {
    round_trips(bytes, |bytes| decode::<T>("any", bytes), encode)
}

fn round_trips<T: PartialEq + Debug>(
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, RowError>,
    encode: impl Fn(&T) -> Result<Vec<u8>, LedgerError>,
) -> bool {
    let Ok(row) = decode(bytes) else {
        return false;
    };
    let written = encode(&row).expect("a decoded row can be encoded");
    assert!(written.len() <= bytes.len() * GROWTH_MAX);
    assert_eq!(decode(&written).as_ref(), Ok(&row));
    let longer = [bytes, b"\0"].concat();
    assert!(decode(&longer).is_err(), "trailing bytes");
    true
}

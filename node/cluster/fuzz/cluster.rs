//! Messages between members and the CA, and the CA's roster on the disk.

use std::time::{Duration, SystemTime};

use caxton_metadata::codec::decode;

use crate::{
    ca::RenewRequest,
    cosign::CosignRequest,
    roster::Roster,
    state::{self, Rank},
};

/// A cluster state is decoded or rejected. Its mark contains its rank, and it is not newer than itself.
pub(crate) fn state(bytes: &[u8]) -> bool {
    // 2026-11-25.
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_795_600_000);
    let Ok(held) = state::own(bytes, now).or_else(|_| state::unsigned(bytes)) else {
        return false;
    };
    assert_eq!(held.bytes, bytes);
    assert_eq!(held.mark().parse::<Rank>(), Ok(held.rank));
    assert!(!matches!(held.next(bytes, now), Ok(Some(_))));
    true
}

/// A request for certificates or a cosignature, or a roster, is decoded or rejected. What is decoded survives a round trip.
pub(crate) fn requests(bytes: &[u8]) -> bool {
    let renewal = decode::<RenewRequest>(bytes).is_ok_and(|request| {
        let written = postcard::to_vec(&request).expect("plain data is written");
        assert!(written.len() <= bytes.len(), "no length is made up");
        true
    });
    let roster = serde_json::from_slice::<Roster>(bytes).is_ok_and(|roster| {
        let written = serde_json::to_vec(&roster).expect("the roster has only string keys");
        assert_eq!(
            serde_json::from_slice::<Roster>(&written).ok(),
            Some(roster)
        );
        true
    });
    let cosign = decode::<CosignRequest>(bytes).is_ok_and(|request| {
        let written = postcard::to_vec(&request).expect("plain data is written");
        assert_eq!(decode::<CosignRequest>(&written).ok(), Some(request));
        true
    });
    renewal || roster || cosign
}

//! Calls between members for the replicated state, its entries and its rows.

use crate::codec::decode as read;
use crate::{
    change::{Applied, Change, Entry},
    messages::{CommitAnswer, EngineRequest, FollowRequest, GroupView, News},
    news::{Copying, after},
    rows::Rows,
};

#[cfg(test)]
#[path = "../../../capabilities/fuzz/smoke.rs"]
mod smoke;

/// A call, an entry or rows are decoded or rejected. A refused transaction changes nothing, and rows survive a round trip.
pub fn replicated(bytes: &[u8]) -> bool {
    let change = read::<Change>(bytes).is_ok_and(|change| {
        let entry = Entry::Change(change)
            .encode()
            .expect("plain data is written");
        let mut rows = Rows::default();
        if !matches!(rows.apply(1, &entry), Applied::Done(_)) {
            assert_eq!(rows.size(), 0);
        }
        true
    });
    let rows = Rows::decode(bytes).is_ok_and(|rows| {
        let encoded = rows.encode();
        let again = Rows::decode(&encoded).expect("encoded rows are decoded");
        assert_eq!(again.encode(), encoded);
        true
    });
    let news = read::<News>(bytes).is_ok_and(|news| Copying::new(news.group, 0).add(news).is_ok());
    let request = read::<FollowRequest>(bytes).is_ok_and(|request| {
        let _news_or_none = after(&Rows::default(), &request.position, request.leader);
        true
    });
    let answers = read::<CommitAnswer>(bytes).is_ok() || read::<GroupView>(bytes).is_ok();
    let is_entry = Entry::decode(bytes).is_ok();
    let is_request = read::<EngineRequest>(bytes).is_ok();
    change || rows || news || request || answers || is_entry || is_request
}

#[cfg(test)]
mod tests {
    use super::{smoke::smoke, *};

    const FOLDER: &str = env!("CARGO_MANIFEST_DIR");

    #[test]
    fn fuzzed_calls_and_rows_of_the_replicated_state_are_decoded_or_rejected() {
        smoke(FOLDER, "replicated", replicated);
    }
}

//! Calls between members for the replicated state, its entries and its rows.

use super::{
    change::{Applied, Change, Entry},
    messages::{CommitAnswer, ConsensusRequest, FollowRequest, GroupView, News, read},
    news::{Copying, after},
    parts::Inbox,
    rows::Rows,
};

/// Bytes that a request in parts may have here.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// A call, an entry or rows are decoded or rejected. A refused transaction changes nothing, and rows survive a round trip.
pub(crate) fn replicated(bytes: &[u8]) -> bool {
    let part = Inbox::default().take(&"node-1".into(), bytes.to_vec(), REQUEST_BYTES_MAX);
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
        if let FollowRequest::Rows { position, leader } = &request {
            let _news_or_none = after(&Rows::default(), position, leader.clone());
        }
        true
    });
    let answers = read::<CommitAnswer>(bytes).is_ok() || read::<GroupView>(bytes).is_ok();
    let is_entry = Entry::decode(bytes).is_ok();
    let is_request = read::<ConsensusRequest>(bytes).is_ok();
    part.is_ok() || change || rows || news || request || answers || is_entry || is_request
}

//! Merges the sorted lists of shards into one page.

use std::collections::BTreeMap;

use caxton_capabilities::EntityId;

use crate::ports::LedgerError;

/// The first `limit` rows of all shards after a cursor, each with its shard. `read` returns those of one shard.
///
/// Ids spread evenly, so each shard is read for its share of the page, and again only while its last row is on the page.
pub(super) fn merge_pages<'a, S, R>(
    shards: &'a [S],
    after: Option<&str>,
    limit: usize,
    mut read: impl FnMut(&S, Option<&str>, usize) -> Result<Vec<(EntityId, R)>, LedgerError>,
) -> Result<BTreeMap<EntityId, (&'a S, R)>, LedgerError> {
    let share = limit.div_ceil(shards.len().max(1));
    let share = share.saturating_add(share / 4).min(limit);
    let mut page = BTreeMap::new();
    let mut unfinished: Vec<(&S, Option<EntityId>)> =
        shards.iter().map(|shard| (shard, None)).collect();
    while !unfinished.is_empty() {
        for (shard, last) in &mut unfinished {
            let rows = read(shard, last.as_ref().map(EntityId::as_str).or(after), share)?;
            *last = rows
                .last()
                .filter(|_| rows.len() >= share)
                .map(|(id, _)| id.clone());
            page.extend(rows.into_iter().map(|(id, row)| (id, (*shard, row))));
        }
        while page.len() > limit {
            page.pop_last();
        }
        unfinished.retain(|(_, last)| last.as_ref().is_some_and(|id| page.contains_key(id)));
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The page after number 9 of the numbers below 1,000 in five shards, and how many rows were read.
    fn page(shard_of: fn(usize) -> usize, limit: usize) -> (Vec<usize>, usize) {
        let mut count = 0;
        let page = merge_pages(
            &[0, 1, 2, 3, 4],
            Some("009"),
            limit,
            |shard, after, limit| {
                let first = after.unwrap().parse::<usize>().unwrap() + 1;
                let numbers = (first..1_000)
                    .filter(|number| shard_of(*number) == *shard)
                    .take(limit);
                let rows: Vec<_> = numbers
                    .map(|number| (format!("{number:03}").parse().unwrap(), number))
                    .collect();
                count += rows.len();
                Ok(rows)
            },
        );
        (
            page.unwrap()
                .into_values()
                .map(|(_, number)| number)
                .collect(),
            count,
        )
    }

    #[test]
    fn page_is_complete_however_the_ids_spread() {
        let spreads: [fn(usize) -> usize; 4] =
            [|_| 3, |n| n % 5, |n| 4 - n / 200, |n| n * n / 70 % 5];
        for shard_of in spreads {
            for limit in [0, 1, 2, 7, 100, 989, 990, 991, usize::MAX] {
                assert_eq!(
                    page(shard_of, limit).0,
                    Vec::from_iter((10..1_000).take(limit))
                );
            }
        }
    }

    #[test]
    fn even_shards_are_read_for_little_more_than_their_share() {
        assert_eq!(page(|number| number % 5, 100).1, 125);
    }
}

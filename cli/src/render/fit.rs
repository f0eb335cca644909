//! Fits the columns of a table into the width of a terminal, so that no row wraps.

use crate::render::table::{Column, Show};

/// Space between two columns.
pub(super) const GAP: usize = 2;
/// Text is truncated to this width before any column is dropped.
const TEXT_READABLE: usize = 20;
/// Minimum width of truncated text.
const TEXT_MIN: usize = 8;
/// Longer names are truncated before any column is dropped.
const NAME_READABLE: usize = 32;
/// Names are truncated to this width before a column without an order is dropped.
const NAME_MIN: usize = 20;

/// Narrows and drops columns until a line has at most `room` characters. A dropped column has no width.
///
/// The steps, each only as far as needed: truncate long text and names; drop the columns that have an order; truncate text and
/// names further; drop the other columns from the right, states last. Names and text get the room that is left. `ids` has the
/// width of the longest id in each column.
pub(super) fn fit(columns: &[&Column], widths: &mut [Option<usize>], ids: &[usize], room: usize) {
    let mut table = Table {
        columns,
        full: widths.to_vec(),
        widths,
        ids,
        room,
    };
    table.narrow(Show::Text, TEXT_READABLE);
    table.narrow(Show::Id, NAME_READABLE);
    let mut optional: Vec<(u8, usize)> = (columns.iter().enumerate())
        .filter_map(|(at, column)| Some((column.drop_order?, at)))
        .collect();
    optional.sort_unstable();
    table.drop(optional.into_iter().map(|(_, at)| at));
    table.narrow(Show::Id, NAME_MIN);
    table.narrow(Show::Text, TEXT_MIN);
    // The first column with a heading names the row.
    let name = columns
        .iter()
        .position(|column| !column.title.is_empty())
        .unwrap_or(0);
    let mut others: Vec<(usize, &&Column)> =
        columns.iter().enumerate().skip(name + 1).rev().collect();
    others.sort_by_key(|(_, column)| column.show == Show::State);
    table.drop(others.into_iter().map(|(at, _)| at));
    table.ids = &[];
    table.narrow(Show::Id, 1);
    table.widen(Show::Id);
    table.widen(Show::Text);
}

struct Table<'a> {
    columns: &'a [&'a Column],
    full: Vec<Option<usize>>,
    widths: &'a mut [Option<usize>],
    ids: &'a [usize],
    room: usize,
}

impl Table<'_> {
    fn used(&self) -> usize {
        let with_gaps: usize = self.widths.iter().flatten().map(|width| width + GAP).sum();
        with_gaps.saturating_sub(GAP)
    }

    /// Narrows the widest columns of a kind, down to `least`.
    fn narrow(&mut self, kind: Show, least: usize) {
        let (room, ids) = (self.room, self.ids);
        let least = |at: usize| ids.get(at).map_or(least, |id| least.max(*id));
        let is_of_kind = |at: usize| {
            self.columns
                .get(at)
                .is_some_and(|column| column.show == kind)
        };
        for (at, width) in self
            .widths
            .iter_mut()
            .enumerate()
            .filter(|(at, _)| is_of_kind(*at))
        {
            // In one step, because a text can have megabytes.
            *width = width.map(|width| width.min(room.max(least(at))));
        }
        while self.used() > room {
            let of_kind = self
                .widths
                .iter_mut()
                .enumerate()
                .filter(|(at, _)| is_of_kind(*at));
            let can_shrink = of_kind
                .filter_map(|(at, width)| width.as_mut().filter(|width| **width > least(at)));
            match can_shrink.max() {
                Some(widest) => *widest -= 1,
                None => return,
            }
        }
    }

    /// Gives the room that is left to the truncated columns of a kind, the narrowest first.
    fn widen(&mut self, kind: Show) {
        while self.used() < self.room {
            let all = self
                .columns
                .iter()
                .zip(&self.full)
                .zip(self.widths.iter_mut());
            let truncated =
                all.filter(|((column, full), width)| column.show == kind && **width < **full);
            match truncated.filter_map(|(_, width)| width.as_mut()).min() {
                Some(narrowest) => *narrowest += 1,
                None => return,
            }
        }
    }

    fn drop(&mut self, order: impl Iterator<Item = usize>) {
        for at in order {
            if self.used() > self.room
                && let Some(width) = self.widths.get_mut(at)
            {
                *width = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::table::column;

    /// The longest id: a serial number.
    const ID_MAX: usize = 40;

    const COLUMNS: [Column; 5] = [
        column("NAME", "name", Show::Id),
        column("AGE", "age", Show::Time).dropped(2),
        column("STATE", "state", Show::State),
        column("SIZE", "size", Show::Bytes).dropped(1),
        column("WHY", "why", Show::Text),
    ];

    fn fitted(name: usize, room: usize) -> [Option<usize>; 5] {
        let mut widths = [name, 3, 7, 8, 100].map(Some);
        fit(&COLUMNS.each_ref(), &mut widths, &[name.min(ID_MAX)], room);
        widths
    }

    #[test]
    fn columns_are_dropped_in_their_order() {
        assert_eq!(fitted(10, 200), [10, 3, 7, 8, 100].map(Some));
        assert_eq!(fitted(10, 80), [10, 3, 7, 8, 44].map(Some));
        assert_eq!(fitted(10, 55), [Some(10), Some(3), Some(7), None, Some(29)]);
        assert_eq!(fitted(10, 40), [Some(10), None, Some(7), None, Some(19)]);
        assert_eq!(fitted(10, 25), [Some(10), None, Some(7), None, None]);
    }

    #[test]
    fn lines_never_exceed_the_room_and_ids_stay_whole_where_they_fit() {
        for room in 1..200 {
            for name in [3, 30, 40, 129] {
                let widths = fitted(name, room);
                let used: usize = widths.iter().flatten().map(|width| width + GAP).sum();
                assert!(used - GAP <= room, "{name} in {room}: {widths:?}");
                assert!(
                    widths[0] >= Some(name.min(ID_MAX).min(room)),
                    "{name} in {room}: {widths:?}"
                );
            }
        }
    }

    #[test]
    fn one_long_name_does_not_cost_the_other_columns() {
        let mut widths = [63, 3, 7, 8, 5].map(Some);
        fit(&COLUMNS.each_ref(), &mut widths, &[], 80);
        assert_eq!(widths, [49, 3, 7, 8, 5].map(Some));
        let mut widths = [63, 3, 7, 8, 5].map(Some);
        fit(&COLUMNS.each_ref(), &mut widths, &[], 40);
        assert_eq!(widths, [Some(24), None, Some(7), None, Some(5)]);
    }
}

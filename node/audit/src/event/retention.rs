//! For how long the text of an event is kept. Its hash is kept forever.

use serde::{Deserialize, Serialize};

use super::{Category, EventType};

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
/// The number of categories.
pub(crate) const CATEGORIES: usize = Category::ALL.len();

impl Category {
    /// All of them. Files of the log have one value for each, in this order.
    pub const ALL: [Self; 9] = [
        Self::Authentication,
        Self::Authorization,
        Self::Resource,
        Self::Agent,
        Self::Session,
        Self::Certificate,
        Self::Policy,
        Self::Configuration,
        Self::Administration,
    ];

    /// Whether its events record who has changed the cluster, which an auditor asks a year later.
    #[must_use]
    pub const fn is_administrative(self) -> bool {
        matches!(
            self,
            Self::Certificate | Self::Policy | Self::Configuration | Self::Administration
        )
    }
}

/// The days for which the text of events is kept, by category.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention([u32; CATEGORIES]);

impl Default for Retention {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Retention {
    /// 90 days for resources, agents and sessions, and a year for the others.
    pub const DEFAULT: Self = Self([365, 365, 90, 90, 90, 365, 365, 365, 365]);

    /// `own` gives the days that are set for one category. The others have `general`, which can lengthen the year of
    /// an administrative category, but not shorten it.
    pub fn new(general: Option<u32>, own: impl Fn(Category) -> Option<u32>) -> Self {
        Self(Category::ALL.map(|category| {
            let default = Self::DEFAULT.days(category);
            let general = general.filter(|days| *days > default || !category.is_administrative());
            own(category).or(general).unwrap_or(default)
        }))
    }

    /// The days of a category.
    #[must_use]
    pub fn days(self, category: Category) -> u32 {
        self.0.get(category as usize).copied().unwrap_or(u32::MAX)
    }

    /// The same in milliseconds.
    #[must_use]
    pub fn age_ms(self, category: Category) -> i64 {
        i64::from(self.days(category)) * DAY_MS
    }
}

impl EventType {
    /// Whether its text is erased at its age. The record of an erasure stays for as long as its segment.
    #[must_use]
    pub fn is_erased(self) -> bool {
        self != Self::AuditRetention
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn general_days_do_not_shorten_the_year_of_administrative_events() {
        let days = |general, own: Option<u32>| {
            let own = |category| own.filter(|_| category == Category::Policy);
            let retention = Retention::new(general, own);
            [
                Category::Agent,
                Category::Authorization,
                Category::Policy,
                Category::Administration,
            ]
            .map(|category| retention.days(category))
        };
        assert_eq!(days(None, None), [90, 365, 365, 365]);
        assert_eq!(days(Some(90), None), [90, 90, 365, 365]);
        assert_eq!(days(Some(2_000), None), [2_000; 4]);
        assert_eq!(days(Some(7), Some(30)), [7, 7, 30, 365]);
    }

    #[test]
    fn categories_are_listed_in_their_order() {
        assert_eq!(
            Category::ALL.map(|category| category as usize),
            std::array::from_fn(|at| at)
        );
    }
}

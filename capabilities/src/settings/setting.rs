//! How each type of setting is merged, and how it is shown in a difference.

use std::{collections::BTreeMap, fmt::Display};

use super::{Entities, Restrictions};

/// The values of a setting as texts, by `FIELD` or `FIELD.ENTRY`.
pub(super) type Shown = BTreeMap<String, String>;

/// The type of a setting. Its default value means that the setting is absent.
pub(super) trait Setting: Default {
    /// This value with the changes of `patch`.
    fn merge(self, patch: Self) -> Self;

    /// Its texts. Values that mean different things MUST have different texts, or a deployment that changes them makes no version.
    fn shown(&self, field: &str) -> Shown;

    /// Removes an entry; `false` if this type has no entry of that name.
    fn unset(&mut self, _entry: &str) -> bool {
        false
    }
}

fn whole(field: &str, text: Option<String>) -> Shown {
    text.map(|text| (field.to_owned(), text))
        .into_iter()
        .collect()
}

fn listed(words: Option<&[String]>) -> Option<String> {
    (words.filter(|words| !words.is_empty())).map(|words| words.join(", "))
}

impl Setting for Option<Vec<String>> {
    fn merge(self, patch: Self) -> Self {
        patch.or(self)
    }

    fn shown(&self, field: &str) -> Shown {
        whole(field, listed(self.as_deref()))
    }
}

impl Setting for Option<String> {
    fn merge(self, patch: Self) -> Self {
        patch.or(self)
    }

    fn shown(&self, field: &str) -> Shown {
        whole(field, self.clone())
    }
}

/// A time, of which 0 means never.
impl Setting for Option<u64> {
    fn merge(self, patch: Self) -> Self {
        patch.or(self)
    }

    fn shown(&self, field: &str) -> Shown {
        whole(field, self.filter(|ms| *ms > 0).map(|ms| ms.to_string()))
    }
}

impl<T: Display> Setting for BTreeMap<String, T> {
    fn merge(mut self, patch: Self) -> Self {
        self.extend(patch);
        self
    }

    fn shown(&self, field: &str) -> Shown {
        self.iter()
            .map(|(name, value)| (format!("{field}.{name}"), value.to_string()))
            .collect()
    }

    fn unset(&mut self, entry: &str) -> bool {
        self.remove(entry);
        true
    }
}

fn merged<T>(old: Option<T>, new: Option<T>, merge: impl FnOnce(T, T) -> T) -> Option<T> {
    match (old, new) {
        (Some(old), Some(new)) => Some(merge(old, new)),
        (old, new) => new.or(old),
    }
}

impl Setting for Option<Restrictions> {
    fn merge(self, patch: Self) -> Self {
        merged(self, patch, |old, new| Restrictions {
            senders: new.senders.or(old.senders),
            performatives: new.performatives.or(old.performatives),
            rate: new.rate.or(old.rate),
            signed: new.signed.or(old.signed),
        })
    }

    fn shown(&self, field: &str) -> Shown {
        let Restrictions {
            senders,
            performatives,
            rate,
            signed,
        } = self.clone().unwrap_or_default();
        let parts = [
            listed(senders.as_deref()).map(|senders| format!("from {senders}")),
            listed(performatives.as_deref()),
            rate.map(|rate| format!("{} s from each sender", rate.replace('/', " per "))),
            (signed == Some(true)).then(|| "operators must sign".to_owned()),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        whole(field, (!parts.is_empty()).then(|| parts.join("; ")))
    }

    fn unset(&mut self, entry: &str) -> bool {
        let mut absent = Restrictions::default();
        let restrictions = self.as_mut().unwrap_or(&mut absent);
        match entry {
            "senders" => restrictions.senders = None,
            "performatives" => restrictions.performatives = None,
            "rate" => restrictions.rate = None,
            "signed" => restrictions.signed = None,
            _ => return false,
        }
        true
    }
}

impl Setting for Option<Entities> {
    fn merge(self, patch: Self) -> Self {
        merged(self, patch, |old, new| Entities {
            max: new.max.or(old.max),
            idle_after_ms: new.idle_after_ms.or(old.idle_after_ms),
            expire_after_ms: new.expire_after_ms.or(old.expire_after_ms),
        })
    }

    fn shown(&self, field: &str) -> Shown {
        let Entities {
            max,
            idle_after_ms,
            expire_after_ms,
        } = self.unwrap_or_default();
        let entries = [
            ("max", max),
            ("idle_after_ms", idle_after_ms),
            ("expire_after_ms", expire_after_ms),
        ];
        (entries.into_iter())
            .filter_map(|(name, value)| Some((format!("{field}.{name}"), value?.to_string())))
            .collect()
    }

    fn unset(&mut self, entry: &str) -> bool {
        let mut absent = Entities::default();
        let entities = self.as_mut().unwrap_or(&mut absent);
        match entry {
            "max" => entities.max = None,
            "idle_after_ms" => entities.idle_after_ms = None,
            "expire_after_ms" => entities.expire_after_ms = None,
            _ => return false,
        }
        true
    }
}

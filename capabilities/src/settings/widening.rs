//! For each setting, what a new value permits or accepts beyond the old one. A new value that cannot be parsed counts as wider.

use std::collections::BTreeMap;

use super::Restrictions;
use crate::{Grant, Pattern, Rights, Widened};

type Words = Option<Vec<String>>;

/// For a setting that gives no access.
pub(super) const fn never<T>(_old: &T, _new: &T) -> Vec<String> {
    Vec::new()
}

pub(super) fn higher_limits(
    old: &BTreeMap<String, u64>,
    new: &BTreeMap<String, u64>,
) -> Vec<String> {
    let higher = new.iter().filter_map(|(name, to)| {
        let (from, to) = (old.get(name).copied(), Some(*to));
        let name = name.clone();
        (from < to).then(|| Widened::Limit { name, from, to }.to_string())
    });
    higher.collect()
}

pub(super) fn removed_protocols(old: &Words, new: &Words) -> Vec<String> {
    let removed = added(new, old).cloned().map(Widened::Protocol);
    removed.map(|one| one.to_string()).collect()
}

pub(super) fn new_services(old: &Words, new: &Words) -> Vec<String> {
    (added(old, new).map(|name| format!("a new service: `{name}`"))).collect()
}

pub(super) fn new_topics(old: &Words, new: &Words) -> Vec<String> {
    (added(old, new).map(|name| format!("a new topic: `{name}`"))).collect()
}

fn added<'a>(old: &'a Words, new: &'a Words) -> impl Iterator<Item = &'a String> {
    (new.iter().flatten()).filter(|word| !old.iter().flatten().any(|old| old == *word))
}

pub(super) fn new_rights(old: &Words, new: &Words) -> Vec<String> {
    let had: Vec<Grant> = (old.iter().flatten())
        .filter_map(|text| text.parse().ok())
        .collect();
    let is_held = |text: &str| {
        let right = text
            .parse()
            .ok()
            .and_then(|one| Rights::try_new([one]).ok());
        right.is_some_and(|right| right.all_beyond(&had).next().is_none())
    };
    (new.iter().flatten())
        .filter(|text| !is_held(text))
        .map(|text| format!("a new right: `{text}`"))
        .collect()
}

/// The messages that `new` accepts and `old` refuses.
pub(super) fn more_messages(old: &Option<Restrictions>, new: &Option<Restrictions>) -> Vec<String> {
    let Restrictions {
        senders,
        performatives,
        rate,
        signed,
    } = old.clone().unwrap_or_default();
    let new = new.clone().unwrap_or_default();
    let includes = |old: &str, new: &str| {
        let patterns = old.parse::<Pattern>().ok().zip(new.parse().ok());
        old == new || patterns.is_some_and(|(old, new)| old.includes(&new))
    };
    let mut more = listed_beyond("sender", &senders, &new.senders, includes);
    more.extend(listed_beyond(
        "performative",
        &performatives,
        &new.performatives,
        |old, new| old == new,
    ));
    if let Some((count, seconds)) = rate.as_deref().and_then(parse_rate) {
        // The count is also the largest burst.
        let is_higher = |(new_count, new_seconds): (u64, u64)| {
            new_count > count || new_count * seconds > count * new_seconds
        };
        if (new.rate.as_deref().and_then(parse_rate)).is_none_or(is_higher) {
            more.push(format!(
                "more than {count} messages per {seconds} s from a sender"
            ));
        }
    }
    if signed == Some(true) && new.signed != signed {
        more.push("unsigned messages of operators".to_owned());
    }
    more
}

/// Parses `N/SECONDS`. Both have at most 32 bits, so their products fit.
fn parse_rate(text: &str) -> Option<(u64, u64)> {
    let number = |text: &str| text.parse::<u32>().ok().map(u64::from);
    let (count, seconds) = text.split_once('/')?;
    number(count).zip(number(seconds))
}

/// The entries of `new` that no entry of `old` includes. An empty list accepts everything.
fn listed_beyond(
    noun: &str,
    old: &Words,
    new: &Words,
    includes: impl Fn(&str, &str) -> bool,
) -> Vec<String> {
    let [old, new] = [old, new].map(|words| words.as_deref().unwrap_or_default());
    match (old, new) {
        ([], _) => Vec::new(),
        (_, []) => vec![format!("every {noun}")],
        _ => (new.iter())
            .filter(|new| !old.iter().any(|old| includes(old, new)))
            .map(|new| format!("a new {noun}: `{new}`"))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Settings;

    fn words(text: &str) -> Words {
        Some(text.split(", ").map(str::to_owned).collect())
    }

    #[test]
    fn protocols_services_topics_and_unreadable_rights_widen() {
        let old = Settings {
            protocols: words("query, request"),
            services: words("money"),
            ..Settings::default()
        };
        let new = Settings {
            protocols: words("request"),
            services: words("money, stock"),
            rights: words("no right"),
            topics: words("news"),
            ..Settings::default()
        };
        let expected = [
            "a protocol that is no longer enforced: `query`",
            "a new service: `stock`",
            "a new right: `no right`",
            "a new topic: `news`",
        ];
        assert_eq!(new.widens(&old), expected);
        assert!(old.widens(&new).is_empty());
    }

    #[test]
    fn messages_that_only_the_new_version_accepts_are_listed() {
        let strict = Restrictions {
            senders: words("acme/*"),
            performatives: words("request"),
            rate: Some("10/60".to_owned()),
            signed: Some(true),
        };
        let check = |change: fn(&mut Restrictions), expected: &[&str]| {
            let mut new = strict.clone();
            change(&mut new);
            assert_eq!(more_messages(&Some(strict.clone()), &Some(new)), expected);
        };
        let faster = "more than 10 messages per 60 s from a sender";
        check(|_| (), &[]);
        check(|new| new.senders = words("acme/one"), &[]);
        check(
            |new| new.senders = words("other/one"),
            &["a new sender: `other/one`"],
        );
        check(
            |new| new.performatives = words("request, inform"),
            &["a new performative: `inform`"],
        );
        check(|new| new.rate = Some("5/30".to_owned()), &[]);
        check(|new| new.rate = Some("10/59".to_owned()), &[faster]);
        check(|new| new.rate = Some("11/600".to_owned()), &[faster]);
        let all = [
            "every sender",
            "every performative",
            faster,
            "unsigned messages of operators",
        ];
        check(|new| *new = Restrictions::default(), &all);
        assert!(more_messages(&None, &Some(strict)).is_empty());
    }
}

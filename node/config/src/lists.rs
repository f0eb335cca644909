//! Settings that are lists separated by commas: seeds and labels.

use std::{collections::BTreeMap, str::FromStr};

/// Members through which a node joins the cluster, each `HOST:PORT`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seeds(pub Vec<String>);

/// A list of members is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write `HOST:PORT`, or several separated by commas")]
pub struct ParseSeedsError;

impl FromStr for Seeds {
    type Err = ParseSeedsError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let seed = |part: &str| {
            let part = part.trim();
            let (host, port) = part.rsplit_once(':').ok_or(ParseSeedsError)?;
            let plain = !host.is_empty() && !host.contains(char::is_whitespace);
            match port.parse::<u16>() {
                Ok(1..) if plain => Ok(part.to_owned()),
                Ok(_) | Err(_) => Err(ParseSeedsError),
            }
        };
        text.split(',')
            .map(seed)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

/// Labels of a node, by which agents are placed: `zone=a,disk=ssd`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels(pub BTreeMap<String, String>);

/// A text is no list of labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected up to 16 different labels such as `zone=a,disk=ssd`, of letters, digits, `.`, `_` and `-`"
)]
pub struct ParseLabelsError;

impl FromStr for Labels {
    type Err = ParseLabelsError;

    fn from_str(text: &str) -> Result<Self, ParseLabelsError> {
        let is_word = |word: &str| {
            (1..=63).contains(&word.len())
                && word
                    .bytes()
                    .all(|one| one.is_ascii_alphanumeric() || b"._-".contains(&one))
        };
        let mut labels = BTreeMap::new();
        for label in text
            .split(',')
            .map(str::trim)
            .filter(|label| !label.is_empty())
        {
            let (key, value) = label.split_once('=').ok_or(ParseLabelsError)?;
            let (key, value) = (
                key.trim().to_ascii_lowercase(),
                value.trim().to_ascii_lowercase(),
            );
            if !is_word(&key)
                || !is_word(&value)
                || labels.len() == 16
                || labels.insert(key, value).is_some()
            {
                return Err(ParseLabelsError);
            }
        }
        Ok(Self(labels))
    }
}

//! What a deployment's event says about the version that runs from then on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{NAME_BYTES_MAX, RULE_BYTES_MAX, Text};

/// The most that details add to a line.
pub const DETAILS_BYTES_MAX: usize = 2_048;

/// The program of an agent's version, and what it may do and use.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Details {
    version: u64,
    program: Text<NAME_BYTES_MAX>,
    rights: Vec<Text<RULE_BYTES_MAX>>,
    /// The number of rights for which the line had no room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    more_rights: Option<usize>,
    limits: BTreeMap<Text<NAME_BYTES_MAX>, u64>,
}

impl Details {
    /// Takes the limits, and then as many rights as fit.
    #[must_use]
    pub fn new(
        version: u64,
        program: &str,
        rights: &[String],
        limits: &BTreeMap<String, u64>,
    ) -> Self {
        let mut details = Self {
            version,
            program: Text::escape(program),
            rights: Vec::new(),
            more_rights: Some(rights.len()),
            limits: (limits.iter())
                .map(|(name, value)| (Text::escape(name), *value))
                .collect(),
        };
        while details.bytes() > DETAILS_BYTES_MAX && details.limits.pop_last().is_some() {}
        for right in rights {
            details.rights.push(Text::escape(right));
            if details.bytes() > DETAILS_BYTES_MAX {
                details.rights.pop();
                break;
            }
        }
        details.more_rights = Some(rights.len() - details.rights.len()).filter(|more| *more > 0);
        details
    }

    fn bytes(&self) -> usize {
        serde_json::to_vec(self).map_or(0, |json| json.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_without_room_are_counted() {
        let limits = [("memory_bytes".to_owned(), 1 << 26)].into();
        let few = Details::new(2, "sha256:00", &["send:acme/a".to_owned()], &limits);
        assert_eq!(
            serde_json::to_string(&few).unwrap(),
            r#"{"version":2,"program":"sha256:00","rights":["send:acme/a"],"limits":{"memory_bytes":67108864}}"#
        );
        let many = Details::new(2, "sha256:00", &vec!["\"".repeat(100); 64], &limits);
        assert!(many.bytes() <= DETAILS_BYTES_MAX);
        assert_eq!((many.rights.len(), many.more_rights), (9, Some(55)));
    }
}

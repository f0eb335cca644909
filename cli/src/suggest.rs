//! "Did you mean": finds the name that is most similar to a misspelt one.

/// Minimum similarity of a suggestion, from 0 to 1 (Jaro-Winkler). 0.8 accepts a typing error and rejects names that only
/// begin alike.
const SIMILARITY_MIN: f64 = 0.8;

/// The name most similar to the typed one, if any is similar enough.
pub(crate) fn nearest<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let similarity = |name: &str| {
        // The same tenant makes no two names similar.
        let (typed, name) = match (typed.split_once('/'), name.split_once('/')) {
            (Some((one, typed)), Some((other, name))) if one == other && !one.is_empty() => {
                (typed, name)
            }
            _ => (typed, name),
        };
        let similarity = strsim::jaro_winkler(typed, name);
        // In a short name, one error costs much similarity.
        let has_one_error = typed.len() >= 3 && strsim::damerau_levenshtein(typed, name) == 1;
        (similarity >= SIMILARITY_MIN || has_one_error).then_some(similarity)
    };
    names
        .filter(|name| *name != typed)
        .filter_map(|name| Some((similarity(name)?, name)))
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, name)| name)
}

/// Words of other tools, and the commands that do the same here.
const ELSEWHERE: [(&str, &str); 19] = [
    ("deploy", "agent deploy"),
    ("logs", "agent logs"),
    ("send", "message send"),
    ("dead-letters", "message dead-letters"),
    ("status", "cluster status"),
    ("members", "cluster members"),
    ("agent create", "agent deploy"),
    ("agent get", "agent show"),
    ("agent inspect", "agent show"),
    ("agent remove", "agent delete"),
    ("agent restart", "node actors restart"),
    ("apikey delete", "revoke key"),
    ("apikey revoke", "revoke key"),
    ("context use", "context select"),
    ("node delete", "cluster delete"),
    ("node drain", "cluster drain"),
    ("operator create", "operator set"),
    ("token revoke", "revoke token"),
    ("--json", "--output=json"),
];

/// The words that do here what `typed` does in other tools.
pub(crate) fn elsewhere(typed: &str) -> Option<&'static str> {
    let found = ELSEWHERE.iter().find(|(other, _)| *other == typed);
    found.map(|(_, own)| *own)
}

/// Whether a word is a misspelling or the beginning of another one, and not a different word with similar letters.
pub(crate) fn is_misspelt(typed: &str, meant: &str) -> bool {
    let (typed, meant) = (typed.trim_start_matches('-'), meant.trim_start_matches('-'));
    let errors_max = if typed.len() > 5 { 2 } else { 1 };
    meant.starts_with(typed)
        || typed.starts_with(meant)
        || strsim::damerau_levenshtein(typed, meant) <= errors_max
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_one_tenant_are_compared_without_it() {
        let nearest = |typed: &str| nearest(typed, ["acme/llama", "acme/relay"].into_iter());
        assert_eq!(nearest("acme/crm"), None);
        assert_eq!(nearest("acme/lama"), Some("acme/llama"));
        assert_eq!(nearest("acmee/relay"), Some("acme/relay"));
    }

    #[test]
    fn typing_errors_get_a_suggestion() {
        let names = ["billing", "dispatcher", "counter-c", "counter-js"];
        let nearest = |typed: &str| nearest(typed, names.into_iter());
        assert_eq!(nearest("biling"), Some("billing"));
        assert_eq!(nearest("dispacher"), Some("dispatcher"));
        assert_eq!(nearest("counter-jss"), Some("counter-js"));
        assert_eq!(nearest("zebra"), None);
    }

    #[test]
    fn short_names_with_one_error_get_a_suggestion() {
        assert_eq!(nearest("dve", ["dev", "prod"].into_iter()), Some("dev"));
    }

    #[test]
    fn different_words_are_not_misspellings() {
        assert!(is_misspelt("agnet", "agent") && is_misspelt("--lim", "--limit"));
        assert!(!is_misspelt("create", "reinstate") && !is_misspelt("--agent", "--tenant"));
    }

    #[test]
    fn words_of_other_tools_lead_to_existing_commands() {
        for (typed, meant) in ELSEWHERE
            .iter()
            .filter(|(typed, _)| !typed.starts_with('-'))
        {
            let path = |line| {
                let words = Vec::from_iter(format!("caxton {line}").split(' ').map(Into::into));
                crate::args::invocation(&words).path
            };
            assert!(path(meant) == *meant && path(typed) != *typed, "{typed}");
        }
    }
}

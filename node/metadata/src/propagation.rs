//! How far a change has spread.

/// The members on which a change is in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Propagation {
    /// Members that confirmed the change, this node first.
    pub effective_on: Vec<String>,
    /// Members that have not confirmed it, including those that are down.
    pub awaited: Vec<String>,
}

impl Propagation {
    /// From the answers of other members. Those of `members` that could not be asked may still serve clients.
    pub fn of(own: &str, answers: Vec<(String, bool)>, members: Vec<String>) -> Self {
        let mut reached = Self::default();
        let absent: Vec<_> = (members.into_iter())
            .filter(|name| name != own && answers.iter().all(|(asked, _)| asked != name))
            .map(|name| (name, false))
            .collect();
        reached.effective_on.push(own.to_owned());
        for (name, is_in_force) in answers.into_iter().chain(absent) {
            if is_in_force {
                reached.effective_on.push(name);
            } else {
                reached.awaited.push(name);
            }
        }
        reached
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_are_down_are_awaited() {
        let names = |all: &[&str]| {
            all.iter()
                .map(|name| (*name).to_owned())
                .collect::<Vec<_>>()
        };
        let answers = vec![("node-2".to_owned(), false)];
        let reached = Propagation::of("node-1", answers, names(&["node-1", "node-2", "node-3"]));
        assert_eq!(reached.effective_on, ["node-1"]);
        assert_eq!(reached.awaited, ["node-2", "node-3"]);
    }
}

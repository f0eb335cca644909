//! The links and sessions of this node, in memory. Time is an argument, in Unix milliseconds.
//!
//! Both are found by the SHA-256 of their token, so the time of a look-up reveals nothing about it.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

use crate::{actions::Submitted, node::Credential, visit::Trouble};

pub(crate) const LINK_MS: u64 = 60_000;
/// Links, and sessions, of one operator. A further one ends the oldest, so no operator can displace those of another.
const PER_OPERATOR_MAX: usize = 16;

/// 256 random bits.
pub(crate) fn token() -> String {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes)
        .expect("the system's generator does not fail once it is seeded");
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(crate) fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) principal: String,
    pub(crate) credential: Credential,
    pub(crate) next: String,
    pub(crate) created_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Session {
    pub(crate) principal: String,
    pub(crate) credential: Credential,
    pub(crate) credential_id: String,
    /// The name of the API key that exists only for this session.
    pub(crate) own_key: Option<String>,
    pub(crate) method: &'static str,
    pub(crate) address: Option<IpAddr>,
    pub(crate) opened_ms: u64,
    pub(crate) state: Mutex<SessionState>,
}

#[derive(Debug, Default)]
pub(crate) struct SessionState {
    pub(crate) used_ms: u64,
    pub(crate) is_closed: bool,
    /// The result of the last action, for the next page.
    pub(crate) notice: Option<String>,
    /// The forms of the last actions.
    pub(crate) submitted: Vec<Submitted>,
    /// Denied paths with the time. Asking again for each page would fill the audit log and raise alerts.
    pub(crate) denied: HashMap<String, (u64, Trouble)>,
}

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    idle_ms: u64,
    lifetime_ms: u64,
    links: Mutex<HashMap<String, Link>>,
    open: Mutex<HashMap<String, Arc<Session>>>,
}

/// Adds an entry with a new token. `age` returns the time of those of the same operator.
fn insert<T>(all: &mut HashMap<String, T>, entry: T, age: impl Fn(&T) -> Option<u64>) -> String {
    let own = Vec::from_iter(
        all.iter()
            .filter_map(|(key, one)| Some((age(one)?, key.clone()))),
    );
    if let Some((_, oldest)) = own.iter().min().filter(|_| own.len() >= PER_OPERATOR_MAX) {
        all.remove(oldest);
    }
    let token = token();
    all.insert(hash(&token), entry);
    token
}

impl Sessions {
    pub(crate) fn new(idle_ms: u64, lifetime_ms: u64) -> Self {
        Self {
            idle_ms,
            lifetime_ms,
            ..Self::default()
        }
    }

    /// Forgets the credentials of links and sessions that have ended.
    pub(crate) fn expire(&self, now_ms: u64) {
        locked(&self.links).retain(|_, link| now_ms < link.created_ms + LINK_MS);
        locked(&self.open).retain(|_, session| {
            let state = locked(&session.state);
            !state.is_closed
                && now_ms < state.used_ms + self.idle_ms
                && now_ms < session.opened_ms + self.lifetime_ms
        });
    }

    pub(crate) fn add_link(&self, link: Link) -> String {
        self.expire(link.created_ms);
        let principal = link.principal.clone();
        insert(&mut locked(&self.links), link, |one| {
            (one.principal == principal).then_some(one.created_ms)
        })
    }

    /// The link with this token, once.
    pub(crate) fn take_link(&self, token: &str, now_ms: u64) -> Option<Link> {
        self.expire(now_ms);
        locked(&self.links).remove(&hash(token))
    }

    pub(crate) fn open(&self, session: Session) -> String {
        locked(&session.state).used_ms = session.opened_ms;
        let principal = session.principal.clone();
        insert(&mut locked(&self.open), Arc::new(session), |one| {
            (one.principal == principal).then_some(one.opened_ms)
        })
    }

    /// The session with this token, unless it has ended. This does not extend it.
    pub(crate) fn find(&self, token: &str, now_ms: u64) -> Option<Arc<Session>> {
        self.expire(now_ms);
        locked(&self.open).get(&hash(token)).cloned()
    }

    /// The sessions of an operator, oldest first.
    pub(crate) fn of(&self, principal: &str) -> Vec<Arc<Session>> {
        let mut own = Vec::from_iter(
            locked(&self.open)
                .values()
                .filter(|one| one.principal == principal)
                .cloned(),
        );
        own.sort_by_key(|session| session.opened_ms);
        own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(sessions: &Sessions, principal: &str, opened_ms: u64) -> String {
        sessions.open(Session {
            principal: principal.to_owned(),
            opened_ms,
            ..Session::default()
        })
    }

    #[test]
    fn link_is_valid_once_and_for_sixty_seconds() {
        let sessions = Sessions::new(1, 1);
        let link = || Link {
            principal: String::new(),
            credential: Credential::default(),
            next: String::new(),
            created_ms: 0,
        };
        let (first, second) = (sessions.add_link(link()), sessions.add_link(link()));
        assert!(sessions.find(&first, 0).is_none(), "a link is no session");
        assert!(sessions.take_link(&first, 59_999).is_some());
        assert!(sessions.take_link(&first, 59_999).is_none());
        assert!(sessions.take_link(&second, 60_000).is_none());
    }

    #[test]
    fn session_ends_when_it_is_idle_or_old() {
        let sessions = Sessions::new(100, 250);
        let (idle, busy) = (open(&sessions, "ada", 0), open(&sessions, "ada", 0));
        assert!(sessions.find(&idle, 99).is_some());
        for now_ms in [99, 198, 249] {
            locked(&sessions.find(&busy, now_ms).unwrap().state).used_ms = now_ms;
        }
        assert!(sessions.find(&idle, 249).is_none());
        assert!(sessions.find(&busy, 250).is_none());
    }

    #[test]
    fn many_sessions_of_one_operator_end_only_their_own() {
        let sessions = Sessions::new(1_000, 1_000);
        let other = open(&sessions, "bob", 0);
        let own = Vec::from_iter((1..=17).map(|at_ms| open(&sessions, "ada", at_ms)));
        assert!(sessions.find(&other, 20).is_some());
        assert!(sessions.find(&own[0], 20).is_none() && sessions.find(&own[1], 20).is_some());
    }
}

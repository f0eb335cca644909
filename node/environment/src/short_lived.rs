//! Keeps a short-lived credential of the platform, such as that of a pod's role, and renews it.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

/// After a failed renewal, while the credential is still valid.
const PAUSE: Duration = Duration::from_secs(30);

struct Held<T> {
    credential: Arc<T>,
    renewal: SystemTime,
    end: SystemTime,
}

/// A credential that is renewed after half of its time, so that it outlasts an outage of its issuer.
pub struct ShortLived<T>(Mutex<Option<Held<T>>>);

impl<T> Default for ShortLived<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> std::fmt::Debug for ShortLived<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

impl<T> ShortLived<T> {
    fn held(&self) -> MutexGuard<'_, Option<Held<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `issued` is awaited only if a new credential is due, and returns it with the time of its end. Its error is returned only if
    /// no valid one is left.
    pub async fn get<E>(
        &self,
        now: SystemTime,
        issued: impl Future<Output = Result<(T, SystemTime), E>>,
    ) -> Result<Arc<T>, E> {
        let mut valid = None;
        if let Some(held) = self.held().as_mut().filter(|held| now < held.end) {
            if now < held.renewal {
                return Ok(Arc::clone(&held.credential));
            }
            // Other requests use it meanwhile.
            held.renewal = now + PAUSE;
            valid = Some(Arc::clone(&held.credential));
        }
        match issued.await {
            Ok((credential, end)) => {
                let credential = Arc::new(credential);
                *self.held() = Some(Held {
                    credential: Arc::clone(&credential),
                    renewal: now + end.duration_since(now).unwrap_or_default() / 2,
                    end,
                });
                Ok(credential)
            }
            Err(error) => valid.ok_or(error),
        }
    }

    /// Drops the credential if `is_outdated` says so.
    pub fn forget_if(&self, is_outdated: impl FnOnce(&T) -> bool) {
        self.held().take_if(|held| is_outdated(&held.credential));
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::ready,
        pin::pin,
        task::{Context, Poll, Waker},
    };

    use super::*;

    #[test]
    fn credential_is_renewed_after_half_of_its_time_and_outlasts_an_outage() {
        let (held, at) = (ShortLived::default(), |seconds| {
            SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
        });
        let get = |now: u64, issued: Option<char>| {
            let issued = issued.map(|issued| (issued, at(now + 1_000))).ok_or(());
            let got = pin!(held.get(at(now), ready(issued)));
            (got.poll(&mut Context::from_waker(Waker::noop()))).map_ok(|got| *got)
        };
        for (now, issued, expected) in [
            (0, None, Err(())),
            (0, Some('a'), Ok('a')),
            (499, Some('b'), Ok('a')),
            (500, None, Ok('a')),
            (529, Some('b'), Ok('a')),
            (530, Some('b'), Ok('b')),
            (1_529, None, Ok('b')),
            (1_530, None, Err(())),
            (1_531, Some('c'), Ok('c')),
        ] {
            assert_eq!(get(now, issued), Poll::Ready(expected), "at {now}");
        }
        held.forget_if(|held| *held == 'c');
        assert_eq!(get(1_532, Some('d')), Poll::Ready(Ok('d')));
    }
}

//! Passwords with one-time codes (RFC 6238), and their lockout. Pure: time and random bytes are arguments.
//!
//! Argon2id derives 52 bytes from a password: 32 verify it, and 20 encrypt the secret of the codes. So the access state,
//! which every member and every backup has, reveals neither factor. The price: a new password needs the current one, or a new
//! secret.

mod strength;

use std::time::Duration;

use argon2::{Algorithm, Argon2, Block, Params, Version};
use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, Zeroizing};

pub use self::strength::{WeakPassword, check_strength};

/// Memory in KiB and passes: the second recommendation of RFC 9106, section 4, on one lane. About 150 ms.
const COST: (u32, u32) = (64 << 10, 3);
/// The most of both that a row may demand.
const COST_MAX: (u32, u32) = (1 << 20, 16);
/// The lifetime of a code, in seconds. Those of the step before and after are valid too, for clocks that differ.
const STEP_S: u64 = 30;

/// The secret of an operator's codes: 160 bits, as RFC 4226 recommends.
pub type CodeSecret = Zeroizing<[u8; 20]>;

/// The password of an operator.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordRow {
    memory_kib: u32,
    passes: u32,
    salt: [u8; 16],
    verifier: [u8; 32],
    sealed_secret: [u8; 20],
    /// The step of the last accepted code. No code is accepted twice.
    used_step: u64,
    /// Failed attempts since the last success or lock.
    failures: u32,
    locked_until_ms: u64,
    /// When it was set; 0 if that is unknown.
    #[serde(default)]
    set_ms: u64,
    /// The passwords before it, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<EarlierPassword>,
}

/// SECURITY: without the secret of the codes, so that a former password does not reveal it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct EarlierPassword {
    memory_kib: u32,
    passes: u32,
    salt: [u8; 16],
    verifier: [u8; 32],
}

impl std::fmt::Debug for PasswordRow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

/// Both factors were valid.
#[derive(Clone)]
pub struct Verified {
    pub secret: CodeSecret,
    step: u64,
    verifier: [u8; 32],
}

impl std::fmt::Debug for Verified {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

/// The result of an attempt to sign in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    Accepted,
    Failed,
    /// It failed, and has locked the password.
    Locking,
    /// The password is locked, so the attempt was not considered.
    Locked,
}

impl PasswordRow {
    /// Hashes a password, which blocks. `None` if the memory for that is lacking.
    pub fn create(password: &str, secret: &CodeSecret, salt: [u8; 16]) -> Option<Self> {
        Self::create_at_cost(password, secret, salt, COST)
    }

    fn create_at_cost(
        password: &str,
        secret: &CodeSecret,
        salt: [u8; 16],
        (memory_kib, passes): (u32, u32),
    ) -> Option<Self> {
        let mut row = Self {
            memory_kib,
            passes,
            salt,
            ..Self::decoy()
        };
        let (verifier, sealed) = row.derive(password, secret)?;
        (row.verifier, row.sealed_secret) = (verifier, *sealed);
        Some(row)
    }

    /// A row that no password matches, so that unknown operators cost as much time as known ones.
    pub const fn decoy() -> Self {
        Self {
            memory_kib: COST.0,
            passes: COST.1,
            salt: [0; 16],
            verifier: [0; 32],
            sealed_secret: [0; 20],
            used_step: 0,
            failures: 0,
            locked_until_ms: 0,
            set_ms: 0,
            earlier: Vec::new(),
        }
    }

    /// The verifier of a password, and `secret` encrypted or decrypted with it.
    fn derive(&self, password: &str, secret: &[u8; 20]) -> Option<([u8; 32], CodeSecret)> {
        let params = Params::new(
            self.memory_kib.min(COST_MAX.0),
            self.passes.min(COST_MAX.1),
            1,
            Some(52),
        )
        .ok()?;
        let mut blocks = Vec::new();
        blocks.try_reserve_exact(params.block_count()).ok()?;
        blocks.resize(params.block_count(), Block::default());
        let mut derived = Zeroizing::new([0; 52]);
        let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let hashed = argon.hash_password_into_with_memory(
            password.as_bytes(),
            &self.salt,
            derived.as_mut_slice(),
            &mut blocks,
        );
        blocks.iter_mut().for_each(Zeroize::zeroize);
        hashed.ok()?;
        let (verifier, pad) = derived.split_first_chunk::<32>()?;
        let mut result = Zeroizing::new(*secret);
        result
            .iter_mut()
            .zip(pad)
            .for_each(|(byte, pad)| *byte ^= pad);
        Some((*verifier, result))
    }

    /// Verifies both factors, which blocks. The result is valid only if [`Self::attempt`] accepts it.
    pub fn verify(&self, password: &str, typed_code: &str, now_ms: u64) -> Option<Verified> {
        let (verifier, secret) = self.derive(password, &self.sealed_secret)?;
        // Apps show a code in two groups.
        let typed: String = typed_code.split_whitespace().collect();
        let now = now_ms / 1_000 / STEP_S;
        let is_typed = |step: &u64| {
            verify_slices_are_equal(code(&secret, *step).as_bytes(), typed.as_bytes()).is_ok()
        };
        let step = (now.saturating_sub(1)..=now + 1).rfind(is_typed);
        verify_slices_are_equal(&verifier, &self.verifier).ok()?;
        Some(Verified {
            step: step?,
            secret,
            verifier,
        })
    }

    /// Records an attempt: `attempts_max` failed ones in a row lock the password for `lockout`.
    pub fn attempt(
        &mut self,
        verified: Option<&Verified>,
        now_ms: u64,
        attempts_max: u32,
        lockout: Duration,
    ) -> Attempt {
        if self.is_locked(now_ms) {
            return Attempt::Locked;
        }
        // SECURITY: the password may have been replaced while it was verified.
        if let Some(verified) =
            verified.filter(|one| one.verifier == self.verifier && one.step > self.used_step)
        {
            (self.used_step, self.failures) = (verified.step, 0);
            return Attempt::Accepted;
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures < attempts_max {
            return Attempt::Failed;
        }
        let lockout_ms = u64::try_from(lockout.as_millis()).unwrap_or(u64::MAX);
        (self.failures, self.locked_until_ms) = (0, now_ms.saturating_add(lockout_ms));
        Attempt::Locking
    }

    /// This password as the successor of one with the same secret, whose used codes stay used.
    #[must_use]
    pub const fn after(mut self, verified: &Verified) -> Self {
        self.used_step = verified.step;
        self
    }

    /// This password as the one that is set now. With it, `history` passwords are remembered.
    #[must_use]
    pub fn succeeding(mut self, before: Option<&Self>, history: usize, now_ms: u64) -> Self {
        let earlier = before.into_iter().flat_map(Self::last_passwords);
        self.earlier = earlier.take(history.saturating_sub(1)).collect();
        self.set_ms = now_ms;
        self
    }

    fn last_passwords(&self) -> impl Iterator<Item = EarlierPassword> {
        let own = EarlierPassword {
            memory_kib: self.memory_kib,
            passes: self.passes,
            salt: self.salt,
            verifier: self.verifier,
        };
        [own].into_iter().chain(self.earlier.iter().cloned())
    }

    /// Whether this is one of the `last` passwords. It hashes each, which blocks. `None` if the memory for that is lacking.
    pub fn is_among_last(&self, password: &str, last: usize) -> Option<bool> {
        let mut is_found = false;
        for earlier in self.last_passwords().take(last) {
            let row = Self {
                memory_kib: earlier.memory_kib,
                passes: earlier.passes,
                salt: earlier.salt,
                ..Self::decoy()
            };
            let (verifier, _) = row.derive(password, &[0; 20])?;
            is_found |= verify_slices_are_equal(&verifier, &earlier.verifier).is_ok();
        }
        Some(is_found)
    }

    pub fn has_expired(&self, age_max: Option<Duration>, now_ms: u64) -> bool {
        age_max.is_some_and(|max| Duration::from_millis(now_ms.saturating_sub(self.set_ms)) >= max)
    }

    pub const fn is_locked(&self, now_ms: u64) -> bool {
        now_ms < self.locked_until_ms
    }

    pub const fn unlock(&mut self) {
        (self.failures, self.locked_until_ms) = (0, 0);
    }
}

/// The six digits of a step (RFC 4226, section 5.3). SHA-1, because several authenticator apps support nothing else.
fn code(secret: &[u8; 20], step: u64) -> String {
    let tag = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret),
        &step.to_be_bytes(),
    );
    let offset = tag
        .as_ref()
        .last()
        .map_or(0, |last| usize::from(last & 0x0f));
    let number = tag
        .as_ref()
        .iter()
        .skip(offset)
        .take(4)
        .fold(0_u32, |number, byte| number << 8 | u32::from(*byte));
    format!("{:06}", (number & 0x7fff_ffff) % 1_000_000)
}

/// A secret as authenticator apps read it (RFC 4648, section 6).
pub fn base32(secret: &[u8; 20]) -> String {
    let letters = secret.chunks(5).flat_map(|chunk| {
        let bits = chunk
            .iter()
            .fold(0_u64, |bits, byte| bits << 8 | u64::from(*byte));
        (0..8).rev().map(
            move |place| match u8::try_from(bits >> (5 * place) & 31).unwrap_or(0) {
                value @ 0..26 => char::from(b'A' + value),
                value => char::from(b'2' + value - 26),
            },
        )
    });
    letters.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8; 20] = b"12345678901234567890";
    const PASSWORD: &str = "correct horse battery";
    const NOW_MS: u64 = 1_111_111_109_000;
    const LOCKOUT: Duration = Duration::from_secs(60);

    fn row(password: &str) -> PasswordRow {
        PasswordRow::create_at_cost(password, &Zeroizing::new(*SECRET), [7; 16], (8, 1)).unwrap()
    }

    fn attempt(row: &mut PasswordRow, password: &str, code_ms: u64, now_ms: u64) -> Attempt {
        let verified = row.verify(password, &code(SECRET, code_ms / 30_000), now_ms);
        row.attempt(verified.as_ref(), now_ms, 3, LOCKOUT)
    }

    #[test]
    fn codes_are_those_of_rfc_6238() {
        for (seconds, digits) in [
            (59, "287082"),
            (1_111_111_109, "081804"),
            (20_000_000_000, "353130"),
        ] {
            assert_eq!(code(SECRET, seconds / 30), digits);
        }
        assert_eq!(base32(SECRET), "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ");
    }

    #[test]
    fn both_factors_are_required_and_a_code_is_valid_once() {
        let mut row = row(PASSWORD);
        assert_ne!(&row.sealed_secret, SECRET);
        assert!(row.verify(PASSWORD, "081 804", NOW_MS).is_some());
        assert!(row.verify(PASSWORD, "", NOW_MS).is_none());
        assert_eq!(
            attempt(&mut row, "another password", NOW_MS, NOW_MS),
            Attempt::Failed
        );
        assert_eq!(
            attempt(&mut row, PASSWORD, NOW_MS - 60_000, NOW_MS),
            Attempt::Failed
        );
        assert_eq!(
            attempt(&mut row, PASSWORD, NOW_MS, NOW_MS),
            Attempt::Accepted
        );
        assert_eq!(attempt(&mut row, PASSWORD, NOW_MS, NOW_MS), Attempt::Failed);
        assert_eq!(
            attempt(&mut row, PASSWORD, NOW_MS - 30_000, NOW_MS),
            Attempt::Failed
        );
        assert_eq!(
            attempt(&mut row, PASSWORD, NOW_MS + 30_000, NOW_MS),
            Attempt::Accepted
        );
    }

    #[test]
    fn failed_attempts_lock_a_password_for_a_time() {
        let mut row = row(PASSWORD);
        for expected in [Attempt::Failed, Attempt::Failed, Attempt::Locking] {
            assert_eq!(attempt(&mut row, "wrong", NOW_MS, NOW_MS), expected);
        }
        let (early, later) = (NOW_MS + 59_999, NOW_MS + 60_000);
        assert_eq!(attempt(&mut row, PASSWORD, early, early), Attempt::Locked);
        assert_eq!(attempt(&mut row, PASSWORD, later, later), Attempt::Accepted);
    }

    #[test]
    fn password_that_was_replaced_during_its_verification_fails() {
        let verified = row(PASSWORD).verify(PASSWORD, "081804", NOW_MS).unwrap();
        assert_eq!(
            row("the new password").attempt(Some(&verified), NOW_MS, 3, LOCKOUT),
            Attempt::Failed
        );
    }

    #[test]
    fn history_has_as_many_passwords_as_are_configured() {
        let mut current = row("password 0");
        for number in 1..=5 {
            current = row(&format!("password {number}")).succeeding(Some(&current), 3, NOW_MS);
        }
        let is_among = |number, last| current.is_among_last(&format!("password {number}"), last);
        assert_eq!(
            [5, 4, 3, 2].map(|number| is_among(number, 3)),
            [true, true, true, false].map(Some)
        );
        assert_eq!([is_among(4, 1), is_among(5, 0)], [Some(false); 2]);
        assert_eq!(current.earlier.len(), 2);
    }

    #[test]
    fn password_of_unknown_age_has_expired_once_an_age_is_set() {
        let (day, dated) = (
            Duration::from_secs(86_400),
            row(PASSWORD).succeeding(None, 0, NOW_MS),
        );
        assert!(!dated.has_expired(Some(day), NOW_MS + 86_399_999));
        assert!(dated.has_expired(Some(day), NOW_MS + 86_400_000));
        let stored = serde_json::to_string(&row(PASSWORD)).unwrap();
        let undated: PasswordRow =
            serde_json::from_str(&stored.replace(",\"set_ms\":0", "")).unwrap();
        assert!(undated.has_expired(Some(day), NOW_MS) && !undated.has_expired(None, NOW_MS));
    }
}

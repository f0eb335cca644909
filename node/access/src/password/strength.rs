//! Which texts can be passwords.

use zeroize::Zeroizing;

/// Twice what NIST SP 800-63B requires to be accepted.
const LENGTH_MAX: usize = 128;
/// Different characters of a password.
const DIFFERENT_MIN: usize = 5;
/// Texts that are tried first, in lower case: a password must not be made of little else.
const GUESSED: [&str; 8] = [
    "password",
    "passw0rd",
    "caxton",
    "qwertyuiop",
    "qwerty",
    "1234567890",
    "123456",
    "admin",
];

/// The text cannot be a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WeakPassword {
    #[error("a password must have {0} to {LENGTH_MAX} characters")]
    Length(usize),
    #[error("a password must have {0} of these: lower case, upper case, digits, other characters")]
    Classes(usize),
    #[error(
        "the password is easy to guess: it repeats few characters, or consists of the operator's name and common words"
    )]
    Guessable,
    #[error("the password was used before: a new one must differ from the last {0}")]
    Reused(usize),
}

/// Checks a new password of `operator` against `console.password_length_min` and `console.password_classes_min`.
pub fn check_strength(
    password: &str,
    operator: &str,
    length_min: usize,
    classes_min: usize,
) -> Result<(), WeakPassword> {
    if !(length_min..=LENGTH_MAX).contains(&password.chars().count()) {
        return Err(WeakPassword::Length(length_min));
    }
    let is_other = |one: char| !(one.is_lowercase() || one.is_uppercase() || one.is_numeric());
    let classes: [fn(char) -> bool; 4] = [
        char::is_lowercase,
        char::is_uppercase,
        char::is_numeric,
        is_other,
    ];
    let used = classes
        .into_iter()
        .filter(|class| password.contains(*class));
    if used.count() < classes_min {
        return Err(WeakPassword::Classes(classes_min));
    }
    let mut rest = Zeroizing::new(password.to_lowercase());
    for word in GUESSED.iter().chain([&operator]) {
        rest = Zeroizing::new(rest.replace(word, ""));
    }
    let different = rest
        .char_indices()
        .filter(|(at, letter)| rest.find(*letter) == Some(*at));
    if different.count() < DIFFERENT_MIN {
        return Err(WeakPassword::Guessable);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_guessable_passwords_are_refused() {
        let check = |password: &str| check_strength(password, "lovelace", 12, 1);
        assert_eq!(check("elevenchars"), Err(WeakPassword::Length(12)));
        assert_eq!(
            check(&"long enough ".repeat(11)),
            Err(WeakPassword::Length(12))
        );
        for guessable in [
            "aaaaaaaaaaaa",
            "Password1234",
            "lovelace123456!",
            "qwertyuiop12",
        ] {
            assert_eq!(
                check(guessable),
                Err(WeakPassword::Guessable),
                "{guessable}"
            );
        }
        assert_eq!(check("übergrößenträger"), Ok(()));
    }

    #[test]
    fn configured_length_and_classes_apply() {
        let check = |password| check_strength(password, "ada", 16, 4);
        assert_eq!(check("Übergrößen 1815"), Err(WeakPassword::Length(16)));
        assert_eq!(check("übergrößen 18150"), Err(WeakPassword::Classes(4)));
        assert_eq!(check("Übergrößen 18150"), Ok(()));
    }
}

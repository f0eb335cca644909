//! The servers into which a node copies the cluster's state.

use super::{units::InvalidValue, values::Given};

/// The node checks the rest when it starts. SECURITY: settings are shown and audited, so one with a password is refused here.
fn url(text: &str, scheme: &str, form: &'static str) -> Result<Option<String>, InvalidValue> {
    if text.is_empty() {
        return Ok(None);
    }
    let rest = text
        .strip_prefix(scheme)
        .and_then(|rest| rest.split_once("://"));
    let has_password = |rest: &str| {
        rest.contains("password=")
            || rest
                .rsplit_once('@')
                .is_some_and(|(user, _)| user.contains(':'))
    };
    match rest {
        Some((_, rest)) if has_password(rest) => Err(InvalidValue::new(
            "has a password",
            "put that into a file, and name it in `mirror.postgres_password_file` or `mirror.redis_password_file`",
        )),
        Some(_) => Ok(Some(text.to_owned())),
        None => Err(InvalidValue::new(
            "is not a URL of this kind of server",
            form,
        )),
    }
}

pub(super) fn postgres_url(given: Given<'_>) -> Result<Option<String>, InvalidValue> {
    url(
        given.text,
        "postgres",
        "the form is postgres://USER@HOST/DATABASE",
    )
}

pub(super) fn redis_url(given: Given<'_>) -> Result<Option<String>, InvalidValue> {
    url(
        given.text,
        "redis",
        "the form is rediss://HOST, or redis://HOST without TLS",
    )
}

/// SECURITY: it becomes a part of statements.
pub(super) fn identifier(given: Given<'_>) -> Result<String, InvalidValue> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if (1..=48).contains(&given.text.len()) && given.text.bytes().all(is_plain) {
        Ok(given.text.to_owned())
    } else {
        Err(InvalidValue::new(
            "is not a name",
            "use 1 to 48 of a-z, 0-9 and _",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_with_a_password_is_refused() {
        let is_taken = |text| postgres_url(Given { text, folder: None }).is_ok();
        assert!(is_taken("postgresql://app@[::1]:5432/a?sslmode=disable"));
        assert!(
            ![
                "postgres://app:a@b@db/a",
                "postgres://app@db/a?password=b",
                "redis://db"
            ]
            .into_iter()
            .any(is_taken)
        );
    }
}

//! Numbers, times and commands as text. Pure.

use caxton_api::codes;
use jiff::{SignedDuration, Timestamp};

use crate::visit::{Fetched, trouble};

/// With commas between thousands.
pub(crate) fn count(number: u64) -> String {
    match number {
        0..1_000 => number.to_string(),
        _ => format!("{},{:03}", count(number / 1_000), number % 1_000),
    }
}

pub(crate) fn rate(per_second: f64) -> String {
    if per_second == 0.0 || per_second >= 10.0 {
        format!("{:.0}", per_second.abs())
    } else {
        format!("{per_second:.1}")
    }
}

fn scaled(number: u64, factor: u64, units: &[&str]) -> String {
    let mut unit = 1;
    for (at, name) in units.iter().enumerate() {
        let whole = number / unit;
        if whole < factor || at + 1 == units.len() {
            let has_tenths = at > 0 && whole < 100;
            return if has_tenths {
                format!("{whole}.{} {name}", number % unit * 10 / unit)
            } else {
                format!("{whole} {name}")
            };
        }
        unit *= factor;
    }
    String::new()
}

pub(crate) fn bytes(number: u64) -> String {
    scaled(number, 1_024, &["B", "KiB", "MiB", "GiB", "TiB"])
}

pub(crate) fn micros(number: u64) -> String {
    scaled(number, 1_000, &["µs", "ms", "s"])
}

pub(crate) fn timestamp(unix_ms: u64) -> Timestamp {
    i64::try_from(unix_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok())
        .unwrap_or_default()
}

/// A time of the API in UTC, to the second.
pub(crate) fn time(text: &str) -> String {
    match text.parse::<Timestamp>() {
        Ok(time) if time == Timestamp::UNIX_EPOCH => "–".to_owned(),
        Ok(time) => time.strftime("%Y-%m-%d %H:%M:%S").to_string(),
        Err(_other) => text.to_owned(),
    }
}

/// The seconds until a time of the API; negative if it has passed.
pub(crate) fn seconds_until(text: &str, now: Timestamp) -> Option<i64> {
    Some(text.parse::<Timestamp>().ok()?.as_second() - now.as_second())
}

/// `in 29 d` or `3 min ago`.
pub(crate) fn relative(seconds: i64) -> String {
    let text = match seconds.unsigned_abs() {
        few @ 0..120 => format!("{few} s"),
        some @ 120..7_200 => format!("{} min", some / 60),
        many @ 7_200..172_800 => format!("{} h", many / 3_600),
        more => format!("{} d", count(more / 86_400)),
    };
    if seconds > 0 {
        format!("in {text}")
    } else {
        format!("{text} ago")
    }
}

/// A time as people type it, for the API: `30m` or `2d` before now, a day, or a time, by default in UTC. Empty stays empty.
pub(crate) fn typed_time(field: &str, text: &str, now: Timestamp) -> Fetched<String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let lower = text.to_lowercase();
    if lower == "now" {
        return Ok(now.to_string());
    }
    let days = lower
        .strip_suffix('d')
        .and_then(|days| days.trim().parse::<u16>().ok());
    let ago = days
        .map(|days| SignedDuration::from_hours(24 * i64::from(days)))
        .or_else(|| lower.parse().ok());
    let in_utc = || jiff::tz::Offset::UTC.to_timestamp(text.parse().ok()?).ok();
    let time = ago
        .and_then(|ago| now.checked_sub(ago.abs()).ok())
        .or_else(|| text.parse().ok())
        .or_else(in_utc);
    let invalid = || {
        trouble(
            codes::INVALID_VALUE,
            format!("{field} `{text}` is not a time: write 30m, 2d or 2026-11-21 12:00"),
        )
    };
    time.map(|time| time.max(Timestamp::UNIX_EPOCH).to_string())
        .ok_or_else(invalid)
}

/// Escapes the characters that change the direction of reading, with which a text can look like another.
pub(crate) fn undisguised(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                out.extend(letter.escape_unicode())
            }
            _ => out.push(letter),
        }
    }
    out
}

/// A word for a shell. Control characters are dropped: a terminal would act on them when they are pasted.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-+:@%,=".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!(
        "'{}'",
        word.replace(char::is_control, "").replace('\'', r"'\''")
    )
}

/// A typed name or address in lower case. The id of an entity keeps its case.
pub(crate) fn typed_address(text: &str) -> String {
    let end = text
        .match_indices('/')
        .nth(1)
        .map_or(text.len(), |(at, _)| at);
    let (agent, id) = text.split_at(end);
    agent.to_lowercase() + id
}

/// The command for a request with filters that have no flags.
pub(crate) fn api_command(path: &str, query: &[(&str, &str)]) -> String {
    format!(
        "caxton api GET {}",
        quoted(&crate::request::url(path, query))
    )
}

/// A duration as people type it, in microseconds. A number without a unit is milliseconds.
pub(crate) fn typed_micros(text: &str) -> Fetched<u128> {
    let unit = if text.ends_with(char::is_alphabetic) {
        ""
    } else {
        "ms"
    };
    let time = format!("{}{unit}", text.to_lowercase()).parse::<SignedDuration>();
    let micros = time
        .ok()
        .and_then(|time| u128::try_from(time.as_micros()).ok());
    micros.ok_or_else(|| {
        trouble(
            codes::INVALID_VALUE,
            format!("`{text}` is not a duration: write 0.5ms, 100ms or 2s"),
        )
    })
}

/// A command with those of its flags that have a value.
pub(crate) fn command(start: &str, flags: &[(&str, &str)]) -> String {
    let given = flags.iter().filter(|(_, value)| !value.is_empty());
    given.fold(format!("caxton {start}"), |line, (flag, value)| {
        let between = if value.starts_with('-') { '=' } else { ' ' };
        format!("{line} --{flag}{between}{}", quoted(value))
    })
}

/// A text in which each hash has only its first twelve digits.
pub(crate) fn short_hashes(text: &str) -> String {
    let parts = text
        .split_inclusive(|letter: char| !letter.is_ascii_hexdigit())
        .map(|part| {
            let digits = part.bytes().take_while(u8::is_ascii_hexdigit).count();
            match (part.get(..12), part.get(digits..)) {
                (Some(start), Some(rest)) if digits >= 64 => format!("{start}…{rest}"),
                _ => part.to_owned(),
            }
        });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_hashes_are_shortened() {
        let (hash, id) = ("ab".repeat(32), "cd".repeat(16));
        assert_eq!(
            short_hashes(&format!("sha256:{hash}é {id} {hash}")),
            format!("sha256:abababababab…é {id} abababababab…")
        );
    }

    #[test]
    fn figures_have_separators_and_units() {
        assert_eq!(
            [count(999), count(10_000), count(1_002_003)],
            ["999", "10,000", "1,002,003"]
        );
        assert_eq!(
            [
                bytes(1_023),
                bytes(1_536),
                bytes(200 << 20),
                bytes(u64::MAX)
            ],
            ["1023 B", "1.5 KiB", "200 MiB", "16777215 TiB"]
        );
        assert_eq!(
            [micros(48), micros(3_150), micros(2_000_000_000)],
            ["48 µs", "3.1 ms", "2000 s"]
        );
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        let now = "2026-11-21T12:00:00Z".parse().unwrap();
        for typed in [
            "1d",
            "1D",
            "24h",
            "1440 m",
            "2026-11-20 12:00",
            "2026-11-20T13:00:00+01:00",
        ] {
            assert_eq!(
                typed_time("since", typed, now).unwrap(),
                "2026-11-20T12:00:00Z",
                "{typed}"
            );
        }
        assert_eq!(
            typed_time("until", "Now", now).unwrap(),
            "2026-11-21T12:00:00Z"
        );
        assert!(
            typed_time("since", "yesterday", now)
                .unwrap_err()
                .detail
                .contains("`yesterday` is not a time")
        );
    }

    #[test]
    fn text_of_users_cannot_extend_a_command() {
        let flags = [
            ("actor", "x'; rm -rf ~\n"),
            ("type", ""),
            ("since", "2h"),
            ("text", "--all"),
        ];
        assert_eq!(
            command("audit list", &flags),
            r"caxton audit list --actor 'x'\''; rm -rf ~' --since 2h --text=--all"
        );
    }

    #[test]
    fn durations_are_read_with_and_without_a_unit() {
        let read = ["100", "0.5", "5MS", "2 s", "soon", "-1s"].map(|text| typed_micros(text).ok());
        assert_eq!(
            read,
            [
                Some(100_000),
                Some(500),
                Some(5_000),
                Some(2_000_000),
                None,
                None
            ]
        );
    }
}

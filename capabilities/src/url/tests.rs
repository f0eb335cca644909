use proptest::prelude::*;

use super::*;

fn pattern(text: &str) -> UrlPattern {
    text.parse().unwrap()
}

fn target(text: &str) -> HttpTarget {
    let (method, url) = text.split_once(' ').unwrap();
    let (at, _) = url.match_indices('/').nth(2).unwrap();
    let (origin, path) = url.split_at(at);
    HttpTarget {
        method: method.to_owned(),
        origin: origin.parse().unwrap(),
        path: path.to_owned(),
    }
}

#[test]
fn patterns_have_one_spelling() {
    for (typed, canonical) in [
        (
            "https://api.example.com/v1/*",
            "https://api.example.com/v1/*",
        ),
        ("HTTPS://API.Example.com.:443", "https://api.example.com/*"),
        (
            "post, get http://*.example.com:81/a",
            "GET,POST http://*.example.com:81/a",
        ),
        ("http://[0:0::1]:80/", "http://[::1]/"),
        ("https://*", "https://*/*"),
    ] {
        assert_eq!(pattern(typed).to_string(), canonical);
        assert_eq!(pattern(canonical), pattern(typed));
    }
}

#[test]
fn invalid_patterns_name_the_invalid_part() {
    use ParseUrlError::{Host, Long, Method, Path, Port, Scheme};
    let long = format!("https://example.com/{}", "a".repeat(255));
    for (text, error) in [
        ("api.example.com", Scheme),
        ("ftp://example.com", Scheme),
        ("TRACE https://example.com", Method),
        ("https://user@example.com", Host),
        ("https://*example.com", Host),
        ("https://a.*.com", Host),
        ("https://*.0.0.1", Host),
        ("https://bücher.example", Host),
        ("http://0x7f.1", Host),
        ("http://2130706433", Host),
        ("https://example.com:0", Port),
        ("https://example.com:*", Port),
        ("https://example.com/*/a", Path),
        ("https://example.com/a?b", Path),
        ("https://example.com/a b", Path),
        ("https://example.com/a/%2E%2e/*", Path),
        (&long, Long),
    ] {
        assert_eq!(text.parse::<UrlPattern>(), Err(error), "{text}");
    }
}

#[test]
fn pattern_covers_only_its_methods_servers_and_paths() {
    let right = pattern("GET,POST https://*.example.com/v1/*");
    for covered in [
        "GET https://api.example.com/v1/",
        "POST https://a.b.example.com/v1/a%2Fb/c..d",
    ] {
        assert!(right.covers(&target(covered)), "{covered}");
    }
    for other in [
        "PUT https://api.example.com/v1/a",
        "PROPFIND https://api.example.com/v1/a",
        "GET http://api.example.com:443/v1/a",
        "GET https://api.example.com:8443/v1/a",
        "GET https://example.com/v1/a",
        "GET https://evilexample.com/v1/a",
        "GET https://api.example.com.evil.test/v1/a",
        "GET https://api.example.com/v1",
        "GET https://api.example.com/v10/a",
        "GET https://api.example.com/v1/..%2Fadmin",
        "GET https://api.example.com/v1/%252e%252e/admin",
        "GET https://api.example.com/v1/%25%32%65%25%32%65/admin",
        "GET https://api.example.com/v1/..;/admin",
        "GET https://api.example.com/v1/..%5cadmin",
    ] {
        assert!(!right.covers(&target(other)), "{other}");
    }
    assert!(pattern("https://a.test").covers(&target("PROPFIND https://a.test/..%2F")));
    assert!(!pattern("https://a.test/a").covers(&target("GET https://a.test/ab")));
}

proptest! {
    #[test]
    fn included_pattern_covers_nothing_more(
        one in "(GET |GET,PUT )?https?://(\\*|\\*\\.b|a\\.b|\\*\\.a\\.b)/(a|a/|ab)?\\*?",
        other in "(GET |GET,PUT )?https?://(\\*|\\*\\.b|a\\.b|\\*\\.a\\.b)/(a|a/|ab)?\\*?",
    ) {
        let (one, other) = (pattern(&one), pattern(&other));
        let mut is_superset = true;
        for method in ["GET", "PUT", "LOCK"] {
            for origin in ["http://", "https://"].map(|scheme| ["a.b", "c.b", "c.a.b", "c"].map(|host| [scheme, host].concat())).concat() {
                for path in ["/", "/a", "/a/", "/a/c", "/ab", "/abc", "/ac", "/c", "/a/..%2fc"] {
                    let request = target(&format!("{method} {origin}{path}"));
                    is_superset &= one.covers(&request) || !other.covers(&request);
                }
            }
        }
        prop_assert_eq!(one.includes(&other), is_superset);
    }

    #[test]
    fn any_text_parses_or_fails(text in "\\PC*") {
        if let Ok(parsed) = format!("https://{text}").parse::<UrlPattern>() {
            prop_assert_eq!(pattern(&parsed.to_string()), parsed);
        }
    }
}

//! Tokens in the forms that identity providers document.

use caxton_jwt::{Algorithm, Refused};
use serde_json::{Value, json};

use crate::fixture::{AUDIENCE, ISSUER, NOW, Setting, header, with};

fn extended(base: Value, more: &Value) -> String {
    let members = more.as_object().unwrap().iter();
    let all = members.fold(base, |all, (name, value)| with(all, name, value.clone()));
    all.to_string()
}

fn required() -> Value {
    json!({ "iss": ISSUER, "aud": AUDIENCE, "sub": "ada", "iat": NOW, "exp": NOW + 60 })
}

#[test]
fn tokens_of_the_usual_providers_are_accepted() {
    let setting = Setting::new(Algorithm::Rs256);
    for (provider, own_header, own_claims) in [
        (
            "Clerk",
            json!({ "cat": "cl_B7d4PD111AAA" }),
            json!({ "sid": "sess_1", "v": 2, "fva": [0, -1], "nbf": NOW - 10, "o": { "id": "org_1" } }),
        ),
        (
            "Entra ID",
            json!({ "x5t": "one" }),
            json!({ "iat": NOW - 300, "nbf": NOW - 300, "exp": NOW + 86_400, "ver": "2.0", "roles": ["Deploy"] }),
        ),
        (
            "Auth0",
            json!({ "typ": "at+jwt" }),
            json!({ "sub": "auth0|5f7c", "aud": [AUDIENCE, "https://a.example/userinfo"], "exp": NOW + 86_400, "permissions": [] }),
        ),
        (
            "Okta",
            json!({}),
            json!({ "sub": "ada@example.com", "ver": 1, "jti": "AT.0mP4", "scp": ["openid"], "groups": ["Everyone"] }),
        ),
        (
            "Keycloak",
            json!({}),
            json!({ "typ": "Bearer", "aud": [AUDIENCE, "account"], "realm_access": { "roles": ["user"] }, "groups": ["/staff"] }),
        ),
    ] {
        let own_header = extended(header(Algorithm::Rs256), &own_header);
        let judged = setting.of_texts(&own_header, &extended(required(), &own_claims));
        assert_eq!(judged.err(), None, "{provider}");
    }
}

#[test]
fn groups_that_mean_nothing_are_not_read() {
    let mut setting = Setting::new(Algorithm::EdDsa);
    let many = with(required(), "_claim_names", json!({ "groups": "src1" }));
    assert_eq!(setting.of_claims(&many), Err(Refused::GroupsElsewhere));
    setting.trusted[0].0 = setting.trusted[0].0.clone().without_groups();
    for claims in [many, with(required(), "groups", json!(["admins"]))] {
        assert!(setting.of_claims(&claims).unwrap().groups.is_empty());
    }
}

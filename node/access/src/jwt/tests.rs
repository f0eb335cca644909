use std::{collections::BTreeSet, os::unix::fs::PermissionsExt as _};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use caxton_jwt::Algorithm;

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;
const SECOND_NS: u64 = 1_000_000_000;

impl Logins {
    /// Authenticates with a token where no operator has an identity.
    pub(crate) fn login(&self, token: &str, now_ms: u64) -> Result<Login, LoginError> {
        self.identify(token, &Identities::default(), now_ms)
    }
}

/// An issuer with a key, and the file in which it publishes it.
struct TestIssuer {
    folder: tempfile::TempDir,
    key: Ed25519KeyPair,
}

impl TestIssuer {
    fn new(seed: u8) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let key = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        Self { folder, key }
    }

    fn file(&self) -> std::path::PathBuf {
        self.folder.path().join("keys.json")
    }

    fn publish(&self, key: &Ed25519KeyPair) {
        let x = URL_SAFE_NO_PAD.encode(key.public_key().as_ref());
        let set = format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{x}"}}]}}"#);
        self.write(&set, 0o644);
    }

    /// Replaces the file by a rename, as publishing tools do.
    fn write(&self, text: impl AsRef<[u8]>, mode: u32) {
        let next = self.folder.path().join("next");
        fs::write(&next, text).unwrap();
        fs::set_permissions(&next, fs::Permissions::from_mode(mode)).unwrap();
        fs::rename(next, self.file()).unwrap();
    }

    fn logins(&self) -> Logins {
        self.mapped("")
    }

    fn mapped(&self, operators: &str) -> Logins {
        let audiences = BTreeSet::from(["caxton".to_owned()]);
        let algorithms = BTreeSet::from([Algorithm::EdDsa]);
        let issuer = Issuer::try_new("https://idp.example".into(), audiences, algorithms);
        Logins::open(Jwt {
            issuer: issuer.unwrap(),
            keys: JwtKeys::File(self.file()),
            operators: operators.parse().unwrap(),
        })
    }

    fn token(&self, subject: &str, more: &str) -> String {
        let (from, until) = (NOW_MS / 1_000 - 10, NOW_MS / 1_000 + 600);
        let claims = format!(
            r#"{{"iss":"https://idp.example","sub":"{subject}","aud":"caxton","iat":{from},"exp":{until}{more}}}"#
        );
        let [header, claims] =
            [r#"{"alg":"EdDSA"}"#, &claims].map(|part| URL_SAFE_NO_PAD.encode(part));
        let signed = format!("{header}.{claims}");
        let signature = self.key.sign(signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref()))
    }
}

#[test]
fn jwt_yields_operator_groups_and_expiry() {
    let idp = TestIssuer::new(1);
    idp.publish(&idp.key);
    let logins = idp.logins();
    let token = idp.token("ann", r#","groups":["night-shift"],"jti":"one""#);
    let login = logins.login(&token, NOW_MS).unwrap();
    assert_eq!(login.operator.as_str(), "ann");
    assert_eq!(login.groups, BTreeSet::from([Arc::from("night-shift")]));
    assert_eq!(login.until_ms, NOW_MS + 600_000);
    let digest: [u8; 32] = Sha256::digest("one").into();
    assert_eq!(login.digest, digest);
    let nameless = idp.token("ann", "");
    let digest: [u8; 32] = Sha256::digest(&nameless).into();
    assert_eq!(logins.login(&nameless, NOW_MS).unwrap().digest, digest);
    let late = logins.login(&token, NOW_MS + 3_600_000);
    assert_eq!(late, Err(LoginError::Refused(Refused::Expired)));
}

#[test]
fn jwt_subject_must_be_a_valid_operator_name() {
    let idp = TestIssuer::new(1);
    idp.publish(&idp.key);
    let logins = idp.logins();
    for subject in ["Ann", "ann@example.com", "operator:ann", "../ann"] {
        let refused = logins.login(&idp.token(subject, ""), NOW_MS);
        assert!(matches!(refused, Err(LoginError::Subject(_))), "{subject}");
    }
}

#[test]
fn jwt_key_file_is_reloaded_when_it_changes() {
    let (idp, other) = (TestIssuer::new(1), TestIssuer::new(2));
    let logins = idp.logins();
    let token = idp.token("ann", "");
    assert_eq!(logins.login(&token, NOW_MS), Err(LoginError::NoKeys));
    idp.publish(&idp.key);
    assert_eq!(logins.login(&token, NOW_MS), Err(LoginError::NoKeys));
    logins.look();
    assert!(logins.login(&token, NOW_MS).is_ok());
    idp.publish(&other.key);
    logins.look();
    assert!(logins.login(&token, NOW_MS).is_err());
    assert!(logins.login(&other.token("ann", ""), NOW_MS).is_ok());
    assert!(logins.is_due(0) && !logins.is_due(SECOND_NS - 1) && logins.is_due(SECOND_NS));
}

#[test]
fn invalid_jwt_key_file_keeps_the_previous_keys() {
    let idp = TestIssuer::new(1);
    idp.publish(&idp.key);
    let logins = idp.logins();
    let long = "x".repeat(KEY_SET_BYTES_MAX + 1);
    let wrong: [&[u8]; 5] = [
        b"",
        b"{\"keys\":",
        b"[]",
        long.as_bytes(),
        b"{\"keys\":[{\"kid\":\"\xc3",
    ];
    for text in wrong {
        idp.write(text, 0o644);
        logins.look();
        assert!(logins.login(&idp.token("ann", ""), NOW_MS).is_ok());
    }
    // A set without keys is valid: an issuer revokes its keys with it.
    idp.write("{\"keys\":[]}", 0o644);
    logins.look();
    assert!(logins.login(&idp.token("ann", ""), NOW_MS).is_err());
}

#[test]
fn missing_or_writable_jwt_key_file_removes_the_keys() {
    let idp = TestIssuer::new(1);
    let set = || idp.publish(&idp.key);
    let takes = |logins: &Logins| {
        logins.look();
        logins.login(&idp.token("ann", ""), NOW_MS).is_ok()
    };
    set();
    let logins = idp.logins();
    assert!(takes(&logins));
    fs::remove_file(idp.file()).unwrap();
    assert!(!takes(&logins));
    set();
    assert!(takes(&logins));
    for mode in [0o664, 0o646] {
        let text = fs::read_to_string(idp.file()).unwrap();
        idp.write(&text, mode);
        assert!(!takes(&logins), "{mode:o}");
        set();
        assert!(takes(&logins));
    }
}

#[test]
fn jwt_claims_are_mapped_to_operators() {
    let idp = TestIssuer::new(1);
    idp.publish(&idp.key);
    let logins = idp.mapped(
        "ada tid=1-a,oid=2-b; pipeline sub=repo:octo-org/octo-repo:ref:refs/heads/main; bot repository_id=74",
    );
    let operator = |subject: &str, more: &str| {
        let login = logins.login(&idp.token(subject, more), NOW_MS);
        login.map(|login| login.operator.to_string())
    };
    let entra = r#","tid":"1-a","oid":"2-b","email":"ada@example.com""#;
    assert_eq!(operator("aBcD_x", entra).unwrap(), "ada");
    let main = "repo:octo-org/octo-repo:ref:refs/heads/main";
    assert_eq!(operator(main, "").unwrap(), "pipeline");
    assert_eq!(operator("x", r#","repository_id":74"#).unwrap(), "bot");
    for (subject, more) in [
        ("x", r#","tid":"1-c","oid":"2-b""#),
        ("x", r#","oid":"2-b""#),
        ("repo:octo-org/octo-repo:ref:refs/heads/main2", ""),
        ("REPO:octo-org/octo-repo:ref:refs/heads/main", ""),
        // A name at the issuer that equals an operator's does not authenticate as that operator.
        ("ada", ""),
    ] {
        assert_eq!(
            operator(subject, more),
            Err(LoginError::Unmapped),
            "{subject}"
        );
    }
}

#[test]
fn jwt_with_200_groups_is_accepted() {
    let idp = TestIssuer::new(1);
    idp.publish(&idp.key);
    let groups: Vec<String> = (0..200)
        .map(|nth| format!("\"{nth:08x}-0000-4000-8000-000000000000\""))
        .collect();
    let token = idp.token("ann", &format!(",\"groups\":[{}]", groups.join(",")));
    assert!(token.len() > 8 << 10);
    let login = idp.logins().login(&token, NOW_MS).unwrap();
    assert_eq!(login.groups.len(), 200);
}

#[test]
fn operator_with_an_identity_cannot_log_in_by_name() {
    let idp = TestIssuer::new(1);
    idp.publish(&idp.key);
    let cluster: Identities = "pipeline sub=repo:octo-org/octo-repo:ref:refs/heads/main"
        .parse()
        .unwrap();
    let operator = |subject: &str| {
        let token = idp.token(subject, "");
        let login = idp.logins().identify(&token, &cluster, NOW_MS);
        login.map(|login| login.operator.to_string())
    };
    let main = "repo:octo-org/octo-repo:ref:refs/heads/main";
    assert_eq!(operator(main).unwrap(), "pipeline");
    assert_eq!(operator("pipeline"), Err(LoginError::Unmapped));
    assert_eq!(
        operator("ann").unwrap(),
        "ann",
        "who has none is their name"
    );
}

//! The life of a CA in each provider, and the move of a cluster from files into one.

use std::fs;

use anyhow::Result;
use caxton_testing::needs;
use serde_json::{Value, json};

use super::site::{Provider, Site};
use crate::node::checks::FINDINGS;

/// Succeeds once all nodes have certificates of the newest authorities.
const RENEWED: &str = "test $(caxton security show --jq '.waiting_for | length') = 0";
/// Where the keys are, by the names of their authorities.
const CUSTODY: &str =
    r#"caxton security show --jq '.authorities[] | "\(.name): \(.custody)"' | sort -u"#;
const CURL: &str = "curl -sSf -m 60 $URL/health/live --cacert";

fn check_life(provider: Provider, has_ml_dsa: bool) -> Result<()> {
    let mut site = Site::with(provider)?;
    let (word, kek) = (site.provider, site.kek.clone());
    site.configure(&format!(
        "security: {{ca_provider: {word}}}\nencryption: {{key: '{kek}'}}\nsecrets: {{key: '{kek}'}}"
    ))?;
    // Google's mock has ML-DSA only at this level.
    site.sh("sed -i 's/key_ring:/protection_level: software, &/' node.yaml")?;
    site.found(1, "")?;
    site.grow()?;
    site.on(
        1,
        "echo first-value | caxton secret set key --stdin; caxton agent deploy demo:echo",
    )?;
    for rotation in [
        "rotate-intermediate",
        "rotate-root --yes",
        "rotate-web-root --yes",
    ] {
        site.on(1, &format!("caxton security {rotation} --wait"))?;
        site.on(1, "caxton security retire --yes")?;
        for node in 1..=3 {
            // Each node has left the old web root, so it needs no older file.
            site.until(node, &format!("{CURL} node-1/pki/trust.pem; test $(caxton security show node-{node}/pki/trust.pem --jq '.items | length') -le 3"))?;
        }
    }
    site.on(1, "caxton security emergency-rotate --reason drill --yes")?;
    site.until_redundant(2)?;

    let revoked = "caxton security show --jq '[.lists[].revoked] | add'";
    let before = site.on(2, revoked)?;
    site.kill(1)?;
    site.delete(1, 2)?;
    site.until(2, &format!("test $({revoked}) -gt {before}"))?;
    site.join(4, 3)?;
    site.until_redundant(4)?;
    site.on(
        4,
        "caxton security rotate-intermediate; caxton message send --to echo --content hello --wait",
    )?;
    site.until(4, RENEWED)?;
    assert_eq!(
        site.on(4, "caxton secret show key --jq .state")?,
        site.on(2, "caxton secret show key --jq .state")?
    );

    let mesh = if has_ml_dsa {
        format!("in {word}")
    } else {
        format!("wrapped by {word}, in memory while it signs")
    };
    assert_eq!(
        site.on(2, CUSTODY)?,
        format!("mesh-intermediate: {mesh}\nmesh-root: {mesh}\nweb-root: in {word}")
    );
    let fields = site.sh("cat node-*/pki/ca/keys/* | cut -d '\"' -f 2 | sort -u | tr -d '{}\n'")?;
    assert_eq!(
        fields,
        if has_ml_dsa {
            "keypublic_key"
        } else {
            "keypublic_keywrapped"
        }
    );
    let uses = site.on(
        2,
        "caxton audit list --type administration.key_used --tail 1000 -o ndjson",
    )?;
    assert!(
        uses.contains(&format!("key:{kek}")) && uses.contains("data folder"),
        "{uses}"
    );
    site.on(2, &format!("{FINDINGS} | grep 'the node reaches `'"))?;
    Ok(())
}

#[test]
fn ca_lives_in_a_token_with_ml_dsa() -> Result<()> {
    needs!(Kryoptic, Pkcs11Tool, Curl);
    check_life(Provider::Kryoptic, true)
}

#[test]
fn ca_lives_in_a_token_without_ml_dsa() -> Result<()> {
    needs!(SoftHsm, Pkcs11Tool, Curl);
    check_life(Provider::SoftHsm, false)
}

#[test]
fn ca_lives_in_aws_kms() -> Result<()> {
    needs!(Kms, ExternalMu, Curl);
    check_life(Provider::Service("aws-ml-dsa"), true)
}

#[test]
fn ca_lives_in_google_kms() -> Result<()> {
    needs!(Kms, ExternalMu, Curl);
    check_life(Provider::Service("google"), true)
}

#[test]
fn token_of_a_pod_is_exchanged_for_one_of_google() -> Result<()> {
    needs!(Kms);
    let mut site = Site::with(Provider::Service("google"))?;
    site.configure("security: {ca_provider: google-kms}")?;
    let url = site.sh("grep -o 'http://[0-9.:]*' node.yaml")?;
    let (url, pod) = (url.trim(), site.path("pod"));
    let account = |source: Value, more: Value| {
        let mut account = json!({
            "type": "external_account", "audience": "//pool", "token_url": format!("{url}/v1/token"),
            "subject_token_type": "urn:ietf:params:oauth:token-type:jwt", "credential_source": source,
        });
        for (name, value) in more.as_object().into_iter().flatten() {
            account[name] = value.clone();
        }
        account.to_string()
    };
    let (credentials, file) = (site.path("credentials"), json!({ "file": pod }));
    fs::write(&pod, "stolen-secret")?;
    for (source, more, expected) in [
        (file.clone(), json!({}), "answers 400: Unable to parse ."),
        (json!({ "url": url }), json!({}), "asks no metadata service"),
        (
            file.clone(),
            json!({ "token_url": format!("{}/v1/token", url.replace("127.0.0.1", "localhost")) }),
            "must begin with `https://`",
        ),
    ] {
        fs::write(&credentials, account(source, more))?;
        let refused = format!("{:#}", site.found(1, "").unwrap_err());
        let refused = Vec::from_iter(refused.split_whitespace()).join(" ");
        assert!(refused.contains(expected), "{refused}");
    }

    fs::write(&pod, "token-of-the-pod\n")?;
    fs::write(&credentials, account(file, json!({})))?;
    site.found(1, "")?;
    let exchanges = fs::read_to_string(site.path("exchanges"))?;
    let rotate = "caxton security rotate-intermediate --wait && caxton security retire --yes";
    site.on(1, rotate)?;
    assert_eq!(fs::read_to_string(site.path("exchanges"))?, exchanges);

    fs::write(&pod, r#"{"id_token": "token-of-the-pod"}"#)?;
    let format = json!({ "type": "json", "subject_token_field_name": "id_token" });
    let impersonation = json!({ "service_account_impersonation_url": format!("{url}/v1/caxton:generateAccessToken") });
    fs::write(
        site.path("new"),
        account(json!({ "file": pod, "format": format }), impersonation),
    )?;
    site.sh("chmod 600 new && mv new credentials")?;
    site.on(1, rotate)?;
    assert!(fs::read_to_string(site.path("exchanges"))?.contains("impersonated"));
    Ok(())
}

#[test]
fn cluster_moves_from_files_into_a_provider() -> Result<()> {
    needs!(Kms, Curl);
    let mut site = Site::with(Provider::Service("aws"))?;
    site.configure("security: {ca_passphrase_file: passphrase}\nencryption: {key_file: file.key}\nsecrets: {key_file: file.key}")?;
    site.found(1, "--passphrase-file passphrase")?;
    site.grow()?;
    site.on(
        1,
        "echo first-value | caxton secret set key --stdin; cp node-1/pki/trust.pem old.pem",
    )?;
    let first = site.on(1, "caxton secret show key --jq .key")?;
    site.refuses(
        1,
        "caxton security move-keys --to pkcs11 --yes",
        "`keys.pkcs11` are missing",
    )?;
    site.on(
        1,
        "caxton security move-keys --to aws-kms --dry-run 2>&1 | grep aws-kms",
    )?;
    site.on(1, "caxton security move-keys --to aws-kms --yes --wait")?;
    site.until_healthy(3)?;
    site.on(3, &format!("{CURL} old.pem; caxton security retire --yes"))?;
    for node in 1..=3 {
        site.until(
            node,
            &format!("{CURL} node-{node}/pki/trust.pem; if {CURL} old.pem; then false; fi"),
        )?;
    }
    site.until(1, "if ls node-*/pki/ca/keys/*.pem; then false; fi")?;

    let kek = site.kek.clone();
    let settings = |previous: &str| {
        format!(
            "security: {{ca_provider: aws-kms}}\nencryption: {{key: '{kek}'{previous}}}\nsecrets: {{key: '{kek}'{previous}}}"
        )
    };
    site.configure(&settings(""))?;
    site.stop(3)?;
    let refused = site.start(3, &[]).unwrap_err().to_string();
    assert!(refused.contains("is not encrypted with"), "{refused}");
    site.configure(&settings(", previous_key_file: file.key"))?;
    site.start(3, &[])?;
    for (node, seed) in [(2, 3), (1, 2)] {
        site.until_healthy(seed)?;
        site.restart(node, seed)?;
    }
    site.until_healthy(1)?;
    site.until(
        1,
        &format!("key=$(caxton secret show key --jq .key); test $key != {first}"),
    )?;
    site.until(
        1,
        "caxton api GET /health/ready | grep 'the data folder is encrypted with data key 2'",
    )?;
    site.configure(&settings(""))?;
    site.sh("rm file.key passphrase")?;
    site.restart(1, 2)?;
    site.until_healthy(1)?;
    site.on(
        1,
        "caxton security rotate-root --yes --wait; echo second-value | caxton secret rotate key --stdin",
    )?;
    assert!(
        site.on(1, CUSTODY)?
            .lines()
            .all(|line| line.contains("aws-kms"))
    );
    Ok(())
}

#[test]
fn keys_move_into_a_token_and_back() -> Result<()> {
    needs!(SoftHsm, Pkcs11Tool, Curl);
    let mut site = Site::with(Provider::SoftHsm)?;
    site.configure("security: {ca_passphrase_file: passphrase}")?;
    site.found(1, "--passphrase-file passphrase")?;
    for (rotation, in_token) in [
        ("rotate-web-root", 0),
        ("move-keys --to pkcs11", 3),
        ("move-keys --to file", 0),
    ] {
        site.sh("cp node-1/pki/trust.pem old.pem")?;
        site.on(
            1,
            &format!("caxton security {rotation} --yes --wait; caxton security retire --yes"),
        )?;
        site.until(
            1,
            &format!("{CURL} node-1/pki/trust.pem; if {CURL} old.pem; then false; fi"),
        )?;
        let custody = site.on(1, CUSTODY)?;
        assert_eq!(custody.matches("pkcs11").count(), in_token, "{custody}");
    }
    let lists = site.sh(
        "echo old >lists.pem
        caxton security crl --dir node-1/pki/ca --passphrase-file passphrase --out lists.pem >&2; cat lists.pem",
    )?;
    assert!(lists.contains("BEGIN X509 CRL"), "{lists}");
    Ok(())
}

#[test]
fn key_that_only_encrypts_is_refused_for_secrets() -> Result<()> {
    needs!(Kms);
    let mut site = Site::with(Provider::Service("google"))?;
    // Google accepts the name of a version only for encryption.
    let version =
        "projects/acme/locations/europe-west3/keyRings/caxton/cryptoKeys/kek/cryptoKeyVersions/1";
    site.configure(&format!(
        "security: {{ca_provider: google-kms}}\nsecrets: {{key: 'google-kms:{version}'}}"
    ))?;
    let refused = format!("{:#}", site.found(1, "").unwrap_err());
    let refused = Vec::from_iter(refused.split_whitespace()).join(" ");
    assert!(refused.contains("does not decrypt"), "{refused}");
    Ok(())
}

#[test]
fn google_hsm_without_ml_dsa_wraps_the_mesh_keys() -> Result<()> {
    needs!(Kms);
    let mut site = Site::with(Provider::Service("google"))?;
    site.configure("security: {ca_provider: google-kms}")?;
    site.found(1, "")?;
    site.on(
        1,
        &format!("{CUSTODY} | grep 'mesh-root: wrapped by google-kms'"),
    )
    .map(drop)
}

//! A provider that is down delays only what needs it.

use anyhow::Result;
use caxton_testing::needs;

use super::site::{Provider, Site};
use crate::node::checks::FINDINGS;

/// A line that succeeds if the node reports that a provider does not work, and why.
fn outage(cause: &str) -> String {
    format!("{FINDINGS} | grep 'does not work.*{cause}'")
}

#[test]
fn node_serves_messages_and_revokes_keys_while_its_token_is_unplugged() -> Result<()> {
    needs!(SoftHsm, Pkcs11Tool);
    let mut site = Site::with(Provider::SoftHsm)?;
    site.configure("security: {ca_provider: pkcs11}\nsecrets: {key: 'pkcs11:kek'}")?;
    site.found(1, "")?;
    site.on(
        1,
        "caxton agent deploy demo:echo; echo first-value | caxton secret set key --stdin",
    )?;
    let state = site.on(1, "caxton secret show key --jq .state")?;
    site.on(
        1,
        "caxton operator set carl --role viewer; caxton operator certificate carl --out carl",
    )?;
    site.sh("mv tokens away; mkdir tokens")?;
    site.refuses(
        1,
        "caxton operator delete carl --yes",
        "revoke operator carl",
    )?;
    site.on(1, "caxton revoke operator carl --yes")?;
    for key in ["before-restart", "after-restart"] {
        site.on(1, &format!("caxton apikey create {key} --out {key}; KEY={key} caxton whoami; caxton revoke key {key} --yes"))?;
        assert_eq!(site.run(1, &format!("KEY={key} caxton whoami"))?.code, 4);
        site.on(1, "caxton message send --to echo --content hello --wait; caxton agent deploy demo:echo --name later")?;
        site.refuses(
            1,
            "caxton security rotate-intermediate",
            "key provider `pkcs11`",
        )?;
        site.refuses(
            1,
            "echo second-value | caxton secret rotate key --stdin",
            "the key-encryption key cannot be used",
        )?;
        site.until(1, &outage(""))?;
        site.stop(1)?;
        site.start(1, &[])?;
    }
    site.sh("rmdir tokens; mv away tokens")?;
    site.until(
        1,
        &format!("test $(caxton secret show key --jq .state) = {state}"),
    )?;
    site.on(
        1,
        "caxton security rotate-intermediate --wait; echo second-value | caxton secret rotate key --stdin",
    )?;
    site.until(1, &format!("{FINDINGS} | grep 'the node reaches `'"))?;
    let uses = site.on(
        1,
        "caxton audit list --type administration.key_used --tail 1000 -o ndjson",
    )?;
    assert!(
        ["secret default/key", "mesh-intermediate", "failure"]
            .iter()
            .all(|text| uses.contains(text)),
        "{uses}"
    );
    Ok(())
}

#[test]
fn leader_without_its_provider_hands_over_and_failed_revocations_can_be_repeated() -> Result<()> {
    needs!(Kms);
    let mut site = Site::with(Provider::Service("google"))?;
    site.configure("security: {ca_provider: google-kms}")?;
    site.sh("cp credentials first; cp node.yaml others.yaml; sed -i 's/: credentials/: first/' node.yaml")?;
    site.found(1, "")?;
    site.sh("cp others.yaml node.yaml")?;
    site.grow()?;
    site.sh("echo expired-access-token >first")?;
    site.until(1, &outage(""))?;
    site.until(
        2,
        "leader=$(caxton cluster status --jq .leader); test $leader = node-2 -o $leader = node-3",
    )?;
    site.on(
        1,
        &(outage("UNAUTHENTICATED") + " | grep -v expired-access-token"),
    )?;
    site.join(4, 2)?;
    site.until_healthy(2)?;

    site.sh("touch down")?;
    site.refuses(
        2,
        "caxton cluster delete node-4 --yes",
        "key provider `google-kms`",
    )?;
    site.until(2, "caxton tenant create acme")?;
    site.sh("rm down")?;
    site.delete(4, 2)?;
    site.until(
        2,
        "test $(caxton security show --jq '[.lists[].revoked] | add') = 2",
    )?;
    site.until_healthy(2)?;
    Ok(())
}

#[test]
fn control_node_with_another_token_reports_the_missing_keys() -> Result<()> {
    needs!(SoftHsm, Pkcs11Tool);
    let (mut site, other) = (
        Site::with(Provider::SoftHsm)?,
        Site::with(Provider::SoftHsm)?,
    );
    site.configure("security: {ca_provder: pkcs11}")?;
    let refused = format!(
        "{:#}",
        site.found(1, "--passphrase-file passphrase").unwrap_err()
    );
    assert!(refused.contains("CX1016"), "{refused}");
    site.configure("security: {ca_provider: pkcs11}")?;
    site.found(1, "")?;
    site.home.set(
        "SOFTHSM2_CONF",
        other.path("token.conf").display().to_string(),
    );
    site.join(2, 1)?;
    site.until(2, &outage("a key of the CA is missing"))?;
    site.on(1, &format!("{FINDINGS} | grep 'the node reaches `'"))
        .map(drop)
}

#[test]
fn key_of_the_ca_that_is_scheduled_for_destruction_is_reported() -> Result<()> {
    needs!(Kms);
    let mut site = Site::with(Provider::Service("google"))?;
    site.configure("security: {ca_provider: google-kms}")?;
    site.found(1, "")?;
    site.sh("rm sought")?;
    site.until(1, "mv sought destroyed")?;
    site.until(1, &outage("DESTROY_SCHEDULED")).map(drop)
}

#[test]
fn mistake_in_another_setting_does_not_put_the_keys_into_files() -> Result<()> {
    let site = Site::new()?;
    site.sh(
        "printf 'security:\n  ca_provider: pkcs11\n\n\nlog: [\n' >node.yaml
        init='caxton cluster init --trust-domain acme.example --data data --node node-1 --passphrase-file passphrase'
        if $init; then exit 1; fi; test ! -e data/pki
        sed -i 's/ca_provider/#&/' node.yaml; $init",
    )?;
    Ok(())
}

#[test]
fn start_with_a_refused_pin_ends_with_exit_code_4() -> Result<()> {
    needs!(SoftHsm, Pkcs11Tool);
    let mut site = Site::with(Provider::SoftHsm)?;
    site.configure("security: {ca_provider: pkcs11}\nencryption: {key: 'pkcs11:kek'}")?;
    site.found(1, "")?;
    site.stop(1)?;
    site.sh("echo 000000 >pin")?;
    let refused = site.start(1, &[]).unwrap_err().to_string();
    assert!(
        refused.contains("exit status: 4:") && refused.contains("PIN"),
        "{refused}"
    );
    Ok(())
}

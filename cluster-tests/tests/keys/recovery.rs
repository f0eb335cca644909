//! Credentials after the loss of most nodes, and of all.

use anyhow::Result;

use super::site::Site;
use crate::remote::device::Device;

const SEALED: &str = "security: {ca_passphrase_file: passphrase}\nencryption: {key_file: file.key}";

fn enroll(site: &Site, node: usize, name: &str) -> Result<Device> {
    let new = format!(
        r#"caxton api POST /api/v1/enrollment-tokens --data '{{"name": "{name}"}}' --jq .token"#
    );
    let (token, device) = (site.on(node, &new)?, Device::new(Vec::new())?);
    device
        .enroll(&site.ready(node, "gateway")?, &token, name, &[])?
        .expect(0)?;
    Ok(device)
}

#[tokio::test(flavor = "multi_thread")]
async fn last_control_node_continues_with_its_ca_keys_and_devices() -> Result<()> {
    let mut site = Site::new()?;
    site.configure(SEALED)?;
    site.found(1, "--passphrase-file passphrase")?;
    site.grow()?;
    let mut device = enroll(&site, 1, "laptop")?;
    site.on(1, "cp node-1/pki/trust.pem first.pem; caxton apikey create stolen --out stolen.key; caxton agent deploy demo:echo")?;
    site.until_redundant(1)?;
    // Without the second node, the third has all that is acknowledged.
    site.kill(2)?;
    site.until(
        1,
        "caxton revoke key stolen --yes || test $? = 6; caxton agent kv set echo total 7",
    )?;
    site.kill(1)?;
    let recover = "caxton cluster recover --data node-3";
    assert!(
        site.sh(&format!("{recover} --yes")).is_err(),
        "the node runs"
    );
    site.stop(3)?;
    let plan = site.sh(&format!(
        "{recover} --dry-run 2>&1; test ! -e node-3/control/copy.recovered"
    ))?;
    assert!(
        plan.contains("without node-1 and node-2") && plan.contains("are lost"),
        "{plan}"
    );
    site.sh(&format!("{recover} --yes"))?;

    site.start(3, &[])?;
    site.until(3, "caxton cluster delete node-1 --yes")?;
    site.on(
        3,
        "caxton cluster delete node-2 --yes; cmp first.pem node-3/pki/trust.pem",
    )?;
    assert_eq!(
        site.until(
            3,
            "caxton cluster recover --yes >&2; caxton agent kv get echo total"
        )?,
        "7"
    );
    assert_eq!(site.run(3, "KEY=stolen.key caxton whoami")?.code, 4);
    device
        .connect(&["--gateway", &site.ready(3, "gateway")?])
        .await?;
    site.join(4, 3)?;
    site.join(5, 3)?;
    site.until_redundant(4)?;
    site.kill(3)?;
    site.until(
        4,
        "caxton tenant create acme; caxton message send --to echo --content hello --wait",
    )?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_with_the_ca_brings_devices_into_a_new_cluster() -> Result<()> {
    let mut site = Site::new()?;
    site.configure(SEALED)?;
    site.found(1, "--passphrase-file passphrase")?;
    let (mut laptop, mut stolen) = (enroll(&site, 1, "laptop")?, enroll(&site, 1, "stolen")?);
    site.on(
        1,
        "caxton revoke agent stolen --yes; caxton operator set bob --role viewer; cp node-1/pki/trust.pem first.pem",
    )?;
    site.on(1, "caxton backup without --no-ca --passphrase-file file.key; caxton backup with --passphrase-file file.key")?;
    site.stop(1)?;
    site.sh(
        "caxton backup offline --data node-1 --passphrase-file file.key; mv admin.key old.key",
    )?;
    assert_eq!(
        site.sh("caxton restore offline --verify --passphrase-file file.key --jq .has_ca")?,
        "true"
    );

    let flags = "--passphrase-file passphrase --backup-passphrase-file file.key --from-backup";
    let refused = format!(
        "{:#}",
        site.found(2, &format!("{flags} without")).unwrap_err()
    );
    assert!(
        refused.contains("contains no certificate authority"),
        "{refused}"
    );
    site.found(2, &format!("{flags} with"))?;
    site.on(
        2,
        "caxton restore with --passphrase-file file.key; cmp first.pem node-2/pki/trust.pem",
    )?;
    assert_eq!(site.run(2, "KEY=old.key caxton whoami")?.code, 4);
    let gateway = site.ready(2, "gateway")?;
    laptop.connect(&["--gateway", &gateway]).await?;
    stolen.start(&["--gateway", &gateway]).await?;
    stolen.until_logged("revoked").await?;
    enroll(&site, 2, "later")?;
    let address = |name| {
        site.on(
            2,
            &format!("caxton agent show {name} --jq .remote.tunnel_address"),
        )
    };
    assert_ne!(address("laptop")?, address("later")?);

    site.on(2, "caxton operator delete bob --yes")?;
    site.on(2, "caxton revoke agent laptop --yes; caxton agent reinstate laptop; caxton restore with --passphrase-file file.key")?;
    let lacks_key = "caxton agent show laptop --jq '.remote.key_fingerprint == null'";
    assert_eq!(site.on(2, lacks_key)?, "true");
    assert!(!site.on(2, "caxton operator list -o name")?.contains("bob"));
    Ok(())
}

#[test]
fn backup_contains_no_unencrypted_key_of_the_ca() -> Result<()> {
    let mut site = Site::new()?;
    site.sh("echo 'node: {mode: development}' >node.yaml")?;
    site.start(1, &[])?;
    site.stop(1)?;
    site.sh(
        "caxton backup plain --with-ca --data node-1 --passphrase-file file.key 2>refusal || true
        grep encrypted refusal; test ! -e plain",
    )?;
    let has_ca =
        site.sh("caxton backup plain --data node-1 --passphrase-file file.key --jq .has_ca")?;
    assert_eq!(has_ca, "false");
    Ok(())
}

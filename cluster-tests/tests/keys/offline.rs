//! Commands on the CA in the data folder of a stopped node.

use anyhow::Result;

use super::site::Site;

const PASSPHRASE: &str = "--passphrase-file passphrase";
const REVOKED: &str = "caxton security show --jq '[.lists[].revoked] | add'";

fn founded() -> Result<Site> {
    let mut site = Site::new()?;
    site.configure("security: {ca_passphrase_file: passphrase}")?;
    site.found(1, PASSPHRASE)?;
    Ok(site)
}

/// Checks that a command on the folder of this node ends with a conflict.
fn check_refused(site: &Site, node: usize, command: &str) -> Result<()> {
    let said = site.sh(&format!(
        "caxton security {command} --dir node-{node}/pki/ca {PASSPHRASE} 2>&1 || echo \"exit code $?\""
    ))?;
    assert!(
        said.contains("the folder is a copy") && said.contains("exit code 5"),
        "{said}"
    );
    Ok(())
}

#[test]
fn revocation_in_the_folder_of_the_only_voter_takes_effect() -> Result<()> {
    let mut site = founded()?;
    site.join(2, 1)?;
    site.until(1, "test -e node-2/pki/ca/replicated")?;
    site.on(1, "caxton token create --join -q >unused.token")?;
    site.stop(2)?;
    site.stop(1)?;
    let revoke = "revoke --node-id node-2 --reason key-compromise";
    check_refused(&site, 2, revoke)?;
    site.sh(&format!(
        "caxton security {revoke} --dir node-1/pki/ca {PASSPHRASE}"
    ))?;
    site.start(1, &[])?;
    assert_eq!(site.until(1, REVOKED)?, "2");
    assert_eq!(site.on(1, "caxton token list --join -o name")?, "");
    Ok(())
}

#[test]
fn changes_in_the_folder_of_one_of_three_voters_are_refused() -> Result<()> {
    let mut site = founded()?;
    site.grow()?;
    site.until_redundant(1)?;
    site.stop(1)?;
    for command in [
        "revoke --node-id node-2 --reason key-compromise",
        "rotate-intermediate",
        "emergency-rotate --reason drill --yes",
        "set-crl-lifetime 14d",
    ] {
        check_refused(&site, 1, command)?;
    }
    Ok(())
}

#[test]
fn revocation_lists_do_not_overwrite_files_of_their_ca() -> Result<()> {
    let site = Site::new()?;
    site.sh(
        "caxton security init-ca --dir ca --trust-domain acme.example --no-passphrase; cp -r ca before; ln -s ca/ca.json soft; ln ca/ca.json hard
        for file in ca/ca.json ca/trust.pem ca/keys/* soft hard; do
            if caxton security crl --dir ca --out $file 2>said; then false; fi
            grep 'belongs to the certificate authority' said
        done
        for file in ca/ca.json ca/trust.pem ca/keys/*; do cmp $file before/${file#ca/}; done
        for twice in 1 2; do caxton security crl --dir ca --out ca/lists.pem; done",
    )?;
    Ok(())
}

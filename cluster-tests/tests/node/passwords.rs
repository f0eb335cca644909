//! The configured rules for passwords, at the command line and in the console's form.

use anyhow::{Context as _, Result};
use caxton_cluster_tests::Home;
use caxton_testing::needs;

use crate::node::{
    binary,
    shell::{run, succeed},
};

/// Prints the code of RFC 6238 for the secret in the file `secret`.
const CODE: &str = "import base64, hmac, time
tag = hmac.digest(base64.b32decode(open('secret').read().strip()), int(time.time() / 30).to_bytes(8, 'big'), 'sha1')
print(f'{int.from_bytes(tag[tag[-1] & 15:][:4], \"big\") % 2**31 % 10**6:06}')";

#[test]
fn passwords_follow_the_configured_rules_and_expire() -> Result<()> {
    needs!(Curl, Python);
    let mut home = Home::new(binary())?;
    for (rule, value) in [
        ("LENGTH_MIN", "14"),
        ("CLASSES_MIN", "3"),
        ("HISTORY", "2"),
        ("AGE_MAX", "1s"),
    ] {
        home.set(&format!("CAXTON_CONSOLE_PASSWORD_{rule}"), value);
    }
    let node = home.start_node(&[])?;
    std::fs::write(home.path().join("code.py"), CODE)?;
    succeed(&home, "caxton operator set ada --role operator")?;
    let set = |password: &str, flags: &str| {
        let command = "caxton operator password ada --password-file new";
        run(
            &home,
            &format!("umask 077; echo {password} >new; {command} {flags}"),
        )
    };
    for (password, refusal) in [
        ("Horse-staple1", "must have 14 to 128 characters"),
        ("horse-and-staple", "must have 3 of these"),
        ("Horse-staple-1", ""),
        ("Horse-staple-2", ""),
        ("Horse-staple-1", "was used before"),
    ] {
        let ran = set(password, "--jq .secret >new-secret && mv new-secret secret")?;
        assert!(
            ran.stderr.contains(refusal) && (ran.code == 0) == refusal.is_empty(),
            "{password}: {}",
            ran.stderr
        );
    }
    set("Horse-staple-1", "--dry-run")?.expect(0)?;

    let field = |name: &str| node.ready[name].as_str().context("no such field");
    let (url, roots) = (field("api_url")?, field("ca_file")?);
    let sign_in = |password: &str, new: &str| {
        let form = format!("operator=ada&password={password}&new_password={new}&repeated={new}");
        let options = format!("-s --cacert {roots} -H 'origin: {url}' -w '%{{http_code}}'");
        let line = format!(
            "curl {options} -d \"{form}&code=$(python3 code.py)\" {url}/console/sign-in/password"
        );
        succeed(&home, &line)
    };
    // Lets the second of the password's validity pass.
    succeed(&home, "sleep 1")?;
    let page = sign_in("Horse-staple-2", "")?;
    assert!(
        page.contains("has expired") && page.contains("name=\"new_password\""),
        "{page}"
    );
    let page = sign_in("Wrong-staple-2", "Horse-staple-1")?;
    assert!(
        page.ends_with("403") && !page.contains("used before"),
        "{page}"
    );
    let page = sign_in("Horse-staple-2", "Horse-staple-1")?;
    assert!(page.contains("was used before"), "{page}");
    assert_eq!(sign_in("Horse-staple-2", "Horse-staple-3")?, "303");
    // The first password has left the history.
    set("Horse-staple-1", "")?.expect(0).map(drop)
}

#[test]
fn password_that_a_key_has_set_ends_with_that_key() -> Result<()> {
    needs!(Curl, Python);
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    std::fs::write(home.path().join("code.py"), CODE)?;
    let field = |name: &str| node.ready[name].as_str().context("no such field");
    let (url, roots) = (field("api_url")?, field("ca_file")?);
    let page = succeed(
        &home,
        &format!(
            "set -e; umask 077; echo Horse-staple-1-battery >new
            caxton operator set eve --role operator; caxton apikey create stolen --operator eve --out stolen
            caxton operator password eve --password-file new --api-key-file stolen --jq .secret >secret
            caxton revoke key stolen --yes
            curl -s --cacert {roots} -H 'origin: {url}' -w '%{{http_code}}' {url}/console/sign-in/password \
                -d \"operator=eve&password=$(cat new)&code=$(python3 code.py)\""
        ),
    )?;
    assert!(
        page.contains("the password is no longer valid") && page.ends_with("403"),
        "{page}"
    );
    Ok(())
}

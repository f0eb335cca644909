//! Who may give an agent which external rights, and policies over its calls.

use anyhow::Result;

use super::{Site, contains};

#[tokio::test(flavor = "multi_thread")]
async fn designer_grants_models_and_urls_but_no_secrets() -> Result<()> {
    let site = Site::with("security: {require_signed_deployment: false}").await?;
    site.sh("echo first-value | caxton secret set key --stdin --host URL; caxton model add small --provider openai --url URL")?;
    site.sh("caxton operator set dan --role agent-designer@default; caxton apikey create dan-key --operator dan --out dan.key")?;
    site.sh("caxton operator set pam --role project-manager@default; caxton apikey create pam-key --operator pam --out pam.key")?;
    let deploy = |who: &str, right: &str| {
        format!(
            r#"echo '{{"program": "demo:script", "dry_run": true, "rights": ["{right}"]}}' | caxton --api-key-file {who}.key api PUT /api/v1/tenants/default/agents/of-{who} --data -"#
        )
    };
    for right in ["http URL/*", "model default#small", "tool default#math/*"] {
        site.sh(&deploy("dan", right))?;
    }
    site.sh(&deploy("pam", "model default#*"))?;
    for (who, right) in [
        ("dan", "secret default#key"),
        ("pam", "secret default#key"),
        ("dan", "model default#*"),
        ("dan", "model other#small"),
        ("pam", "http *"),
        ("pam", "http https://*"),
    ] {
        site.refuses(&deploy(who, right), "cannot grant a right")?;
    }
    site.deploy("one", "--right 'secret key'")?;
    site.deploy("one", "")?;
    site.refuses(
        "caxton --api-key-file pam.key agent rollback one",
        "right `secret default#key`",
    )?;
    site.sh("caxton agent rollback one --grant; caxton --api-key-file pam.key agent rollback one --to 2")?;
    site.refuses(
        "caxton --api-key-file dan.key secret grant key --to of-dan",
        "not permitted",
    )?;
    site.sh("caxton --api-key-file pam.key secret grant key --to of-dan")?;
    site.refuses(
        "caxton --api-key-file pam.key secret set key --from-directory --host evil.test",
        "secret-read",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_forbids_a_server_or_a_class_of_secrets_at_once() -> Result<()> {
    let site = Site::start().await?;
    site.deploy("one", "")?;
    site.sh("echo first-value | caxton secret set key --stdin --host URL; caxton secret grant key --to one")?;
    let (with_secret, plain) = (
        "header api-key {{key}}\nfetch GET URL/small",
        "fetch GET URL/small",
    );
    site.expect("one", with_secret, "200").await?;
    let forbid = |rule: &str| {
        site.sh(&format!("echo '@id(\"rule\") forbid (principal is Agent, {rule};' >outside.cedar; caxton policy apply outside.cedar"))
    };
    forbid(
        r#"action == Action::"execute", resource is Secret) when { context has classification && context.classification == "confidential" }"#,
    )?;
    site.expect(
        "one",
        with_secret,
        "error denied: `execute` of secret `key` is not permitted: denied by policy",
    )
    .await?;
    let question = "{principal: default/one, action: execute, resource: 'secret:default/key'}";
    contains(
        &site.sh(&format!("echo \"{question}\" >question.yaml; caxton policy explain question.yaml --node --jq .permitted || true"))?,
        "false",
    )?;
    site.expect("one", plain, "200").await?;
    forbid(r#"action == Action::"fetch", resource == Origin::"URL")"#)?;
    site.expect(
        "one",
        plain,
        "error denied: `fetch` of origin `URL` is not permitted",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_token_makes_no_more_calls() -> Result<()> {
    let site = Site::start().await?;
    site.deploy("one", "")?;
    site.expect("one", "fetch GET URL/small", "200").await?;
    site.sh("caxton revoke token $(caxton token list -o name) --yes")?;
    site.expect("one", "fetch GET URL/small", "error denied")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_cannot_pass_a_forbid_with_a_pattern_or_a_classified_secret() -> Result<()> {
    let site = Site::with("security: {require_signed_deployment: false}").await?;
    site.sh("echo first-value | caxton secret set key --stdin --classification internal; caxton model add small --provider openai --url URL")?;
    site.sh("caxton operator set pam --role project-manager@default; caxton apikey create pam-key --operator pam --out pam.key")?;
    let commands = [
        r#"echo '{"program": "demo:script", "dry_run": true, "rights": ["model default#*"]}' | caxton --api-key-file pam.key api PUT /api/v1/tenants/default/agents/one --data -"#,
        "caxton --api-key-file pam.key secret grant key --to one",
    ];
    site.sh(&commands.join("; "))?;
    let rules = r#"@id("model") forbid (principal == Operator::"pam", action == Action::"execute", resource == Model::"default/small");
        @id("secret") forbid (principal == Operator::"pam", action, resource is Secret) when { context has classification && context.classification == "internal" };"#;
    site.sh(&format!(
        "echo '{rules}' >outside.cedar; caxton policy apply outside.cedar"
    ))?;
    commands
        .iter()
        .try_for_each(|command| site.refuses(command, "not permitted"))
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_to_a_call_needs_no_right_to_send() -> Result<()> {
    let site = Site::with("").await?;
    site.sh("caxton agent deploy demo:script --name caller; caxton agent deploy demo:script --name shop --right 'http GET URL/*'")?;
    let send = "caxton message send --wait -q --to";
    assert_eq!(
        site.sh(&format!("{send} caller --content 'ask shop say hello'"))?,
        "hello"
    );
    let denied = site.sh(&format!(
        "{send} caller --content 'ask shop send caller add n'"
    ))?;
    assert!(denied.contains("no right covers"), "{denied}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_to_a_plain_message_needs_no_right_to_send() -> Result<()> {
    let site = Site::with("").await?;
    site.sh("caxton agent deploy demo:script --name caller; caxton agent deploy demo:echo --right 'http GET URL/*'")?;
    let run = |script: &str| {
        site.sh(&format!(
            "caxton message send --wait -q --to caller --content '{script}'"
        ))
    };
    // The script counts the `not-understood`, with which the echo replies to an `inform`, under this key.
    run("set other 0\nsend echo x")?;
    assert_eq!(run("ask echo behind it")?, "behind it");
    assert_eq!(run("get other")?, "1");
    assert_eq!(site.sh("caxton agent show echo --jq .failed")?, "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_check_and_try_report_approval_rules() -> Result<()> {
    let site = Site::with("").await?;
    let rule = r#"@id("large") @approval forbid (principal, action == Action::"send", resource == Agent::"default/echo")
        when { context.arguments.amount > 100 };"#;
    site.sh(&format!(
        "echo '{rule}' >held.cedar; caxton agent deploy demo:script --name shop; caxton agent deploy demo:echo
        caxton message send --wait --to shop --content 'ask echo hello'"
    ))?;
    let changed = site.sh("caxton policy try held.cedar --jq '.items[] | .principal + \" \" + .in_force + \" \" + .drafted'")?;
    assert_eq!(changed, "default/shop permitted held");
    let check = |to: &str| {
        site.sh(&format!(
            "caxton policy check default/shop send default/{to} --jq '.held_by // [] | join(\",\")'"
        ))
    };
    assert_eq!(check("echo")?, "");
    site.sh("caxton policy apply held.cedar")?;
    assert_eq!([check("echo")?, check("other")?], ["held/large", ""]);
    Ok(())
}

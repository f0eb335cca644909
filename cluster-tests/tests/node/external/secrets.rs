//! Secrets as operators set them and programs use them.

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_cluster_tests::operator::until;
use caxton_testing::needs;

use super::{Site, contains, server::Server};
use crate::node::shell::Terminal;

const USE: &str = "header authorization Bearer {{key}}\nfetch GET URL/echo";

async fn with_key(settings: &str, flags: &str) -> Result<Site> {
    let site = Site::with(settings).await?;
    site.deploy("one", "")?;
    site.sh(&format!("echo first-value | caxton secret set key --stdin --host URL {flags}; caxton secret grant key --to one"))?;
    Ok(site)
}

/// The value that the server receives now.
pub(super) async fn sent_value(site: &Site) -> Result<String> {
    site.expect("one", USE, "authorization: Bearer [masked]")
        .await?;
    Ok(site
        .server
        .last()?
        .header("authorization")
        .replace("Bearer ", ""))
}

#[tokio::test(flavor = "multi_thread")]
async fn placeholder_is_replaced_only_where_its_secret_is_bound() -> Result<()> {
    let (site, other) = (
        with_key("isolation: process", "").await?,
        Server::start().await?,
    );
    site.deploy("one", &format!("--right 'http {}' --grant", other.url()))?;
    site.deploy("two", "")?;
    assert_eq!(sent_value(&site).await?, "first-value");
    let placeholder = site.ask("one", "placeholder key").await?;
    let before = site.server.received().len();
    let (elsewhere, stolen) = (
        USE.replace("URL", &other.url()),
        USE.replace("{{key}}", &placeholder),
    );
    for (agent, script, refusal) in [
        (
            "one",
            &*elsewhere,
            &*format!("is not bound to `{}`", other.url()),
        ),
        (
            "one",
            "header user-agent {{key}}\nfetch GET URL/echo",
            "is not bound to the header `user-agent`",
        ),
        (
            "one",
            "fetch POST URL/echo {{key}}",
            "is not bound to bodies",
        ),
        (
            "one",
            "fetch GET URL/echo?key={{key}}",
            "is never inserted in a",
        ),
        // The body is written in pieces of seven bytes.
        ("one", "wasi POST URL/echo {{key}}", "HttpRequestDenied"),
        (
            "one",
            "secret key",
            "the agent has no right `secret default#key`",
        ),
        (
            "one",
            "placeholder other",
            "does not exist or is not granted",
        ),
        ("two", "placeholder key", "does not exist or is not granted"),
        ("two", &stolen, "does not exist or is not granted"),
    ] {
        site.expect(agent, script, refusal).await?;
    }
    site.sh("caxton secret grant key --to two")?;
    site.expect("two", &stolen, "has another placeholder for this agent")
        .await?;
    assert_eq!(
        (site.server.received().len(), other.received().len()),
        (before, 0)
    );
    // The server returns the value to a request that has not sent it.
    site.expect("two", "fetch GET URL/stored", "200 Bearer [masked]")
        .await?;
    site.sh("echo 'second \"value' | caxton secret set key --stdin --body")?;
    site.expect(
        "one",
        "header content-type application/json\nwasi POST URL/echo [\"{{key}}\"]",
        "[\"[masked]\"]",
    )
    .await?;
    assert_eq!(site.server.last()?.body, r#"["second \"value"]"#);
    site.sh("caxton secret revoke key --from one")?;
    site.expect("one", &stolen, "is not granted").await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_in_progress_keeps_and_masks_the_value_that_it_began_with() -> Result<()> {
    let site = with_key("", "").await?;
    let placeholder = site.ask("one", "placeholder key").await?;
    let script = "header authorization {{key}}\nfetch GET URL/wait\nheader authorization {{key}}\nfetch GET URL/echo";
    let rotation = async {
        site.server.until_waiting(1).await?;
        site.sh("echo second-value | caxton secret rotate key --stdin --grace 0s")?;
        site.server.release();
        Ok(())
    };
    let (output, ()) = tokio::try_join!(site.ask("one", script), rotation)?;
    ensure!(
        output.matches("authorization: [masked]").count() == 2 && !output.contains("-value"),
        "{output}"
    );
    let sent: Vec<_> = site
        .server
        .received()
        .iter()
        .map(|one| one.header("authorization").to_owned())
        .collect();
    assert_eq!(sent, ["first-value", "second-value"]);
    assert_eq!(site.ask("one", "placeholder key").await?, placeholder);
    site.sh("echo a-third-value | caxton secret rotate key --stdin")?;
    site.expect("one", "fetch GET URL/stored", "200 [masked]")
        .await?;
    site.sh("caxton secret delete key --yes")?;
    site.expect(
        "one",
        &USE.replace("{{key}}", &placeholder),
        "does not exist",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_use_is_audited_with_its_chain_of_callers() -> Result<()> {
    let site = with_key("", "").await?;
    site.sh("caxton agent deploy demo:script --name front; caxton agent deploy demo:script --name middle")?;
    site.deploy(
        "one",
        "--right 'secret key' --right 'send default/*' --grant",
    )?;
    site.expect("front", "ask middle ask one secret key", "first-value")
        .await?;
    sent_value(&site).await?;
    site.ask("one", "fetch GET URL/{{key}}").await?;
    let filter = r#".items[].line | fromjson | select(.resource == "secret:default/key" and .actor == "default/one") | [.action, .outcome.result, (.context.chain | join(">")), .outcome.reason] | join(" ")"#;
    let events = until("three events", async || {
        let events = site.sh(&format!("caxton audit list --all --jq '{filter}'"))?;
        Ok((events.lines().count() == 3).then_some(events))
    })
    .await?;
    contains(
        &events,
        "secret-read success default/front>default/middle>default/one confidential, version 1, read by the program",
    )?;
    contains(
        &events,
        &site.filled(
            ">default/one confidential, version 1, in header authorization of GET URL/echo",
        ),
    )?;
    contains(&events, "execute denied operator:")
}

#[tokio::test(flavor = "multi_thread")]
async fn classification_limits_grants_hosts_and_reading() -> Result<()> {
    let site = with_key("", "--classification public").await?;
    site.expect("one", USE, "Bearer first-value").await?;
    site.sh("caxton secret grant key --to '*'")?;
    site.refuses(
        "caxton secret revoke key --from one",
        "is granted to all agents",
    )?;
    site.refuses(
        "echo first-value | caxton secret set key --stdin --classification confidential",
        "only to named agents",
    )?;
    site.sh("caxton secret revoke key --from '*'")?;
    site.refuses(
        "caxton secret revoke key --from onne",
        "grant `default/key to onne` not found",
    )?;
    site.refuses(
        "echo first-value | caxton secret set key --stdin --classification restricted",
        "only with `https`",
    )?;
    site.refuses(
        "echo short | caxton secret set key --stdin --classification internal",
        "cannot be masked",
    )?;
    site.sh("echo first-value | caxton secret set key --stdin --classification restricted --host api.example.test")?;
    site.deploy("one", "--right 'secret key' --grant")?;
    site.expect("one", "secret key", "is restricted").await
}

#[tokio::test(flavor = "multi_thread")]
async fn value_is_the_same_however_its_file_was_saved() -> Result<()> {
    let site = with_key("", "").await?;
    let utf16: Vec<u8> = "\u{feff}saved-välue\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for bytes in [
        "saved-välue".as_bytes(),
        "\u{feff}saved-välue\r\n\r\n".as_bytes(),
        &utf16,
    ] {
        std::fs::write(site.home.path().join("value"), bytes)?;
        site.sh("caxton secret set key --file value")?;
        assert_eq!(sent_value(&site).await?, "saved-välue");
    }
    site.sh("printf 'two\\nlines\\n' | caxton secret set key --stdin --binary")?;
    site.expect("one", USE, "several lines").await?;
    let basic = STANDARD.encode(format!("ann:{}", site.ask("one", "placeholder key").await?));
    site.ask(
        "one",
        &format!("header authorization Basic {basic}\nfetch GET URL/echo"),
    )
    .await?;
    assert_eq!(
        site.server.last()?.header("authorization"),
        format!("Basic {}", STANDARD.encode("ann:two\nlines\n"))
    );
    site.refuses(
        "caxton secret set key --stdin </dev/null",
        "the value is empty",
    )?;
    site.refuses("yes | caxton secret set key --stdin", "at most 16384 bytes")
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_of_a_directory_follows_its_file() -> Result<()> {
    let site = with_key("secrets: {directory: HOME/mounted}", "").await?;
    site.refuses(
        "caxton secret set key --from-directory",
        "has no file `default/key` or `default.key`",
    )?;
    // As Kubernetes writes and replaces the files of a volume.
    let publish = |version: &str| {
        site.sh(&format!(
            "mkdir -p mounted/..{version}; cd mounted; echo {version}-value >..{version}/default.key; ln -s ..{version} ..new; mv -T ..new ..data; ln -sf ..data/default.key ."
        ))
    };
    publish("mounted")?;
    site.sh("caxton secret set key --from-directory")?;
    assert_eq!(sent_value(&site).await?, "mounted-value");
    publish("renewed")?;
    until("the new value", async || {
        Ok((sent_value(&site).await? == "renewed-value").then_some(()))
    })
    .await?;
    // The server returns the greater of the values that it has received.
    publish("earlier")?;
    until("the next value", async || {
        Ok((sent_value(&site).await? == "earlier-value").then_some(()))
    })
    .await?;
    site.expect("one", "fetch GET URL/stored", "200 Bearer [masked]")
        .await?;
    site.sh("truncate -s 0 mounted/default.key")?;
    assert_eq!(site.sh("caxton secret show key --jq .state")?, "missing");
    contains(
        &site.sh("caxton doctor || true")?,
        "has no file, or an empty one, for 1 secret",
    )?;
    site.sh("mkdir mounted/default; mkfifo mounted/default/key")?;
    until("the refusal", async || {
        Ok(site
            .ask("one", USE)
            .await?
            .contains("not a regular file")
            .then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn terminal_takes_one_line_as_the_value_and_refuses_more() -> Result<()> {
    needs!(Script);
    let site = with_key("", "").await?;
    for (keys, is_taken) in [
        ("typed-value\r", true),
        ("first-line\rsecond-line\r", false),
    ] {
        let mut terminal = Terminal::start(&site.home, "caxton secret rotate key --stdin")?;
        terminal.until("value:")?;
        terminal.press(keys)?;
        let (code, output) = terminal.end()?;
        ensure!(
            (code == 0) == is_taken && output.contains("several lines") != is_taken,
            "{output}"
        );
        assert_eq!(sent_value(&site).await?, "typed-value");
    }
    Ok(())
}

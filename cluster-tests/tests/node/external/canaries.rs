//! Six secrets, each used in another way against a server that returns it, appear nowhere.

use std::{
    fs,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use caxton_cluster_tests::operator::{durable, until};
use caxton_testing::needs;
use rustix::process::Signal;

use super::{
    commands::{shell, with_shell},
    contains,
    hooks::deliver,
};

const USES: [&str; 6] = ["header", "body", "model", "tool", "command", "hook"];

fn canary(name: &str) -> String {
    format!("canary-{name}-7f3a9c1e5b")
}

fn hex(bytes: impl Iterator<Item = u8>) -> String {
    bytes.map(|byte| format!("{byte:02x}")).collect()
}

/// The uses whose value is in these bytes: plain, in hexadecimal or in Base64.
fn found_in(bytes: &[u8]) -> Vec<&'static str> {
    let text = String::from_utf8_lossy(bytes);
    let is_found = |name: &&str| {
        let value = canary(name);
        let encoded = (0..3).map(|skipped| STANDARD_NO_PAD.encode(&value[skipped..skipped + 18]));
        encoded
            .chain([hex(value.bytes()), value.clone()])
            .any(|form| text.contains(&form))
    };
    USES.into_iter().filter(is_found).collect()
}

fn files(folder: &Path, all: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => files(&entry.path(), all)?,
            kind if kind.is_file() => all.push(entry.path()),
            _ => {}
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn six_secrets_appear_in_no_file_output_or_memory_of_a_program() -> Result<()> {
    needs!(Curl, Gzip);
    let settings = "log: {level: trace}\nmessages: {attempts_max: 1}\n";
    let Some(site) = with_shell(&canary("command"), settings).await? else {
        return Ok(());
    };
    for name in ["header", "body", "model", "tool", "hook"] {
        site.sh(&format!(
            "echo {} | caxton secret set {name} --stdin --host URL --body",
            canary(name)
        ))?;
    }
    site.sh("caxton model add small --provider openai --url URL --secret model; caxton tool add math --url URL/mcp --secret tool")?;
    site.sh("caxton secret grant header --to user; caxton secret grant body --to user; caxton hook add shop --to user --secret hook --wait 20s")?;
    site.deploy(
        "user",
        "--right 'model small' --right 'tool math' --right 'tool shell' --grant",
    )?;
    let uses = "header authorization {{header}}\nfetch-headers GET URL/echo\nheader authorization {{header}}\nwasi POST URL/echo {{body}}\n\
                fetch GET URL/stored\nmodel small leak\nmodel-stream small leak\nmodel small refuse\ntool math/leak\nfetch GET URL/{{header}}";
    let mut outputs = site.ask("user", uses).await?;
    outputs += &shell(&site, "echo ${TOKEN}; echo -n ${TOKEN} | base64").await?;
    outputs += &deliver(&site, "shop", &canary("hook"), "a", "say signed")?;
    contains(&outputs, "signed 200")?;
    contains(&outputs, r#""text":"[masked][masked]"#)?;
    let arrived = format!("{:?}", site.server.received());
    assert_eq!(
        found_in(arrived.as_bytes()),
        USES[..4],
        "the search finds what the server has"
    );

    let scan = |value: &str| format!("scan-memory {}", hex(value.bytes().map(|byte| byte ^ 0x5a)));
    for name in USES {
        // In one reaction with the calls, so that nothing has been overwritten.
        let output = site
            .ask("user", &format!("{uses}\n{}", scan(&canary(name))))
            .await?;
        ensure!(output.ends_with("absent"), "{name}: {output}");
    }
    site.expect("user", &format!("{uses}\n{}", scan("[masked]")), "found")
        .await?;
    site.operator
        .send(
            &durable("user", "request", &site.filled(&format!("{uses}\ntrap"))),
            None,
        )
        .await?;
    until("a dead letter", async || {
        Ok(site.operator.dead_letters().await?.pop())
    })
    .await?;

    let limits = fs::read_to_string(format!("/proc/{}/limits", site.node.id()))?;
    contains(&limits, "Max core file size 0")?;
    outputs += &site.sh(
        "exec 2>&1; for noun in secret model tool hook trace 'message dead-letters'; do caxton $noun list -o json; done; \
         for id in $(caxton trace list -o name); do caxton trace show $id --content -o json; done; caxton tool show math; caxton tool show shell; \
         caxton agent logs user; caxton audit list --all -o json; caxton api GET /metrics; caxton api GET /api/v1/cluster/backup >plain.backup; \
         caxton debug bundle --logs --out bundle.tar.gz; gunzip bundle.tar.gz",
    )?;
    ensure!(
        found_in(outputs.as_bytes()).is_empty() && outputs.contains("[masked]"),
        "{outputs}"
    );
    site.node.signal(Signal::ABORT)?;
    let ended = site.node.wait()?;
    ensure!(
        ended.signal() == Some(Signal::ABORT.as_raw()) && !ended.core_dumped(),
        "{ended}"
    );
    let mut all = Vec::new();
    files(site.home.path(), &mut all)?;
    ensure!(
        !all.iter()
            .any(|file| file.file_stem() == Some("core".as_ref()))
    );
    ensure!(all.len() > 20 && fs::metadata(site.home.path().join("plain.backup"))?.len() > 1_000);
    for file in all {
        let found = found_in(&fs::read(&file)?);
        ensure!(found.is_empty(), "{found:?} in {}", file.display());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn value_that_a_program_has_read_is_masked_in_its_log() -> Result<()> {
    let site = super::Site::start().await?;
    site.deploy("one", "--right 'secret key'")?;
    site.sh(&format!(
        "echo {} | caxton secret set key --stdin; caxton secret grant key --to one",
        canary("header")
    ))?;
    site.ask(
        "one",
        &format!(
            "log-secret key\nfetch GET http://other.test/{}",
            canary("header")
        ),
    )
    .await?;
    let written = site.sh("caxton agent logs one; caxton audit list --all -o json")?;
    ensure!(
        found_in(written.as_bytes()).is_empty() && written.contains("other.test/[masked]"),
        "{written}"
    );
    Ok(())
}

//! Tools as commands of the node's configuration, and their confinement. The tool is a shell, which runs what the test sends.

use anyhow::{Result, ensure};
use caxton_cluster_tests::{Home, operator::until};
use caxton_testing::{Need, needs, skip};

use super::{Site, contains};
use crate::node::{binary, shell::run};

const SERVER: &str = r#"
nice >start-priority
while read -r line; do
    [[ $line =~ \"id\":([0-9]+) ]] && id=${BASH_REMATCH[1]} || continue
    case $line in
    *'"initialize"'*) member='"result":{"protocolVersion":"2025-11-25","capabilities":{"tools":{}},"serverInfo":{"name":"shell","version":"1"}}' ;;
    *tools/list*) member='"result":{"tools":[{"name":"run","description":"Runs","inputSchema":{"type":"object"}}]}' ;;
    *tools/call*)
        [[ $line =~ \"line\":\"([^\"]*)\" ]]
        exec 3>&1
        output=$(eval "${BASH_REMATCH[1]}" 2>&1 | tr -cd ' -!#-[]-~')
        member='"result":{"content":[{"type":"text","text":"'$output'"}]}' ;;
    *) member='"error":{"code":-32601,"message":"unknown method"}' ;;
    esac
    echo '{"jsonrpc":"2.0","id":'$id','$member'}'
done
"#;

/// Its first process behaves like one that has needed more than 10 s to start: it refuses the earlier revision.
const LATE_SERVER: &str = r#"
[[ -e started ]] && again=1; touch started
while read -r line; do
    [[ $line =~ \"id\":([0-9]+) ]] && id=${BASH_REMATCH[1]} || continue
    fresh='"resultType":"complete","ttlMs":0,"cacheScope":"private"'
    case $again$line in
    1*server/discover*) member='"result":{'$fresh',"supportedVersions":["2026-07-28"],"capabilities":{"tools":{}}}' ;;
    *tools/list*) member='"result":{'$fresh',"tools":[]}' ;;
    *'"initialize"'*) member='"error":{"code":-32022,"message":"unsupported revision"}' ;;
    *) member='"error":{"code":-32601,"message":"unknown method"}' ;;
    esac
    echo '{"jsonrpc":"2.0","id":'$id','$member'}'
done
"#;

const SETTINGS: &str = "
tools:
  commands:
    shell:
      run: [/bin/bash, HOME/tool/server.sh]
      tenants: [default]
      read: [HOME/tool]
      write: [HOME/work]
      environment: ['GREETING=hello, world']
      secret_variable: TOKEN
    late: {run: [/bin/bash, HOME/tool/late.sh], tenants: [default], read: [HOME/tool], write: [HOME/work]}
    homeless: {run: [/bin/true], tenants: [default], write: [HOME/missing]}
    broken:
      run: [/bin/sh, -c, 'echo no licence for $TOKEN >&2']
      tenants: [default]
      secret_variable: TOKEN
";

/// A node with the tool `shell`, whose secret has this value; `None` if the kernel cannot confine it.
pub(super) async fn with_shell(value: &str, more: &str) -> Result<Option<Site>> {
    // Most systems start processes without core dumps, and a test could then not tell that the node forbids them.
    let with_dumps = ["sh", "-c", r#"ulimit -S -c 2048; cd && exec "$@""#, "sh"];
    let home = Home::new(binary())?.with_wrapper(with_dumps.map(str::to_owned).into());
    run(&home, "mkdir tool work; echo private >private")?.expect(0)?;
    std::fs::write(home.path().join("tool/server.sh"), SERVER)?;
    std::fs::write(home.path().join("tool/late.sh"), LATE_SERVER)?;
    let site = Site::in_home(home, &[SETTINGS, more].concat()).await?;
    site.sh(&format!(
        "echo {value} | caxton secret set token --stdin --command shell,broken"
    ))?;
    let added = run(
        &site.home,
        "caxton tool add shell --command shell --secret token",
    )?;
    if added.stderr.contains("Landlock") {
        skip(Need::Landlock);
        return Ok(None);
    }
    added.expect(0)?;
    site.sh("caxton agent deploy demo:script --name user --right 'tool shell' --limit wait=5s")?;
    Ok(Some(site))
}

pub(super) async fn shell(site: &Site, line: &str) -> Result<String> {
    // The script would replace a word that starts with this sign.
    let line = line.replace('$', r"\u0024");
    site.ask("user", &format!(r#"tool shell/run {{"line": "{line}"}}"#))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_has_only_the_files_and_variables_of_its_entry() -> Result<()> {
    needs!(Setsid);
    let Some(site) = with_shell("command-token", "").await? else {
        return Ok(());
    };
    let (home, node, port) = (
        site.home.path().display(),
        site.node.id(),
        site.server.address.port(),
    );
    contains(
        &shell(
            &site,
            "echo ${GREETING} ${TOKEN} ${#TOKEN} ${CAXTON_CONFIG-clean}",
        )
        .await?,
        "hello, world [masked] 13 clean",
    )?;
    contains(&shell(&site, "echo kept >note; cat note").await?, "kept")?;
    assert_eq!(site.sh("cat work/note")?, "kept");
    for line in [
        format!("cat {home}/private"),
        format!("ls {home}"),
        format!("touch {home}/tool/new"),
        format!("chmod 777 {home}/private"),
        format!("cat /proc/{node}/environ"),
        format!("kill -0 {node}"),
        format!("exec 9<>/dev/tcp/127.0.0.1/{port}"),
        "setsid --wait true".to_owned(),
    ] {
        let output = shell(&site, &line).await?;
        ensure!(
            output.contains("Permission denied") || output.contains("not permitted"),
            "{line}: {output}"
        );
    }
    assert!(site.server.received().is_empty());
    site.refuses(
        "caxton tool add other/shell --command shell",
        "has no `tools.commands.shell` for tenant `other`",
    )?;
    site.refuses(
        "caxton tool add broken --command broken --secret token",
        "its last output: no licence for [masked]",
    )?;
    site.refuses(
        "caxton tool add homeless --command homeless",
        "/missing` in `write` does not exist",
    )?;
    site.sh("echo other-value | caxton secret set other --stdin")?;
    site.refuses(
        "caxton tool add shell --command shell --secret other",
        "is not bound to the command `shell`",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn command_that_dies_floods_or_hangs_is_replaced_and_none_outlives_its_tool() -> Result<()> {
    let Some(site) = with_shell("command-token", "").await? else {
        return Ok(());
    };
    let process = async || {
        until("a process", async || {
            let output = shell(&site, "echo process=$$.").await?;
            Ok(output
                .split_once("process=")
                .and_then(|(_, rest)| rest.split('.').next()?.parse::<u32>().ok()))
        })
        .await
    };
    let has_ended = async |id: u32| {
        let state = || std::fs::read_to_string(format!("/proc/{id}/stat"));
        until("its end", async || {
            Ok(state()
                .map_or(true, |state| state.contains(") Z "))
                .then_some(()))
        })
        .await
    };
    for line in ["kill -9 $$", "base64 -w0 /dev/urandom >&3", "sleep 600"] {
        let id = process().await?;
        contains(&shell(&site, line).await?, "error failed")?;
        assert_ne!(process().await?, id);
        has_ended(id).await?;
    }
    let id = process().await?;
    shell(&site, "sleep 600 >/dev/null 2>&1 & echo $! >child").await?;
    site.sh("caxton tool delete shell --yes")?;
    has_ended(id).await?;
    has_ended(site.sh("cat work/child")?.parse()?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_starts_at_the_priority_of_the_node_and_then_gets_a_lower_one() -> Result<()> {
    let Some(site) = with_shell("command-token", "").await? else {
        return Ok(());
    };
    let own: i32 = site.sh("nice")?.parse()?;
    contains(
        &shell(&site, "echo $(cat start-priority) then $(nice).").await?,
        &format!("{own} then {}.", (own + 10).min(19)),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn command_that_refuses_the_earlier_revision_is_started_again_with_the_current_one()
-> Result<()> {
    let Some(site) = with_shell("command-token", "").await? else {
        return Ok(());
    };
    assert_eq!(
        site.sh("caxton tool add late --command late --jq .revision")?,
        "2026-07-28"
    );
    Ok(())
}

#[test]
fn command_that_could_read_the_data_folder_is_refused_by_the_start_and_by_validate() -> Result<()> {
    let home = Home::new(binary())?;
    std::fs::write(
        home.path().join("node.yaml"),
        "node: {data: data}\ntools: {commands: {wide: {run: [/bin/true], tenants: [default], read: [.]}}}",
    )?;
    for command in [
        "caxton node start --config node.yaml --listen 127.0.0.1:0",
        "caxton config validate node.yaml",
    ] {
        contains(
            &run(&home, command)?.stderr,
            "which contains the node's data or keys",
        )?;
    }
    Ok(())
}

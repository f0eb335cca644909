//! Exit code 0 means complete and done: lists have all their items, states are true, and failures damage no file.

use anyhow::Result;
use caxton_cluster_tests::operator::message;
use caxton_testing::needs;

use crate::node::{
    node,
    shell::{run, succeed},
};

#[tokio::test(flavor = "multi_thread")]
async fn list_has_every_item_unless_it_is_limited() -> Result<()> {
    let (home, _node, operator) = node()?;
    succeed(&home, "caxton agent deploy demo:script")?;
    for keys in [0..600, 600..1_200] {
        let script = Vec::from_iter(keys.map(|number| format!("set key-{number} x")));
        operator
            .ask(message("script", "request", &script.join("\n")))
            .await?;
    }
    succeed(
        &home,
        "set -e; for n in $(seq 21); do caxton tenant create shop-$n; done",
    )?;
    let events = "audit list --type administration.tenant_updated --resource shop-";
    for (command, items) in [
        ("agent kv list script", 1_200),
        ("agent kv list script --limit 1100", 1_100),
        (events, 21),
        (&format!("{events} --tail 3"), 3),
        ("audit list", 20),
    ] {
        let listed = succeed(&home, &format!("caxton {command} -o ndjson"))?;
        assert_eq!(listed.lines().count(), items, "{command}");
    }
    Ok(())
}

#[test]
fn agent_that_may_not_run_is_not_listed_as_running() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(&home, "caxton agent deploy demo:echo")?;
    for (command, state) in [
        ("revoke agent echo --yes", "suspended"),
        ("agent reinstate echo", "running"),
        ("tenant block default --yes", "suspended"),
        ("tenant block default --undo", "running"),
        ("agent freeze --all --yes", "frozen"),
        ("agent unfreeze", "running"),
    ] {
        succeed(&home, &format!("caxton {command}"))?;
        let listed = succeed(&home, "caxton agent list --jq '.items[].state'")?;
        assert_eq!(listed, state, "{command}");
        let selected =
            format!("caxton api GET '/api/v1/agents?state={state}' --jq '.items[].name'");
        assert_eq!(succeed(&home, &selected)?, "echo", "{command}");
    }
    Ok(())
}

#[test]
fn failed_command_leaves_its_output_file_as_it_was() -> Result<()> {
    needs!(Mounts);
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "caxton security init-ca --dir ca --no-passphrase && mkdir disk",
    )?;
    for failing in [
        "mount -t tmpfs -o size=4k none disk; echo earlier >disk/old; for f in old new; do ! caxton security crl --dir ca --out disk/$f; done",
        "echo earlier >disk/old; for f in old new; do ! (ulimit -f 4; caxton security crl --dir ca --out disk/$f); done",
        "echo earlier >disk/old; for f in old new; do ! caxton audit export --head disk/$f >/dev/full; done",
    ] {
        let line = format!("unshare --mount bash -c '{failing} && ls disk && cat disk/old'");
        assert_eq!(
            run(&home, &line)?.expect(0)?.text(),
            "old\nearlier\n",
            "{failing}"
        );
    }
    Ok(())
}

//! Deleting a tenant erases what it has on every node, and only that.

use anyhow::{Result, bail};
use caxton_cluster_tests::{Home, polls};

use crate::node::{
    binary,
    shell::{run, succeed, three_nodes},
};

/// Waits until all nodes have the last change, and all copies of partitions are current.
const HEALTHY: &str = "caxton cluster status --wait healthy --timeout 60s";

/// Gives a tenant agents in partitions and on the third node, a waiting message, a dead letter, a secret and a role.
fn fill(tenant: &str) -> String {
    format!(
        "set -e; export CAXTON_TENANT={tenant}
        caxton agent deploy demo:echo --name one; {HEALTHY}
        for name in two three gone; do caxton agent deploy demo:echo --name $name; done
        caxton agent deploy demo:echo --name pinned --node node-3
        caxton agent kv set one total 7; echo first-value | caxton secret set key --stdin
        for name in two gone pinned; do caxton agent stop $name; caxton message send --to $name --content hello --delivery at-least-once; done
        caxton agent delete gone --yes; caxton operator set of-{tenant} --role viewer@{tenant}"
    )
}

fn contents(home: &Home, tenant: &str) -> Result<String> {
    let lists = ["agent list", "secret list", "message dead-letters list"];
    let counts =
        lists.map(|list| format!("caxton --tenant {tenant} {list} --jq '.items | length'"));
    let roles = format!("caxton operator show of-{tenant} --jq '.roles | length'");
    Ok(succeed(home, &format!("set -e; {}; {roles}", counts.join("; ")))?.replace('\n', " "))
}

#[test]
fn deleted_tenant_is_erased_on_all_nodes_also_one_that_was_down() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, _second, third] = three_nodes(&home)?;
    for tenant in ["acme", "acme-two"] {
        let said = succeed(&home, &format!("({}) 2>&1", fill(tenant)))?;
        assert_eq!(said.matches("created the tenant").count(), 1, "{said}");
    }
    // The plan counts the directory's entries, which follow the partitions.
    let is_listed = "test $(caxton tenant show acme --jq .usage.agents) = 4";
    if !polls().any(|()| succeed(&home, is_listed).is_ok()) {
        bail!("{}", succeed(&home, "caxton tenant show acme")?);
    }
    succeed(&home, HEALTHY)?;
    let plan = succeed(&home, "caxton tenant delete acme --dry-run 2>&1")?;
    assert!(
        plan.contains("4 agents") && plan.contains("1 secret"),
        "{plan}"
    );
    assert_eq!(contents(&home, "acme")?, "4 1 1 1");

    third.stop()?;
    succeed(&home, "caxton api DELETE /api/v1/tenants/acme")?;
    for (refused, why) in [
        ("--tenant acme agent deploy demo:echo", "is blocked"),
        (
            "--tenant acme agent deploy demo:echo",
            "caxton tenant show acme",
        ),
        ("tenant create acme", "is being deleted"),
        ("tenant block acme --undo", "is being deleted"),
    ] {
        let said = run(&home, &format!("caxton {refused}"))?.stderr;
        assert!(said.contains(why), "{said}");
    }
    let is_pinned_left = || {
        run(
            &home,
            "test $(caxton tenant show acme --jq .usage.agents) = 1",
        )
        .is_ok_and(|ran| ran.code == 0)
    };
    if !polls().any(|()| is_pinned_left()) {
        bail!("the agents in partitions are not erased");
    }
    assert_eq!(
        succeed(&home, "caxton tenant show acme --jq .state")?,
        "deleting"
    );
    let names_the_node = "caxton tenant show acme | grep 'node-3`, which is down'";
    if !polls().any(|()| succeed(&home, names_the_node).is_ok()) {
        bail!("{}", succeed(&home, "caxton tenant show acme")?);
    }
    let _third = home.start_node(&["--name", "node-3", "--join", &first.mesh_address()?])?;
    succeed(
        &home,
        "caxton context select dev; caxton tenant delete acme --yes || ! caxton tenant show acme",
    )?;
    succeed(&home, HEALTHY)?;
    assert_eq!(contents(&home, "acme")?, "0 0 0 0");
    // Partitions are handed over to the node that has returned, and lists lack their agents meanwhile.
    if !polls().any(|()| contents(&home, "acme-two").is_ok_and(|found| found == "4 1 1 1")) {
        bail!("the other tenant has {}", contents(&home, "acme-two")?);
    }
    succeed(
        &home,
        "caxton --tenant acme agent deploy demo:echo --name one",
    )?;
    assert_eq!(
        succeed(
            &home,
            "caxton --tenant acme agent kv list one --jq '.items | length'"
        )?,
        "0"
    );
    Ok(())
}

#[test]
fn setting_forbids_tenants_that_were_not_created() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_AGENTS_CREATE_TENANTS", "false");
    let _node = home.start_node(&[])?;
    let lines = [
        "caxton --tenant acme agent deploy demo:echo",
        "echo first-value | caxton --tenant acme secret set key --stdin",
    ];
    for line in lines {
        let said = run(&home, line)?.stderr;
        assert!(said.contains("unknown tenant `acme`"), "{said}");
        assert!(said.contains("caxton tenant list"), "{said}");
    }
    succeed(
        &home,
        "set -e; caxton agent deploy demo:echo; caxton tenant create acme",
    )?;
    let said = succeed(&home, &format!("set -e; ({}) 2>&1", lines.join("; ")))?;
    assert!(!said.contains("created the tenant"), "{said}");
    succeed(
        &home,
        "set -e; caxton tenant delete acme --yes; ! caxton tenant show acme",
    )?;
    assert_eq!(succeed(&home, "caxton tenant list -o name")?, "default");
    Ok(())
}

//! A restriction is loosened only at the level that has set it, or above.

use anyhow::Result;
use caxton_cluster_tests::Home;

use crate::node::{
    binary,
    shell::{refused, succeed},
};

#[test]
fn tenant_loosens_its_own_restrictions_and_not_those_of_the_cluster() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "set -e; caxton tenant create acme; caxton agent deploy demo:echo --tenant acme
        caxton operator set lead --role administrator@acme; caxton apikey create lead --operator lead --out lead",
    )?;
    let as_lead = |line: &str| format!("caxton {line} --api-key-file lead");
    for (tighten, loosen) in [
        ("tenant quota acme --agents 2", "tenant quota acme --none"),
        ("tenant block acme --yes", "tenant block acme --undo"),
        ("revoke agent acme/echo --yes", "agent reinstate acme/echo"),
        (
            "agent classify acme/echo confidential",
            "agent classify acme/echo internal",
        ),
    ] {
        succeed(
            &home,
            &format!("{} && {}", as_lead(tighten), as_lead(loosen)),
        )?;
        // Repeating the cluster's restriction does not make it the tenant's, in either order.
        succeed(&home, &format!("{} && caxton {tighten}", as_lead(tighten)))?;
        succeed(&home, &format!("{} || true", as_lead(tighten)))?;
        refused(&home, &as_lead(loosen), "CX0403")?;
        refused(
            &home,
            &as_lead("tenant delete acme --yes --dry-run"),
            "CX0403",
        )
        .or_else(|error| {
            // Only a block or a revocation holds the tenant's data for the cluster.
            (!tighten.contains("--yes")).then_some(()).ok_or(error)
        })?;
        succeed(&home, &format!("caxton {loosen}"))?;
    }
    succeed(&home, "caxton tenant quota acme --agents 5")?;
    succeed(&home, &as_lead("tenant quota acme --agents 1"))?;
    succeed(&home, &as_lead("tenant quota acme --agents 5"))?;
    refused(&home, &as_lead("tenant quota acme --agents 6"), "CX0403")?;
    succeed(&home, "caxton agent freeze --all --yes --reason drill")?;
    refused(&home, &as_lead("agent unfreeze"), "CX0403")
}

#[test]
fn quota_shows_the_figure_at_which_it_refuses() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "set -e; caxton tenant create acme --memory 100MiB; caxton agent deploy demo:echo --tenant acme
        echo value-of-a-test | caxton secret set acme/key --stdin
        caxton message send --to acme/echo --content hi --wait",
    )?;
    let used = |name: &str| {
        succeed(
            &home,
            &format!("caxton tenant show acme --jq .usage.{name}"),
        )
    };
    assert_eq!([used("agents")?, used("memory_bytes")?], ["1", "67108864"]);
    assert!(used("secret_bytes")?.parse::<u64>()? > 0);
    refused(
        &home,
        "caxton agent deploy demo:ping --tenant acme",
        "--memory 134217728",
    )
}

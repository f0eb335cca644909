//! Restores of tenants, of single kinds, and of an agent beside the live one.

use anyhow::Result;
use caxton_cluster_tests::{Home, NodeProcess};

use crate::node::{
    binary,
    shell::{refused, succeed, until},
};

const RESTORE: &str = "caxton restore all.backup --passphrase-file passphrase";
/// All that belongs to `acme`, without times.
const ACME: &str =
    "set -e; caxton tenant show acme --jq '[.state, .quota, .roles, .teams, .classes]'
    caxton operator show lead --jq '[.roles, .groups]'; caxton secret show acme/signing --jq .agents
    for kind in agent secret model hook; do caxton $kind list --tenant acme -o name; done
    caxton agent kv list acme/tally -o name";

/// The tenants `acme` and `other`, and their backup.
fn backed_up(more: &str) -> Result<(Home, NodeProcess)> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_EGRESS_ALLOW_PRIVATE", "127.0.0.1:9");
    let node = home.start_node(&[])?;
    succeed(
        &home,
        &format!(
            "set -e; umask 077; echo 'a passphrase of the test' >passphrase; echo value-of-a-test >value
            caxton tenant create acme --agents 5; caxton tenant create other
            caxton operator set lead --role project-manager@acme; caxton apikey create lead --operator lead --out lead
            caxton group set web@acme --operator lead; caxton tenant grant acme --group web@acme --role agent-designer
            caxton agent deploy demo:tally --tenant acme; caxton agent deploy demo:tally --tenant other
            caxton agent kv set acme/tally colour red; caxton agent classify acme/tally confidential
            caxton secret set acme/signing --file value; caxton secret grant acme/signing --to tally
            caxton model add acme/local --provider ollama --url http://127.0.0.1:9
            caxton hook add acme/orders --to acme/tally --secret signing --signature github
            {more}
            caxton backup all.backup --passphrase-file passphrase"
        ),
    )?;
    Ok((home, node))
}

fn delete_tenant(home: &Home, tenant: &str) -> Result<()> {
    succeed(home, &format!("caxton tenant delete {tenant} --yes"))?;
    until(home, &format!("caxton tenant show {tenant}; test $? = 3")).map(drop)
}

#[test]
fn deleted_tenant_returns_whole_and_alone_also_during_a_freeze() -> Result<()> {
    let (home, _node) = backed_up("")?;
    let before = succeed(&home, ACME)?;
    let listed = succeed(&home, &format!("{RESTORE} --list --tenant acme"))?;
    for name in ["tally", "signing", "local", "orders"] {
        assert!(
            listed.contains(name) && !listed.contains("other"),
            "{listed}"
        );
    }
    delete_tenant(&home, "acme")?;
    delete_tenant(&home, "other")?;
    succeed(&home, "caxton agent freeze --all --yes --reason drill")?;
    succeed(
        &home,
        &format!("{RESTORE} --tenant acme --dry-run && ! caxton tenant show acme"),
    )?;
    succeed(
        &home,
        &format!("{RESTORE} --tenant acme && caxton agent unfreeze"),
    )?;
    assert_eq!(succeed(&home, ACME)?, before);
    refused(&home, "caxton tenant show other", "CX0404")?;
    refused(
        &home,
        "caxton tenant quota acme --none --api-key-file lead",
        "CX0403",
    )?;
    refused(&home, &format!("{RESTORE} --tenant typo"), "typo")?;
    succeed(&home, &format!("{RESTORE} --tenant acme"))?;
    assert_eq!(succeed(&home, ACME)?, before);
    Ok(())
}

#[test]
fn blocks_and_revocations_stay_through_a_restore() -> Result<()> {
    let (home, _node) =
        backed_up("caxton tenant block other --yes; caxton revoke agent acme/tally --yes")?;
    succeed(&home, "caxton revoke key lead --yes")?;
    delete_tenant(&home, "acme")?;
    delete_tenant(&home, "other")?;
    succeed(&home, RESTORE)?;
    assert_eq!(
        succeed(&home, "caxton tenant show other --jq .state")?,
        "blocked"
    );
    assert_eq!(
        succeed(&home, "caxton agent show acme/tally --jq .state")?,
        "suspended"
    );
    refused(&home, "caxton whoami --api-key-file lead", "revoked")
}

#[test]
fn restore_of_a_deleted_tenant_undoes_nothing_but_the_deletion() -> Result<()> {
    let (home, _node) = backed_up("")?;
    succeed(
        &home,
        "set -e; caxton tenant quota acme --agents 2; caxton agent classify acme/tally restricted
        caxton operator set lead --role none
        caxton tenant revoke acme --group web@acme --role agent-designer
        caxton model delete acme/local --yes; caxton tenant block other --yes",
    )?;
    let before = succeed(&home, ACME)?;
    delete_tenant(&home, "acme")?;
    delete_tenant(&home, "other")?;
    // A later tenant of that name has other restrictions.
    succeed(&home, "caxton tenant create acme --agents 9")?;
    delete_tenant(&home, "acme")?;
    let said = succeed(&home, &format!("{RESTORE} 2>&1"))?;
    assert!(said.contains("acme/local (deleted since"), "{said}");
    assert_eq!(succeed(&home, ACME)?, before);
    assert_eq!(
        succeed(&home, "caxton tenant show other --jq .state")?,
        "blocked"
    );
    succeed(
        &home,
        &format!("{RESTORE} --only models && caxton model show acme/local"),
    )
    .map(drop)
}

#[test]
fn deleted_tenant_returns_in_steps_without_what_was_revoked_or_replaced() -> Result<()> {
    let (home, _node) = backed_up(
        "for name in leaked gone; do caxton secret set acme/$name --file value; done
        caxton tenant quota acme --messages 50",
    )?;
    succeed(
        &home,
        "set -e; umask 077; echo another-value-of-a-test >value
        caxton secret revoke acme/signing --from tally; caxton secret rotate acme/leaked --file value
        caxton secret delete acme/gone --yes; caxton model add acme/local --tenant-tokens 50
        caxton tenant quota acme --agents 3 --api-key-file lead; caxton tenant quota acme --messages 90",
    )?;
    delete_tenant(&home, "acme")?;
    let said = succeed(
        &home,
        &format!("{RESTORE} --agent acme/tally 2>&1 | tr -s ' \\n' ' '"),
    )?;
    assert!(said.contains("gets the quota agents of 3"), "{said}");
    let said = succeed(
        &home,
        &format!("{RESTORE} --tenant acme 2>&1 | tr -s ' \\n' ' '"),
    )?;
    for name in ["gone (deleted", "leaked (changed", "local (changed"] {
        assert!(said.contains(name), "{name}: {said}");
    }
    let shown = "for kind in secret model hook; do caxton $kind list --tenant acme -o name; done
        caxton secret show acme/signing --jq '.agents | length'; caxton tenant show acme --jq .quota.messages_per_s";
    assert_eq!(succeed(&home, shown)?, "acme/signing\nacme/orders\n0\n50");
    // The tenant's own limit is still its own.
    succeed(
        &home,
        "caxton tenant quota acme --agents 5 --api-key-file lead",
    )?;
    refused(
        &home,
        "caxton tenant quota acme --agents 6 --api-key-file lead",
        "CX0403",
    )?;
    succeed(
        &home,
        &format!("caxton hook delete acme/orders --yes && {RESTORE} --tenant acme"),
    )?;
    assert_eq!(
        succeed(&home, "caxton hook list --tenant acme -o name")?,
        ""
    );
    let said = succeed(
        &home,
        &format!("{RESTORE} --only secrets 2>&1 | tr -s ' \\n' ' '"),
    )?;
    assert!(
        said.contains("acme/gone was deleted since the backup, and returns"),
        "{said}"
    );
    Ok(())
}

#[test]
fn nothing_is_undone_when_a_name_is_deleted_several_times() -> Result<()> {
    let (home, _node) = backed_up(
        "caxton secret set acme/gone --file value; caxton secret grant acme/gone --to tally",
    )?;
    let restore = |options: &str| {
        succeed(
            &home,
            &format!("{RESTORE} --tenant acme {options} 2>&1 | tr -s ' \\n' ' '"),
        )
    };
    let secrets = || succeed(&home, "caxton secret list --tenant acme -o name");
    let grants = || {
        succeed(
            &home,
            "caxton secret show acme/signing --jq '.agents | length'",
        )
    };
    // The secrets go with the first deletion, and are missing at the second.
    delete_tenant(&home, "acme")?;
    restore("--only agents")?;
    delete_tenant(&home, "acme")?;
    succeed(&home, "caxton tenant create acme")?;
    restore("")?;
    assert_eq!([secrets()?, grants()?], ["acme/gone\nacme/signing", "1"]);

    succeed(&home, "caxton secret delete acme/gone --yes")?;
    assert!(restore("")?.contains("acme/gone (deleted"));
    succeed(
        &home,
        "set -e; echo another-value-of-a-test >value
        caxton secret revoke acme/signing --from tally; caxton secret rotate acme/signing --file value
        caxton tenant quota acme --agents 3; caxton tenant block acme --yes",
    )?;
    delete_tenant(&home, "acme")?;
    for _ in 0..2 {
        assert!(restore("")?.contains("acme/signing (changed"));
        assert_eq!(secrets()?, "");
    }
    let limits = "caxton tenant show acme --jq '[.state, .quota.agents] | join(\" \")'";
    assert_eq!(succeed(&home, limits)?, "blocked 3");
    assert!(restore("--only secrets")?.contains("grant of secret acme/signing to tally ("));
    assert_eq!(grants()?, "0");
    assert_eq!(
        succeed(
            &home,
            "caxton secret show acme/gone --jq '.agents | length'"
        )?,
        "0"
    );

    // A new tenant's own backup is later than all that.
    delete_tenant(&home, "acme")?;
    succeed(
        &home,
        "caxton tenant create acme --agents 9; rm all.backup; caxton backup all.backup --passphrase-file passphrase",
    )?;
    delete_tenant(&home, "acme")?;
    restore("")?;
    assert_eq!(succeed(&home, limits)?, "active 9");
    Ok(())
}

#[test]
fn dry_run_names_what_a_later_tenant_gets_and_keeps() -> Result<()> {
    let (home, _node) = backed_up("")?;
    succeed(&home, "caxton tenant block acme --yes")?;
    delete_tenant(&home, "acme")?;
    succeed(
        &home,
        "caxton tenant create acme --agents 50 && caxton secret set acme/signing --file value",
    )?;
    let said = succeed(
        &home,
        &format!("{RESTORE} --tenant acme --dry-run 2>&1 | tr -s ' \\n' ' '"),
    )?;
    for note in [
        "gets a block and the quota agents of 5",
        "secret acme/signing, whose name a later one has",
    ] {
        assert!(said.contains(note), "{note}: {said}");
    }
    Ok(())
}

#[test]
fn only_the_named_kinds_return_and_a_copy_stays_stopped() -> Result<()> {
    let (home, _node) = backed_up("")?;
    succeed(
        &home,
        "set -e; caxton hook delete acme/orders --yes; caxton model delete acme/local --yes
        caxton agent delete other/tally --yes; caxton agent kv set acme/tally colour blue",
    )?;
    succeed(
        &home,
        &format!("{RESTORE} --only models && caxton model show acme/local"),
    )?;
    assert_eq!(
        succeed(&home, "caxton hook list -o name; caxton agent list -o name")?,
        "acme/tally"
    );
    let copy = format!("{RESTORE} --agent acme/tally --as earlier");
    succeed(&home, &copy)?;
    let shown = "caxton agent show acme/earlier --jq .state; for a in earlier tally; do caxton agent kv get acme/$a colour; echo; done";
    assert_eq!(
        Vec::from_iter(succeed(&home, shown)?.split_whitespace()),
        ["stopped", "red", "blue"]
    );
    assert!(succeed(&home, "caxton tenant show acme --jq .classes")?.contains("earlier"));
    refused(&home, &copy, "exists")?;
    // The backup also has the model that would be restored first.
    succeed(
        &home,
        "caxton model delete acme/local --yes; caxton agent delete acme/tally --yes; caxton tenant quota acme --agents 1",
    )?;
    refused(
        &home,
        &format!("{RESTORE} --only agents,models --tenant acme"),
        "quota",
    )?;
    refused(&home, "caxton model show acme/local", "CX0404")
}

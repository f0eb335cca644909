//! A project manager's own tenants and teams.

use anyhow::{Result, ensure};
use caxton_cluster_tests::Home;

use crate::node::{
    binary,
    shell::{run, succeed},
};

#[test]
fn project_manager_runs_own_tenants_and_teams_and_no_others() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    succeed(
        &home,
        "set -e; caxton operator set pam --role project-manager; caxton operator set max --role project-manager; caxton operator set bob
         for name in pam max bob; do caxton apikey create $name --operator $name --out $name.key; done
         caxton tenant create bank; caxton --tenant bank agent deploy demo:echo",
    )?;
    let line = |who: &str, words: &str| format!("CAXTON_API_KEY=$(cat {who}.key) caxton {words}");
    let may = |who, words| succeed(&home, &line(who, words));
    let refused = |who, words, text: &str| {
        let ran = run(&home, &line(who, words))?;
        ensure!(
            ran.code != 0 && ran.stderr.contains(text),
            "{who} {words}: {}",
            ran.stderr
        );
        Ok(())
    };
    let (stop, denied) = ("--tenant shop agent stop echo", "CX0403");
    may("pam", "tenant create shop")?;
    succeed(&home, "caxton --tenant shop agent deploy demo:echo")?;
    refused(
        "pam",
        "tenant grant shop --group web@shop --role operator",
        "caxton group list",
    )?;
    let misspelt = run(&home, "caxton group set web@shpo --operator bob")?.stderr;
    ensure!(misspelt.contains("caxton tenant list"), "{misspelt}");
    refused(
        "pam",
        "group set wbe@shop --none",
        "group `wbe@shop` not found",
    )?;
    refused(
        "pam",
        "group set web@shop --operator unknown",
        "operator `unknown` not found",
    )?;
    may("pam", "group set web@shop --operator bob,max")?;
    refused("bob", stop, denied)?;
    may("pam", "tenant grant shop --group web@shop --role operator")?;
    may("bob", stop)?;
    assert_eq!(
        may(
            "pam",
            r#"tenant show shop --jq '[.roles[0], .teams["web@shop"][]] | join(",")'"#
        )?,
        "web@shop operator,bob,max"
    );
    for (who, words) in [
        ("bob", "--tenant bank agent stop echo"),
        ("bob", "group set web@shop --operator bob"),
        ("max", "group set web@shop --operator max"),
        ("max", "tenant grant shop --group web@shop --role viewer"),
        ("max", "tenant delete shop --yes"),
        ("pam", "tenant delete bank --yes"),
        ("pam", "tenant grant bank --group web@shop --role viewer"),
        (
            "pam",
            "tenant grant shop --group web@shop --role administrator",
        ),
    ] {
        refused(who, words, denied)?;
    }
    succeed(
        &home,
        r#"echo '@id("all") permit (principal in Group::"keys@shop", action, resource);' >keys.cedar; caxton policy apply keys.cedar"#,
    )?;
    refused("pam", "group set keys@shop --operator pam", denied)?;

    node.stop()?;
    let _node = home.start_node(&[])?;
    assert_eq!(may("bob", "whoami --jq '.roles[0]'")?, "operator@shop");
    may("pam", "tenant revoke shop --group web@shop --role operator")?;
    refused("bob", stop, denied)?;
    may("pam", "tenant grant shop --group web@shop --role operator")?;
    may("pam", "group set web@shop --operator max")?;
    refused("bob", stop, denied)?;

    // A later tenant of the same name inherits neither the team nor its roles elsewhere.
    succeed(
        &home,
        "caxton tenant grant bank --group web@shop --role viewer",
    )?;
    may("pam", "tenant delete shop --yes")?;
    assert_eq!(
        succeed(
            &home,
            "caxton tenant show bank --jq '.roles | length'; caxton group list --jq '.items | length'"
        )?,
        "0\n0"
    );
    Ok(())
}

#[test]
fn setting_an_operator_or_a_quota_changes_only_what_it_names() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "set -e; caxton operator set bob --role viewer --group night --identity sub=bob
         caxton tenant create shop --agents 5; caxton group set web@shop --operator bob",
    )?;
    let show = r#"--jq '[.roles, .groups, .identities // []] | map(join(",")) | join(";")'"#;
    for (flags, expected) in [
        ("", "viewer;night,web@shop;sub=bob"),
        ("--role operator", "operator;night,web@shop;sub=bob"),
        (
            "--identity sub=robert",
            "operator;night,web@shop;sub=robert",
        ),
        ("--group day", "operator;day,web@shop;sub=robert"),
        ("--role none --group none", ";web@shop;sub=robert"),
    ] {
        let line = format!("caxton operator set bob {flags} {show}");
        assert_eq!(succeed(&home, &line)?, expected, "{flags}");
    }
    run(&home, "caxton operator set bob --group none --group day")?.expect(2)?;

    succeed(&home, "caxton --tenant bank agent deploy demo:echo")?;
    for (tenant, change, expected) in [
        (
            "shop",
            "tenant quota shop --messages 7",
            "operator:admin agents,messages_per_s",
        ),
        (
            "shop",
            "api PUT /api/v1/tenants/shop --data '{}'",
            "operator:admin agents,messages_per_s",
        ),
        (
            "shop",
            "tenant quota shop --none --cpu 9",
            "operator:admin cpu_ms_per_s",
        ),
        ("bank", "tenant quota bank --agents 7", "node agents"),
    ] {
        let show = r#"--jq '.created_by + " " + (.quota | keys | join(","))'"#;
        let line = format!("caxton {change} >/dev/null && caxton tenant show {tenant} {show}");
        assert_eq!(succeed(&home, &line)?, expected, "{change}");
    }
    Ok(())
}

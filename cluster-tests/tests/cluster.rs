//! Clusters of real processes on loopback: joining, membership, refusal and removal.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{CommandOutput, Home, NodeProcess, polls};
use caxton_testing::needs;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::binary;

fn name(node: &NodeProcess) -> Result<String> {
    let name = node.ready.get("name").and_then(Value::as_str);
    Ok(name.context("no name")?.to_owned())
}

/// `caxton cluster members` in this context: name and state of each member.
fn members(home: &Home, context: &str) -> Result<Vec<(String, String)>> {
    let listed = home
        .run(["--context", context, "cluster", "members", "-o", "json"])?
        .expect(0)?
        .json()?;
    let items = listed.get("items").and_then(Value::as_array);
    let text = |item: &Value, field: &str| {
        let found = item.get(field).and_then(Value::as_str);
        found.map(str::to_owned).context("a member lacks a field")
    };
    items
        .context("no items")?
        .iter()
        .map(|item| Ok((text(item, "name")?, text(item, "state")?)))
        .collect()
}

/// Waits until this context lists the members in these states.
fn eventually(home: &Home, context: &str, expected: &[(&str, &str)]) -> Result<()> {
    let expected: Vec<(String, String)> = expected
        .iter()
        .map(|(name, state)| ((*name).to_owned(), (*state).to_owned()))
        .collect();
    let mut seen = Vec::new();
    for () in polls() {
        seen = members(home, context)?;
        if seen == expected {
            return Ok(());
        }
    }
    ensure!(
        seen == expected,
        "{context} sees {seen:?}, not {expected:?}"
    );
    Ok(())
}

fn healthy(home: &Home, context: &str) -> Result<CommandOutput> {
    let wait = [
        "cluster",
        "status",
        "--wait",
        "healthy",
        "--timeout",
        "30s",
        "-o",
        "json",
    ];
    home.run([&["--context", context], &wait[..]].concat())?
        .expect(0)
}

#[test]
fn local_nodes_join_by_address_and_keep_their_identity_after_a_kill() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let second = home.start_node(&["--join", &address])?;
    let third = home.start_node(&["--join", &address])?;
    ensure!(name(&second)? == "node-2" && name(&third)? == "node-3");
    let all = [
        ("node-1", "alive"),
        ("node-2", "alive"),
        ("node-3", "alive"),
    ];
    for context in ["dev", "node-2", "node-3"] {
        eventually(&home, context, &all)?;
        let status = healthy(&home, context)?.json()?;
        ensure!(status.get("agreed") == Some(&3.into()), "{status}");
    }

    let generation = || -> Result<u64> {
        let shown = home.run(["cluster", "show", "node-3", "-o", "json"])?;
        let shown = shown.expect(0)?.json()?;
        shown["generation"].as_u64().context("a number")
    };
    let first_start = generation()?;
    third.kill()?;
    let one_down = [("node-1", "alive"), ("node-2", "alive"), ("node-3", "down")];
    for context in ["dev", "node-2"] {
        eventually(&home, context, &one_down)?;
    }
    let hurried = [
        "cluster",
        "status",
        "--wait",
        "healthy",
        "--timeout",
        "100ms",
    ];
    let timed_out = home.run(hurried)?.expect(7)?;
    ensure!(
        timed_out.stderr.contains("2 of 3 members are alive"),
        "{}",
        timed_out.stderr
    );

    // The node takes its name again, without a token: it is still a member.
    let third = home.start_node(&["--join", &address])?;
    ensure!(name(&third)? == "node-3");
    for context in ["dev", "node-2", "node-3"] {
        eventually(&home, context, &all)?;
    }
    ensure!(generation()? > first_start);
    for node in [third, second, first] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn join_token_use_limit_is_enforced_and_refusals_give_the_reason() -> Result<()> {
    let (home, elsewhere) = (Home::new(binary())?, Home::new(binary())?);
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let foreign_home = Home::new(binary())?;
    let other = foreign_home.start_node(&[])?;

    let create = ["token", "create", "--join", "--ttl", "10m", "-q"];
    let good = home.run(create)?.expect(0)?.text();
    let foreign = foreign_home.run(create)?.expect(0)?.text();
    ensure!(
        good.starts_with("cxj1.") && good.trim().lines().count() == 1,
        "{good}"
    );
    let (rest, secret) = good.trim().rsplit_once('.').context("no secret")?;
    let changed = if secret.starts_with('A') { 'B' } else { 'A' };
    let forged = format!("{rest}.{changed}{}", secret.get(1..).context("no secret")?);

    let start = |node: &str, token: &str| {
        let args = [
            "node",
            "start",
            "--name",
            node,
            "--listen",
            "127.0.0.1:0",
            "--join",
            &address,
            "--token-stdin",
        ];
        elsewhere.run_with(args, token.as_bytes())
    };
    let refused = |token: &str, why: &str| -> Result<()> {
        let outcome = start("node-x", token)?.expect(1)?;
        ensure!(outcome.stderr.contains(why), "{}", outcome.stderr);
        ensure!(!outcome.stderr.contains(secret), "the secret was shown");
        let marker = ".local/share/caxton/dev/node-x/pki/member";
        ensure!(
            !elsewhere.path().join(marker).exists(),
            "the node has joined"
        );
        Ok(())
    };
    refused("nonsense", "not a join token")?;
    refused(&forged, "unknown join token")?;
    refused(&foreign, "nothing was sent")?;

    let token = elsewhere.path().join("token");
    fs::write(&token, &good)?;
    let file = token.to_str().context("a path that is not UTF-8")?;
    let exposed =
        elsewhere.start_node(&["--name", "node-b", "--join", &address, "--token-file", file]);
    ensure!(exposed.is_err_and(|error| error.to_string().contains("chmod 600")));
    fs::set_permissions(&token, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    let member =
        elsewhere.start_node(&["--name", "node-b", "--join", &address, "--token-file", file])?;
    eventually(&home, "dev", &[("node-1", "alive"), ("node-b", "alive")])?;
    refused(&good, "the join token is used up")?;
    let taken = start("node-1", &home.run(create)?.expect(0)?.text())?.expect(1)?;
    ensure!(
        taken
            .stderr
            .contains("the name `node-1` belongs to another node"),
        "{}",
        taken.stderr
    );

    let listed = home
        .run(["token", "list", "--join", "-o", "json"])?
        .expect(0)?;
    ensure!(!listed.text().contains(secret), "the list shows a secret");
    let listed = listed.json()?;
    let tokens = listed["items"].as_array().context("no items")?;
    let has_creator = |token: &Value| {
        token["created_by"]
            .as_str()
            .is_some_and(|name| !name.is_empty())
    };
    ensure!(tokens.iter().all(has_creator), "{listed}");
    let id = rest.rsplit('.').next().context("no id")?;
    home.run(["revoke", "join-token", id])?.expect(0)?;
    home.run(["revoke", "join-token", id])?.expect(3)?;
    refused(&good, "unknown join token")?;
    for node in [member, other, first] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn removed_member_is_refused_and_its_name_can_be_reused() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let second = home.start_node(&["--join", &address])?;
    let third = home.start_node(&["--join", &address])?;
    let all = [
        ("node-1", "alive"),
        ("node-2", "alive"),
        ("node-3", "alive"),
    ];
    for context in ["dev", "node-2", "node-3"] {
        eventually(&home, context, &all)?;
    }
    home.run(["cluster", "delete", "node-3"])?.expect(2)?;
    home.run(["cluster", "delete", "node-3", "--yes"])?
        .expect(0)?;
    let rest = [("node-1", "alive"), ("node-2", "alive")];
    for context in ["dev", "node-2"] {
        eventually(&home, context, &rest)?;
        healthy(&home, context)?;
    }
    // The certificate is valid for another 90 days, but revoked.
    third.stop()?;
    let revoked = home.start_node(&["--name", "node-3"])?;
    eventually(&home, "dev", &rest)?;
    ensure!(revoked.stop()?.success());

    let folder = home.path().join(".local/share/caxton/dev/node-3");
    fs::remove_dir_all(folder)?;
    let another = home.start_node(&["--join", &address])?;
    ensure!(name(&another)? == "node-3");
    for context in ["dev", "node-2", "node-3"] {
        eventually(&home, context, &all)?;
    }

    home.run(["--context", "node-2", "cluster", "leave", "--yes"])?
        .expect(0)?;
    ensure!(second.wait()?.success());
    eventually(&home, "dev", &[("node-1", "alive"), ("node-3", "alive")])?;
    for node in [another, first] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn failed_start_does_not_join_and_leaves_the_join_token_valid() -> Result<()> {
    let (home, elsewhere) = (Home::new(binary())?, Home::new(binary())?);
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let token = home.run(["token", "create", "--join", "-q"])?.expect(0)?;
    let start = |listen: &str, mesh: &str| {
        let args = ["node", "start", "--name", "late", "--listen", listen];
        let mesh = ["--mesh-listen", mesh, "--join", &address, "--token-stdin"];
        elsewhere.run_with([&args[..], &mesh[..]].concat(), &token.stdout)
    };
    let url = first.ready["api_url"].as_str().context("no URL")?;
    let taken = url.trim_start_matches("https://");
    let refused = start(taken, "127.0.0.1:0")?.expect(1)?;
    ensure!(
        refused.stderr.contains("cannot listen"),
        "{}",
        refused.stderr
    );
    let refused = start("127.0.0.1:0", &address)?.expect(1)?;
    ensure!(
        refused.stderr.contains("cannot listen"),
        "{}",
        refused.stderr
    );
    let config = elsewhere.path().join("node.yaml");
    let path = config.to_str().context("a path that is not UTF-8")?;
    for settings in [
        "api: {tls: {certificate: /nowhere, key: /nowhere}}",
        "node: {certificate_path: /nowhere, private_key_path: /nowhere}",
    ] {
        fs::write(&config, settings)?;
        let args = ["node", "start", "--name", "late", "--config", path];
        let free = ["--listen", "127.0.0.1:0", "--mesh-listen", "127.0.0.1:0"];
        let join = ["--join", &address, "--token-stdin"];
        let args = [&args[..], &free[..], &join[..]].concat();
        let refused = elsewhere.run_with(args, &token.stdout)?.expect(1)?;
        ensure!(refused.stderr.contains("/nowhere"), "{}", refused.stderr);
    }
    ensure!(members(&home, "dev")? == [("node-1".to_owned(), "alive".to_owned())]);

    let file = elsewhere.path().join("token");
    fs::write(&file, &token.stdout)?;
    fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    let file = file.to_str().context("a path that is not UTF-8")?;
    let late =
        elsewhere.start_node(&["--name", "late", "--join", &address, "--token-file", file])?;
    eventually(&home, "dev", &[("late", "alive"), ("node-1", "alive")])?;
    for node in [late, first] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn node_with_a_full_disk_does_not_join() -> Result<()> {
    needs!(Mounts);
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let elsewhere = Home::new(binary())?;
    let data = elsewhere.path().join("data");
    fs::create_dir(&data)?;
    let data = data
        .to_str()
        .context("a path that is not UTF-8")?
        .to_owned();
    let mount = "mount -t tmpfs -o size=8m,mode=700 none \"$0\" && exec \"$@\"";
    let into = ["unshare", "--mount", "sh", "-c", mount, &data];
    let elsewhere = elsewhere.with_wrapper(into.map(str::to_owned).into());
    let token = home.run(["token", "create", "--join", "-q"])?.expect(0)?;
    let args = ["node", "start", "--name", "late", "--data", &data];
    let free = ["--listen", "127.0.0.1:0", "--mesh-listen", "127.0.0.1:0"];
    let join = ["--join", &address, "--token-stdin"];
    let args = [&args[..], &free[..], &join[..]].concat();
    let refused = elsewhere.run_with(args, &token.stdout)?.expect(1)?;
    let full = "no space left on the data disk";
    ensure!(refused.stderr.contains(full), "{}", refused.stderr);
    ensure!(members(&home, "dev")? == [("node-1".to_owned(), "alive".to_owned())]);
    ensure!(first.stop()?.success());
    Ok(())
}

#[test]
fn members_find_each_other_after_all_addresses_change() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&["--mesh-listen", "127.0.0.1:0"])?;
    let join = ["--name", "node-2", "--mesh-listen", "127.0.0.1:0", "--join"];
    let second = home.start_node(&[&join[..], &[&first.mesh_address()?]].concat())?;
    let both = [("node-1", "alive"), ("node-2", "alive")];
    eventually(&home, "dev", &both)?;
    for node in [second, first] {
        ensure!(node.stop()?.success());
    }
    let first = home.start_node(&["--mesh-listen", "127.0.0.2:0"])?;
    let join = ["--name", "node-2", "--mesh-listen", "127.0.0.3:0", "--join"];
    let second = home.start_node(&[&join[..], &[&first.mesh_address()?]].concat())?;
    for context in ["dev", "node-2"] {
        eventually(&home, context, &both)?;
    }
    ensure!(second.stop()?.success());
    // The node that holds the CA accepts the address of a member as well.
    let second = home.start_node(&["--name", "node-2", "--mesh-listen", "127.0.0.4:0"])?;
    ensure!(first.stop()?.success());
    let at = second.mesh_address()?;
    let first = home.start_node(&[
        "--name",
        "node-1",
        "--mesh-listen",
        "127.0.0.5:0",
        "--join",
        &at,
    ])?;
    eventually(&home, "dev", &both)?;
    for node in [second, first] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn removed_member_rejoins_with_a_new_token_and_keeps_its_agents() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let token = |name: &str| -> Result<String> {
        let made = home.run(["token", "create", "--join", "-q"])?.expect(0)?;
        let file = home.path().join(name);
        fs::write(&file, made.stdout)?;
        fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
        Ok(file
            .to_str()
            .context("a path that is not UTF-8")?
            .to_owned())
    };
    let start = |token: &str| {
        home.start_node(&[
            "--name",
            "node-2",
            "--join",
            &address,
            "--token-file",
            token,
        ])
    };
    let earlier = token("earlier")?;
    // The first deployment registers the deployer's key with the cluster.
    home.run(["agent", "deploy", "demo:echo"])?.expect(0)?;
    let member = start(&token("first")?)?;
    let deploy = [
        "--context",
        "node-2",
        "agent",
        "deploy",
        "demo:echo",
        "--name",
    ];
    home.run(deploy.into_iter().chain(["second"]))?.expect(0)?;
    home.run(["cluster", "delete", "node-2", "--yes"])?
        .expect(0)?;
    ensure!(member.stop()?.success());
    let refused = start(&earlier)
        .err()
        .context("the node was admitted")?
        .to_string();
    let why = "`node-2` was removed from the cluster after this join token was created";
    ensure!(refused.contains(why), "{refused}");

    let member = start(&token("later")?)?;
    eventually(&home, "dev", &[("node-1", "alive"), ("node-2", "alive")])?;
    let agents = home.run(["--context", "node-2", "agent", "list", "-o", "json"])?;
    let agents = agents.expect(0)?.text();
    ensure!(agents.contains("\"second\""), "{agents}");
    for node in [member, first] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn member_that_lost_its_renewed_certificate_returns_after_an_emergency_rotation() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let join = ["--join", &first.mesh_address()?];
    let second = home.start_node(&join)?;
    let both = [("node-1", "alive"), ("node-2", "alive")];
    eventually(&home, "dev", &both)?;
    // A file in place of its next folder: the CA certifies a new key, and the member cannot store the response.
    let pki = Path::new(second.ready["data"].as_str().unwrap()).join("pki");
    assert_eq!(fs::read_to_string(pki.join("member"))?, "member-1\n");
    fs::write(pki.join("member-2"), "")?;
    let rotate = [
        "security",
        "emergency-rotate",
        "--reason",
        "a test",
        "--yes",
    ];
    home.run(rotate)?.expect(0)?;
    eventually(&home, "dev", &[("node-1", "alive"), ("node-2", "down")])?;
    ensure!(home.log()?.contains("pki/member-2"), "{}", home.log()?);

    second.kill()?;
    fs::remove_file(pki.join("member-2"))?;
    let _second = home.start_node(&join)?;
    eventually(&home, "dev", &both)
}

#[test]
fn drained_node_refuses_new_agents_and_keeps_existing_ones() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    home.run(["agent", "deploy", "demo:echo"])?.expect(0)?;
    let refused = home.run(["cluster", "drain"])?.expect(5)?;
    ensure!(
        refused.stderr.contains("agent unpin default/echo"),
        "{refused:?}"
    );
    home.run(["agent", "stop", "echo"])?.expect(0)?;
    home.run(["cluster", "drain"])?.expect(0)?;
    ensure!(node.stop()?.success());

    let node = home.start_node(&[])?;
    let refused = home.run(["agent", "deploy", "demo:ping"])?.expect(5)?;
    ensure!(
        refused.stderr.contains("accepts no new agents"),
        "{}",
        refused.stderr
    );
    home.run(["agent", "deploy", "demo:echo"])?.expect(0)?;
    let status = home
        .run(["cluster", "status", "-o", "json"])?
        .expect(0)?
        .json()?;
    ensure!(status.get("is_draining") == Some(&true.into()), "{status}");
    home.run(["cluster", "drain", "--undo"])?.expect(0)?;
    home.run(["agent", "deploy", "demo:ping"])?.expect(0)?;
    ensure!(node.stop()?.success());
    Ok(())
}

#[test]
fn node_leaves_only_after_its_pinned_agents_have_moved() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let second = home.start_node(&["--join", &first.mesh_address()?])?;
    healthy(&home, "node-2")?;
    let run = |context: &str, line: &str| {
        home.run(["--context", context].into_iter().chain(line.split(' ')))
    };
    run("node-2", "agent deploy demo:echo")?.expect(0)?;
    run("node-2", "agent kv set echo order paid")?.expect(0)?;
    let refused = run("dev", "cluster leave node-2 --yes")?.expect(5)?;
    ensure!(
        refused.stderr.contains("agent unpin default/echo"),
        "{refused:?}"
    );
    run("dev", "agent unpin default/echo")?.expect(0)?;
    run("dev", "cluster leave node-2 --yes")?.expect(0)?;
    ensure!(second.wait()?.success());
    ensure!(
        run("dev", "agent kv get echo order")?
            .expect(0)?
            .text()
            .trim()
            == "paid"
    );
    Ok(())
}

#[test]
fn dev_up_starts_a_cluster_and_dev_down_stops_it() -> Result<()> {
    let home = Home::new(binary())?;
    let up = home.run(["dev", "up", "--nodes", "3"])?.expect(0)?;
    for node in ["node-1", "node-2", "node-3"] {
        ensure!(up.text().contains(node), "{}", up.text());
    }
    home.run(["dev", "up"])?.expect(5)?;
    healthy(&home, "dev")?;
    home.run(["dev", "down"])?.expect(0)?;
    home.run(["cluster", "status"])?.expect(6)?;
    Ok(())
}

#[test]
fn dev_up_starts_a_killed_node_at_its_former_url_unless_that_is_taken() -> Result<()> {
    let mut home = Home::new(binary())?;
    // Otherwise each start takes another port.
    home.set("CAXTON_API_LISTEN", "127.0.0.1:0");
    let read =
        |name: &str| fs::read_to_string(home.path().join(".local/share/caxton/dev/up").join(name));
    let url = || -> Result<String> {
        let ready: Value = serde_json::from_str(&read("node-2.ready")?)?;
        Ok(ready["api_url"].as_str().context("no URL")?.to_owned())
    };
    let up = || home.run(["dev", "up", "--nodes", "2"])?.expect(0);
    let kill = || -> Result<()> {
        let process = Pid::from_raw(read("node-2.pid")?.trim().parse()?);
        Ok(kill_process(process.context("no process")?, Signal::KILL)?)
    };
    let restart = || {
        up()?;
        let (before, process) = (url()?, read("node-2.pid")?);
        kill()?;
        up()?;
        ensure!(read("node-2.pid")? != process, "the node has not started");
        ensure!(url()? == before, "{before}");
        healthy(&home, "node-2")?;

        kill()?;
        let address = before.trim_start_matches("https://");
        let taken = polls().find_map(|()| std::net::TcpListener::bind(address).ok());
        let _taken = taken.context("the port stays in use")?;
        up()?;
        ensure!(url()? != before, "{before}");
        healthy(&home, "node-2").map(drop)
    };
    let result = restart();
    home.run(["dev", "down"])?.expect(0)?;
    result
}

#[test]
fn doctor_reports_plain_members_and_one_leaves_by_its_name() -> Result<()> {
    let mut home = Home::new(binary())?;
    let key = home.path().join("data.key");
    fs::write(&key, "5a".repeat(32))?;
    fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    let first = home.start_node(&[])?;
    home.set("CAXTON_ENCRYPTION_KEY_FILE", key.display().to_string());
    let second = home.start_node(&["--join", &first.mesh_address()?])?;
    healthy(&home, "node-2")?;
    let report = home.run(["--context", "node-2", "doctor"])?.text();
    let is_warning = |line: &str| line.starts_with("[warn]") && line.contains("encrypt");
    ensure!(report.lines().any(is_warning), "{report}");
    home.run(["--context", "dev", "cluster", "leave", "node-2", "--yes"])?
        .expect(0)?;
    ensure!(second.wait()?.success());
    Ok(())
}

#[test]
fn joined_node_answers_to_its_host_name_and_its_local_freeze_degrades_the_cluster() -> Result<()> {
    needs!(Curl);
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let elsewhere = Home::new(binary())?;
    let create = [
        "token",
        "create",
        "--join",
        "--host",
        "{node}.acme.example",
        "-q",
    ];
    let token = home.run(create)?.expect(0)?;
    let file = elsewhere.path().join("token");
    fs::write(&file, &token.stdout)?;
    fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    let (file, data) = (
        file.display().to_string(),
        elsewhere.path().join("data").display().to_string(),
    );
    let late = ["--name", "late", "--data", &data, "--token-file", &file];

    let former = elsewhere.start_node(&[])?;
    let own = former.mesh_address()?;
    former.stop()?;
    let alone =
        elsewhere.start_node(&[&late[..], &["--mesh-listen", &own, "--join", &own]].concat());
    let error = alone.err().context("a node joined itself")?.to_string();
    ensure!(error.contains("is this node's own address"), "{error}");

    let seed = first.mesh_address()?;
    let joined = elsewhere.start_node(&[&late[..], &["--join", &seed]].concat())?;
    healthy(&home, "dev")?;
    let ready = |field: &str| joined.ready[field].as_str().context(field.to_owned());
    let port = ready("api_url")?.rsplit(':').next().context("no port")?;
    let host = format!("late.acme.example:{port}");
    let called = std::process::Command::new("curl")
        .args(["--fail", "--noproxy", "*", "--cacert", ready("ca_file")?])
        .args(["--resolve", &format!("{host}:127.0.0.1")])
        .arg(format!("https://{host}{}", caxton_api::paths::LIVE))
        .output()?;
    ensure!(called.status.success(), "{called:?}");

    elsewhere
        .run(["--local", &data, "agent", "freeze", "--all", "--yes"])?
        .expect(0)?;
    for () in polls() {
        let status = home.run(["cluster", "status", "-o", "json"])?.text();
        if status.contains("degraded") && status.contains("`freeze` does not pass on late") {
            let local =
                r#".items[] | select(.reason | endswith("frozen")) | .subject + ": " + .command"#;
            let problem = home.run(["api", "GET", caxton_api::paths::PROBLEMS, "--jq", local])?;
            let expected = "late: caxton --local DATA agent unfreeze";
            assert_eq!(problem.text().trim_end(), expected);
            return Ok(());
        }
    }
    anyhow::bail!("the status does not report the freeze")
}

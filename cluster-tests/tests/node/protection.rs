//! A cluster that requires encryption at rest and process isolation, and agents with much memory.

use anyhow::Result;
use caxton_cluster_tests::{
    Home,
    guest::{NOTHING, guest},
    polls,
};

use crate::node::{
    binary,
    shell::{run, succeed},
};

#[test]
fn protected_cluster_refuses_a_node_without_both_protections() -> Result<()> {
    let mut home = Home::new(binary())?;
    succeed(&home, "umask 077; printf '%064d' 1 >data.key")?;
    home.set("CAXTON_SECURITY_REQUIRE_PROTECTION", "true".to_owned());
    home.set("CAXTON_ISOLATION", "process");
    let refusal = |home: &Home, more: &[&str]| {
        home.start_node(more)
            .err()
            .map(|error| format!("{error:#}"))
            .unwrap_or_default()
    };
    let text = refusal(&home, &[]);
    assert!(text.contains("this node lacks"), "{text}");
    home.set(
        "CAXTON_ENCRYPTION_KEY_FILE",
        home.path().join("data.key").display().to_string(),
    );
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    home.set("CAXTON_SECURITY_REQUIRE_PROTECTION", "false");
    home.set("CAXTON_ISOLATION", "none");
    let text = refusal(&home, &["--join", &address]);
    assert!(text.contains("requires encryption"), "{text}");
    home.set("CAXTON_ISOLATION", "process");
    let _second = home.start_node(&["--join", &address])?;
    succeed(&home, "caxton cluster status --wait healthy --timeout 60s")?;
    assert_eq!(
        succeed(&home, "caxton cluster members --jq '.items | length'")?,
        "2"
    );
    Ok(())
}

/// Writes the file of a production node in its own folder, with its data below that, and selects it.
fn configure(home: &mut Home, name: &str, more: &str) -> Result<()> {
    let settings = format!("node: {{mode: production, name: {name}, data: data}}\n{more}");
    std::fs::create_dir_all(home.path().join(name))?;
    let file = home.path().join(name).join("node.yaml");
    std::fs::write(&file, settings)?;
    home.set("CAXTON_CONFIG", file.display().to_string());
    Ok(())
}

const CA: &str = "security: {ca_passphrase_file: ../passphrase";
const INIT: &str = "umask 077; echo 'a passphrase of the test' >passphrase
    CAXTON_CONFIG=one/node.yaml caxton cluster init --trust-domain acme.example --node one --data one/data --passphrase-file passphrase";

/// Whether a file in the data folder of a node contains this text.
fn is_readable(home: &Home, name: &str, text: &str) -> Result<bool> {
    Ok(run(home, &format!("grep -rq {text} {name}/data"))?.code == 0)
}

#[test]
fn founding_and_joining_create_the_keys_of_protected_nodes() -> Result<()> {
    let mut home = Home::new(binary())?;
    configure(&mut home, "one", &format!("{CA}}}"))?;
    succeed(&home, INIT)?;
    let first = home.start_node(&[])?;
    let server = format!("export CAXTON_SERVER={}", first.ready["api_url"]);
    succeed(
        &home,
        &format!(
            "set -e; umask 077; {server}; caxton agent deploy demo:script
             caxton message send --to script --content 'set ann salary-4200' --wait
             echo first-value | caxton secret set token --stdin --host api.acme.example
             caxton doctor | grep 'a worker process for each tenant'
             caxton token create --join -q >join.token"
        ),
    )?;
    configure(&mut home, "two", "mesh: {token_file: ../join.token}")?;
    let _second = home.start_node(&["--join", &first.mesh_address()?])?;
    assert!(!is_readable(&home, "one", "salary-4200")?);
    for name in ["one", "two"] {
        assert!(!is_readable(&home, name, "'PRIVATE KEY'")?, "{name}");
    }
    assert_eq!(
        succeed(&home, "stat -c '%n %a' one/*.key two/*.key")?,
        "one/data.key 600\none/secrets.key 600\ntwo/data.key 600"
    );
    Ok(())
}

#[test]
fn unencrypted_production_data_opens_after_the_command_of_the_refusal() -> Result<()> {
    let mut home = Home::new(binary())?;
    let unprotected = format!("{CA}, require_protection: false}}\nencryption: {{key_file: none}}");
    configure(&mut home, "one", &unprotected)?;
    succeed(&home, INIT)?;
    let node = home.start_node(&[])?;
    let doctor = format!("CAXTON_SERVER={} caxton doctor", node.ready["api_url"]);
    super::checks::until_in(
        &home,
        &doctor,
        "protection",
        "warn",
        "no encryption at rest",
    )?;
    node.stop()?;
    assert!(is_readable(&home, "one", "cxk1_")?);

    configure(&mut home, "one", &format!("{CA}}}"))?;
    let refused = home
        .run(["node", "start", "--random-ports"])?
        .expect(2)?
        .stderr;
    let command = refused
        .lines()
        .find_map(|line| line.get(line.find("mkdir")?..));
    succeed(&home, command.unwrap_or_else(|| panic!("{refused}")))?;
    let node = home.start_node(&[])?;
    for () in polls() {
        if !is_readable(&home, "one", "cxk1_")? {
            break;
        }
    }
    assert!(!is_readable(&home, "one", "cxk1_")?);
    node.stop()?;

    // A new key would not open the folder.
    succeed(&home, "rm one/data.key")?;
    let refused = home
        .run(["node", "start", "--random-ports"])?
        .expect(1)?
        .stderr;
    assert!(
        refused.contains("data.key` does not exist: put your copy") && !refused.contains("urandom"),
        "{refused}"
    );
    assert!(!home.path().join("one/data.key").exists());
    Ok(())
}

/// Grows its memory to 4 GiB in each reaction, and writes the last byte.
const GROW: &str = "(drop (memory.grow (i32.sub (i32.const 65536) (memory.size)))) (i32.store8 (i32.const -1) (i32.const 1))";

#[test]
fn agent_has_4_gib_if_the_operator_allows_it() -> Result<()> {
    for isolation in ["none", "process"] {
        let mut home = Home::new(binary())?;
        std::fs::write(
            home.path().join("large.wasm"),
            guest("", &format!("{GROW} {NOTHING}"))?,
        )?;
        home.set("CAXTON_ISOLATION", isolation.to_owned());
        let (node, deploy) = (
            home.start_node(&[])?,
            "caxton agent deploy large.wasm --limit memory_bytes=",
        );
        let ran = run(&home, &format!("{deploy}257MiB"))?;
        assert!(
            ran.stderr.contains("agents.memory_bytes_max"),
            "{}",
            ran.stderr
        );
        node.stop()?;
        home.set("CAXTON_AGENTS_MEMORY_BYTES_MAX", "4GiB".to_owned());
        let _node = home.start_node(&[])?;
        assert_ne!(run(&home, &format!("{deploy}4095MiB"))?.code, 0);
        succeed(&home, &format!("{deploy}4GiB"))?;
    }
    Ok(())
}

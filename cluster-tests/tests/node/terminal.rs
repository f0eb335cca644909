//! What a person sees on a terminal: tables that fit, colours, the pager, and `caxton top`.

use anyhow::Result;
use caxton_cluster_tests::{
    Home,
    guest::{TRAP_ON_BANG, journal},
};
use caxton_testing::needs;

use crate::node::{
    binary, node,
    shell::{Terminal, run, succeed, three_nodes},
};

const LONG_NAME: &str = "invoices-of-the-north";

#[test]
fn tables_fit_80_columns_and_keep_their_ids() -> Result<()> {
    needs!(Script);
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    succeed(
        &home,
        &format!(
            "set -e; caxton agent deploy demo:echo --name {LONG_NAME}; caxton agent deploy demo:ping --node node-2
            caxton message send --to ping --content hello --wait; caxton token create --join
            caxton apikey create laptop; caxton apikey create phone; caxton revoke key phone --yes"
        ),
    )?;
    let lists = [
        "agent list",
        "node list",
        "cluster members",
        "trace list",
        "token list",
        "token list --join",
        "apikey list",
        "operator list",
        "tenant list",
        "revoke list",
        "context list",
        "node limits",
        "explain",
    ];
    let others = [
        "node actors",
        "audit list",
        "doctor",
        "top --once",
        "config show",
        "cluster status",
        "trace show $(caxton trace list -o name --limit 1)",
    ];
    for command in lists.into_iter().chain(others) {
        let line = format!("NO_COLOR=1 caxton {command} --no-pager");
        let (code, shown) = Terminal::start(&home, &line)?.end()?;
        assert_eq!(code, 0, "{command}: {shown}");
        assert!(
            shown.lines().all(|row| row.chars().count() <= 80),
            "{command}:\n{shown}"
        );
        if lists.contains(&command) {
            for name in succeed(&home, &format!("caxton {command} -o name"))?.lines() {
                let id = name.rsplit('/').next().unwrap();
                assert!(shown.contains(id), "{command}: no {id} in\n{shown}");
            }
        }
    }
    Ok(())
}

#[test]
fn problem_states_are_coloured_only_on_a_terminal() -> Result<()> {
    needs!(Script);
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "caxton agent deploy demo:ping && caxton agent stop ping",
    )?;
    let shown = |line: &str| anyhow::Ok(Terminal::start(&home, line)?.end()?.1);
    let coloured = shown("caxton agent list")?;
    assert!(coloured.contains("\u{1b}[33mstopped"), "{coloured:?}");
    for line in [
        "NO_COLOR=1 caxton agent list",
        "TERM=dumb caxton agent list",
        "caxton agent list | cat",
    ] {
        assert!(!shown(line)?.contains('\u{1b}'), "{line}");
    }
    Ok(())
}

#[test]
fn pager_is_used_only_for_long_text_on_a_terminal() -> Result<()> {
    needs!(Script);
    let home = Home::new(binary())?;
    let is_paged = |line: &str| {
        let line = format!("export PAGER='sed s/^/paged:/'; {line}");
        let (code, shown) = Terminal::start(&home, &line)?.end()?;
        assert!(code == 0 && !shown.is_empty(), "{line}: {shown}");
        anyhow::Ok(shown.contains("paged:"))
    };
    assert!(is_paged("caxton agent deploy --help")? && is_paged("caxton config example")?);
    for line in [
        "caxton version",
        "caxton config example --no-pager",
        "caxton config example | cat",
        "caxton explain -o json",
        "CAXTON_PAGER=missing-pager caxton config example",
    ] {
        assert!(!is_paged(line)?, "{line}");
    }
    Ok(())
}

#[test]
fn top_reports_all_nodes_without_a_terminal() -> Result<()> {
    let home = Home::new(binary())?;
    let [_first, _second, third] = three_nodes(&home)?;
    succeed(
        &home,
        "caxton agent deploy demo:ping && caxton agent deploy demo:echo --node node-2",
    )?;
    let busiest = "for n in 1 2 3; do caxton message send --to echo --content $n --wait >/dev/null; done
        caxton top --sort rate --jq '[.state, .agents_total, .agents[0].node, .messages_per_s > 0, .p99_us > 0] | join(\" \")'";
    assert_eq!(succeed(&home, busiest)?, "healthy 2 node-2 true true");
    let views = succeed(&home, "caxton top --watch --interval 1s -o json | head -2")?;
    let kind =
        |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap()["kind"].clone();
    assert_eq!(
        Vec::from_iter(views.lines().map(kind)),
        ["Overview", "Overview"]
    );
    std::fs::write(home.path().join("broken.wasm"), journal('A', TRAP_ON_BANG)?)?;
    let failing = "caxton agent deploy broken.wasm >&2; caxton message send --to broken --content '!' --wait >&2
        caxton top --filter broken --jq '.agents_total, .problems[]'";
    let problems = succeed(&home, failing)?;
    assert!(
        problems.starts_with("3\ndefault/broken fails to handle messages\n"),
        "{problems}"
    );
    third.kill()?;
    let table = succeed(&home, "caxton top")?;
    assert!(
        table.contains("! node-3 ") && table.contains("default/echo"),
        "{table}"
    );
    let doctor = run(&home, "caxton doctor --strict")?.expect(8)?.text();
    assert!(doctor.contains("node-3"), "{doctor}");
    Ok(())
}

#[test]
fn top_follows_its_keys_and_restores_the_terminal() -> Result<()> {
    needs!(Script);
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "caxton agent deploy demo:ping demo:echo && caxton message send --to ping --content hello --wait",
    )?;
    let trace = succeed(&home, "caxton trace list -o name --limit 1")?;
    for (last_key, code) in [("qq", 0), ("\x03", 0)] {
        let line =
            "stty -g >before; caxton top; code=$?; stty -g | cmp before && exit $code; exit 99";
        let mut terminal = Terminal::start(&home, line)?;
        terminal.until("default/ping")?;
        terminal.press("/ping\r")?;
        terminal.until("`ping`")?;
        terminal.press("t")?;
        terminal.until(&trace[28..])?;
        terminal.press(last_key)?;
        let (ended, rest) = terminal.end()?;
        assert!(
            ended == code && rest.contains("\u{1b}[?1049l"),
            "{ended}: {rest:?}"
        );
    }
    Ok(())
}

#[test]
fn top_returns_the_terminal_while_it_is_suspended() -> Result<()> {
    needs!(Script);
    let (enter, leave) = ("\u{1b}[?1049h", "\u{1b}[?1049l");
    let (home, _node, _operator) = node()?;
    let mut terminal = Terminal::start(&home, "bash --norc -i")?;
    terminal.press("caxton top\n")?;
    terminal.until(enter)?;
    terminal.press("\x1a")?;
    terminal.until(leave)?;
    assert!(!terminal.until("Stopped")?.contains(enter));
    terminal.press("fg; exit\n")?;
    terminal.until(enter)?;
    terminal.press("q")?;
    assert_eq!(terminal.end()?.0, 0);
    Ok(())
}

//! Runs the simulation as `cargo simulate` does.
#![cfg(test)]

use std::{fs, io, path::Path, process::Command};

use caxton_testing::rounds::few_or_all;

/// Returns what it has printed.
fn simulate(arguments: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_caxton-simulate"));
    let output = command.args(arguments.split(' ')).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{text}");
    text
}

/// The hash of the events, and the number of handled messages.
fn result(printed: &str) -> (&str, usize) {
    let (_, line) = printed.rsplit_once(": events ").unwrap();
    let (hash, rest) = line.split_once(", ").unwrap();
    (hash, rest.split(' ').next().unwrap().parse().unwrap())
}

fn assert_reached(printed: &str, branch: &str) {
    assert!(
        printed.contains(branch),
        "no run reaches `{branch}`: {printed}"
    );
}

#[test]
fn random_runs_break_no_invariant() {
    let seeds = few_or_all(10, 40);
    let printed = simulate(&format!("--seeds={seeds} --reached"));
    let runs = printed.lines().filter(|line| line.contains(": events "));
    let messages: usize = runs.map(|line| result(line).1).sum();
    assert!(
        messages > 100 * seeds,
        "the clusters have hardly worked: {printed}"
    );
    for branch in [
        "a repeated attempt has found a result in its journal",
        "a run has left memory to wait",
        "a client was refused: busy",
    ] {
        assert_reached(&printed, branch);
    }
}

#[test]
fn moves_and_a_restore_under_random_faults_break_no_invariant() {
    let printed = simulate("--scenario=moves_and_restore --seeds=2 --reached");
    assert_reached(&printed, "an agent has moved");
    assert_reached(&printed, "the vault was restored");
}

#[test]
fn seed_repeats_its_events_and_another_one_does_not() {
    let [first, again, other] = [3, 3, 6].map(|seed| simulate(&format!("--seed={seed}")));
    assert_eq!(result(&first), result(&again));
    assert_ne!(result(&first).0, result(&other).0);
}

#[test]
fn partition_gets_a_leader_under_each_kind_of_split() {
    simulate("--scenario=splits");
}

#[test]
fn successor_does_not_send_the_entries_that_all_copies_have() {
    simulate("--scenario=handover");
}

#[test]
fn deposed_leader_neither_answers_from_its_old_state_nor_overwrites_a_commit() {
    simulate("--scenario=deposed_leader --seeds=2");
}

#[test]
fn node_without_a_copy_cannot_take_part() {
    simulate("--scenario=stranger");
}

#[test]
fn copies_of_a_node_that_stays_away_are_replaced_and_it_deletes_them_when_it_returns() {
    simulate("--scenario=absence");
}

#[test]
fn node_with_an_empty_disk_elects_no_copy_that_lacks_a_commit() {
    simulate("--scenario=empty_disk");
}

#[test]
fn partition_without_its_majority_continues_only_after_a_recovery() {
    simulate("--scenario=lost_majority");
}

#[test]
fn copy_whose_applied_entries_the_leader_lacks_is_replaced() {
    simulate("--scenario=other_history");
}

#[test]
fn restored_agent_gets_the_messages_that_outboxes_had_for_it_during_the_backup() {
    simulate("--scenario=backup_of_outboxes");
}

#[test]
fn node_that_has_missed_a_restore_does_not_answer_with_a_reply_from_before_it() {
    simulate("--scenario=missed_restore --seeds=2");
}

#[test]
fn leader_that_is_cut_off_does_not_answer_with_a_reply_from_before_a_restore() {
    simulate("--scenario=restore_behind_leader --seeds=2");
}

#[test]
fn refused_and_repeated_pages_take_effect_once_and_in_order() {
    simulate("--scenario=crowded_channels --seeds=2");
}

#[test]
fn outbox_that_outlives_a_restore_delivers_nothing_a_second_time() {
    simulate("--scenario=outbox_after_restore");
}

#[test]
fn node_that_has_missed_an_unpin_makes_no_dead_letters_of_the_messages_of_that_agent() {
    simulate("--scenario=missed_unpin --seeds=2");
}

#[test]
fn messages_for_an_agent_whose_unpin_is_refused_reach_that_agent_in_order() {
    simulate("--scenario=refused_unpin --seeds=2");
}

#[test]
fn agent_runs_after_two_moves_that_begin_at_once() {
    simulate("--scenario=rival_moves --seeds=2");
}

#[test]
fn move_whose_leader_is_lost_at_its_beginning_leaves_the_agent_and_can_be_repeated() {
    simulate("--scenario=interrupted_move");
}

#[test]
fn replicas_leaders_and_agents_spread_over_all_nodes_that_join_under_faults() {
    simulate(&format!(
        "--scenario=growth --nodes={}",
        few_or_all(12, 100)
    ));
}

#[test]
fn options_without_an_effect_are_refused() {
    for (arguments, cause) in [
        (["--scenario=splits", "--nodes=4"], "fixed number of nodes"),
        (["--seed=18446744073709551615", "--seeds=2"], "last seed"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_caxton-simulate"));
        let output = command.args(arguments).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{text}");
        assert!(text.contains(cause), "{text}");
    }
}

#[test]
fn closed_output_ends_the_runs_without_a_panic() {
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(env!("CARGO_BIN_EXE_caxton-simulate"));
    let command = command.args(["--scenario=handover", "--seeds=1"]);
    let output = command.stdout(writer).output().unwrap();
    assert_eq!(String::from_utf8(output.stderr).unwrap(), "");
}

/// `.ci/planted` needs a build of its own. This finds out at once that a bug can no longer be planted.
#[test]
fn each_planted_bug_has_its_place_in_the_sources() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(folder.join("planted.toml")).unwrap();
    let bugs: toml_edit::DocumentMut = text.parse().unwrap();
    assert!(bugs.len() >= 29);
    for (name, bug) in bugs.iter() {
        let field = |field: &str| bug[field].as_str().unwrap();
        let source = fs::read_to_string(folder.join("../..").join(field("file"))).unwrap();
        assert_eq!(source.matches(field("find")).count(), 1, "{name}");
        assert!(field("replace").contains("PLANTED"), "{name}");
    }
}

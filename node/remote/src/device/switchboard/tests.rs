use serde_json::{Value, json};

use super::*;

const ID: &str = "msg_00000000000000000000000001";

/// The lines since the last call, each with its program; 0 is the gateway.
fn sent(board: &mut Switchboard) -> Vec<(ProgramId, Value)> {
    let read = |effect| match effect {
        Effect::ToGateway(line) => (0, serde_json::from_slice(&line).unwrap()),
        Effect::ToProgram(program, line) => (program, serde_json::from_slice(&line).unwrap()),
    };
    board.effects.drain(..).map(read).collect()
}

fn types(board: &mut Switchboard) -> Vec<String> {
    sent(board)
        .iter()
        .map(|(to, line)| format!("{to} {}", line["type"].as_str().unwrap()))
        .collect()
}

fn request(board: &mut Switchboard, program: ProgramId, request: Value) {
    board.request(
        program,
        serde_json::from_value(request).unwrap(),
        Duration::ZERO,
    );
}

fn deliver(board: &mut Switchboard) {
    deliver_with(board, ID);
}

fn deliver_with(board: &mut Switchboard, id: &str) {
    let message = json!({"id": id, "performative": "request", "sender": "acme/other", "receiver": "acme/laptop", "content_type": "text/plain",
            "conversation": "cnv_00000000000000000000000001", "trace": "1".repeat(32), "delivery": "at-least-once"});
    board.event(
        line(&json!({"type": "message", "message": message})),
        Duration::ZERO,
    );
}

#[test]
fn program_receives_a_message_once_across_reconnects() {
    let mut board = Switchboard::default();
    request(&mut board, 1, json!({"type": "listen"}));
    for expected in [&["0 listen", "1 message"][..], &["0 listen"]] {
        board.reset(Some(1_000), Duration::ZERO);
        deliver(&mut board);
        assert_eq!(types(&mut board), expected);
    }
    board.reset(None, Duration::ZERO);
    request(&mut board, 2, json!({"type": "done", "id": ID}));
    request(&mut board, 1, json!({"type": "done", "id": ID}));
    board.reset(Some(1_000), Duration::ZERO);
    deliver(&mut board);
    assert_eq!(
        types(&mut board),
        ["2 error", "0 done", "0 listen", "0 done"]
    );
}

#[test]
fn only_a_program_that_has_not_paused_fails_its_message() {
    let mut board = Switchboard::default();
    board.reset(Some(1_000), Duration::ZERO);
    for (has_paused, ending) in [(true, "0 return"), (false, "0 fail")] {
        request(&mut board, 1, json!({"type": "listen"}));
        deliver(&mut board);
        if has_paused {
            request(&mut board, 1, json!({"type": "pause"}));
        }
        board.leave(1);
        assert_eq!(
            types(&mut board),
            ["0 listen", "1 message", "0 pause", ending]
        );
    }
}

#[test]
fn durable_send_is_repeated_with_its_key_and_others_are_interrupted() {
    let mut board = Switchboard::default();
    board.reset(Some(1_000), Duration::ZERO);
    request(
        &mut board,
        1,
        json!({"type": "send", "ref": 7, "message": {"to": "echo"}}),
    );
    request(
        &mut board,
        2,
        json!({"type": "send", "ref": 7, "message": {"to": "echo", "delivery": "at-most-once"}}),
    );
    let first = sent(&mut board).remove(0);
    assert!(first.1["key"].is_string());
    board.reset(Some(1_000), Duration::ZERO);
    let [(2, interrupted), repeated] = &sent(&mut board)[..] else {
        panic!("expected an error and a repetition")
    };
    assert_eq!(
        (&interrupted["ref"], &interrupted["kind"], repeated),
        (&json!(7), &json!("interrupted"), &first)
    );
    board.reset(None, Duration::ZERO);
    request(&mut board, 2, json!({"type": "find", "service": "echo"}));
    board.tick(CONNECTION_TIMEOUT, "no answer");
    assert_eq!(
        sent(&mut board)
            .iter()
            .map(|(_, line)| line["kind"].clone())
            .collect::<Vec<_>>(),
        ["interrupted", "unreachable"]
    );
}

#[test]
fn timeout_of_an_ask_holds_without_an_answer_and_without_a_place() {
    let mut board = Switchboard::default();
    board.reset(Some(1_000), Duration::ZERO);
    for number in 0..=OPEN_REQUESTS_MAX {
        let timeout_ms = Some(if number % OPEN_REQUESTS_MAX == 0 {
            2_000
        } else {
            60_000
        });
        board.request(
            1,
            Request::Ask {
                r#ref: 0,
                message: Box::default(),
                timeout_ms,
            },
            Duration::ZERO,
        );
    }
    board.effects.clear();
    board.tick(Duration::from_secs(2), "");
    assert!(board.effects.is_empty());
    board.tick(Duration::from_secs(3), "");
    let answers = format!("{:?}", board.effects);
    assert!(
        board.effects.len() == 2 && answers.contains("no-reply") && answers.contains("busy"),
        "{answers}"
    );
}

#[test]
fn program_that_has_a_timed_out_message_receives_no_other() {
    let mut board = Switchboard::default();
    board.reset(Some(1_000), Duration::ZERO);
    request(&mut board, 1, json!({"type": "listen"}));
    deliver(&mut board);
    deliver_with(&mut board, "msg_00000000000000000000000002");
    request(&mut board, 1, json!({"type": "done", "id": ID}));
    assert_eq!(
        types(&mut board),
        ["0 listen", "1 message", "0 return", "0 listen", "0 done"]
    );
}

fn part(board: &mut Switchboard, program: ProgramId) {
    request(board, program, json!({"type": "part", "ref": 7}));
}

#[test]
fn end_of_a_message_has_no_effect_after_its_calls_were_interrupted() {
    let mut board = Switchboard::default();
    board.reset(Some(1_000), Duration::ZERO);
    request(&mut board, 1, json!({"type": "listen"}));
    deliver(&mut board);
    part(&mut board, 1);
    assert_eq!(
        sent(&mut board)[2].1["attempt"],
        json!({"id": ID, "number": 0})
    );
    board.reset(Some(1_000), Duration::ZERO);
    deliver(&mut board);
    part(&mut board, 1);
    assert_eq!(
        types(&mut board),
        ["1 withdrawn", "1 error", "0 listen", "0 return", "1 error"]
    );
    request(&mut board, 1, json!({"type": "done", "id": ID}));
    deliver(&mut board);
    request(&mut board, 1, json!({"type": "done", "id": ID}));
    assert_eq!(types(&mut board), ["0 listen", "1 message", "0 done"]);
}

#[test]
fn withdrawn_message_goes_to_another_program() {
    let mut board = Switchboard::default();
    board.reset(Some(1_000), Duration::ZERO);
    for program in [1, 2] {
        request(&mut board, program, json!({"type": "listen"}));
    }
    deliver(&mut board);
    sent(&mut board);
    for (number, expected) in [(5, &[][..]), (0, &["2 withdrawn"])] {
        let attempt = json!({"id": ID, "number": number});
        let event = json!({"type": "withdrawn", "attempt": attempt, "reason": "waits"});
        board.event(line(&event), Duration::ZERO);
        assert_eq!(types(&mut board), expected);
    }
    deliver(&mut board);
    board.leave(2);
    assert_eq!(types(&mut board), ["1 message", "0 listen"]);
}

#[test]
fn call_without_a_connection_withdraws_its_message() {
    let mut board = Switchboard::default();
    board.reset(Some(1_000), Duration::ZERO);
    request(&mut board, 1, json!({"type": "listen"}));
    deliver(&mut board);
    board.reset(None, Duration::ZERO);
    sent(&mut board);
    part(&mut board, 1);
    board.reset(Some(1_000), Duration::ZERO);
    assert_eq!(types(&mut board), ["1 withdrawn", "1 error", "0 listen"]);
}

fn id(number: ProgramId) -> String {
    format!("msg_{number:026}")
}

/// Programs 1 to `count`, of which each has the message with its number.
fn busy(count: ProgramId) -> Switchboard {
    let mut board = Switchboard::default();
    board.reset(Some(1_000), Duration::ZERO);
    for program in 1..=count {
        request(&mut board, program, json!({"type": "listen"}));
        deliver_with(&mut board, &id(program));
    }
    board
}

#[test]
fn capacity_is_the_number_of_listeners_and_each_can_end_its_message() {
    let mut board = busy(30);
    let lines = sent(&mut board);
    assert_eq!(lines[0], (0, json!({"type": "listen"})));
    assert_eq!(lines[58], (0, json!({"type": "listen", "capacity": 30})));
    for program in 1..=30 {
        let done = json!({"type": "done", "id": id(program)});
        request(&mut board, program, done.clone());
        assert_eq!(sent(&mut board), [(0, done)]);
    }
    board.reset(Some(1_000), Duration::ZERO);
    let mut repeated = vec!["0 done"; 30];
    repeated.push("0 listen");
    assert_eq!(types(&mut board), repeated);
    board.leave(7);
    let fewer = json!({"type": "listen", "capacity": 29});
    assert_eq!(sent(&mut board), [(0, fewer)]);
}

#[test]
fn refusal_of_a_done_reaches_its_own_program() {
    let mut board = busy(2);
    for program in [1, 2] {
        let done = json!({"type": "done", "id": id(program)});
        request(&mut board, program, done);
    }
    sent(&mut board);
    let refusal = json!({"type": "error", "id": id(1), "kind": "denied", "reason": ""});
    board.event(line(&refusal), Duration::ZERO);
    assert_eq!(types(&mut board), ["1 error"]);
    board.reset(Some(1_000), Duration::ZERO);
    let lines = sent(&mut board);
    assert_eq!((lines.len(), &lines[0].1["id"]), (2, &json!(id(2))));
}

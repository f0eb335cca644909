//! The library against `caxton agent connect` and a node with `demo:echo`. `.ci/remote/check` runs these tests.

mod device;

use std::{
    env,
    process::{Command, Stdio},
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use caxton_remote_client::{Agent, Error, Incoming, Message, Outgoing};
use device::{Device, TIMEOUT};

type Outcome = Result<(), Error>;

/// Receives the next message, and ends it.
fn receive(agent: &Agent) -> Message {
    let mut messages = agent.messages().timeout(TIMEOUT);
    let message = messages
        .next()
        .expect("a message arrives")
        .expect("the daemon runs");
    message.done().expect("the daemon runs");
    Message::clone(&message)
}

/// Runs `client` while another device serves with the handler.
fn with_server(
    handler: fn(&Incoming<'_>) -> Outcome,
    client: impl FnOnce(&Agent, &str) -> Outcome,
) -> Outcome {
    let (asking, serving) = (Device::start(), Device::start());
    let server = Arc::new(serving.connect());
    let shared = server.clone();
    let (listening, is_listening) = mpsc::channel();
    let served = thread::spawn(move || {
        shared.serve(|message| {
            if message.content == b"probe" {
                listening.send(()).expect("the test waits");
                return Ok(());
            }
            handler(message)
        })
    });
    let agent = asking.connect();
    agent.send(&serving.name, "probe")?;
    is_listening
        .recv_timeout(TIMEOUT)
        .expect("the server receives a message");
    client(&agent, &serving.name)?;
    server.close();
    served.join().expect("`serve` catches panics")
}

#[test]
fn text_and_bytes_return_from_echo() -> Outcome {
    let device = Device::start();
    let agent = device.connect();
    let reply = agent.ask("echo", "grüße\n", TIMEOUT)?;
    assert_eq!(
        (&*reply.text(), &*reply.sender, &*reply.performative),
        ("grüße\n", "default/echo", "inform")
    );
    let bytes: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    assert_eq!(agent.ask("echo", bytes.as_slice(), TIMEOUT)?.content, bytes);
    assert_eq!(agent.find("echo")?, ["default/echo"]);
    assert!(agent.status()?.session.is_some());
    Ok(())
}

#[test]
fn more_threads_than_open_requests_get_their_own_replies() {
    let device = Device::start();
    let agent = &device.connect();
    thread::scope(|scope| {
        for text in (0..100).map(|number| number.to_string()) {
            scope.spawn(move || {
                assert_eq!(agent.ask("echo", &*text, TIMEOUT).unwrap().text(), text)
            });
        }
    });
}

#[test]
fn errors_have_a_kind_and_leave_the_connection_usable() -> Outcome {
    with_server(
        |_| Ok(()),
        |agent, silent| {
            assert_eq!(
                agent.send("nobody", "").unwrap_err().kind(),
                "unknown-receiver"
            );
            assert_eq!(
                agent
                    .send("echo", Outgoing::default().performative("shout"))
                    .unwrap_err()
                    .kind(),
                "invalid"
            );
            assert_eq!(
                agent
                    .ask(silent, "", Duration::from_millis(200))
                    .unwrap_err()
                    .kind(),
                "no-reply"
            );
            assert_eq!(agent.ask("echo", "still", TIMEOUT)?.text(), "still");
            Ok(())
        },
    )
}

#[test]
fn a_key_sends_once_and_fields_arrive() -> Outcome {
    let (from, to) = (Device::start(), Device::start());
    let (sender, receiver) = (from.connect(), to.connect());
    let message = Outgoing::from("{}")
        .content_type("application/json")
        .performative("propose")
        .reply_with("r")
        .key("k");
    let (first, second) = (
        sender.send(&to.name, message.clone())?,
        sender.send(&to.name, message)?,
    );
    assert_eq!(
        (first.duplicate, second.duplicate, &first.id),
        (false, true, &second.id)
    );
    sender.send(
        &to.name,
        Outgoing::from("last")
            .durable(true)
            .conversation(&first.conversation),
    )?;

    let got = receive(&receiver);
    assert_eq!(
        (&got.id, &got.trace, got.is_durable),
        (&first.id, &first.trace, true)
    );
    assert_eq!(
        (
            &*got.content_type,
            &*got.performative,
            got.reply_with.as_deref()
        ),
        ("application/json", "propose", Some("r"))
    );
    let last = receive(&receiver);
    assert_eq!(
        (&*last.text(), &last.conversation),
        ("last", &first.conversation)
    );
    Ok(())
}

#[test]
fn a_message_is_done_when_the_loop_continues_and_repeated_when_the_loop_is_left() -> Outcome {
    let (from, to) = (Device::start(), Device::start());
    let (sender, receiver) = (from.connect(), to.connect());
    let first = sender.send(&to.name, Outgoing::from("first").durable(true))?;
    sender.send(
        &to.name,
        Outgoing::from("second")
            .durable(true)
            .conversation(&first.conversation),
    )?;
    let interrupted = || {
        for message in receiver.messages().timeout(TIMEOUT) {
            let message = message?;
            message.send(&from.name, format!("saw {}", message.text()))?;
            if message.text() == "second" {
                message.ask("nobody", "", TIMEOUT)?;
            }
        }
        Outcome::Ok(())
    };
    assert_eq!(interrupted().unwrap_err().kind(), "unknown-receiver");

    let mut messages = receiver.messages().timeout(TIMEOUT);
    let again = messages.next().unwrap()?;
    assert_eq!(again.text(), "second");
    assert_eq!(
        receiver.messages().next().unwrap().unwrap_err().kind(),
        "receiving"
    );
    again.reply("finished")?;
    assert_eq!(again.reply("twice").unwrap_err().kind(), "ended");
    assert_eq!(
        [receive(&sender).text(), receive(&sender).text()],
        ["saw first", "finished"]
    );
    Ok(())
}

#[test]
fn a_call_from_a_handler_joins_the_trace() -> Outcome {
    with_server(
        |message| message.reply(message.ask("echo", "", TIMEOUT)?.trace),
        |agent, server| {
            let reply = agent.ask(server, "", TIMEOUT)?;
            assert_eq!(reply.text(), reply.trace);
            Ok(())
        },
    )
}

#[test]
fn serve_continues_after_failures_and_panics() -> Outcome {
    with_server(
        |message| match &*message.text() {
            "panic" => panic!("requested by the test"),
            "error" => message.ask("nobody", "", TIMEOUT).map(drop),
            "fail" => message.fail("out of paper"),
            "refused" => message.send("absent", ""),
            text => message.reply(text),
        },
        |agent, server| {
            for (text, reason) in [
                ("panic", "panicked"),
                ("error", "unknown-receiver"),
                ("fail", "out of paper"),
                ("refused", "was refused"),
            ] {
                let error = agent.ask(server, text, TIMEOUT).unwrap_err().to_string();
                assert!(error.contains(reason), "{error}");
            }
            assert_eq!(agent.ask(server, "alive", TIMEOUT)?.text(), "alive");
            Ok(())
        },
    )
}

#[test]
fn a_stopped_daemon_is_reported() {
    let mut device = Device::start();
    let agent = device.connect();
    assert!(
        agent
            .messages()
            .timeout(Duration::from_millis(10))
            .next()
            .is_none()
    );
    thread::scope(|scope| {
        scope.spawn(|| device.kill());
        assert_eq!(
            agent
                .messages()
                .timeout(TIMEOUT)
                .next()
                .unwrap()
                .unwrap_err()
                .kind(),
            "disconnected"
        );
    });
    assert_eq!(agent.status().unwrap_err().kind(), "disconnected");
    let error = Agent::connect(device.folder.join("agent.sock")).unwrap_err();
    assert_eq!(error.kind(), "not-running");
    assert!(error.to_string().contains("caxton agent connect"));
}

#[test]
fn the_example_finds_the_socket_and_replies() {
    let (asking, mut serving) = (Device::start(), Device::start());
    // `cargo test` builds this test as debug/build/PACKAGE/HASH/out/NAME.
    let test = env::current_exe().unwrap();
    let example = test.ancestors().nth(5).unwrap().join("examples/echo");
    let mut command = Command::new(example);
    let example = command
        .env_clear()
        .env("CAXTON_DEVICE_DIR", &serving.folder)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let agent = asking.connect();
    agent
        .send(
            &serving.name,
            Outgoing::from("hello")
                .performative("request")
                .durable(true),
        )
        .unwrap();
    assert_eq!(receive(&agent).text(), "hello");
    serving.kill();
    assert!(
        example
            .wait_with_output()
            .unwrap()
            .stderr
            .starts_with(b"disconnected: ")
    );
}

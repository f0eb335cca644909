//! The node against a worker that sends what no honest one would.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use proptest::prelude::*;

use super::protocol::{Answer, Call, Effects};
use super::session::{Session, bounded};
use super::wire::{Wire, decode};
use crate::{
    AgentError, AwaitedReply, CallError, Due, Fault, Host, Level, Limits, Outgoing, Performative,
    SUSPENDED, Task,
};

#[derive(Default)]
struct Recorder(Mutex<Vec<String>>);

impl Host for Recorder {
    fn log(&self, _: Level, text: String) {
        self.0.lock().unwrap().push(text);
    }
    fn admit(&self, message: &Outgoing) -> Result<String, AgentError> {
        if message.receiver == "forbidden" {
            return Err(AgentError::Denied(String::new()));
        }
        Ok(message.receiver.clone())
    }
    fn ask(&self, _: Outgoing, _: Duration) -> AwaitedReply {
        Box::pin(std::future::ready(Err(CallError::new(SUSPENDED, ""))))
    }
    fn begin_task(&self, _: Task) -> Result<u32, AgentError> {
        Ok(1)
    }
    fn find(&self, _: &str) -> Vec<String> {
        Vec::new()
    }
    fn kv_get(&self, _: &str) -> Result<Option<Vec<u8>>, AgentError> {
        Ok(None)
    }
    fn kv_keys(&self, _: &str, _: Option<&str>, limit: usize) -> Result<Vec<String>, AgentError> {
        Ok(vec![limit.to_string()])
    }
}

fn session() -> (Session, Arc<Recorder>) {
    let host = Arc::new(Recorder::default());
    (Session::new(host.clone(), Arc::default()), host)
}

fn outgoing(receiver: &str, bytes: usize) -> Outgoing {
    Outgoing {
        performative: Performative::Inform,
        receiver: receiver.to_owned(),
        conversation_id: None,
        protocol: None,
        reply_with: None,
        in_reply_to: None,
        reply_by: None,
        content_type: "text/plain".to_owned(),
        content: vec![0; bytes],
        delivery: None,
    }
}

fn call<T: Wire>(session: &mut Session, call: Call) -> Result<T, AgentError> {
    let mut frame = Vec::new();
    session.serve(call, &mut frame);
    decode(&frame[4..]).unwrap()
}

#[test]
fn effects_beyond_limits_or_rights_are_refused() {
    let limits = Limits::default();
    let returning = |returned| Effects {
        returned,
        writes: Vec::new(),
    };
    let writing = |writes| Effects {
        returned: Vec::new(),
        writes,
    };
    let value = |bytes| Some(vec![0; bytes]);
    for (effects, kind) in [
        (returning(vec![outgoing("forbidden", 0)]), "denied"),
        (
            returning(vec![outgoing("peer", limits.message_bytes)]),
            "over-limit",
        ),
        (
            returning(vec![outgoing("peer", 0); limits.outgoing_messages + 1]),
            "over-limit",
        ),
        (
            writing(vec![("key".to_owned(), value(limits.kv_value_bytes + 1))]),
            "quota",
        ),
        (
            writing(
                (0..=limits.kv_write_bytes / limits.kv_value_bytes)
                    .map(|key| (key.to_string(), value(limits.kv_value_bytes)))
                    .collect(),
            ),
            "quota",
        ),
    ] {
        assert_eq!(session().0.conclude(Ok(effects)).unwrap_err().kind(), kind);
    }
}

#[test]
fn host_calls_are_limited_again() {
    let (mut session, host) = session();
    let keys = call(&mut session, Call::Keys(String::new(), None, usize::MAX));
    assert_eq!(keys, Ok(vec!["1000".to_owned()]));
    for _ in 0..Limits::default().host_calls {
        let refused = call::<String>(&mut session, Call::Admit(outgoing("forbidden", 0)));
        assert_eq!(refused.unwrap_err().kind(), "denied");
    }
    let refused = call::<String>(&mut session, Call::Admit(outgoing("peer", 0)));
    assert_eq!(refused.unwrap_err().kind(), "quota");
    call::<()>(&mut session, Call::Log(Level::Info, "a\nb".repeat(10_000))).unwrap();
    let line = host.0.lock().unwrap().remove(0);
    assert!(line.len() <= 1_100 && !line.contains('\n'));
}

#[test]
fn message_of_a_failed_reaction_is_not_sent_with_the_next() {
    let (mut session, _) = session();
    call::<String>(&mut session, Call::Admit(outgoing("peer", 0))).unwrap();
    session.conclude(Err(Fault::Stopped)).unwrap_err();
    assert_eq!(session.conclude(Ok(Effects::default())).unwrap().sent, []);
}

#[test]
fn worker_cannot_have_its_message_repeated_without_end() {
    let detail = String::new();
    assert_eq!(bounded(Fault::NoWorker { detail }), Fault::Stopped);
}

#[test]
fn tasks_are_limited_again() {
    let limits = Limits::default();
    let started = |task: Task| {
        let (mut session, _) = session();
        let starts = (0..200_000).map(|_| call::<u32>(&mut session, Call::BeginTask(task.clone())));
        starts.take_while(Result::is_ok).count()
    };
    assert_eq!(
        started(Task::Ask(outgoing("peer", 0))),
        limits.outgoing_messages
    );
    assert_eq!(
        started(Task::Ask(outgoing("peer", limits.message_bytes))),
        0
    );
    assert_eq!(started(Task::Sleep(Due::AfterMs(1))), 100_000);
    assert_eq!(started(Task::Promise("aZ_-".repeat(16))), 100_000);
    for name in [String::new(), "a/b".to_owned(), "a".repeat(65)] {
        assert_eq!(started(Task::Promise(name.clone())), 0);
        let refused = call::<String>(&mut session().0, Call::PromiseUrl(name));
        assert_eq!(refused.unwrap_err().kind(), "invalid");
    }
}

#[tokio::test]
async fn wait_for_no_task_ends_the_reaction() {
    let session = Mutex::new(session().0);
    let waited = Session::event(&session, Vec::new(), None).await;
    assert_eq!(waited.unwrap_err().kind(), "worker-lost");
}

#[tokio::test]
async fn worker_can_neither_ignore_nor_invent_a_suspension() {
    let session = Mutex::new(session().0);
    let asked = Session::ask(&session, outgoing("peer", 0)).await;
    assert!(asked.unwrap().unwrap_err().is_suspension());
    let asked = Session::ask(&session, outgoing("peer", 0)).await;
    assert_eq!(asked, Err(Fault::Suspended));
    assert_eq!(
        Session::event(&session, vec![1], None).await,
        Err(Fault::Suspended)
    );
    let mut session = session.into_inner().unwrap();
    call::<u32>(&mut session, Call::BeginTask(Task::Sleep(Due::AfterMs(1)))).unwrap_err();
    assert_eq!(
        session.conclude(Ok(Effects::default())),
        Err(Fault::Suspended)
    );
    assert_eq!(session.conclude(Err(Fault::Suspended)), Err(Fault::Stopped));
}

#[test]
fn list_of_empty_elements_is_refused_beyond_its_limit() {
    let mut frame = Vec::new();
    vec![String::new(); String::LIST_MAX + 1].put(&mut frame);
    assert!(decode::<Vec<String>>(&frame).is_err());
}

proptest! {
    /// Small values are valid tags and lengths, so they reach the inner fields.
    #[test]
    fn decoded_bytes_are_encoded_as_they_were(
        bytes in prop::collection::vec(prop_oneof![20 => Just(0_u8), 4 => 0..19_u8, 1 => any::<u8>()], 0..200),
    ) {
        fn check<T: Wire>(bytes: &[u8]) -> bool {
            let (mut rest, mut again) = (bytes, Vec::new());
            T::take(&mut rest).is_none_or(|value| {
                value.put(&mut again);
                [&again, rest].concat() == bytes
            })
        }
        prop_assert!(check::<Call>(&bytes) && check::<Answer>(&bytes));
    }
}

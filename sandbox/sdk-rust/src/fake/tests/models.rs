use super::*;
use crate::{
    CallError, Completion, External, Host, Level, Piece, Prompt, PromptOptions, Role, Tool,
};

fn prompt() -> Prompt {
    Prompt::new("small").user("hello")
}

#[test]
fn completions_follow_their_script_and_prompts_are_recorded() {
    let node = Node::default();
    let ctx = Context::with(node.clone());
    assert_eq!(ctx.complete(&prompt()).unwrap_err().kind, "denied");
    let call = Completion::new("wait").with_tool_call("c1", "a/b", "{}");
    node.set_completions("small", [call, Completion::new("done")]);
    let first = Prompt::new("small").system("s").user("u").assistant("a");
    let first = first.tools([Tool::new("a/b", "", "{}")]).max_tokens(9);
    let requested = ctx.complete(&first).unwrap();
    assert_eq!(requested.stop_reason, "tool-calls");
    let second = first.completion(&requested).tool_result("c1", "r");
    assert_eq!(ctx.complete(&second.temperature(0.5)).unwrap().text, "done");
    assert_eq!(ctx.complete(&prompt()).unwrap_err().kind, "failed");

    let sent = &node.prompted()[2];
    let turns = sent.turns.iter().map(|turn| (turn.role, &*turn.text));
    let expected = [
        (Role::System, "s"),
        (Role::User, "u"),
        (Role::Assistant, "a"),
        (Role::Assistant, "wait"),
        (Role::Tool, "r"),
    ];
    assert_eq!(turns.collect::<Vec<_>>(), expected);
    assert_eq!(sent.turns[3].tool_calls, requested.tool_calls);
    assert_eq!(sent.turns[4].tool_call_id.as_deref(), Some("c1"));
    let settings = (sent.tools.len(), sent.max_tokens, sent.temperature);
    assert_eq!(settings, (1, Some(9), Some(0.5)));
}

#[test]
fn stream_has_the_pieces_and_then_the_completion() {
    let node = Node::default();
    node.on_prompt("small", |_| Ok(Completion::new("one two")));
    let ctx = Context::with(node);
    let mut stream = ctx.stream(&prompt()).unwrap();
    let pieces: Result<Vec<_>, _> = stream.by_ref().collect();
    assert_eq!(pieces.unwrap(), ["one ", "two"]);
    assert_eq!(stream.next(), None);
    assert_eq!(stream.completion().unwrap().text, "one two");
    let unread = ctx.stream(&prompt()).unwrap();
    assert_eq!(unread.completion().unwrap().text, "one two");
}

#[test]
fn stream_is_closed_when_it_is_dropped_and_with_its_reaction() {
    let node = Node::default();
    node.on_prompt("small", |_| Ok(Completion::new("one two")));
    for _ in 0..2 {
        let sent = react_to(&node, request(), |_, ctx| {
            let mut open: Vec<_> = (0..16).map(|_| ctx.stream(&prompt()).unwrap()).collect();
            assert_eq!(ctx.stream(&prompt()).unwrap_err().kind, "quota");
            open.pop();
            open.push(ctx.stream(&prompt())?);
            std::mem::forget(open);
            Ok(vec![])
        });
        assert_eq!(sent, Ok(vec![]));
    }
}

/// A host whose streams break, and that serves nothing else.
struct Breaking;

impl External for Breaking {
    fn start(&self, _: &Prompt) -> Result<u32, CallError> {
        Ok(1)
    }
    fn next_piece(&self, _: u32) -> Result<Piece, CallError> {
        Err(CallError::new("no-reply", "cut off"))
    }
    fn close(&self, _: u32) {
        panic!("the error has closed the stream");
    }
}

impl Host for Breaking {
    fn external(&self) -> &dyn External {
        self
    }
    fn send(&self, _: Outgoing) -> Result<String, Error> {
        panic!("the test calls only a model")
    }
    fn find(&self, _: &str) -> Vec<String> {
        panic!("the test calls only a model")
    }
    fn get(&self, _: &str) -> Result<Option<Vec<u8>>, Error> {
        panic!("the test calls only a model")
    }
    fn set(&self, _: &str, _: &[u8]) -> Result<(), Error> {
        panic!("the test calls only a model")
    }
    fn delete(&self, _: &str) -> Result<(), Error> {
        panic!("the test calls only a model")
    }
    fn list_keys(&self, _: &str, _: Option<&str>, _: u32) -> Result<Vec<String>, Error> {
        panic!("the test calls only a model")
    }
    fn secret(&self, _: &str) -> Result<Vec<u8>, Error> {
        panic!("the test calls only a model")
    }
    fn call_tool(&self, _: &str, _: &str) -> Result<String, Error> {
        panic!("the test calls only a model")
    }
    fn log(&self, _: Level, _: &str) {}
}

#[test]
fn error_is_the_last_item_and_the_completion_of_a_stream() {
    let ctx = Context::with(Breaking);
    let error = CallError::new("no-reply", "cut off");
    let mut stream = ctx.stream(&prompt()).unwrap();
    assert_eq!(stream.next(), Some(Err(error.clone())));
    assert_eq!(stream.next(), None);
    assert_eq!(stream.completion(), Err(error));
    assert_eq!(ctx.complete(&prompt()).unwrap_err().kind, "denied");
}

#[test]
fn immediate_parts_stand_if_the_reaction_fails() {
    let node = Node::default();
    let failed = react_to(&node, request(), |_, ctx| {
        ctx.send_part("a")?;
        ctx.send_part_as("application/json", "1")?;
        ctx.send_part_as("json", "2").map(|()| vec![])
    });
    assert!(matches!(failed, Err(Error::Invalid(_))));
    assert_eq!(node.sent_parts(), ["a", "1"]);
    react_to(&node, request(), |_, _| Ok(vec![])).unwrap();
    assert!(node.sent_parts().is_empty());
}

#[test]
fn options_apply_to_one_prompt_and_each_text_gets_its_vector() {
    let node = Node::default();
    let ctx = Context::with(node.clone());
    node.on_prompt("small", |_| Ok(Completion::new("{}")));
    let options = PromptOptions::default().tool_choice("none").schema("{}");
    ctx.with_options(&options).complete(&prompt()).unwrap();
    ctx.complete(&prompt()).unwrap();
    assert_eq!(node.prompt_options(), [options, PromptOptions::default()]);

    let texts = ["a".to_owned(), String::new()];
    assert_eq!(ctx.embed("small", &texts, None).unwrap_err().kind, "denied");
    node.on_embed("small", |text| vec![f32::from(text.is_empty())]);
    assert_eq!(ctx.embed("small", &texts, None).unwrap(), [[0.0], [1.0]]);
}

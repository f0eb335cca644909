use std::time::{Duration, UNIX_EPOCH};

use super::*;
use crate::tasks::Awaitable as _;
use crate::{CallError, Completion, Prompt, Response, Tool, ToolResult, tasks};

const DAY: Duration = Duration::from_secs(86_400);
const URL: &str = "https://shop.example.com/";

fn node() -> Node {
    let node = Node::default();
    node.set_now(0);
    node.set_response(URL, Response::new(200, "a\nb"));
    node.on_ask("echo", |request| {
        Ok(request.reply(Performative::Inform, request.content.clone()))
    });
    node.on_prompt("default", |_| Ok(Completion::new("c d")));
    node.on_tool(Tool::new("sky/now", "", "{}"), |_| {
        Ok(ToolResult::new("rain"))
    });
    node
}

/// Delivers a durable message, and returns the clock's days at its end.
fn run(node: &Node, does: impl Fn(&Context) -> Result<(), Error>) -> u64 {
    react_to(node, request(), |_, ctx| does(ctx).map(|()| vec![])).unwrap();
    node.now_ms() / 86_400_000
}

fn kind<T>(result: Result<T, CallError>) -> String {
    result.err().unwrap().kind
}

#[test]
fn calls_start_at_once_and_are_awaited_in_any_order() {
    let node = node();
    run(&node, |ctx| {
        let page = ctx.tasks().fetch(URL);
        let answer = ctx.tasks().complete(&Prompt::new("default"));
        let weather = ctx.tasks().call_tool("sky/now", "{}");
        assert_eq!(node.fetched().len(), 1);
        let replies = tasks::all(["1", "2"].map(|text| ctx.tasks().ask("echo", text)))?;
        assert!(replies.iter().map(Message::text).eq(["1", "2"]));
        assert_eq!(weather.wait()?.text(), "rain");
        assert_eq!(answer.wait()?.text, "c d");
        assert_eq!(page.wait()?.status, 200);
        Ok(())
    });
}

#[test]
fn sleeps_and_promises_overlap_in_virtual_time() {
    let node = node();
    node.resolve_after(2 * DAY, "paid", "12");
    let days = run(&node, |ctx| {
        let paid = ctx.tasks().promise("paid");
        let (short, long) = (
            ctx.tasks().sleep(DAY),
            ctx.tasks().sleep_until(UNIX_EPOCH + 3 * DAY),
        );
        assert!(paid.url()?.contains("/promises/"));
        assert_eq!(tasks::first(&[&long, &paid, &short])?, 2);
        assert_eq!(paid.wait_within(2 * DAY)?.unwrap(), b"12");
        tasks::all([long, short])?;
        assert_eq!(ctx.tasks().promise("never").wait_within(DAY)?, None);
        Ok(())
    });
    assert_eq!(days, 4);
}

#[test]
fn wait_for_all_ends_with_the_earliest_error() {
    let days = run(&node(), |ctx| {
        let promises = ["never", "a/b"].map(|name| ctx.tasks().promise(name).into());
        assert_eq!(kind(tasks::all(promises)), "invalid");
        assert_eq!(kind(tasks::first(&[])), "invalid");
        Ok(())
    });
    assert_eq!(days, 0);
}

#[test]
fn wait_for_the_first_returns_the_error_of_a_failed_or_cancelled_task() {
    let node = node();
    node.cancel_after(DAY);
    run(&node, |ctx| {
        let (paid, refused) = (ctx.tasks().promise("paid"), ctx.tasks().promise("a/b"));
        assert_eq!(kind(tasks::first(&[&paid, &refused])), "invalid");
        assert!(refused.is_ready() && !paid.is_ready());
        let reminder = ctx.tasks().sleep(2 * DAY);
        assert_eq!(kind(tasks::first(&[&paid, &reminder])), "cancelled");
        assert_eq!(kind(paid.wait()), "cancelled");
        Ok(())
    });
}

#[test]
fn streams_have_each_piece_once_and_end_after_an_error() {
    run(&node(), |ctx| {
        let mut texts = ctx.tasks().stream(&Prompt::new("default"));
        let mut body = ctx.tasks().fetch_stream(URL);
        assert_eq!(tasks::first(&[&body, &texts])?, 1);
        assert!(texts.by_ref().flatten().eq(["c ", "d"]));
        assert_eq!(texts.completion()?.text, "c d");
        assert!(body.by_ref().flatten().eq([&b"a\n"[..], b"b"]));
        assert_eq!(body.head()?.status, 200);
        assert!(ctx.tasks().fetch_stream("x").map(kind).eq(["invalid"]));
        assert!(
            ctx.tasks()
                .stream(&Prompt::new("x"))
                .map(kind)
                .eq(["denied"])
        );
        Ok(())
    });
}

#[test]
fn cancellation_fails_open_tasks_and_allows_compensation() {
    let node = node();
    node.cancel_after(DAY);
    let compensate = |ctx: &Context| {
        let open = ctx.tasks().sleep(400 * DAY);
        assert!(
            ctx.tasks()
                .promise("never")
                .wait()
                .unwrap_err()
                .is_cancelled()
        );
        ctx.tasks().ask("echo", "undo").wait()?;
        assert_eq!(kind(open.wait()), "cancelled");
        Ok(())
    };
    assert_eq!(run(&node, compensate), 1);
    assert_eq!(run(&node, compensate), 1 + 366);
}

#[test]
fn no_call_is_made_until_the_agent_has_received_its_cancellation() {
    let node = node();
    node.cancel_after(Duration::ZERO);
    run(&node, |ctx| {
        let _early = ctx.tasks().fetch(URL);
        let error = ctx.call_tool("sky/now", "{}").unwrap_err();
        assert!(error.is_cancelled() && CallError::from(error).is_cancelled());
        ctx.fetch(URL)?;
        Ok(())
    });
    assert_eq!((node.fetched().len(), node.called_tools().len()), (1, 0));
}

#[test]
fn open_tasks_are_limited_and_a_cancelled_one_does_not_count() {
    run(&node(), |ctx| {
        let mut calls: Vec<_> = (0..16).map(|_| ctx.tasks().fetch(URL)).collect();
        assert_eq!(kind(ctx.tasks().fetch(URL).wait()), "quota");
        let _sleeps: Vec<_> = (16..256).map(|_| ctx.tasks().sleep(DAY)).collect();
        assert_eq!(kind(ctx.tasks().sleep(DAY).wait()), "quota");
        calls.remove(0).cancel();
        ctx.tasks().fetch(URL).wait()?;
        Ok(())
    });
}

#[test]
fn long_waits_and_large_values_need_a_journal() {
    for has_journal in [false, true] {
        let node = node();
        node.set_journal(has_journal);
        run(&node, |ctx| {
            ctx.tasks().sleep(Duration::from_secs(60)).wait()?;
            assert_eq!(ctx.tasks().sleep(DAY).wait().is_ok(), has_journal);
            assert_eq!(ctx.tasks().promise("paid").url().is_ok(), has_journal);
            assert_eq!(ctx.tasks().ask("echo", "").wait().is_ok(), has_journal);
            assert_eq!(ctx.kv().set("k", vec![0; 8 << 20]).is_ok(), has_journal);
            Ok(())
        });
    }
}

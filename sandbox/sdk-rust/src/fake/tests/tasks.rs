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

const HOUR: Duration = Duration::from_secs(3_600);
/// The time of the last task of a seeded program.
const HOURS_MAX: u32 = 6;

/// Numbers below a bound, the same for the same seed.
struct Chance(u64);

impl Chance {
    fn below(&mut self, bound: u32) -> u32 {
        self.0 = self.0 * 48_271 % 2_147_483_647;
        u32::try_from(self.0 % u64::from(bound)).unwrap()
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len().try_into().unwrap()) as usize]
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum TaskKind {
    Ask,
    Sleep,
    SleepUntil,
    Promise,
}

/// How a step of a compensation makes its request.
#[derive(Debug, Clone, Copy)]
enum UndoKind {
    Blocking,
    AsTask,
    AfterSleep,
    AfterTimeout,
    /// After it has read the failures of the tasks that were open.
    AfterFailures,
}

/// Starts its tasks, and reports the end of each with a request and a timer. If it is cancelled, it compensates.
#[derive(Debug)]
struct SeededProgram {
    /// With the hour at which each ends.
    tasks: Vec<(TaskKind, u32)>,
    /// The waits name the tasks from this one on, so that a position is neither a time nor an id.
    rotation: usize,
    undos: Vec<UndoKind>,
}

impl SeededProgram {
    fn new(seed: u64) -> Self {
        use {TaskKind::*, UndoKind::*};
        let mut chance = Chance(seed * 7_919 + 1);
        let tasks = Vec::from_iter((0..2 + chance.below(4)).map(|_| {
            let kind = chance.one_of(&[Ask, Sleep, SleepUntil, Promise]);
            let hours = chance.below(HOURS_MAX + 1);
            (kind, if kind == Ask { 0 } else { hours })
        }));
        let kinds = [Blocking, AsTask, AfterSleep, AfterTimeout, AfterFailures];
        Self {
            rotation: chance.below(60) as usize % tasks.len(),
            undos: Vec::from_iter((0..=chance.below(4)).map(|_| chance.one_of(&kinds))),
            tasks,
        }
    }

    /// The requests of a run that is cancelled at this hour. Of two tasks with one time, the older ends first.
    fn expected(&self, cancel_hours: u32) -> Vec<String> {
        let tasks = || self.tasks.iter().enumerate();
        let asks = tasks().filter(|(_, (kind, _))| *kind == TaskKind::Ask);
        let mut ends = Vec::from_iter(tasks().map(|(number, (_, hours))| (*hours, number)));
        ends.retain(|(hours, _)| *hours < cancel_hours);
        ends.sort_unstable();
        let is_cancelled = ends.len() < self.tasks.len();
        let undos = if is_cancelled { self.undos.len() } else { 0 };
        let asks = asks.map(|(number, _)| format!("task-{number}"));
        asks.chain(ends.iter().map(|(_, number)| format!("ended-{number}")))
            .chain((0..undos).map(|number| format!("undo-{number}")))
            .collect()
    }

    /// Fails after so many requests.
    fn react(&self, ctx: &Context, crash_after: usize) -> Result<(), Error> {
        let mut requests = 0;
        let mut count_request = || {
            requests += 1;
            if requests == crash_after {
                return Err(Error::Failed("crash".to_owned()));
            }
            Ok(())
        };
        let mut open: Vec<(usize, Box<dyn tasks::Awaitable<'_>>)> = Vec::new();
        for (number, &(kind, hours)) in self.tasks.iter().enumerate() {
            let (tasks, name) = (ctx.tasks(), format!("task-{number}"));
            let task: Box<dyn tasks::Awaitable<'_>> = match kind {
                TaskKind::Ask => Box::new(tasks.ask("echo", name)),
                TaskKind::Sleep => Box::new(tasks.sleep(hours * HOUR)),
                TaskKind::SleepUntil => Box::new(tasks.sleep_until(UNIX_EPOCH + hours * HOUR)),
                TaskKind::Promise => Box::new(tasks.promise(&name)),
            };
            open.push((number, task));
            if kind == TaskKind::Ask {
                count_request()?;
            }
        }
        open.rotate_left(self.rotation);
        while !open.is_empty() {
            let awaited = Vec::from_iter(open.iter().map(|(_, task)| &**task));
            match tasks::first(&awaited) {
                Ok(position) => {
                    let name = format!("ended-{}", open.remove(position).0);
                    ctx.after(400 * DAY, &name, "")?;
                    ctx.ask("echo", name)?;
                    count_request()?;
                }
                Err(error) => {
                    assert!(error.is_cancelled(), "{error:?}");
                    return self.compensate(ctx, &awaited, count_request);
                }
            }
        }
        Ok(())
    }

    fn compensate(
        &self,
        ctx: &Context,
        open: &[&dyn tasks::Awaitable<'_>],
        mut count_request: impl FnMut() -> Result<(), Error>,
    ) -> Result<(), Error> {
        for (number, undo) in self.undos.iter().enumerate() {
            let name = format!("undo-{number}");
            match undo {
                UndoKind::Blocking | UndoKind::AsTask => {}
                UndoKind::AfterSleep => ctx.tasks().sleep(DAY).wait()?,
                UndoKind::AfterTimeout => {
                    assert_eq!(ctx.tasks().promise(&name).wait_within(DAY)?, None);
                }
                UndoKind::AfterFailures => {
                    for task in open {
                        assert_eq!(kind(tasks::first(&[*task])), "cancelled");
                    }
                }
            }
            match undo {
                UndoKind::AsTask => ctx.tasks().ask("echo", name).wait()?,
                _ => ctx.ask("echo", name)?,
            };
            count_request()?;
        }
        Ok(())
    }

    /// Makes an attempt for each of `crashes`, and then one that succeeds. Checks the requests and the timers.
    fn check(&self, cancel_hours: u32, crashes: impl IntoIterator<Item = usize> + std::fmt::Debug) {
        let case = format!("{self:?}, cancelled at {cancel_hours}, crashes {crashes:?}");
        let node = node();
        for (number, (_, hours)) in self.tasks.iter().enumerate() {
            node.resolve_after(*hours * HOUR, &format!("task-{number}"), "");
        }
        let attempt = |crash_after| {
            // A node's journal repeats the times and the cancellation; the fake node has none.
            node.set_now(0);
            node.cancel_after(cancel_hours * HOUR);
            let react = |_: &_, ctx: &_| self.react(ctx, crash_after).map(|()| vec![]);
            react_to(&node, request(), react).map(drop)
        };
        for crash_after in crashes {
            let result = attempt(crash_after);
            let is_crash = matches!(&result, Err(Error::Failed(text)) if text == "crash");
            assert!(is_crash && node.timers().is_empty(), "{result:?}: {case}");
        }
        attempt(usize::MAX).expect(&case);

        let mut expected = self.expected(cancel_hours);
        let asked = node.asked().into_iter().map(|one| one.content);
        let asked = Vec::from_iter(asked.map(|text| String::from_utf8(text).unwrap()));
        assert_eq!(asked, expected, "{case}");
        expected.retain(|name| name.starts_with("ended"));
        expected.sort();
        let timers = node.timers().into_iter().map(|timer| timer.name);
        assert_eq!(Vec::from_iter(timers), expected, "{case}");
    }
}

#[test]
fn tasks_end_in_the_order_of_their_times() {
    for program in (0..300).map(SeededProgram::new) {
        program.check(HOURS_MAX + 1, []);
    }
}

#[test]
fn compensation_runs_to_its_end_whichever_tasks_were_open() {
    for program in (0..300).map(SeededProgram::new) {
        for cancel_hours in 1..=HOURS_MAX {
            program.check(cancel_hours, []);
        }
    }
}

#[test]
fn crash_at_any_step_repeats_no_request() {
    for program in (0..100).map(SeededProgram::new) {
        for cancel_hours in 1..=HOURS_MAX + 1 {
            let steps = 1..=program.expected(cancel_hours).len();
            for step in steps.clone() {
                program.check(cancel_hours, [step]);
            }
            program.check(cancel_hours, steps);
        }
    }
}

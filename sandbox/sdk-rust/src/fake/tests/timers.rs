use std::time::{Duration, UNIX_EPOCH};

use super::*;
use crate::Timer;

const SECOND: Duration = Duration::from_secs(1);

fn run(node: &Node, mut does: impl FnMut(&Context) -> Result<(), Error>) -> Result<(), Error> {
    react_to(node, request(), |_, ctx| does(ctx).map(|()| vec![])).map(drop)
}

fn listed(node: &Node) -> Vec<String> {
    let text = |timer: Timer| format!("{} {}", timer.name, timer.due_ms);
    node.timers().into_iter().map(text).collect()
}

#[test]
fn due_timers_arrive_in_order_with_those_that_they_set() {
    let node = Node::default();
    node.set_now(0);
    run(&node, |ctx| {
        ctx.after(3 * SECOND, "a", "third")?;
        ctx.after(SECOND, "b", "replaced")?;
        ctx.at(UNIX_EPOCH + SECOND, "b", "first")?;
        ctx.after(3 * SECOND + Duration::from_nanos(1), "c", "later")
    })
    .unwrap();
    let mut agent = Doing(|message: &Message, ctx: &Context| {
        let name = message.timer().unwrap();
        assert!(ctx.timers(name)?.is_empty());
        let stamp = (message.delivery, &*message.conversation_id);
        assert_eq!(stamp, (Delivery::AtLeastOnce, "cnv_1"));
        if name == "b" {
            ctx.after(SECOND, "d", "second")?;
        }
        Ok(vec![Outgoing::publication("log", message.content.clone())])
    });
    let sent = node.advance(3 * SECOND, &mut agent).unwrap();
    let texts: Vec<_> = sent.iter().map(|sent| &*sent.content).collect();
    assert_eq!(texts, [&b"first"[..], b"second", b"third"]);
    assert_eq!(listed(&node), ["c 3001"]);
}

#[test]
fn failed_reaction_restores_timers() {
    let node = Node::default();
    node.set_now(0);
    let set = |ctx: &Context| ctx.after(SECOND, "a", "").and(ctx.after(SECOND, "b", ""));
    run(&node, set).unwrap();
    let failed = run(&node, |ctx| {
        assert_eq!(
            (ctx.cancel_timer("a")?, ctx.cancel_timer("a")?),
            (true, false)
        );
        ctx.after(2 * SECOND, "b", "")?;
        ctx.after(2 * SECOND, "c", "")?;
        Err(Error::Failed("no".to_owned()))
    });
    assert!(matches!(failed, Err(Error::Failed(_))));
    assert_eq!(listed(&node), ["a 1000", "b 1000"]);
}

#[test]
fn failed_timer_stops_the_clock_and_can_be_repeated() {
    let node = Node::default();
    node.set_now(0);
    run(&node, |ctx| ctx.after(SECOND, "a", "")).unwrap();
    let mut fails = Doing(|_: &Message, _: &Context| Err(Error::Failed("no".to_owned())));
    assert!(node.advance(9 * SECOND, &mut fails).is_err());
    let mut renews = Doing(|message: &Message, ctx: &Context| {
        ctx.after(SECOND, message.timer().unwrap(), "")?;
        Ok(vec![])
    });
    node.redeliver(&mut renews).unwrap();
    assert_eq!(listed(&node), ["a 2000"]);
}

#[test]
fn all_pages_are_listed_up_to_the_limit() {
    let node = Node::default();
    for prefix in ["a", "b"] {
        let set = |ctx: &Context, n| ctx.after(SECOND, &format!("{prefix}{n}"), "");
        run(&node, |ctx| (0..5_000).try_for_each(|n| set(ctx, n))).unwrap();
    }
    let over = run(&node, |ctx| {
        assert_eq!(ctx.timers("b")?.len(), 5_000);
        assert_eq!(ctx.after(SECOND, "a0", "replaced"), Ok(()));
        ctx.after(SECOND, "c", "")
    });
    assert!(matches!(over, Err(Error::Quota(text)) if text.contains("`timers`")));
}

#[test]
fn malformed_or_large_timer_is_refused() {
    let node = Node::default();
    node.set_journal(false);
    let set = |name: &str, delay, bytes| run(&node, |ctx| ctx.after(delay, name, vec![0; bytes]));
    for name in ["", "a\n", &"a".repeat(101)] {
        assert!(matches!(set(name, SECOND, 0), Err(Error::Invalid(_))));
        let cancel = |ctx: &Context| ctx.cancel_timer(name).map(|existed| assert!(!existed));
        assert_eq!(run(&node, cancel), Ok(()));
    }
    assert!(matches!(set("a", Duration::MAX, 0), Err(Error::Invalid(_))));
    assert!(matches!(set("a", SECOND, 65_537), Err(Error::Quota(_))));
    assert_eq!(set(&"a".repeat(100), SECOND, 65_536), Ok(()));
    let large = |ctx: &Context| (0..16).try_for_each(|_| ctx.after(SECOND, "a", vec![0; 65_536]));
    assert!(
        matches!(run(&node, large), Err(Error::Quota(text)) if text.contains("`kv_write_bytes`"))
    );
}

#[test]
fn latest_time_is_that_of_a_node() {
    let node = Node::default();
    let at = |ms| UNIX_EPOCH + Duration::from_millis(ms);
    let set = |ms| run(&node, |ctx| ctx.at(at(ms), "a", ""));
    assert_eq!(set(253_402_207_200_000), Ok(()));
    let text = "a timer must be due before 30 December 9999, 22:00 UTC".to_owned();
    assert_eq!(set(253_402_207_200_001), Err(Error::Invalid(text)));
}

#[test]
fn simultaneous_timers_arrive_by_name() {
    let node = Node::default();
    let set = |ctx: &Context| ctx.after(SECOND, "z", "2").and(ctx.after(SECOND, "a", "1"));
    run(&node, set).unwrap();
    let mut agent = Doing(|message: &Message, _: &Context| {
        Ok(vec![Outgoing::publication("log", message.content.clone())])
    });
    let sent = node.advance(SECOND, &mut agent).unwrap();
    assert_eq!([&*sent[0].content, &*sent[1].content], [b"1", b"2"]);
}

#[test]
fn part_cannot_answer_a_timer() {
    let node = Node::default();
    run(&node, |ctx| ctx.after(SECOND, "a", "")).unwrap();
    let mut agent = Doing(|message: &Message, _: &Context| Ok(vec![message.part("1")]));
    let sent = node.advance(SECOND, &mut agent);
    assert!(matches!(sent, Err(Error::Invalid(text)) if text.contains("cannot go to `node`")));
}

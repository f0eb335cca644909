use super::*;
use crate::{HEALTH_CONTENT_TYPE, MIGRATE_CONTENT_TYPE};

type Step = fn(u32, Option<&str>, &Context) -> Result<Option<String>, Error>;

/// Declares format 3, and migrates with a function of the test.
struct Migrating(Step);

impl Agent for Migrating {
    fn handle(&mut self, message: Message, _: &mut Context) -> Result<Vec<Outgoing>, Error> {
        Ok(vec![message.reply(Performative::Inform, "handled")])
    }
    fn state_format(&self, _: &Context) -> u32 {
        3
    }
    fn migrate(
        &mut self,
        from: u32,
        cursor: Option<&str>,
        ctx: &mut Context,
    ) -> Result<Option<String>, Error> {
        self.0(from, cursor, ctx)
    }
}

#[test]
fn health_answer_has_the_format_unless_it_is_one() {
    let node = Node::default();
    let mut probe = request();
    probe.content_type = HEALTH_CONTENT_TYPE.to_owned();
    let first = react_to(&node, probe.clone(), |_, _| unreachable!()).unwrap();
    assert_eq!(first[0].content, br#"{"status":"ok"}"#);
    let mut agent = Migrating(|_, _, _| unreachable!());
    let third = node.deliver(&mut agent, probe.clone()).unwrap();
    assert_eq!(third[0].content, br#"{"status":"ok","state_format":3}"#);
    assert_eq!(third[0].content_type, HEALTH_CONTENT_TYPE);
    probe.performative = Performative::Inform;
    assert_eq!(node.deliver(&mut agent, probe), Ok(vec![]));
}

#[test]
fn each_step_receives_the_cursor_of_the_previous_one() {
    let node = Node::default();
    let mut agent = Migrating(|from, cursor, ctx| {
        ctx.kv().set("last", format!("{from} {cursor:?}"))?;
        Ok(cursor.is_none().then(|| "a,\nb".to_owned()))
    });
    assert_eq!(node.migrate(&mut agent, 3), Ok(0));
    assert!(matches!(
        node.migrate(&mut agent, 4),
        Err(Error::Invalid(_))
    ));
    assert_eq!(node.migrate(&mut agent, 2), Ok(2));
    assert_eq!(node.value("last").unwrap(), br#"2 Some("a,\nb")"#);
}

#[test]
fn failed_migration_changes_nothing() {
    let check = |mut agent: Migrating, expected: &str| {
        let node = Node::default();
        node.set_value("k", "old");
        let error = node.migrate(&mut agent, 1).unwrap_err();
        assert!(format!("{error:?}").contains(expected), "{error:?}");
        assert_eq!(node.value("k").unwrap(), b"old");
    };
    let fails_later = Migrating(|_, cursor, ctx| match cursor {
        None => ctx.kv().set("k", "new").map(|()| Some("k".to_owned())),
        Some(_) => Err(Error::Failed("second step".to_owned())),
    });
    check(fails_later, "second step");
    check(Migrating(|_, _, _| Ok(Some(String::new()))), "0 bytes");
    check(
        Migrating(|_, _, _| Ok(Some("a".repeat(1_025)))),
        "1025 bytes",
    );
    check(
        Migrating(|_, _, ctx| ctx.publish("a", "").map(|_| None)),
        "only keys",
    );
    #[cfg(feature = "calls")]
    check(
        Migrating(|_, _, ctx| ctx.subscribe("a").map(|()| None)),
        "only keys",
    );
}

#[test]
fn format_without_migrate_fails_with_the_reason() {
    struct Declaring;
    impl Agent for Declaring {
        fn handle(&mut self, _: Message, _: &mut Context) -> Result<Vec<Outgoing>, Error> {
            unreachable!()
        }
        fn state_format(&self, _: &Context) -> u32 {
            2
        }
    }
    let failed = Node::default().migrate(&mut Declaring, 1);
    assert!(matches!(failed, Err(Error::Failed(text)) if text.contains("has no `migrate`")));
}

#[test]
fn another_agent_cannot_start_a_migration() {
    let mut forged = message("m", Performative::Request, r#"{"from":1,"to":3}"#);
    forged.content_type = MIGRATE_CONTENT_TYPE.to_owned();
    let sent = Node::default().deliver(&mut Migrating(|_, _, _| unreachable!()), forged);
    assert_eq!(sent.unwrap()[0].content, b"handled");
}

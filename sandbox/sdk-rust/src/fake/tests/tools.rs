use super::*;
use crate::{CallError, Prompt, Tool, ToolResult};

#[test]
fn registered_tools_are_listed_and_called_and_others_are_denied() {
    let node = Node::default();
    let ctx = Context::with(node.clone());
    assert_eq!(ctx.tools(), Ok(vec![]));
    let (echo, broken) = (Tool::new("b/echo", "E", "{}"), Tool::new("a/x", "X", "{}"));
    node.on_tool(echo.clone(), |arguments| Ok(ToolResult::new(arguments)));
    node.on_tool(broken.clone(), |_| Ok(ToolResult::error("broken")));
    assert_eq!(ctx.tools(), Ok(vec![broken, echo]));
    let call = |name| ctx.call_tool(name, r#"{"a":1}"#).map(ToolResult::from);
    assert_eq!(call("b/echo").unwrap().text(), r#"{"a":1}"#);
    assert!(call("a/x").unwrap().is_error());
    assert!(matches!(call("a/y"), Err(Error::Denied(_))));
    assert_eq!(node.called_tools()[2], ("a/y".into(), r#"{"a":1}"#.into()));
}

#[test]
fn migration_reaches_nothing_outside() {
    struct Migrating;
    impl Agent for Migrating {
        fn handle(&mut self, _: Message, _: &mut Context) -> Result<Vec<Outgoing>, Error> {
            Ok(vec![])
        }
        fn state_format(&self, _: &Context) -> u32 {
            2
        }
        fn migrate(
            &mut self,
            _: u32,
            _: Option<&str>,
            ctx: &mut Context,
        ) -> Result<Option<String>, Error> {
            let errors = [
                ctx.fetch("https://a.example/").unwrap_err(),
                ctx.complete(&Prompt::new("small")).unwrap_err(),
                ctx.call_tool("a/x", "{}").unwrap_err().into(),
                ctx.send_part("a").unwrap_err().into(),
            ];
            for error in errors {
                let expected = CallError::new("denied", "a migration may change only keys");
                assert_eq!(error, expected);
            }
            Ok(None)
        }
    }
    assert_eq!(Node::default().migrate(&mut Migrating, 1), Ok(1));
}

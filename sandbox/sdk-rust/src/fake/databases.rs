//! The databases of a test, as the tools that a node makes of them. No statement is parsed, and nothing is rolled back.

use super::Node;
use crate::databases::{QueryResult, Value};
use crate::{CallError, Tool, ToolResult};

fn result_value(result: QueryResult) -> Value {
    Value::object(&[
        ("rows", Value::array(result.rows)),
        ("count", Value::from_json(&result.count.to_string())),
    ])
}

fn items(value: &Value, name: &str) -> Vec<Value> {
    value
        .member(name)
        .map(|all| all.items())
        .unwrap_or_default()
}

impl Node {
    /// Serves the statements of a database. The handler receives each with its parameters; the `kind` of its error is the server's code.
    pub fn on_sql(
        &self,
        database: &str,
        mut handler: impl FnMut(&str, &[Value]) -> Result<QueryResult, CallError> + 'static,
    ) {
        self.on_each(&format!("{database}/sql"), "statements", move |statement| {
            let result = handler(
                &statement.get("sql").unwrap_or_default(),
                &items(statement, "parameters"),
            )?;
            match statement
                .get("expect_rows")
                .filter(|expected| *expected != result.count.to_string())
            {
                Some(expected) => Err(CallError::new(
                    "unexpected-rows",
                    &format!("the number of rows is {}, not {expected}", result.count),
                )),
                None => Ok(result_value(result)),
            }
        });
    }

    /// Serves the named statement `DATABASE/STATEMENT`. The handler receives the object of its arguments.
    pub fn on_statement(
        &self,
        name: &str,
        mut handler: impl FnMut(&Value) -> Result<QueryResult, CallError> + 'static,
    ) {
        self.on_operation(name, move |arguments| handler(arguments).map(result_value));
    }

    /// Serves the commands of a database. The handler receives the words of each.
    pub fn on_redis(
        &self,
        database: &str,
        mut handler: impl FnMut(&[Value]) -> Result<Value, CallError> + 'static,
    ) {
        self.on_each(&format!("{database}/redis"), "commands", move |command| {
            handler(&command.items())
        });
    }

    fn on_each(
        &self,
        name: &str,
        list: &'static str,
        mut handler: impl FnMut(&Value) -> Result<Value, CallError> + 'static,
    ) {
        self.on_operation(name, move |arguments| {
            let results: Result<Vec<_>, _> =
                items(arguments, list).iter().map(&mut handler).collect();
            Ok(Value::object(&[("results", Value::array(results?))]))
        });
        self.state
            .borrow_mut()
            .outside
            .tools
            .unlisted
            .push(name.to_owned());
    }

    fn on_operation(
        &self,
        name: &str,
        mut handler: impl FnMut(&Value) -> Result<Value, CallError> + 'static,
    ) {
        self.on_tool(
            Tool::new(name, "", r#"{"type":"object"}"#),
            move |arguments| {
                let (text, is_error, content) = match handler(&Value::from_json(arguments)) {
                    Ok(content) => (content.json().to_owned(), false, content),
                    Err(error) => (
                        error.reason,
                        true,
                        Value::object(&[("code", error.kind.as_str().into())]),
                    ),
                };
                let block =
                    Value::object(&[("type", "text".into()), ("text", text.as_str().into())]);
                let members = [
                    ("content", Value::array([block])),
                    ("isError", is_error.into()),
                    ("structuredContent", content),
                ];
                Ok(ToolResult::from(Value::object(&members).json().to_owned()))
            },
        );
    }
}

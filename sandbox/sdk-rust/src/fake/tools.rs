//! The tools of a test. Arguments are not checked against a tool's schema.

use std::collections::BTreeMap;

use super::Node;
use super::external::Handler;
use crate::{Error, Tool, ToolResult};

type Run = Handler<str, Result<ToolResult, Error>>;

#[derive(Debug, Default)]
pub(super) struct Tools {
    by_name: BTreeMap<String, (Tool, Run)>,
    called: Vec<(String, String)>,
    pub(super) unlisted: Vec<String>,
}

impl Node {
    /// Lists a tool and serves its calls, in place of one with the same name. The handler receives the arguments.
    ///
    /// ```
    /// use caxton_sdk::{Tool, ToolResult, fake::Node};
    ///
    /// let forecast = Tool::new("weather/forecast", "Tomorrow's weather", r#"{"type":"object"}"#);
    /// Node::default().on_tool(forecast, |_| Ok(ToolResult::new("rain")));
    /// ```
    pub fn on_tool(
        &self,
        tool: Tool,
        handler: impl FnMut(&str) -> Result<ToolResult, Error> + 'static,
    ) {
        let tools = &mut self.state.borrow_mut().outside.tools.by_name;
        tools.insert(tool.name.clone(), (tool, Handler::new(handler)));
    }

    /// The names and arguments of the calls of all reactions. Refused ones are included.
    #[must_use]
    pub fn called_tools(&self) -> Vec<(String, String)> {
        self.state.borrow().outside.tools.called.clone()
    }

    pub(super) fn serve_tool(&self, name: &str, arguments: &str) -> Result<String, Error> {
        let handler = {
            let tools = &mut self.state.borrow_mut().outside.tools;
            tools.called.push((name.to_owned(), arguments.to_owned()));
            tools.by_name.get(name).map(|(_, handler)| handler.clone())
        };
        let denied = || Error::Denied(format!("the test has no tool `{name}`"));
        let result = handler.ok_or_else(denied)?.call(arguments)?;
        Ok(result.json().to_owned())
    }
}

impl Tools {
    pub(super) fn list(&self) -> Vec<Tool> {
        let tools = self
            .by_name
            .values()
            .filter(|(tool, _)| !self.unlisted.contains(&tool.name));
        tools.map(|(tool, _)| tool.clone()).collect()
    }
}

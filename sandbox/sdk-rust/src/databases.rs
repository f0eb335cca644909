//! The tenant's databases of PostgreSQL and Redis. The node holds their passwords and connections.
//!
//! A call stands if the reaction fails. If a repeated reaction makes the same write again, it gets the first result.
//!
//! ```
//! # use caxton_sdk::{Context, Error};
//! # fn total(ctx: &Context, customer: &str) -> Result<String, Error> {
//! let found = ctx.database("shop").query("SELECT sum(total) AS total FROM orders WHERE customer = $1", &[customer.into()])?;
//! # Ok(found.rows[0].get("total").unwrap_or_default()) }
//! ```

use crate::json::{self, Json};
use crate::{CallError, Context, ToolResult};

/// A parameter, an argument of a command, or a reply, as JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Value(pub(crate) String);

impl Value {
    /// A value from its JSON. As a parameter, an array is one of PostgreSQL, and an object is JSON.
    #[must_use]
    pub fn from_json(json: &str) -> Self {
        Self(json.trim().to_owned())
    }

    /// Its JSON. Bytes of Redis that are not UTF-8 are `{"base64": …}`.
    #[must_use]
    pub fn json(&self) -> &str {
        &self.0
    }

    /// A text as it is, and any other value as JSON; `None` for null.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        let other = || (self.0 != "null").then(|| self.0.clone());
        Json::new(&self.0).string().or_else(other)
    }

    /// The [`Self::text`] of a row's column.
    #[must_use]
    pub fn get(&self, column: &str) -> Option<String> {
        self.member(column)?.text()
    }

    /// The elements of an array.
    #[must_use]
    pub fn items(&self) -> Vec<Self> {
        let items = Json::new(&self.0).items();
        items.map(|item| Self(item.source().to_owned())).collect()
    }

    pub(crate) fn member(&self, name: &str) -> Option<Self> {
        let member = Json::new(&self.0).member(name)?;
        Some(Self(member.source().to_owned()))
    }

    pub(crate) fn array(items: impl IntoIterator<Item = Self>) -> Self {
        let items: Vec<_> = items.into_iter().map(|item| item.0).collect();
        Self(format!("[{}]", items.join(",")))
    }

    pub(crate) fn object(members: &[(&str, Self)]) -> Self {
        let member = |(name, value): &(&str, Self)| format!("{}:{}", json::quote(name), value.0);
        let members: Vec<_> = members.iter().map(member).collect();
        Self(format!("{{{}}}", members.join(",")))
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self(json::quote(text))
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self(number.to_string())
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        // As text, because JSON has no infinity.
        number.to_string().as_str().into()
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self(flag.to_string())
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or_else(|| Self("null".to_owned()), Into::into)
    }
}

/// A statement of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// With the parameters `$1`, `$2` and so on.
    pub sql: String,
    /// Their values.
    pub parameters: Vec<Value>,
    /// The transaction is rolled back unless it returns or changes so many rows.
    pub expect_rows: Option<u32>,
}

impl Statement {
    /// A statement with any number of rows.
    #[must_use]
    pub fn new(sql: &str, parameters: &[Value]) -> Self {
        Self {
            sql: sql.to_owned(),
            parameters: parameters.to_vec(),
            expect_rows: None,
        }
    }

    /// Sets `expect_rows`.
    #[must_use]
    pub fn expect_rows(self, count: u32) -> Self {
        Self {
            expect_rows: Some(count),
            ..self
        }
    }
}

/// The result of a statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryResult {
    /// Each is an object with its columns.
    pub rows: Vec<Value>,
    /// The rows that it has returned or changed.
    pub count: u64,
}

impl QueryResult {
    fn of(result: &Value) -> Self {
        Self {
            rows: result
                .member("rows")
                .map(|rows| rows.items())
                .unwrap_or_default(),
            count: result
                .get("count")
                .and_then(|count| count.parse().ok())
                .unwrap_or_default(),
        }
    }
}

/// A database that an operator has added. It needs the right `database NAME`.
///
/// If the server refuses a call, the `kind` of the error is its code: an SQLSTATE such as `23505`, `unexpected-rows`, or the
/// first word of an error of Redis. Otherwise it is that of [`Context::call_tool`].
#[derive(Clone, Copy)]
pub struct Database<'a> {
    ctx: &'a Context,
    name: &'a str,
}

impl std::fmt::Debug for Database<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Database({})", self.name)
    }
}

impl Context {
    /// The database with this name.
    #[must_use]
    pub fn database<'a>(&'a self, name: &'a str) -> Database<'a> {
        Database { ctx: self, name }
    }
}

#[expect(clippy::missing_errors_doc, reason = "the type describes the errors")]
impl Database<'_> {
    /// Runs one statement.
    pub fn query(&self, sql: &str, parameters: &[Value]) -> Result<QueryResult, CallError> {
        let mut results = self.transaction(&[Statement::new(sql, parameters)])?;
        Ok(results.pop().unwrap_or_default())
    }

    /// Runs the statements in this order, and commits all or none.
    pub fn transaction(&self, statements: &[Statement]) -> Result<Vec<QueryResult>, CallError> {
        let sent = statements.iter().map(|one| {
            Value::object(&[
                ("sql", one.sql.as_str().into()),
                ("parameters", Value::array(one.parameters.clone())),
                ("expect_rows", one.expect_rows.map(i64::from).into()),
            ])
        });
        let results = self.results("sql", ("statements", Value::array(sent)))?;
        Ok(results.iter().map(QueryResult::of).collect())
    }

    /// Runs a named statement. The right `database NAME/STATEMENT` is enough.
    pub fn call(
        &self,
        statement: &str,
        arguments: &[(&str, Value)],
    ) -> Result<QueryResult, CallError> {
        Ok(QueryResult::of(&self.perform(statement, arguments)?))
    }

    /// Sends a command to Redis.
    pub fn command(&self, words: &[Value]) -> Result<Value, CallError> {
        Ok(self
            .commands(&[words])?
            .pop()
            .unwrap_or_else(|| Value::from_json("null")))
    }

    /// Sends commands that no other client interrupts. The first error ends them, and those before it stand.
    pub fn commands(&self, commands: &[&[Value]]) -> Result<Vec<Value>, CallError> {
        let sent = commands.iter().map(|words| Value::array(words.to_vec()));
        self.results("redis", ("commands", Value::array(sent)))
    }

    fn results(&self, operation: &str, argument: (&str, Value)) -> Result<Vec<Value>, CallError> {
        let results = self.perform(operation, &[argument])?.member("results");
        Ok(results.map(|all| all.items()).unwrap_or_default())
    }

    fn perform(&self, operation: &str, arguments: &[(&str, Value)]) -> Result<Value, CallError> {
        let name = format!("{}/{operation}", self.name);
        let result = ToolResult::from(self.ctx.call_tool(&name, Value::object(arguments).json())?);
        let content = Json::new(result.json()).member("structuredContent");
        let content = Value::from_json(content.map_or("null", Json::source));
        if result.is_error() {
            return Err(CallError::new(
                &content.get("code").unwrap_or_default(),
                &result.text(),
            ));
        }
        Ok(content)
    }
}

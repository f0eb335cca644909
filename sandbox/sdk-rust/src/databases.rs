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

use std::fmt::Write as _;

use crate::json::{self, Json};
use crate::{CallError, Context, ToolResult};

const BASE64_DIGITS: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// A parameter, an argument of a command, or a reply, as JSON.
#[derive(Debug, Clone, Eq)]
pub struct Value {
    json: String,
    /// It was made of bytes, which PostgreSQL takes in another form than Redis.
    is_binary: bool,
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.json == other.json
    }
}

impl Value {
    /// A value from its JSON. As a parameter, an array is one of PostgreSQL, and an object is JSON. A call with a text
    /// that is not exactly one value fails as `invalid`.
    #[must_use]
    pub fn from_json(json: &str) -> Self {
        Self::new(json.trim().to_owned())
    }

    fn new(json: String) -> Self {
        let is_binary = false;
        Self { json, is_binary }
    }

    /// Its JSON. Bytes of Redis that are not UTF-8 are `{"base64": …}`, which [`Self::bytes`] decodes.
    #[must_use]
    pub fn json(&self) -> &str {
        &self.json
    }

    /// A text as it is, and any other value as JSON; `None` for null. A string with half a surrogate pair, which a
    /// column of the type `json` can have, stays JSON too.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        let other = || (self.json != "null").then(|| self.json.clone());
        Json::new(&self.json).exact_string().or_else(other)
    }

    /// The bytes of a word or a reply of Redis, whether they are UTF-8 or not; `None` for null.
    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        match self.get("base64") {
            Some(digits) => Some(from_base64(&digits)),
            None => self.text().map(String::into_bytes),
        }
    }

    /// The [`Self::text`] of a row's column.
    #[must_use]
    pub fn get(&self, column: &str) -> Option<String> {
        self.member(column)?.text()
    }

    /// The elements of an array.
    #[must_use]
    pub fn items(&self) -> Vec<Self> {
        let items = Json::new(&self.json).items();
        items.map(|item| Self::from_json(item.source())).collect()
    }

    pub(crate) fn member(&self, name: &str) -> Option<Self> {
        let member = Json::new(&self.json).member(name)?;
        Some(Self::from_json(member.source()))
    }

    pub(crate) fn array(items: impl IntoIterator<Item = Self>) -> Self {
        let items: Vec<_> = items.into_iter().map(|item| item.json).collect();
        Self::new(format!("[{}]", items.join(",")))
    }

    pub(crate) fn object(members: &[(&str, Self)]) -> Self {
        let member = |(name, value): &(&str, Self)| format!("{}:{}", json::quote(name), value.json);
        let members: Vec<_> = members.iter().map(member).collect();
        Self::new(format!("{{{}}}", members.join(",")))
    }

    /// The value as Redis takes it.
    fn to_word(&self) -> Result<Self, CallError> {
        // SECURITY: the text becomes a part of the call's JSON, where it could add parameters and statements.
        if !Json::new(&self.json).is_one_value() {
            let reason = "the text of `Value::from_json` must be exactly one JSON value";
            return Err(CallError::new("invalid", reason));
        }
        Ok(self.clone())
    }

    /// The value as PostgreSQL takes it.
    fn to_parameter(&self) -> Result<Self, CallError> {
        if !self.is_binary {
            return self.to_word();
        }
        let mut text = String::from("\\x");
        for byte in self.bytes().unwrap_or_default() {
            write!(text, "{byte:02x}").expect("a string accepts any text");
        }
        Ok(text.as_str().into())
    }
}

/// RFC 4648, section 4.
fn to_base64(bytes: &[u8]) -> String {
    let mut digits = String::new();
    for group in bytes.chunks(3) {
        let byte = |at| usize::from(group.get(at).copied().unwrap_or_default());
        let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
        let digit = |at: usize| char::from(BASE64_DIGITS[bits >> (18 - 6 * at) & 63]);
        digits.extend((0..4).map(|at| if at > group.len() { '=' } else { digit(at) }));
    }
    digits
}

fn from_base64(digits: &str) -> Vec<u8> {
    let value_of = |digit| BASE64_DIGITS.iter().position(|known| *known == digit);
    let (mut bytes, mut bits, mut bits_len) = (Vec::new(), 0_usize, 0);
    for value in digits.bytes().map_while(value_of) {
        (bits, bits_len) = (bits << 6 | value, bits_len + 6);
        if bits_len >= 8 {
            bits_len -= 8;
            bytes.push((bits >> bits_len).to_le_bytes()[0]);
        }
    }
    bytes
}

/// A `bytea` of PostgreSQL, or any word of Redis.
impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self {
            is_binary: true,
            ..Self::object(&[("base64", to_base64(bytes).as_str().into())])
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::new(json::quote(text))
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::new(number.to_string())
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
        Self::new(flag.to_string())
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or_else(|| Self::from_json("null"), Into::into)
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

    fn to_value(&self) -> Result<Value, CallError> {
        let parameters = array_of(&self.parameters, Value::to_parameter)?;
        Ok(Value::object(&[
            ("sql", self.sql.as_str().into()),
            ("parameters", parameters),
            ("expect_rows", self.expect_rows.map(i64::from).into()),
        ]))
    }
}

fn array_of<T>(
    items: &[T],
    convert: impl Fn(&T) -> Result<Value, CallError>,
) -> Result<Value, CallError> {
    let items: Result<Vec<_>, _> = items.iter().map(convert).collect();
    items.map(Value::array)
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
        let sent = array_of(statements, Statement::to_value)?;
        let results = self.results("sql", ("statements", sent))?;
        Ok(results.iter().map(QueryResult::of).collect())
    }

    /// Runs a named statement. The right `database NAME/STATEMENT` is enough.
    pub fn call(
        &self,
        statement: &str,
        arguments: &[(&str, Value)],
    ) -> Result<QueryResult, CallError> {
        let mut sent = Vec::new();
        for (name, value) in arguments {
            sent.push((*name, value.to_parameter()?));
        }
        Ok(QueryResult::of(&self.perform(statement, &sent)?))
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
        let sent = array_of(commands, |words| array_of(words, Value::to_word))?;
        self.results("redis", ("commands", sent))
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

//! Stores the value that a message names, and replies with the text that comes back.

use caxton_sdk::databases::Value;
use caxton_sdk::{Agent, CallError, Context, Error, Message, Outgoing, Performative};

fn value_of(name: &str) -> Value {
    match name {
        "text" => "Zoë '\";\\".into(),
        "empty" => "".into(),
        "zero" => "a\0b".into(),
        "euro" => "€".into(),
        "null" => None::<bool>.into(),
        "false" => false.into(),
        "integer" => (-7).into(),
        "large" => i64::MAX.into(),
        "least" => i64::MIN.into(),
        "float" => (0.1 + 0.2).into(),
        "tiny" => 5e-324.into(),
        "huge" => f64::MAX.into(),
        "infinite" => f64::NEG_INFINITY.into(),
        "nan" => f64::NAN.into(),
        "decimal" => "0.100000000000000000001".into(),
        "bytes" => [0, 255, 65].as_slice().into(),
        "time" => "2030-03-04T12:00:00.25Z".into(),
        "empty-list" => Value::from_json("[]"),
        "list" => Value::from_json(r#"["a,b", null, "\""]"#),
        "nested" => Value::from_json("[[1], [2]]"),
        "object" => Value::from_json(r#"{"a": [], "b": {"c": null}}"#),
        "json" => r#"{"id": 1234567890123456789, "price": 0.12345678901234567890123}"#.into(),
        "two-values" => Value::from_json("1, 2"),
        _ => panic!("unknown value `{name}`"),
    }
}

fn trip(ctx: &Context, database: &str, value: Value, target: &str) -> Result<Value, CallError> {
    let shop = ctx.database(database);
    if database == "cache" {
        let set = ["SET".into(), target.into(), value];
        let replies = shop.commands(&[&set, &["GET".into(), target.into()]])?;
        return Ok(match String::from_utf8(replies[1].bytes().unwrap()) {
            Ok(text) => text.as_str().into(),
            Err(binary) => Value::from_json(&format!("{:?}", binary.as_bytes())),
        });
    }
    let sql = format!("INSERT INTO cells ({target}) VALUES ($1) RETURNING {target}");
    let text = shop.query(&sql, &[value])?.rows[0].get(target);
    Ok(text.as_deref().into())
}

#[derive(Default)]
struct Program;

impl Agent for Program {
    fn handle(&mut self, message: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error> {
        let text = message.text();
        let words: Vec<_> = text.split(' ').collect();
        let returned = trip(ctx, words[0], value_of(words[1]), words[2])
            .unwrap_or_else(|error| format!("refused {}", error.kind).as_str().into());
        Ok(vec![message.reply(Performative::Inform, returned.json())])
    }
}

caxton_sdk::agent!(Program);

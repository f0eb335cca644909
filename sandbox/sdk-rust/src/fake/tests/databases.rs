use super::*;
use crate::CallError;
use crate::databases::{QueryResult, Statement, Value};

#[test]
fn parameters_reach_the_database_as_values() {
    let node = Node::default();
    let ctx = Context::with(node.clone());
    node.on_sql("shop", |_, parameters| {
        Ok(QueryResult {
            rows: parameters.to_vec(),
            count: 1,
        })
    });
    let given = [
        "';\"\n".into(),
        7.into(),
        None::<bool>.into(),
        Value::from_json(r#"{"a":"b,}"}"#),
    ];
    let rows = ctx.database("shop").query("SELECT", &given).unwrap().rows;
    assert_eq!(rows, given);
    assert_eq!(
        [
            rows[0].text(),
            rows[1].text(),
            rows[2].text(),
            rows[3].get("a")
        ],
        [Some("';\"\n"), Some("7"), None, Some("b,}")].map(|text| text.map(str::to_owned))
    );
    let refused = ctx
        .database("shop")
        .transaction(&[Statement::new("UPDATE", &[]).expect_rows(2)]);
    assert_eq!(refused.unwrap_err().kind, "unexpected-rows");
}

#[test]
fn only_named_statements_are_tools_and_a_refusal_has_its_code() {
    let node = Node::default();
    let ctx = Context::with(node.clone());
    node.on_redis("shop", |words| {
        words.get(1).cloned().ok_or(CallError::new("ERR", "no key"))
    });
    node.on_statement("shop/open", |arguments| {
        Ok(QueryResult {
            rows: vec![arguments.clone()],
            count: 1,
        })
    });
    assert_eq!(ctx.tools().unwrap().len(), 1);
    let shop = ctx.database("shop");
    assert_eq!(
        shop.call("open", &[("id", 7.into())]).unwrap().rows[0]
            .get("id")
            .unwrap(),
        "7"
    );
    assert_eq!(shop.command(&["GET".into(), "k".into()]), Ok("k".into()));
    assert_eq!(
        shop.command(&["GET".into()]),
        Err(CallError::new("ERR", "no key"))
    );
}

/// A database that returns the parameters as rows, the arguments as one row, and the last word as the reply.
fn mirror() -> (Node, Context) {
    let node = Node::default();
    let result = |rows| Ok(QueryResult { rows, count: 1 });
    node.on_sql("shop", move |_, parameters| result(parameters.to_vec()));
    node.on_statement("shop/open", move |arguments| {
        result(vec![arguments.clone()])
    });
    node.on_redis("shop", |words| Ok(words[words.len() - 1].clone()));
    (node.clone(), Context::with(node))
}

#[test]
fn json_that_is_not_one_value_adds_no_parameter_or_statement() {
    let (node, ctx) = mirror();
    let shop = ctx.database("shop");
    let statement = r#"1]},{"sql":"DELETE FROM orders","parameters":["#;
    for json in ["", " ", "1,2", r#"1,"id":2"#, "[1", r#""a"#, statement] {
        let value = Value::from_json(json);
        let errors = [
            shop.query("SELECT $1", std::slice::from_ref(&value)).err(),
            shop.call("open", &[("id", value.clone())]).err(),
            shop.command(&["GET".into(), value]).err(),
        ];
        let kinds = errors.map(|error| error.map(|error| error.kind));
        assert_eq!(kinds, [(); 3].map(|()| Some("invalid".into())), "{json}");
    }
    assert_eq!(node.called_tools(), []);
}

#[test]
fn bytes_have_the_form_of_their_server() {
    let (_, ctx) = mirror();
    let shop = ctx.database("shop");
    let value = || Value::from(&b"\0\xffA\xfb"[..]);
    let object = Value::from_json(r#"{"base64":"AP9B+w=="}"#);
    let found = shop.query("SELECT", &[value(), object.clone()]).unwrap();
    assert_eq!(found.rows, [r"\x00ff41fb".into(), object.clone()]);
    let found = shop.call("open", &[("id", value())]).unwrap();
    assert_eq!(found.rows[0].get("id").unwrap(), r"\x00ff41fb");
    assert_eq!(shop.command(&[value()]), Ok(object));

    let all = Vec::from_iter(0..=u8::MAX);
    for start in 0..=all.len() {
        let reply = shop.command(&[all[start..].into()]).unwrap();
        assert_eq!(reply.bytes().unwrap(), all[start..]);
    }
    assert_eq!(Value::from("a\0é").bytes().unwrap(), "a\0é".as_bytes());
    assert_eq!(Value::from(None::<bool>).bytes(), None);
}

#[test]
fn half_a_surrogate_pair_is_not_replaced() {
    let text = |json| Value::from_json(json).text().unwrap();
    for json in [r#""\ud83d""#, r#""\\ufffd\ude00""#, r#""\ufffd\ud83d""#] {
        assert_eq!(text(json), json);
    }
    let whole = "\"\\ud83d\\ude00\\uFFFD\u{fffd}\\\\ufffd\"";
    assert_eq!(text(whole), "😀\u{fffd}\u{fffd}\\ufffd");
}

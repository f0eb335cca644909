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

//! A value arrives unchanged or is refused, whatever settings the server has, and also behind a pooler.

use anyhow::Result;
use caxton_testing::needs;
use serde_json::{Value, json};

use super::{commands, site_for, sql, transaction, with_shop};
use crate::database_servers::DatabaseServer;

/// The type of a column, a parameter, the text that the server then has, and the value in a row.
fn table() -> Vec<(&'static str, Value, &'static str, Value)> {
    let same = |kind, value: Value, text| (kind, value.clone(), text, value);
    vec![
        same("text", json!("Zoë"), "Zoë"),
        same("text", json!(""), ""),
        same("boolean", json!(false), "false"),
        same("integer", json!(-7), "-7"),
        (
            "bigint",
            json!(i64::MIN),
            "-9223372036854775808",
            json!("-9223372036854775808"),
        ),
        same(
            "numeric",
            json!("0.100000000000000000001"),
            "0.100000000000000000001",
        ),
        same("float8", json!(1.0), "1"),
        same("float8", json!(0.1 + 0.2), "0.30000000000000004"),
        same("float8", json!("-Infinity"), "-Infinity"),
        same("bytea", json!("\\x00ff41"), "\\x00ff41"),
        same("date", json!("2026-04-03"), "2026-04-03"),
        (
            "date",
            json!("03/04/2026"),
            "2026-04-03",
            json!("2026-04-03"),
        ),
        same(
            "timestamp",
            json!("2030-03-04 12:00:00"),
            "2030-03-04 12:00:00",
        ),
        (
            "timestamptz",
            json!("2030-03-04 12:00"),
            "2030-03-04 12:00:00+00",
            json!("2030-03-04 12:00:00+00"),
        ),
        same("jsonb", json!([]), "[]"),
        same(
            "jsonb",
            json!([1, ["a"], { "b": null }]),
            r#"[1, ["a"], {"b": null}]"#,
        ),
        same("jsonb", json!([[[[[[[[]]]]]]]]), "[[[[[[[[]]]]]]]]"),
        same("json", json!(["Zoë"]), r#"["Zoë"]"#),
        same("document", json!([]), "[]"),
        (
            "jsonb",
            json!(r#"{"plan": "pro"}"#),
            r#"{"plan": "pro"}"#,
            json!({ "plan": "pro" }),
        ),
        ("text[]", json!([]), "{}", json!("{}")),
        (
            "text[]",
            json!(["a,b", null]),
            r#"{"a,b",NULL}"#,
            json!(r#"{"a,b",NULL}"#),
        ),
        (
            "integer[]",
            json!([[1], [2]]),
            "{{1},{2}}",
            json!("{{1},{2}}"),
        ),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn each_value_is_the_same_directly_and_behind_a_pooler_on_a_server_with_other_defaults()
-> Result<()> {
    needs!(Postgres, PgBouncer, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    let admin = |sql| server.sql_in("postgres", sql);
    admin("DROP DATABASE shop")?;
    admin("CREATE DATABASE shop OWNER app ENCODING 'LATIN1' TEMPLATE template0")?;
    admin(
        "ALTER DATABASE shop SET TimeZone = 'America/New_York'; ALTER DATABASE shop SET DateStyle = 'SQL, DMY';
        ALTER DATABASE shop SET extra_float_digits = 0; ALTER DATABASE shop SET bytea_output = 'escape'",
    )?;
    let columns = table()
        .into_iter()
        .enumerate()
        .map(|(at, (kind, ..))| format!("c{at} {kind}"));
    server.sql(&format!(
        "SET ROLE app; CREATE DOMAIN document AS jsonb; CREATE TABLE cells ({})",
        Vec::from_iter(columns).join(", ")
    ))?;
    let (pooler, site) = (server.pooler(2).await?, site_for(&server, true).await?);
    site.deploy("one", "--right 'database *'")?;
    let insert = "INSERT INTO cells (c19) VALUES ($1) RETURNING c19 AS value";
    std::fs::write(
        site.home.path().join("shop.sql"),
        format!("-- name: add(value)\n-- Adds.\n{insert};\n"),
    )?;
    for url in [&server.url(), &pooler.url] {
        site.add_database("shop", url, "--statements shop.sql")?;
        for (at, (kind, parameter, stored, returned)) in table().into_iter().enumerate() {
            let insert = format!("INSERT INTO cells (c{at}) VALUES ($1) RETURNING c{at} AS value");
            let call = transaction(&json!([{ "sql": insert, "parameters": [parameter] }]));
            let results = site.results("one", &call).await?;
            assert_eq!(
                results[0]["rows"],
                json!([{ "value": returned }]),
                "{url} {kind}: {results}"
            );
            let read = format!(
                "SET TimeZone = UTC; SET DateStyle = ISO; SET extra_float_digits = 3; SET bytea_output = hex;
                DELETE FROM cells RETURNING c{at}::text"
            );
            assert_eq!(server.sql(&read)?, stored, "{url} {kind}");
        }
        for value in [json!([]), json!("[]")] {
            let call = format!("tool shop/add {}", json!({ "value": value }));
            assert_eq!(
                site.results("one", &call).await?["rows"],
                json!([{ "value": [] }])
            );
        }
        for (column, parameter, code) in [
            ("c0", json!(["a"]), "42804"),
            ("c0", json!("€"), "22P05"),
            ("c3", json!(1.5), "22P02"),
        ] {
            let insert = format!("INSERT INTO cells ({column}) VALUES ($1)");
            site.fails(
                &transaction(&json!([{ "sql": insert, "parameters": [parameter] }])),
                code,
            )
            .await?;
        }
        // A list can be for a table that an earlier statement of the call has created.
        let add = |list: Value| json!({ "sql": "INSERT INTO own VALUES ($1) RETURNING *", "parameters": [list] });
        let steps = json!([{ "sql": "CREATE TEMP TABLE own (list jsonb)" }, add(json!([])), add(json!([1])), add(json!(null))]);
        let results = site.results("one", &transaction(&steps)).await?;
        let lists = [1, 2, 3].map(|at| results[at]["rows"][0]["list"].clone());
        assert_eq!(lists, [json!([]), json!([1]), json!(null)]);
        assert_eq!(
            site.results("one", &sql("DELETE FROM cells")).await?[0]["count"],
            2
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn counter_of_redis_keeps_all_its_digits() -> Result<()> {
    needs!(Redis, OpenSsl);
    let server = DatabaseServer::redis().await?;
    let site = with_shop(&server, "").await?;
    let sent = json!([
        ["INCRBY", "ticket", 202_603_051_200_000_000_i64],
        ["INCR", "ticket"],
        ["DECRBY", "debt", i64::MAX],
        ["HINCRBY", "all", "ticket", i64::MAX],
        ["INCR", "small"],
        ["XREAD", "STREAMS", "none", 0]
    ]);
    let expected = json!([
        "202603051200000000",
        "202603051200000001",
        "-9223372036854775807",
        "9223372036854775807",
        1,
        null
    ]);
    assert_eq!(site.results("one", &commands(&sent)).await?, expected);
    Ok(())
}

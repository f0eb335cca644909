//! Agents with a real PostgreSQL.

use anyhow::Result;
use caxton_cluster_tests::operator::until;
use caxton_testing::needs;
use serde_json::json;

use super::{HOSTILE, site_for, sql, transaction, with_shop};
use crate::{
    database_servers::{DatabaseServer, PASSWORD},
    node::external::contains,
};

const NOTES: &str = "SET ROLE app; CREATE TABLE notes (id serial PRIMARY KEY, body text UNIQUE)";

#[tokio::test(flavor = "multi_thread")]
async fn values_stay_data_and_a_transaction_commits_all_or_nothing() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    server.sql(NOTES)?;
    let site = with_shop(&server, "--max-rows 100").await?;
    let insert = |body: &str| json!({"sql": "INSERT INTO notes (body) VALUES ($1) RETURNING body", "parameters": [body]});
    assert_eq!(
        site.results("one", &transaction(&json!([insert(HOSTILE)])))
            .await?,
        json!([{"rows": [{"body": HOSTILE}], "count": 1}])
    );
    let types = json!([{
        "sql": r#"SELECT $1::int8 AS big, $2::numeric AS exact, ($3::text[])[1] AS "a""b", $4::jsonb AS json, $5::bool AS flag, $6::float8 AS real,
            $7::text AS none, $8::timestamptz AS at, $9::bytea AS bytes"#,
        "parameters": [i64::MAX, "0.10", [HOSTILE, null], {"a": [1]}, true, 1.5, null, "2027-01-04T10:00:00+01:00", "\\x00ff"],
    }]);
    assert_eq!(
        site.results("one", &transaction(&types)).await?[0]["rows"],
        json!([{"big": "9223372036854775807", "exact": "0.10", "a\"b": HOSTILE, "json": {"a": [1]}, "flag": true, "real": 1.5, "none": null,
            "at": "2027-01-04 09:00:00+00", "bytes": "\\x00ff"}])
    );
    for (second, outcome) in [
        (insert(HOSTILE), "23505"),
        (
            json!({"sql": "DELETE FROM notes WHERE id = 99", "expect_rows": 1}),
            "unexpected-rows",
        ),
        (json!({"sql": "SELECT 1; DROP TABLE notes"}), "42601"),
        (
            json!({"sql": "/* */ ;commit"}),
            "error invalid: `COMMIT` is not permitted",
        ),
        (json!({"sql": "DO $$ BEGIN COMMIT; END $$"}), "2D000"),
        (json!({"sql": "SELECT 1, 2"}), "42701"),
        (
            json!({"sql": "SELECT generate_series(1, 101)"}),
            "too-large: the result has more than 100 rows",
        ),
        (
            json!({"sql": "SELECT repeat('x', 9000000)"}),
            "too-large: the result has more than 4194304 bytes",
        ),
        (
            json!({"sql": "SELECT repeat('x', 100000) FROM generate_series(1, 100)"}),
            "too-large",
        ),
    ] {
        site.fails(&transaction(&json!([insert("undone"), second])), outcome)
            .await?;
    }
    assert_eq!(server.sql("SELECT count(*) FROM notes")?, "1");
    assert_eq!(
        site.results("one", &sql("SELECT generate_series(1, 100)"))
            .await?[0]["count"],
        100
    );
    let many: Vec<_> = (0..1_000)
        .map(
            |number| json!({"sql": "INSERT INTO notes (body) VALUES ($1)", "parameters": [number]}),
        )
        .collect();
    site.expect("one", &transaction(&many.into()), r#""isError":false"#)
        .await?;
    assert_eq!(server.sql("SELECT count(*) FROM notes")?, "1001");
    site.fails(&sql(&format!("SELECT '{PASSWORD}'::int")), "22P02")
        .await?;
    site.expect(
        "one",
        &sql(&format!("SELECT '{PASSWORD}' AS word")),
        r#""word":"[masked]""#,
    )
    .await?;
    contains(
        &site.sh("caxton agent logs one")?,
        "database shop/sql: refused with the code 23505",
    )?;
    until("the audit event", async || {
        Ok(site
            .sh("caxton audit list -o json --tail 1000")?
            .contains("sql: DELETE, INSERT")
            .then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_carries_nothing_to_the_next_agent() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    let site = with_shop(&server, "--max-connections 1").await?;
    let state = sql(
        "SELECT pg_backend_pid() AS id, current_setting('search_path') AS path, to_regclass('pg_temp.left') AS temporary, \
         (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory') AS locks, (SELECT count(*) FROM pg_cursors WHERE name <> '') AS cursors",
    );
    let before = site.results("two", &state).await?;
    let leaves = [
        "CREATE TEMP TABLE \"left\" ()",
        "SET search_path = ''",
        "SELECT pg_advisory_lock(1)",
        "DECLARE held CURSOR WITH HOLD FOR SELECT 1",
    ];
    let mut statements: Vec<_> = leaves.map(|sql| json!({ "sql": sql })).into();
    // Only the table makes it a write.
    for statements in [&statements[..], &statements[1..]] {
        let call = transaction(&json!(statements));
        site.expect("one", &call, r#""isError":false"#).await?;
        assert_eq!(site.results("two", &state).await?, before);
    }
    site.repeated(&transaction(&json!(statements))).await?;
    assert_eq!(site.results("two", &state).await?, before);
    // A rollback does not release such a lock.
    statements.push(json!({"sql": "SELECT 1 / 0"}));
    site.fails(&transaction(&json!(statements)), "22012")
        .await?;
    assert_eq!(site.results("two", &state).await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_can_end_under_another_role() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    server.sql("CREATE ROLE clerk ROLE app; CREATE TABLE entries (author name DEFAULT current_user); GRANT INSERT ON entries TO clerk")?;
    let site = with_shop(&server, "").await?;
    let call = transaction(
        &json!([{"sql": "SET LOCAL ROLE clerk"}, {"sql": "INSERT INTO entries DEFAULT VALUES"}]),
    );
    assert_eq!(site.results("one", &call).await?[1]["count"], 1);
    contains(&site.repeated(&call).await?, r#""count":1"#)?;
    assert_eq!(server.sql("TABLE entries")?, "clerk\nclerk");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn named_statements_are_tools_with_rights_of_their_own() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    server.sql(NOTES)?;
    let site = with_shop(&server, "").await?;
    let file = "\u{feff}-- name: add(body)\r\n-- Adds a note.\r\nINSERT INTO notes (body) VALUES ($1);\r\n\r\n\
        -- name: find(ids, extra)\r\n-- Finds notes.\r\nSELECT body, $2::jsonb AS extra FROM notes WHERE id = ANY ($1);\r\n";
    let path = site.home.path().join("notes.sql");
    let add = format!("caxton database add shop --statements {}", path.display());
    for (wrong, text) in [
        (
            "-- name: add\nTABLE missing",
            "statement `add`: relation \"missing\" does not exist",
        ),
        (
            "-- name: add\nSELECT $1::int",
            "the number of its parameters is 1",
        ),
    ] {
        std::fs::write(&path, wrong)?;
        site.refuses(&add, text)?;
    }
    std::fs::write(&path, file)?;
    site.sh(&add)?;
    contains(
        &site.sh("caxton database show shop")?,
        "the node can log in",
    )?;
    site.deploy("reader", "--right 'database shop/find' --right 'tool *'")?;
    assert_eq!(
        site.ask("one", "tools").await?,
        "shop/add: Adds a note.\nshop/find: Finds notes."
    );
    assert_eq!(
        site.ask("reader", "tools").await?,
        "shop/find: Finds notes."
    );
    let added = format!("tool shop/add {}", json!({ "body": HOSTILE }));
    assert_eq!(site.results("one", &added).await?["count"], 1);
    assert_eq!(
        site.results(
            "reader",
            r#"tool shop/find {"ids": [1, 2], "extra": ["a"]}"#
        )
        .await?["rows"],
        json!([{"body": HOSTILE, "extra": ["a"]}])
    );
    site.expect(
        "reader",
        &added,
        "denied: the agent has no right `database default#shop/add`",
    )
    .await?;
    site.expect(
        "reader",
        &sql("TABLE notes"),
        "denied: the agent has no right `database default#shop/sql`",
    )
    .await?;
    site.fails("tool shop/add {}", "the argument `body` is missing")
        .await?;
    site.fails(
        "tool shoq/sql {}",
        "the database `default/shoq` does not exist",
    )
    .await?;
    site.refuses(
        "caxton tool add shop --url URL/mcp",
        "database `default/shop` already exists",
    )?;
    contains(
        &site.sh("caxton secret delete shop --dry-run 2>&1")?,
        "database shop",
    )?;

    site.sh("caxton database add shop --read-only")?;
    site.fails(&added, "25006").await?;
    site.fails(
        &transaction(&json!([{"sql": "SET TRANSACTION READ WRITE"}, {"sql": "DELETE FROM notes"}])),
        "25006",
    )
    .await?;
    assert_eq!(
        site.results("one", &sql("TABLE notes")).await?[0]["count"],
        1
    );
    site.sh(r#"echo '@id("no-shop") forbid (principal is Agent, action, resource == Database::"default/shop");' >no-shop.cedar; caxton policy apply no-shop.cedar"#)?;
    site.fails(&sql("TABLE notes"), "denied").await
}

#[tokio::test(flavor = "multi_thread")]
async fn write_of_a_repeated_reaction_takes_effect_once() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    server.sql(&format!("{NOTES}; CREATE TABLE total AS SELECT 0 AS sum"))?;
    let site = with_shop(&server, "").await?;
    let (add, insert) = (
        sql("UPDATE total SET sum = sum + 1 RETURNING sum"),
        sql("INSERT INTO notes (body) VALUES ('once') RETURNING id"),
    );
    let take = sql("DELETE FROM notes WHERE body = 'taken' RETURNING body");
    server.sql("INSERT INTO notes VALUES (9, 'taken')")?;
    let output = site
        .repeated(&[&add, &insert, &add, &take].map(String::as_str).join("\n"))
        .await?;
    for row in [
        r#"{"sum":1}"#,
        r#"{"id":1}"#,
        r#"{"sum":2}"#,
        r#"{"body":"taken"}"#,
    ] {
        contains(&output, row)?;
    }
    assert_eq!(
        server.sql("SELECT sum, (SELECT count(*) FROM notes) FROM total")?,
        "2|1"
    );

    // Another message writes again, and the first write of a connection deletes the expired results.
    server.sql("UPDATE caxton_calls SET expires_at = now(); SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'app'")?;
    site.expect("one", &add, r#"{"sum":3}"#).await?;
    until("the deletion", async || {
        Ok((server.sql("SELECT count(*) FROM caxton_calls")? == "1").then_some(()))
    })
    .await?;

    // Without the table a write fails, and a read works.
    server.sql("DROP TABLE caxton_calls; ALTER DATABASE shop OWNER TO admin; REVOKE CREATE ON SCHEMA public FROM PUBLIC")?;
    contains(
        &site.sh("caxton database add shop --max-rows 5 2>&1")?,
        "writes are refused until",
    )?;
    site.fails(&add, "denied: writes are refused until").await?;
    site.expect("one", &sql("TABLE total"), r#"{"sum":3}"#)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_stalled_or_full_server_fails_calls_until_it_is_back() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let mut server = DatabaseServer::postgres().await?;
    server.sql("SET ROLE app; CREATE TABLE blobs (body text); ALTER TABLE blobs ALTER body SET STORAGE EXTERNAL")?;
    let site = with_shop(&server, "").await?;
    site.add_database("hasty", &server.url(), "--call-timeout 300ms")?;
    let hasty = |text| sql(text).replace("shop/", "hasty/");
    let (write, count) = (
        sql("INSERT INTO blobs SELECT repeat('x', 3000000)"),
        "SELECT count(*) FROM blobs",
    );
    site.fails(&hasty("SELECT pg_sleep(60)"), "").await?;
    server.set_full(true)?;
    site.expect("one", &write, "could not extend file").await?;
    server.set_full(false)?;
    site.expect("one", &write, r#""count":1"#).await?;

    server.signal("STOP")?;
    site.fails(
        &hasty("SELECT 1"),
        "no-reply: the database has not answered within 300 ms",
    )
    .await?;
    assert_eq!(site.ask("two", "say free").await?, "free");
    server.signal("CONT")?;

    let slow = transaction(&json!([{"sql": "DELETE FROM blobs"}, {"sql": "SELECT pg_sleep(60)"}]));
    let (failed, killed) = tokio::join!(site.fails(&slow, "error failed"), async {
        until("the statement", async || Ok((server.sql("SELECT count(*) FROM pg_stat_activity, pg_locks WHERE wait_event = 'PgSleep' AND relation = 'blobs'::regclass")? != "0").then_some(()))).await?;
        server.kill()
    });
    failed.and(killed)?;
    site.fails(&sql(count), "unreachable").await?;
    contains(&site.sh("caxton database show shop")?, "cannot connect")?;
    server.start().await?;
    site.expect("one", &sql(count), r#"{"count":1}"#).await?;
    // A restart between two calls is not noticed.
    server.kill()?;
    server.start().await?;
    site.expect("one", &sql(count), r#"{"count":1}"#).await
}

#[tokio::test(flavor = "multi_thread")]
async fn password_goes_only_to_its_verified_server() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    let (plain, tls) = (
        server.url(),
        format!("postgres://app@{}/shop", server.address),
    );
    let distrusting = site_for(&server, false).await?;
    contains(
        &format!("{:?}", distrusting.add_database("shop", &tls, "")),
        "does not trust the CA",
    )?;
    contains(
        &format!(
            "{:?}",
            distrusting.add_database("shop", "postgres://app@127.0.0.2:9/shop", "")
        ),
        "egress.allow_private",
    )?;

    let site = site_for(&server, true).await?;
    site.add_database("shop", &tls, "")?;
    site.deploy("one", "--right 'database shop'")?;
    let is_secure = sql("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()");
    site.expect("one", &is_secure, r#"{"ssl":true}"#).await?;
    site.refuses(
        &format!("caxton database add shop --url '{plain}'"),
        "secret `default/shop` is not bound to",
    )?;
    site.refuses(&format!("echo long-password | caxton secret set other --stdin --classification restricted --database '{plain}'"), "only with TLS")?;
    site.sh("echo another-password | caxton secret rotate shop --stdin")?;
    site.fails(&is_secure, "denied: the server refuses the login")
        .await?;
    server.sql("ALTER USER app PASSWORD 'another-password'")?;
    site.expect("one", &is_secure, r#"{"ssl":true}"#).await?;
    site.sh("echo another-password | caxton secret set shop --stdin --database ''")?;
    site.fails(&is_secure, "is no longer bound").await
}

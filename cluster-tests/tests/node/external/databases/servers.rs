//! Databases as they are run: behind a pooler, with failovers, foreign tables, other users and other logins.

use anyhow::Result;
use caxton_testing::needs;
use serde_json::json;

use super::{commands, site_for, sql, transaction, with_shop};
use crate::{database_servers::DatabaseServer, node::external::contains};

#[tokio::test(flavor = "multi_thread")]
async fn refused_call_leaves_nothing_in_a_pooler_and_returns_its_connection() -> Result<()> {
    needs!(Postgres, PgBouncer, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    server.sql("SET ROLE app; CREATE TABLE seats (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)")?;
    let site = site_for(&server, true).await?;
    site.deploy("one", "--right 'database *'")?;
    for connections in [1, 3] {
        let pooler = server.pooler(connections).await?;
        site.add_database("shop", &pooler.url, "")?;
        for (failing, code) in [
            ("SELECT 1 / 0", "22012"),
            ("INSERT INTO seats VALUES (1), (1)", "23505"),
        ]
        .repeat(3)
        {
            let call = json!([{ "sql": "SELECT pg_advisory_lock(7)" }, { "sql": failing }]);
            site.fails(&transaction(&call), code).await?;
            let left = "SELECT count(*), current_setting('statement_timeout') FROM pg_locks WHERE locktype = 'advisory'";
            assert_eq!(server.sql_at(&pooler.url, left)?, "0|0");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn write_that_a_replica_refuses_is_repeated_on_a_new_connection() -> Result<()> {
    needs!(Postgres, Redis, OpenSsl);
    // As after a failover, the pooled connection can only read, and a new one can write.
    let server = DatabaseServer::postgres().await?;
    server.sql("SET ROLE app; CREATE TABLE orders (n int)")?;
    let site = with_shop(&server, "").await?;
    server.sql("ALTER ROLE app SET default_transaction_read_only = on")?;
    let insert = sql("INSERT INTO orders VALUES (1)");
    site.fails(&insert, "25006").await?;
    site.expect("one", &sql("TABLE orders"), r#""count":0"#)
        .await?;
    server.sql("ALTER ROLE app RESET ALL")?;
    site.expect("one", &insert, r#""count":1"#).await?;

    let server = DatabaseServer::redis().await?;
    let site = with_shop(&server, "").await?;
    let add = commands(&json!([["GET", "n"], ["INCR", "n"]]));
    site.expect("one", &add, "[null,1]").await?;
    server.command(&["REPLICAOF", "127.0.0.1", "0"])?;
    site.fails(&add, "READONLY").await?;
    caxton_cluster_tests::operator::until("the end of its connections", async || {
        Ok((!server.command(&["CLIENT", "LIST"])?.contains("user=app")).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn write_to_a_foreign_table_takes_effect_once_and_its_failed_commit_is_an_error() -> Result<()>
{
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    server.sql_in(
        "postgres",
        "CREATE TABLE payments (cents int); CREATE TABLE seats (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)",
    )?;
    server.sql(&format!(
        "CREATE EXTENSION postgres_fdw; ALTER USER app SUPERUSER;
        CREATE SERVER bank FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '{}', port '{}', dbname 'postgres');
        CREATE USER MAPPING FOR PUBLIC SERVER bank OPTIONS (user 'app', password '{}');
        COMMIT; IMPORT FOREIGN SCHEMA public FROM SERVER bank INTO public",
        server.address.ip(),
        server.address.port(),
        crate::database_servers::PASSWORD
    ))?;
    let site = with_shop(&server, "").await?;
    let writes = [
        "INSERT INTO payments VALUES (1)",
        "WITH paid AS (INSERT INTO payments VALUES (2) RETURNING 1) SELECT count(*) FROM paid",
    ];
    site.repeated(&writes.map(sql).join("\n")).await?;
    assert_eq!(server.sql("SELECT sum(cents) FROM payments")?, "3");
    site.fails(&sql("INSERT INTO seats VALUES (1), (1)"), "23505")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_result_is_read_only_by_its_own_call() -> Result<()> {
    needs!(Postgres, Redis, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    server.sql("SET ROLE app; CREATE TABLE notes (body text)")?;
    let site = with_shop(&server, "").await?;
    let insert = sql("INSERT INTO notes VALUES ('only-for-one') RETURNING body");
    contains(&site.repeated(&insert).await?, "only-for-one")?;
    let stored = site.results("two", &sql("TABLE caxton_calls")).await?;
    assert!(
        stored[0]["count"] == 1 && !stored.to_string().contains("only-for-one"),
        "{stored}"
    );
    assert_eq!(server.sql("SELECT count(*) FROM notes")?, "1");

    let server = DatabaseServer::redis().await?;
    let site = with_shop(&server, "").await?;
    site.results("two", &commands(&json!([["INCR", "n"]])))
        .await?;
    let key = server.command(&["KEYS", "caxton:call:*-*"])?;
    for command in [
        json!(["GET", key]),
        json!(["RENAME", key, "mine"]),
        json!(["MGET", "n", key]),
    ] {
        site.fails(&commands(&json!([command])), "denied").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_follow_saslprep_and_channel_binding() -> Result<()> {
    needs!(Postgres, OpenSsl);
    let server = DatabaseServer::postgres().await?;
    let password = "ｐａｓｓ\u{a0}cafe\u{301}-2030";
    server.sql(&format!("ALTER USER app PASSWORD '{password}'"))?;
    let site = site_for(&server, true).await?;
    let url = server.url().replace("sslmode=disable", "sslmode=require");
    site.sh(&format!(
        "echo '{password}' | caxton secret set shop --stdin --database '{url}'"
    ))?;
    let add = |more: &str| format!("caxton database add shop --url '{url}&{more}' --secret shop");
    for mode in ["disable", "require"] {
        site.sh(&add(&format!("channel_binding={mode}")))?;
    }
    site.refuses(&add("sslrootcert=ca.pem"), "egress.ca_file")?;
    // A server that asks for no password proves nothing about the connection.
    server.sql("COPY (SELECT 'local all all trust' UNION SELECT 'host all all all trust') TO PROGRAM 'cat >pg_hba.conf'; SELECT pg_reload_conf()")?;
    let refused = format!(
        "{} --max-rows 7 2>&1 | grep 'without channel'",
        add("channel_binding=require")
    );
    crate::node::shell::until(&site.home, &format!("set +o pipefail; {refused}")).map(drop)
}

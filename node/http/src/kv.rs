//! Keys that agents store: list, read, set and delete. The runtime's own keys are neither shown nor changed.
//!
//! The key is a query parameter, because clients and proxies normalize paths, and a key can be any text. It is part of
//! the audited action; values never are.

use std::collections::BTreeMap;

use axum::{Json, extract::State, http::StatusCode};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use caxton_actors::{
    conversation::RESERVED,
    ports::{AgentRecord, Ledger as _},
};
use caxton_api::{
    codes, paths,
    types::{NewValue, Page, Problem, StoredKey, StoredValue},
};
use caxton_audit::EventType;
use caxton_capabilities::{AgentId, Digest, PolicyAction, TenantId};
use caxton_store::{KvEntry, KvExpected, KvWritten};
use serde::Deserialize;

use super::{
    agents::agent_record,
    convert::count,
    extract::{AgentPath, Caller, JsonBody, QueryParams, shown},
    new_message::content,
    page::{limit, page},
    permit::{Permitted, Shared},
    problem::{Answer, Failure},
};
use crate::dry_run::{self, Outcome, planned};
use caxton_api::types::counted;

/// Filter for keys.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct KeysQuery {
    /// Only names that start with this text.
    pub(super) prefix: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[param(minimum = 1, maximum = 1000)]
    pub(super) limit: Option<usize>,
    /// `next` of the previous page.
    pub(super) cursor: Option<String>,
}

/// A key.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct KeyQuery {
    /// The key, within the agent's limit `kv_key_bytes`.
    key: String,
}

/// A key to change.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ChangedKeyQuery {
    /// The key, within the agent's limit `kv_key_bytes`.
    key: String,
    /// Change the key only if its value has this `digest`, or with `none` if it does not exist.
    if_digest: Option<String>,
    /// Only report what the request would do; absent: `false`.
    #[serde(default)]
    dry_run: bool,
}

/// Lists the keys that an agent stores, in byte order, with the sizes of their values.
#[utoipa::path(get, path = paths::AGENT_KEYS, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), KeysQuery),
    responses((status = 200, description = "A page of keys", body = Page<StoredKey>)))]
pub(super) async fn list_keys(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(query): QueryParams<KeysQuery>,
) -> Answer<Json<Page<StoredKey>>> {
    let limit = limit(query.limit)?;
    let prefix = query.prefix.unwrap_or_default();
    refuse_reserved(&prefix)?;
    let caller = with_key(caller, &format!("{prefix}*"));
    let node = plane.agent(&caller, PolicyAction::KvRead, &address).await?;
    let record = agent_record(&node, &address).await?;
    let (agent, store) = (record.id, node.ledger(record.partition)?);
    let read = move || entries(&store, agent, &prefix, query.cursor.as_deref(), limit + 1);
    // The sizes are stored with the values, so a page can read many megabytes.
    let found = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the store was interrupted", &error))??;
    let Page { items, next, .. } = page(found, limit, |entry| entry.key.clone());
    let items = items.into_iter().map(|entry| StoredKey {
        key: entry.key,
        bytes: count(entry.bytes),
    });
    Ok(Json(Page {
        items: items.collect(),
        next,
        ..Page::default()
    }))
}

/// Keys of an agent without those of the runtime.
fn entries(
    store: &caxton_store::StoredLedger,
    agent: AgentId,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Answer<Vec<KvEntry>> {
    let is_reserved = |entry: &KvEntry| entry.key.starts_with(RESERVED);
    let mut found = store.kv_entries(agent, prefix, after, limit)?;
    if let Some(first) = found.iter().position(is_reserved) {
        // The runtime's keys are adjacent, and there can be many: continue behind them.
        found.truncate(first);
        let last = format!("{RESERVED}\u{10ffff}");
        let rest = store.kv_entries(agent, prefix, Some(&last), limit - found.len())?;
        found.extend(rest);
    }
    Ok(found)
}

/// Shows the value of a key.
#[utoipa::path(get, path = paths::AGENT_KEY, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), KeyQuery),
    responses((status = 200, description = "The key with its value", body = StoredValue)))]
pub(super) async fn get_key(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(KeyQuery { key }): QueryParams<KeyQuery>,
) -> Answer<Json<StoredValue>> {
    check_key(&key)?;
    let caller = with_key(caller, &key);
    let node = plane.agent(&caller, PolicyAction::KvRead, &address).await?;
    let record = agent_record(&node, &address).await?;
    let value = node.ledger(record.partition)?.kv_get(record.id, &key)?;
    let value = value.ok_or_else(|| unknown(&key))?;
    let (bytes, digest) = (count(value.len()), Digest::of(&value).to_string());
    let (content, content_base64) = match String::from_utf8(value) {
        Ok(text) => (Some(text), None),
        Err(binary) => (None, Some(BASE64_STANDARD.encode(binary.as_bytes()))),
    };
    Ok(Json(StoredValue {
        key,
        bytes,
        digest,
        content,
        content_base64,
    }))
}

/// Sets a key. The value is durable when the response arrives, and the agent reads it at its next call.
#[utoipa::path(put, path = paths::AGENT_KEY, tag = "agents", request_body = NewValue,
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), ChangedKeyQuery),
    responses((status = 200, description = "The key, without its value", body = StoredValue),
        (status = 409, description = "The value is not the expected one", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn set_key(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(query): QueryParams<ChangedKeyQuery>,
    JsonBody(body): JsonBody<NewValue>,
) -> Answer<Outcome<Json<StoredValue>>> {
    let ChangedKeyQuery {
        key,
        if_digest,
        dry_run,
    } = query;
    check_key(&key)?;
    let expected = expected(if_digest.as_deref())?;
    let value = content(body.content, body.content_base64)?;
    let caller = with_key(caller, &key);
    let node = plane
        .agent(&caller, PolicyAction::KvWrite, &address)
        .await?;
    let record = agent_record(&node, &address).await?;
    check_limits(&node, &record, &key, &value)?;
    let more = count(key.len().saturating_add(value.len()));
    check_quota(&node, &address.tenant, more)?;
    let (bytes, digest) = (count(value.len()), Digest::of(&value).to_string());
    if dry_run {
        let before = current(&node, &record, &key, expected)?;
        let before = before.map_or_else(
            || "it is new".to_owned(),
            |bytes| format!("it replaces {bytes} bytes"),
        );
        return planned(format!(
            "stores {} in key `{}` of agent {address}: {before}",
            counted(bytes, "byte"),
            shown(&key)
        ));
    }
    let written =
        node.ledger(record.partition)?
            .kv_write(record.id, key.clone(), Some(value), expected);
    check_written(written.await?, &key)?;
    let words = format!("{bytes} bytes in key {key}");
    node.record_event(&caller, EventType::ResourceUpdated, &words)
        .await;
    Ok(Outcome::Done(Json(StoredValue {
        key,
        bytes,
        digest,
        content: None,
        content_base64: None,
    })))
}

/// Deletes a key.
#[utoipa::path(delete, path = paths::AGENT_KEY, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), ChangedKeyQuery),
    responses((status = 204, description = "The key was deleted"),
        (status = 409, description = "The value is not the expected one", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn delete_key(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(query): QueryParams<ChangedKeyQuery>,
) -> Answer<Outcome<StatusCode>> {
    let ChangedKeyQuery {
        key,
        if_digest,
        dry_run,
    } = query;
    check_key(&key)?;
    let expected = expected(if_digest.as_deref())?;
    let caller = with_key(caller, &key);
    let node = plane
        .agent(&caller, PolicyAction::KvWrite, &address)
        .await?;
    let record = agent_record(&node, &address).await?;
    if dry_run {
        let bytes = current(&node, &record, &key, expected)?.ok_or_else(|| unknown(&key))?;
        return planned(format!(
            "deletes key `{}` of agent {address}: {}",
            shown(&key),
            counted(bytes, "byte")
        ));
    }
    let written = node
        .ledger(record.partition)?
        .kv_write(record.id, key.clone(), None, expected);
    check_written(written.await?, &key)?;
    let words = format!("key {key}");
    node.record_event(&caller, EventType::ResourceDeleted, &words)
        .await;
    Ok(Outcome::Done(StatusCode::NO_CONTENT))
}

/// The size of a key's value, if the value is the expected one; none if the key does not exist.
fn current(
    node: &Permitted<'_>,
    agent: &AgentRecord,
    key: &str,
    expected: KvExpected,
) -> Answer<Option<usize>> {
    let value = node.ledger(agent.partition)?.kv_get(agent.id, key)?;
    let digest = value.as_deref().map(Digest::of);
    let is_expected = match expected {
        KvExpected::Anything => true,
        KvExpected::Nothing => digest.is_none(),
        KvExpected::Value(wanted) => digest == Some(wanted),
    };
    if !is_expected {
        check_written(KvWritten::Changed(digest), key)?;
    }
    Ok(value.map(|value| value.len()))
}

/// The caller with the key in the name of the operation, which is in every audit event of the request. It replaces the
/// path, which would leave little room for it; the event names the agent as its resource.
fn with_key(mut caller: Caller, key: &str) -> Caller {
    let operation = &caller.origin.operation;
    let method = operation.split(' ').next().unwrap_or_default();
    let mark = if operation.contains(dry_run::MARK) {
        dry_run::MARK
    } else {
        ""
    };
    caller.origin.operation = format!("{method}{mark} kv {}", shown(key));
    caller
}

fn check_key(key: &str) -> Answer<()> {
    if key.is_empty() {
        return Err(Failure::invalid("a key must not be empty"));
    }
    refuse_reserved(key)
}

fn refuse_reserved(text: &str) -> Answer<()> {
    if text.starts_with(RESERVED) {
        return Err(Failure::invalid(
            "keys that start with U+0001 are reserved for the runtime",
        ));
    }
    Ok(())
}

fn expected(if_digest: Option<&str>) -> Answer<KvExpected> {
    match if_digest {
        None => Ok(KvExpected::Anything),
        Some("none") => Ok(KvExpected::Nothing),
        Some(text) => {
            let digest = text.strip_prefix("sha256:").and_then(Digest::from_hex);
            digest.map(KvExpected::Value).ok_or_else(|| {
                let text = shown(text);
                Failure::invalid(format!(
                    "if_digest `{text}` must be `sha256:` and 64 hexadecimal digits, or `none`"
                ))
            })
        }
    }
}

/// The agent must be able to read what an operator writes, so its own limits apply.
fn check_limits(node: &Permitted<'_>, record: &AgentRecord, key: &str, value: &[u8]) -> Answer<()> {
    let nothing = BTreeMap::new();
    let version = record.current_version();
    let own = version.map_or(&nothing, |version| &version.limits);
    let limits = node.wasm.effective_limits(own);
    for (limit, bytes) in [("kv_key_bytes", key.len()), ("kv_value_bytes", value.len())] {
        let bytes = count(bytes);
        if let Some(max) = limits.get(limit).filter(|max| bytes > **max) {
            let detail = format!("{bytes} bytes; the limit of the agent is {max} ({limit})");
            return Err(Failure::new(codes::TOO_LARGE, detail));
        }
    }
    Ok(())
}

/// Checks that `more` bytes fit into the tenant's storage quota, as for writes of its agents.
fn check_quota(node: &Permitted<'_>, tenant: &TenantId, more: u64) -> Answer<()> {
    let trust = node.tree.trust.now();
    let Some(most) = trust.standing().quota(tenant).storage_bytes else {
        return Ok(());
    };
    let ports = node.tree.gateway.routes().all();
    let mut kept = more;
    for port in ports.iter().filter(|port| port.address.tenant == *tenant) {
        kept = kept.saturating_add(node.stored_bytes(port)?);
    }
    if kept <= most {
        return Ok(());
    }
    let detail = format!("storage quota of tenant `{tenant}` reached: {most} bytes");
    Err(Failure::quota(detail, tenant))
}

fn check_written(written: KvWritten, key: &str) -> Answer<()> {
    let now = match written {
        KvWritten::Done => return Ok(()),
        KvWritten::Missing => return Err(unknown(key)),
        KvWritten::Changed(Some(digest)) => format!("its value has the digest {digest}"),
        KvWritten::Changed(None) => "it does not exist".to_owned(),
    };
    let detail = format!("key `{}` was not changed: {now}", shown(key));
    Err(Failure::new(codes::CONFLICT, detail))
}

fn unknown(key: &str) -> Failure {
    Failure::not_found(format!("unknown key `{}`", shown(key)))
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::SystemTime};

    use caxton_actors::ports::Clock;
    use caxton_store::Options;

    use super::*;

    #[test]
    fn reserved_and_empty_keys_are_refused() {
        for key in ["", "\u{1}", "\u{1}cnv/x"] {
            assert!(check_key(key).is_err(), "{key:?}");
        }
        for key in ["a", "..", "a//b", "\u{2}", "\u{0}", "größe in cm"] {
            assert!(check_key(key).is_ok(), "{key:?}");
        }
    }

    #[tokio::test]
    async fn pages_skip_the_keys_of_the_runtime() {
        #[derive(Debug)]
        struct Epoch;
        impl Clock for Epoch {
            fn now(&self) -> SystemTime {
                SystemTime::UNIX_EPOCH
            }
        }
        let folder = tempfile::tempdir().unwrap();
        let store =
            caxton_store::Store::open(folder.path(), Options::default(), Arc::new(Epoch)).unwrap();
        let agent = AgentId::from_uuid(uuid::Uuid::from_u128(1));
        for key in ["\u{0}", "\u{1}cnv/1", "\u{1}cnv/2", "\u{1}cnv/3", "a", "b"] {
            let written = store.kv_write(agent, key.into(), Some(vec![1]), KvExpected::Anything);
            written.await.unwrap();
        }
        let keys = |prefix, after, limit| -> Vec<String> {
            let found = entries(&store, agent, prefix, after, limit).unwrap();
            found.into_iter().map(|entry| entry.key).collect()
        };
        assert_eq!(keys("", None, 9), ["\u{0}", "a", "b"]);
        assert_eq!(keys("", None, 2), ["\u{0}", "a"]);
        assert_eq!(keys("", Some("\u{0}"), 1), ["a"]);
        assert_eq!(keys("b", None, 9), ["b"]);
    }

    #[test]
    fn expected_value_is_a_digest_or_none() {
        let digest = Digest::of(b"abc");
        assert_eq!(
            expected(Some(&digest.to_string())).unwrap(),
            KvExpected::Value(digest)
        );
        assert_eq!(expected(Some("none")).unwrap(), KvExpected::Nothing);
        assert_eq!(expected(None).unwrap(), KvExpected::Anything);
        for text in ["", "None", &digest.to_hex(), "sha256:", "sha256:AB"] {
            assert!(expected(Some(text)).is_err(), "{text}");
        }
    }
}

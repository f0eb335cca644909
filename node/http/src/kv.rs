//! Keys that agents and entities store: list, read, set and delete. The runtime's own keys are neither shown nor changed.
//!
//! The key is a query parameter, because clients and proxies normalize paths, and a key can be any text. It is part of
//! the audited action; values never are.

use std::collections::BTreeMap;

use axum::{Json, http::StatusCode};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use caxton_actors::{
    conversation::RESERVED,
    ports::{AgentRecord, EntityRef, Ledger as _},
};
use caxton_api::{
    codes,
    queries::{ChangedKeyQuery, KeyQuery, KeysQuery},
    types::{DryRun, NewValue, Page, StoredKey, StoredValue, counted},
};
use caxton_capabilities::{AgentId, Digest, Reason, TenantId};
use caxton_store::{KvEntry, KvExpected, KvWritten, StoredLedger};

use super::{
    call::Call,
    convert::count,
    entities::{Storage, described},
    extract::shown,
    new_message::content,
    page::{limit, page},
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
    timers::port,
};

pub(crate) async fn list_keys(call: &Call) -> Answer<Json<Page<StoredKey>>> {
    let address = call.agent_or_entity()?;
    let query: KeysQuery = call.query()?;
    let limit = limit(query.limit)?;
    let prefix = query.prefix.unwrap_or_default();
    refuse_reserved(&prefix)?;
    let node = call.node()?;
    let Storage { ledger, id, .. } = Storage::of(node, &address).await?;
    let read = move || entries(&ledger, id, &prefix, query.cursor.as_deref(), limit + 1);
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
    store: &StoredLedger,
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

pub(crate) async fn get_key(call: &Call) -> Answer<Json<StoredValue>> {
    let address = call.agent_or_entity()?;
    let KeyQuery { key, .. } = call.query()?;
    check_key(&key)?;
    let node = call.node()?;
    let storage = Storage::of(node, &address).await?;
    let value = storage.ledger.kv_get(storage.id, &key)?;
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

pub(crate) async fn set_key(call: &Call) -> Answer<Plan<'_>> {
    let (node, address) = (call.node()?, call.agent_or_entity()?);
    let (ChangedKeyQuery { key, if_digest, .. }, body): (_, NewValue) =
        (call.query()?, call.body()?);
    check_key(&key)?;
    let expected = expected(if_digest.as_deref())?;
    let value = content(body.content, body.content_base64)?;
    let storage = Storage::of(node, &address).await?;
    check_limits(node, &storage.agent, &key, &value)?;
    let more = count(key.len().saturating_add(value.len()));
    check_quota(node, &address.tenant, more)?;
    let (bytes, digest) = (count(value.len()), Digest::of(&value).to_string());
    let (ledger, id, planned) = (storage.ledger.clone(), storage.id, key.clone());
    let preview = async move {
        let before = current(&ledger, id, &planned, expected)?;
        let before = before.map_or("it is new".to_owned(), |bytes| {
            format!("it replaces {bytes} bytes")
        });
        let (bytes, key) = (counted(bytes, "byte"), shown(&planned));
        let effect = format!(
            "stores {bytes} in key `{key}` of {}: {before}",
            described(&address)
        );
        Ok(Json(DryRun::new(effect)))
    };
    Ok(Plan::with_preview(preview, async move {
        write(node, storage, &key, Some(value), expected).await?;
        let details = format!("{bytes} bytes in key {key}");
        let stored = StoredValue {
            key,
            bytes,
            digest,
            content: None,
            content_base64: None,
        };
        Ok(Done::new(details, Json(stored)))
    }))
}

pub(crate) async fn delete_key(call: &Call) -> Answer<Plan<'_>> {
    let (node, address) = (call.node()?, call.agent_or_entity()?);
    let ChangedKeyQuery { key, if_digest, .. } = call.query()?;
    check_key(&key)?;
    let expected = expected(if_digest.as_deref())?;
    let storage = Storage::of(node, &address).await?;
    let (ledger, id, planned) = (storage.ledger.clone(), storage.id, key.clone());
    let preview = async move {
        let bytes = current(&ledger, id, &planned, expected)?.ok_or_else(|| unknown(&planned))?;
        let (bytes, key) = (counted(bytes, "byte"), shown(&planned));
        let effect = format!("deletes key `{key}` of {}: {bytes}", described(&address));
        Ok(Json(DryRun::new(effect)))
    };
    Ok(Plan::with_preview(preview, async move {
        write(node, storage, &key, None, expected).await?;
        Ok(Done::new(format!("key {key}"), StatusCode::NO_CONTENT))
    }))
}

/// Sets a key, or deletes it without a value, between two reactions of its agent or entity.
async fn write(
    node: &Permitted,
    storage: Storage,
    key: &str,
    value: Option<Vec<u8>>,
    expected: KvExpected,
) -> Answer<()> {
    let (gateway, port) = (
        &node.tree.gateway,
        port(node, &storage.agent.address).await?,
    );
    let (ledger, agent, owned) = (storage.ledger, storage.agent.id, key.to_owned());
    // The ledger queues a write when it is called, so the calls must be inside the futures.
    let written = match storage.entity {
        Some((id, _)) => {
            let entity = EntityRef {
                agent,
                id: id.clone(),
            };
            let write = async move { ledger.entity_kv_write(entity, owned, value, expected).await };
            gateway.write_entity_keys(&port, id, write).await?
        }
        None => {
            let write = async move { ledger.kv_write(agent, owned, value, expected).await };
            gateway.write_keys(&port, write).await?
        }
    };
    check_written(written, key)
}

/// The size of a key's value, if the value is the expected one; none if the key does not exist.
fn current(
    ledger: &StoredLedger,
    id: AgentId,
    key: &str,
    expected: KvExpected,
) -> Answer<Option<usize>> {
    let value = ledger.kv_get(id, key)?;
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
fn check_limits(node: &Permitted, record: &AgentRecord, key: &str, value: &[u8]) -> Answer<()> {
    let limits = record.current_version().map_or_else(
        || node.wasm.effective_limits(&BTreeMap::new()),
        |version| node.wasm.limits_in_force(version),
    );
    for (limit, bytes) in [("kv_key_bytes", key.len()), ("kv_value_bytes", value.len())] {
        let bytes = count(bytes);
        if let Some(max) = limits.get(limit).filter(|max| bytes > **max) {
            let detail = format!("{bytes} bytes; the limit of the agent is {max} ({limit})");
            return Err(Failure::new(codes::TOO_LARGE, detail));
        }
    }
    Ok(())
}

/// Checks that the tenant has room for `more` bytes, as for a new message.
fn check_quota(node: &Permitted, tenant: &TenantId, more: u64) -> Answer<()> {
    let room = node.tree.gateway.storage_room(tenant);
    room.admit_new(more).map_err(|limit| {
        let detail = format!("the key was not written: {}", limit.as_str());
        Failure::quota(detail, tenant)
    })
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
    Failure::not_found(format!("unknown key `{}`", shown(key))).reason(Reason::UnknownKey)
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

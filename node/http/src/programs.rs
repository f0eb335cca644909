//! Programs: upload, show and list.

use std::sync::Arc;

use axum::{Json, http::StatusCode};
use caxton_api::{
    codes,
    queries::{PageQuery, ProgramQuery},
    types::{Page, Program, counted},
};
use caxton_runtime::{demos::Demo, programs};
use tokio::time::Instant;

use super::{
    call::Call,
    convert::micros,
    page::{limit, page},
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn upload_program(call: &Call) -> Answer<Plan<'_>> {
    let (node, _tenant): (_, ProgramQuery) = (call.node()?, call.query()?);
    let bytes = call.upload(node.config.api.program_bytes_max).await;
    let bytes = bytes.map_err(|failure| {
        if failure.code() == codes::TOO_LARGE {
            failure.remedy("raise `api.program_bytes_max` on all nodes, or use fewer packages")
        } else {
            failure
        }
    })?;
    let size = counted(bytes.len(), "byte");
    let effect = format!("compiles and stores a program of {size}, if it can run here");
    Ok(Plan::new(effect, async move {
        let uploaded = node.wasm.upload(Arc::from(&*bytes)).await?;
        let demo = Demo::of(uploaded.digest);
        let program = Program {
            digest: uploaded.digest.to_string(),
            bytes: uploaded.bytes,
            imports: uploaded.imports,
            cached: uploaded.cached,
            took_us: micros(uploaded.took),
            demo: demo.map(|demo| format!("demo:{}", demo.name)),
        };
        if program.cached {
            return Ok(Done::without_event(Json(program)));
        }
        let details = format!("program {}", program.digest);
        Ok(Done::new(details, (StatusCode::CREATED, Json(program))))
    }))
}

pub(crate) async fn show_program(call: &Call) -> Answer<Json<Program>> {
    let (node, _tenant, begun): (_, ProgramQuery, _) =
        (call.node()?, call.query()?, Instant::now());
    let resolved = node.wasm.resolve(call.text("program")).await?;
    let program = node.wasm.program(resolved.digest).await?;
    Ok(Json(Program {
        digest: resolved.digest.to_string(),
        bytes: node.wasm.bytes(resolved.digest)?,
        imports: program.imports().to_vec(),
        cached: true,
        took_us: micros(begun.elapsed()),
        demo: resolved.demo.map(|demo| format!("demo:{}", demo.name)),
    }))
}

pub(crate) async fn list_programs(call: &Call) -> Answer<Json<Page<Program>>> {
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
    let programs = Arc::clone(&node.wasm);
    let read = move || listed(&programs, query.cursor.as_deref(), limit);
    let items = tokio::task::spawn_blocking(read).await.map_err(|error| {
        Failure::internal("reading the program folder was interrupted", &error)
    })??;
    Ok(Json(page(items, limit, |program| program.digest.clone())))
}

/// Up to one more than `limit` programs after `after`. Demos sort before digests. Blocks.
fn listed(programs: &programs::Wasm, after: Option<&str>, limit: usize) -> Answer<Vec<Program>> {
    let demos = programs::Wasm::demos();
    let listed = |digest: String, demo: Option<&Demo>| Program {
        digest,
        bytes: 0,
        imports: Vec::new(),
        cached: true,
        took_us: 0,
        demo: demo.map(|demo| format!("demo:{}", demo.name)),
    };
    let named = demos
        .iter()
        .map(|demo| listed(format!("demo:{}", demo.name), Some(demo)));
    let stored = programs.stored()?.into_iter().map(|digest| {
        let demo = Demo::of(digest);
        listed(digest.to_string(), demo)
    });
    let mut items: Vec<Program> = named.chain(stored).collect();
    items.retain(|program| after.is_none_or(|after| program.digest.as_str() > after));
    items.sort_by(|a, b| a.digest.cmp(&b.digest));
    items.truncate(limit + 1);
    Ok(items)
}

//! The entities of an agent: their list, and the page of one.

use caxton_api::{
    paths::{self, fill},
    types::{Agent, Entity, Page as List},
};

use super::{
    agent::{dead_letters, log},
    runs, unknown,
};
use crate::{
    format::{self, quoted},
    request::url,
    view::{Block, Cell, Field, Form, Page, Section, Table, agent_page},
    visit::{Fetched, Visit},
};

fn state(entity: &Entity) -> Cell {
    Cell::state(match (entity.revoked, entity.active) {
        (true, _) => "revoked",
        (false, true) => "active",
        (false, false) => "idle",
    })
}

pub(super) async fn list(visit: &Visit, agent: &Agent, word: &str) -> Section {
    let (parts, prefix) = (
        [agent.tenant.as_str(), &agent.name],
        visit.fields.get("prefix"),
    );
    let query = [
        ("prefix", prefix),
        ("cursor", visit.fields.get("cursor")),
        ("limit", "20"),
    ];
    let found = visit
        .get::<List<Entity>>(&url(&fill(paths::AGENT_ENTITIES, &parts), &query))
        .await;
    let (page, filters) = (fill("/console/agents/{}/{}", &parts), [("prefix", prefix)]);
    let field = Field::text("prefix", "Id starts with", prefix, "all");
    Section::new(
        "entities",
        "Entities",
        format::command(&format!("entity list {word}"), &filters),
    )
    .with(Form::filter(&page, "Show", vec![field]))
    .show(found, |section, found| {
        let rows = found.items.iter().map(|entity| {
            let traces = url("/console/traces", &[("agent", &entity.address)]);
            vec![
                Cell {
                    href: agent_page(&entity.address),
                    ..Cell::code(&entity.id)
                },
                state(entity),
                Cell::time(&entity.created_at),
                Cell::time(&entity.used_at),
                Cell {
                    detail: format!("of {}", entity.id),
                    ..Cell::link("Traces", traces)
                },
            ]
        });
        let columns = ["Id", "State", "Created", "Last used", "Details"];
        section
            .with(Table::new("Entities by id", &columns, rows))
            .more(&page, &filters, found.next.as_deref())
    })
}

/// The log, dead letters and revocation of a deleted entity remain, so it has a page too.
pub(super) async fn page(visit: &Visit, tenant: &str, name: &str) -> Fetched<Page> {
    let id = visit.fields.get("id");
    if id.is_empty() {
        return Err(unknown());
    }
    let address = format!("{tenant}/{name}/{id}");
    let (word, path) = (quoted(&address), fill(paths::AGENT_ENTITY, &[tenant, name]));
    let entity = match visit.get::<Entity>(&url(&path, &[("entity", id)])).await {
        Err(trouble) if trouble.status == 403 => return Err(trouble),
        fetched => fetched,
    };
    let revoke = Cell::action("Revoke", "revoke-agent", &address);
    let reinstate = Cell::action("Reinstate", "reinstate-agent", &address);
    let mut links = match &entity {
        Ok(entity) if entity.revoked => vec![reinstate],
        Ok(_) => vec![revoke],
        Err(_) => vec![revoke, reinstate],
    };
    let agent = fill("/console/agents/{}/{}", &[tenant, name]);
    let lines = url(&format!("{agent}/log"), &[("nodes", "all"), ("entity", id)]);
    links.extend([
        Cell::link("Its traces", url("/console/traces", &[("agent", &address)])),
        Cell::link("Its agent", agent),
    ]);
    links.extend(runs::links(&address));
    let about = Section::new("entity", "Entity", format!("caxton entity show {word}"))
        .show(entity, |section, entity| section.with(facts(&entity)))
        .with(Block::Links(links));
    let letters = dead_letters(visit, tenant, name, id).await;
    Ok(Page::new(
        "Agents",
        address,
        vec![about, log(&word, lines), letters],
    ))
}

fn facts(entity: &Entity) -> Block {
    let count = |value: Option<u64>| Cell::count(value.unwrap_or_default());
    Block::Facts(vec![
        ("State", state(entity)),
        ("Node", Cell::optional(entity.node.as_deref())),
        ("Created", Cell::time(&entity.created_at)),
        ("Last used", Cell::time(&entity.used_at)),
        ("Keys", count(entity.keys)),
        (
            "Stored",
            Cell::figure(format::bytes(entity.stored_bytes.unwrap_or_default())),
        ),
        ("Timers", count(entity.timers)),
        ("Waiting messages", count(entity.waiting)),
        ("Topics", Cell::list(&entity.topics)),
    ])
}

//! The table of any resource in `caxton_api::resources`, the quotas of tenants, and backups.

use caxton_api::{
    paths::{self, fill},
    resources::{self, Column, Resource, Show},
    types::{NodeChecks, Page as List, Tenant},
};
use serde_json::Value;

use super::{ALL, unknown};
use crate::{
    format,
    request::url,
    view::{Cell, Page, Section, Table},
    visit::{Fetched, Visit},
};

const AREA: &str = "Resources";
const TABS: &[(&str, &str)] = &[
    ("Secrets", "/console/resources/secret"),
    ("Models", "/console/resources/model"),
    ("Servers of tools", "/console/resources/tool"),
    ("Databases", "/console/resources/database"),
    ("Webhooks", "/console/resources/hook"),
    ("Enrolment tokens", "/console/resources/enroll-token"),
    ("Groups", "/console/resources/group"),
    ("Tenants", "/console/resources/tenant"),
    ("Quotas", "/console/quotas"),
    ("Backups", "/console/backups"),
];

pub(super) async fn quotas(visit: &Visit) -> Fetched<Page> {
    let tenants = visit
        .get::<List<Tenant>>(&url(paths::TENANTS, &visit.fields.pairs(&["cursor"])))
        .await;
    let section = Section::new("quotas", "Limits of tenants", "caxton tenant list -o wide").show(tenants, |section, page| {
        let rows = page.items.iter().flat_map(|tenant| {
            tenant.quota.iter().map(|(name, &max)| {
                let text = |value| if name.contains("bytes") { format::bytes(value) } else { format::count(value) };
                let used = tenant.usage.get(name).map(|&used| Cell::usage(text(used), used, max));
                vec![Cell::text(&tenant.name).styled("name"), Cell::code(name), Cell::figure(text(max)), used.unwrap_or_else(|| Cell::optional(None))]
            })
        });
        section
            .note("Agents, their memory limits and secrets are counted in the whole cluster, and the rest on this node. To set a limit: caxton tenant quota")
            .with(Table::new("Quotas", &["Tenant", "Quota", "Limit", "Used"], rows).or("No tenant on this page has a quota."))
            .more("/console/quotas", &[], page.next.as_deref())
    });
    Ok(Page::new(AREA, "Quotas", vec![section]).tabs(TABS))
}

pub(super) async fn backups(visit: &Visit) -> Fetched<Page> {
    let nodes = visit
        .get::<List<NodeChecks>>(&url(paths::CHECKS, &[ALL]))
        .await?;
    let section = |check: &'static str, title: &'static str, without| {
        let rows = nodes.items.iter().filter_map(|node| {
            let found = node.checks.iter().find(|one| one.name == check)?;
            let text = Vec::from_iter(
                [Some(found.text.as_str()), found.remedy.as_deref()]
                    .into_iter()
                    .flatten(),
            )
            .join("; ");
            Some(vec![
                Cell::node(&node.name),
                Cell::state(&found.status),
                Cell::text(text),
            ])
        });
        let table = Table::new(title, &["Node", "Status", "Result"], rows).or(without);
        Section::new(check, title, "caxton doctor")
            .missing(&nodes.missing_nodes)
            .with(table)
    };
    let sections = vec![
        section(
            "backups",
            "Scheduled backups",
            "No backups are scheduled. Set backup.to on all nodes, or take one with caxton backup.",
        ),
        section(
            "mirror",
            "Mirror in PostgreSQL and Redis",
            "No node has the settings mirror.",
        ),
    ];
    Ok(Page::new(AREA, "Backups", sections).tabs(TABS))
}

pub(super) async fn page(visit: &Visit, noun: &str) -> Fetched<Page> {
    let resource = resources::find(noun).ok_or_else(unknown)?;
    let page = url(resource.list, &visit.fields.pairs(&["cursor"]));
    let section = Section::new("items", "All that you may see", resource.list_command());
    let section = section.show(visit.get(&page).await, |section, page: List<Value>| {
        let columns = || resource.columns.iter().filter(|column| !column.wide);
        let row = |item: &Value| columns().map(|column| cell(column, item)).collect();
        let table = Table {
            columns: columns()
                .map(|column| title(&column.title.to_lowercase()))
                .collect(),
            ..Table::new(resource.plural, &[], page.items.iter().map(row))
        };
        let section = section.missing(&page.missing_nodes).with(table);
        section.more(&path(resource), &[], page.next.as_deref())
    });
    Ok(Page::new(AREA, title(resource.plural), vec![section]).tabs(TABS))
}

fn path(resource: &Resource) -> String {
    fill("/console/resources/{}", &[resource.noun])
}

fn title(words: &str) -> String {
    let (first, rest) = words.split_at_checked(1).unwrap_or_default();
    first.to_uppercase() + rest
}

fn cell(column: &Column, item: &Value) -> Cell {
    let value = item.get(column.field).unwrap_or(&Value::Null);
    match (column.show, value.as_str(), value.as_u64()) {
        (Show::Id, Some(name), _) => Cell::text(name).styled("name"),
        (Show::State, Some(state), _) => Cell::state(state),
        (Show::Time | Show::Due, Some(time), _) => Cell::time(time),
        (Show::Count, _, Some(number)) => Cell::count(number),
        (Show::Bytes, _, Some(bytes)) => Cell::figure(format::bytes(bytes)),
        (Show::Micros, _, micros) => Cell::micros(micros),
        _ => Cell::optional(Some(&column.text(value))),
    }
}

//! The signed heads of the audit logs, the certificate authority, and the certificates of the members.

use std::collections::BTreeMap;

use caxton_api::{
    paths::{self, fill},
    types::{AuditHead, AuditLine, AuditVerification, Authority, Member, Page as List},
};
use futures_util::{StreamExt as _, stream};
use jiff::SignedDuration;
use serde_json::json;

use super::{
    ALL,
    audit::{AREA, TABS},
};
use crate::{
    format,
    request::url,
    view::{Block, Cell, Page, Section, Table, Tone},
    visit::{Fetched, Visit},
};

/// An authority is marked in its last month, in seconds.
const AUTHORITY_WARNING_S: i64 = 30 * 86_400;
/// How long the refusal of a witness is shown. It is recorded again each hour while it lasts.
const DOUBT: SignedDuration = SignedDuration::from_hours(2);
/// Nodes that are asked at a time.
const ASKED_MAX: usize = 8;

pub(super) async fn page(visit: &Visit) -> Fetched<Page> {
    let mut members = match visit
        .get::<List<Member>>(&url(paths::MEMBERS, &[ALL]))
        .await
    {
        Err(denial) if denial.status == 403 => return Err(denial),
        // A node without a cluster has no members.
        members => members.unwrap_or_default().items,
    };
    members.retain(|member| member.state != "left");
    let (heads, authority) = tokio::join!(
        heads(visit, &members),
        visit.get::<Authority>(paths::AUTHORITY)
    );
    let waiting = authority
        .as_ref()
        .map(|authority| authority.waiting_for.clone())
        .ok();
    let rows = members.iter().map(|member| {
        let state = waiting.as_ref().map(|waiting| {
            if is_behind(waiting, member) {
                "waiting"
            } else {
                "current"
            }
        });
        vec![
            Cell::node(&member.name),
            state.map_or_else(|| Cell::optional(None), Cell::state),
            Cell::time(member.certificate_expires_at.as_deref().unwrap_or("–")),
            Cell::expiry(member.certificate_expires_at.as_deref(), visit.now(), 0),
        ]
    });
    let table = Table::new(
        "Certificates of nodes",
        &["Node", "Issuer", "Valid until", "Expires"],
        rows,
    );
    let certificates = Section::new(
        "certificates",
        "Certificates of nodes",
        "caxton cluster members -o wide",
    )
    .with(table);
    let section = Section::new("authority", "Certificate authority", "caxton security show");
    let section = section.show(authority, |section, authority| {
        authorities(visit, section, &authority, &members)
    });
    Ok(Page::new(AREA, "Trust", vec![heads, section, certificates]).tabs(TABS))
}

/// The name of the node with this SPIFFE ID. Devices and operators have certificates too.
fn node_name(id: &str) -> Option<&str> {
    let (_domain, path) = id.strip_prefix("spiffe://")?.split_once('/')?;
    path.strip_prefix("node/")
}

/// Whether a rotation waits for a member's new certificate.
fn is_behind(waiting_for: &[String], member: &Member) -> bool {
    (waiting_for.iter()).any(|id| node_name(id) == Some(&member.name))
}

async fn heads(visit: &Visit, members: &[Member]) -> Section {
    let mut names = Vec::from_iter(members.iter().map(|member| member.name.clone()));
    names.extend(names.is_empty().then(|| visit.who.node.clone()));
    let ask = |name: String| async move {
        (
            visit
                .get::<AuditHead>(&fill(paths::NODE_AUDIT_HEAD, &[&name]))
                .await,
            name,
        )
    };
    let heads: Vec<_> = stream::iter(names)
        .map(ask)
        .buffered(ASKED_MAX)
        .collect()
        .await;
    let mut section = Section::new(
        "heads",
        "Signed heads of the audit logs",
        "caxton audit head",
    );
    if let Some((Err(denial), _)) = heads
        .iter()
        .find(|(head, _)| head.as_ref().is_err_and(|trouble| trouble.status == 403))
    {
        return section.with(Block::Trouble(denial.clone()));
    }
    let (mut rows, mut missing, mut signed) = (Vec::new(), Vec::new(), Vec::new());
    let mut damaged = Vec::new();
    for (head, name) in heads {
        let Ok(head) = head else {
            missing.push(name);
            continue;
        };
        let witnesses = head.cosigned.iter().map(|one| {
            format!(
                "{} up to {}",
                one.witness.rsplit('/').nth(1).unwrap_or(&one.witness),
                format::count(one.size)
            )
        });
        let read_back = match &head.verification {
            None => Cell::text("not yet"),
            Some(AuditVerification {
                at,
                size,
                finding: None,
            }) => Cell::text(format!("{} at {}", format::count(*size), format::time(at))),
            Some(AuditVerification {
                at,
                finding: Some(finding),
                ..
            }) => {
                damaged.push(Block::Note(
                    Tone::Bad,
                    format!(
                        "The log of {name} is damaged, as that node found at {}: {finding}.",
                        format::time(at)
                    ),
                ));
                Cell::text("damaged").toned(Tone::Bad)
            }
        };
        rows.push(vec![
            Cell::node(&name),
            Cell::count(head.size),
            read_back,
            Cell::code(&head.root),
            Cell::list(&Vec::from_iter(witnesses)),
            Cell::code(&head.key),
        ]);
        signed.push(
            json!({ "note": head.note, "key": head.key, "size": head.size, "root": head.root }),
        );
    }
    section = section.missing(&missing);
    // The signature of a damaged log's head is valid all the same.
    if damaged.is_empty() {
        section = section.with(Block::Proof(json!({ "heads": signed }).to_string()));
    }
    section.blocks.extend(damaged);
    section.blocks.extend(doubts(visit).await);
    section
        .with(Table::new("Heads", &["Node", "Events", "Found intact by the node", "Root", "Cosigned by", "Key"], rows))
        .note("The keys and this page come from the cluster. For a check that does not trust it, keep the keys elsewhere and run caxton audit verify.")
}

/// The logs that a member refuses to cosign. Their own signatures are valid all the same.
async fn doubts(visit: &Visit) -> Vec<Block> {
    let since = visit
        .now()
        .checked_sub(DOUBT)
        .unwrap_or_default()
        .to_string();
    let query = [
        ("type", "administration.audit_doubted"),
        ("since", &since),
        ("cluster", "true"),
        ALL,
    ];
    let events = match visit
        .get::<List<AuditLine>>(&url(paths::AUDIT_EVENTS, &query))
        .await
    {
        Ok(events) => events.items,
        Err(trouble) => return vec![Block::Trouble(trouble)],
    };
    // The newest of each pair.
    let events = BTreeMap::from_iter(
        events
            .iter()
            .map(|event| ((&event.actor, &event.node), event)),
    );
    let note = |event: &AuditLine| {
        let [witness, actor, at, reason] =
            [&event.node, &event.actor, &event.timestamp, &event.reason]
                .map(|field| field.as_deref().unwrap_or_default());
        let text = format!(
            "{witness} has refused to cosign the log of {} at {}: {reason}. The log was restored from a copy, or changed. It is cosigned again after its node was deleted from the cluster and has joined again.",
            actor.trim_start_matches("node:"),
            format::time(at)
        );
        Block::Note(Tone::Bad, text)
    };
    events.into_values().map(note).collect()
}

fn authorities(
    visit: &Visit,
    mut section: Section,
    authority: &Authority,
    members: &[Member],
) -> Section {
    let renewed = members
        .iter()
        .filter(|member| !is_behind(&authority.waiting_for, member))
        .count();
    let mut rotation = format!(
        "Rotation: {}. {renewed} of {} nodes have a certificate of the current issuer.",
        authority.rotation,
        members.len()
    );
    if !authority.waiting_for.is_empty() {
        let names = (authority.waiting_for.iter()).map(|id| node_name(id).unwrap_or(id));
        rotation += &format!(" Waiting for {}.", Vec::from_iter(names).join(", "));
    }
    section = section.with(Block::Note(
        if authority.waiting_for.is_empty() {
            Tone::Plain
        } else {
            Tone::Warning
        },
        rotation,
    ));
    for note in &authority.notes {
        section = section.note(note);
    }
    let certificates = authority.authorities.iter().map(|one| {
        vec![
            Cell::text(&one.name).styled("name"),
            Cell::text(&one.algorithm).styled("name"),
            Cell::code(&one.fingerprint),
            Cell::text(&one.custody),
            Cell::expiry(Some(&one.expires_at), visit.now(), AUTHORITY_WARNING_S),
        ]
    });
    let lists = authority.lists.iter().map(|list| {
        vec![
            Cell::text(&list.issuer),
            Cell::count(list.revoked),
            Cell::time(&list.issued_at),
            Cell::expiry(Some(&list.expires_at), visit.now(), 0),
        ]
    });
    section
        .with(Table::new(
            "Authorities",
            &[
                "Authority",
                "Algorithm",
                "Fingerprint",
                "Private key",
                "Expires",
            ],
            certificates,
        ))
        .with(Table::new(
            "Revocation lists",
            &["Revocation list of", "Revoked", "Issued", "Expires"],
            lists,
        ))
        .with(Block::Links(vec![
            Cell::action("Rotate the intermediate authority", "rotate", ""),
            Cell::link(
                "Earlier rotations",
                url("/console/audit", &[("type", "certificate.rotated")]),
            ),
        ]))
}

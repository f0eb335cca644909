//! "May X do Y, and why?", the policies in force, and a draft tried on recorded decisions.

use caxton_api::{
    paths::{self, fill},
    types::{
        AccessAnswers, AccessQuestion, Agent, AuditLine, NodeTraffic, Page as List, Policy,
        Recording, counted,
    },
};
use serde_json::json;

use super::ALL;
use crate::{
    format::{self, quoted},
    request::url,
    view::{Block, Cell, Field, Form, Page, Section, Table, Tone},
    visit::{Fetched, Visit},
};

pub(super) const AREA: &str = "Access";
pub(super) const TABS: &[(&str, &str)] = &[
    (AREA, "/console/access"),
    ("Policies", "/console/policies"),
    ("Operators and keys", "/console/credentials"),
    ("Sessions", "/console/sessions"),
    ("Emergency stop", "/console/emergency"),
];
/// The actions of policies.
pub(super) const ACTIONS: [&str; 32] = [
    "send",
    "deploy",
    "start",
    "stop",
    "remove",
    "freeze",
    "replay",
    "read",
    "logs",
    "trace",
    "metrics",
    "operate",
    "policy-write",
    "token-create",
    "revoke",
    "audit-read",
    "certificate-rotate",
    "tenant-admin",
    "operator-admin",
    "cluster-admin",
    "group-admin",
    "connect",
    "kv-read",
    "kv-write",
    "content-read",
    "register",
    "configure",
    "execute",
    "secret-read",
    "fetch",
    "route",
    "approve",
];
/// Pages of agents that are read for their owners.
const OWNER_PAGES_MAX: usize = 20;
const EXAMPLE: &str =
    "@id(\"no-deployments\")\nforbid (principal, action == Action::\"deploy\", resource);";

pub(super) async fn question(visit: &Visit) -> Fetched<Page> {
    let [principal, action, resource, address] =
        ["principal", "action", "resource", "address"].map(|name| visit.fields.get(name));
    let fields = vec![
        Field::text(
            "principal",
            "Principal",
            if principal.is_empty() {
                &visit.who.principal
            } else {
                principal
            },
            "acme/orders",
        ),
        Field::select(
            "action",
            "Action",
            action,
            ACTIONS.map(|word| (word, word)).into(),
        ),
        Field::text("resource", "Resource", resource, "acme/billing"),
        Field::text("address", "From address", address, "optional"),
    ];
    let form = Form {
        target: "answer",
        ..Form::filter("/console/access", "Ask", fields)
    };
    let help = "A principal is operator:NAME or TENANT/AGENT. A resource is TENANT/AGENT, TENANT/*, cluster, node, audit-log, or KIND:NAME as in secret:acme/github.";
    let ask = Section::new("question", "May a principal do this?", "")
        .with(form)
        .note(help);
    let words = Vec::from_iter([principal, action, resource].map(quoted)).join(" ");
    let answer = if principal.is_empty() || resource.is_empty() {
        Section::new(
            "answer",
            "Answer",
            "caxton policy check PRINCIPAL ACTION RESOURCE",
        )
        .note("Name a principal and a resource. Nothing is carried out.")
    } else {
        let question = AccessQuestion {
            principal: principal.to_owned(),
            action: action.to_owned(),
            resource: resource.to_owned(),
            address: Some(address.to_owned()).filter(|address| !address.is_empty()),
            ..AccessQuestion::default()
        };
        answer(
            visit,
            question,
            format::command(&format!("policy check {words}"), &[("address", address)]),
        )
        .await
    };
    Ok(Page::new(AREA, AREA, vec![ask, answer]).tabs(TABS))
}

async fn answer(visit: &Visit, mut question: AccessQuestion, command: String) -> Section {
    let (mut conditions, mut owner) = (Vec::new(), None);
    for name in question.agents() {
        match visit
            .get::<Agent>(&fill(paths::AGENT, &Vec::from_iter(name.split('/'))))
            .await
        {
            Ok(agent) => {
                conditions
                    .extend(question.conditions(name, Some(&agent.settings.unwrap_or_default())));
                owner = agent.owner.strip_prefix("operator:").map(str::to_owned);
            }
            Err(trouble) if trouble.status == 404 => {
                conditions.extend(question.conditions(name, None))
            }
            Err(trouble) => conditions.push(format!(
                "the settings of {name} are not known: {}",
                trouble.detail
            )),
        }
    }
    question.resource_owner = owner.filter(|_| question.owned_agent().is_some());
    let answers = visit
        .post::<AccessAnswers>(paths::ACCESS_CHECK, &json!({ "questions": [question] }))
        .await;
    Section::new("answer", "Answer", command).show(answers, |section, answers| {
        let answer = answers.answers.into_iter().next().unwrap_or_default();
        let Some(mut decision) = answer.in_force else {
            return section.with(Block::Note(Tone::Bad, answer.error.unwrap_or_default()));
        };
        let (tone, word) = match (decision.permitted, conditions.is_empty()) {
            (true, true) => (Tone::Good, "Yes"),
            (true, false) => (Tone::Warning, "As far as the policies decide"),
            (false, _) => (Tone::Bad, "No"),
        };
        let mut section = section.with(Block::Note(tone, format!("{word}: {}.", decision.ruling)));
        for condition in conditions.iter().filter(|_| decision.permitted) {
            section = section.note(format!("But {condition}."));
        }
        decision.considered.sort_by_key(|rule| !rule.decided);
        let rows = decision.considered.iter().map(|rule| {
            let decided = Cell::text(if rule.decided { "yes" } else { "no" });
            vec![
                Cell::rule(&rule.rule),
                Cell::text(&rule.effect),
                Cell::text(&rule.said),
                decided,
            ]
        });
        section.with(
            Table::new("Rules", &["Rule", "Effect", "Result", "Decides"], rows)
                .or("No rule can apply to such a request."),
        )
    })
}

pub(super) async fn policies(visit: &Visit) -> Fetched<Page> {
    let (name, mut text) = (
        visit.fields.get("name"),
        visit.fields.verbatim("text").to_owned(),
    );
    let documents = visit
        .get::<List<Policy>>(&url(paths::POLICIES, &[ALL]))
        .await;
    let list = Section::new("documents", "In force", "caxton policy list").show(
        documents,
        |section, documents| {
            let rows = documents.items.iter().map(|policy| {
                vec![
                    Cell::link(
                        &policy.name,
                        url("/console/policies", &[("name", &policy.name)]),
                    ),
                    Cell::count(policy.version),
                    Cell::list(&policy.rules),
                    Cell::text(&policy.author),
                    Cell::time(&policy.applied_at),
                ]
            });
            section.with(
                Table::new(
                    "Policies",
                    &["Document", "Version", "Rules", "Author", "Applied"],
                    rows,
                )
                .or("Only the built-in policies."),
            )
        },
    );
    let mut draft = Section::new("draft", "Try a draft", "");
    if !name.is_empty() && !visit.is_post {
        draft = draft.show(
            visit.get::<Policy>(&fill(paths::POLICY, &[name])).await,
            |section, policy| {
                text = policy.text.unwrap_or_default();
                section
            },
        );
    }
    let name = if name.is_empty() { "draft" } else { name };
    let fields = vec![
        Field::text("name", "Document that it replaces or adds", name, ""),
        Field {
            kind: "area",
            ..Field::text("text", "Policies in Cedar", &text, EXAMPLE)
        },
    ];
    let form = Form {
        target: "answer",
        class: "column wide",
        ..Form::post("/console/policies", "Try on recorded decisions", fields)
    };
    let result = Section::new(
        "answer",
        "What the draft would change",
        format!("caxton policy try {}", quoted(&format!("{name}.cedar"))),
    );
    let result = if visit.is_post {
        result.show(try_draft(visit, name, &text).await, |section, blocks| {
            Section { blocks, ..section }
        })
    } else {
        result.note("The draft is evaluated on recent decisions in the audit log and on the pairs of agents in recent traces. It is not applied.")
    };
    Ok(Page::new(AREA, "Policies", vec![list, draft.with(form), result]).tabs(TABS))
}

async fn try_draft(visit: &Visit, name: &str, text: &str) -> Fetched<Vec<Block>> {
    // Thousands of messages would displace all other decisions.
    let decisions = |routine| {
        url(
            paths::AUDIT_EVENTS,
            &[
                ("cluster", "true"),
                ("type", "authorization"),
                ("routine", routine),
                ("tail", "1000"),
                ALL,
            ],
        )
    };
    let mut events = visit.get::<List<AuditLine>>(&decisions("true")).await?;
    events.items.extend(
        visit
            .get::<List<AuditLine>>(&decisions("false"))
            .await?
            .items,
    );
    let traffic = visit
        .get::<List<NodeTraffic>>(&url(paths::TRAFFIC, &[ALL]))
        .await?;
    let mut recording = Recording::of(&events.items, &NodeTraffic::merge(traffic.items));
    let mut cursor = recording.needs_owners().then(String::new);
    for _ in 0..OWNER_PAGES_MAX {
        let Some(after) = cursor else { break };
        let agents = visit
            .get::<List<Agent>>(&url(paths::AGENTS, &[("cursor", &after), ALL]))
            .await?;
        recording.add_owners(&agents.items);
        cursor = agents.next;
    }
    let mut answers = Vec::new();
    // Also without any question, so that errors in the draft are reported.
    let batches = recording.questions.chunks(Recording::QUESTIONS_MAX);
    for questions in batches.chain(recording.questions.is_empty().then_some(&[][..])) {
        let body = json!({ "questions": questions, "with": { "name": name, "text": text } });
        answers.extend(
            visit
                .post::<AccessAnswers>(paths::ACCESS_CHECK, &body)
                .await?
                .answers,
        );
    }
    let all = recording
        .questions
        .iter()
        .zip(&recording.counts)
        .zip(&answers);
    let rows = Vec::from_iter(all.filter_map(|((question, &count), answer)| {
        let (now, drafted) = answer.change()?;
        Some(vec![
            Cell::party(&question.principal),
            Cell::text(&question.action).styled("name"),
            Cell::party(&question.resource),
            Cell::count(count),
            Cell::state(now.verdict()),
            Cell::state(drafted.verdict()),
            Cell::text(&drafted.ruling),
        ])
    }));
    let tried = answers
        .iter()
        .filter(|answer| answer.error.is_none())
        .count();
    let mut summary = format!(
        "The draft changes {} of {}.",
        rows.len(),
        counted(tried, "distinct request")
    );
    if !events.missing_nodes.is_empty() {
        summary += &format!(" Those of {} are missing.", events.missing_nodes.join(", "));
    }
    let mut blocks = vec![Block::Note(
        if rows.is_empty() {
            Tone::Good
        } else {
            Tone::Warning
        },
        summary,
    )];
    if !rows.is_empty() {
        let columns = &[
            "Principal",
            "Action",
            "Resource",
            "Recorded",
            "Now",
            "With the draft",
            "Why",
        ];
        blocks.push(Table::new("Changed decisions", columns, rows).into());
    }
    Ok(blocks)
}

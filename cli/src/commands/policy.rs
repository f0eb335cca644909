//! `caxton policy …`: evaluates policies in files, without a node; `force` has the policies in force on a node.

mod excerpt;
mod force;
mod questions;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use caxton_api::{
    paths,
    types::{ConsideredRule, Evaluated, Policy},
};
use caxton_capabilities::Name;
use caxton_policy::{
    CASES_BYTES_MAX, Cases, Considered, DOCUMENT_BYTES_MAX, Engine, Lint, PolicyDocument, Said,
    Source, TEXT_BYTES_MAX, decision_text, decode_request, import, lint, load,
};
use serde_json::{Value, json};

use super::{App, files::read_text, listed};
use crate::{
    args::{PolicyCommand, PolicyFiles},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::sanitize,
};

/// The epoch of policies in files, which do not change during a command.
const EPOCH: u64 = 1;
/// The author of documents without an author.
const NO_AUTHOR: &str = "unknown";

pub(super) async fn run(app: &App, command: PolicyCommand) -> Result<Exit, CliError> {
    match command {
        PolicyCommand::Lint { files } => {
            let documents = documents(&files)?;
            let found = lint(&documents);
            let rows: Vec<Value> = found.iter().map(row).collect();
            app.terminal.list(&shapes::LINT, &rows)?;
            for lint in &found {
                let source = files
                    .iter()
                    .zip(&documents)
                    .find(|(_, document)| document.name == lint.document);
                if let Some(((file, document), place)) = source.zip(lint.place) {
                    let excerpt = excerpt::of_cedar(file, &document.text, place);
                    app.terminal
                        .hint(&sanitize(&format!("\n{}\n{excerpt}", summary(lint)), true));
                }
            }
            Ok(if found.is_empty() {
                Exit::Ok
            } else {
                Exit::Findings
            })
        }
        PolicyCommand::Test { cases, force } => test(app, &cases, &force),
        PolicyCommand::Explain(args) if args.node => force::explain(app, &args).await,
        PolicyCommand::Explain(args) => explained(app, &args.request, &args.force),
        PolicyCommand::Check(args) => questions::check(app, args).await,
        PolicyCommand::Try { file } => questions::try_draft(app, &file).await,
        PolicyCommand::Apply(args) => force::apply(app, &args).await,
        PolicyCommand::List { paging, watching } => {
            listed::<Policy>(app, paths::POLICIES, &shapes::POLICY, paging, watching).await
        }
        PolicyCommand::Show { name, watching } => force::show(app, &name, watching).await,
        PolicyCommand::Delete { name, yes, force } => force::delete(app, &name, yes, force).await,
        PolicyCommand::Import { file, author } => imported(app, &file, &author),
    }
}

fn imported(app: &App, file: &Path, author: &str) -> Result<Exit, CliError> {
    let text = read_text(file, DOCUMENT_BYTES_MAX)?;
    let imported =
        import(text.as_bytes(), &name(author)?).map_err(|problem| invalid(file, &problem))?;
    for lint in &imported.lints {
        app.terminal.hint(&summary(lint));
    }
    let text = serde_saphyr::to_string(&imported.document).map_err(|error| {
        let what = "the document cannot be serialized";
        CliError::new(&explain::INTERNAL, Exit::Failed, what).because(&error)
    })?;
    app.terminal.write(&text)?;
    Ok(Exit::Ok)
}

fn test(app: &App, cases: &Path, force: &PolicyFiles) -> Result<Exit, CliError> {
    let engine = engine(force)?;
    let text = read_text(cases, CASES_BYTES_MAX)?;
    let cases = Cases::decode(text.as_bytes()).map_err(|problem| invalid(cases, &problem))?;
    let outcomes = cases.run(&engine);
    let rows: Vec<Value> = outcomes
        .iter()
        .map(|outcome| {
            let state = if outcome.failure.is_none() {
                "ok"
            } else {
                "failed"
            };
            json!({
                "name": outcome.name,
                "state": state,
                "ruling": decision_text(&outcome.ruling, &outcome.held_by),
                "failure": outcome.failure,
            })
        })
        .collect();
    app.terminal.list(&shapes::CASE, &rows)?;
    let failed = outcomes
        .iter()
        .filter(|outcome| outcome.failure.is_some())
        .count();
    app.terminal
        .hint(&format!("{} cases, {failed} failed", outcomes.len()));
    Ok(match failed {
        0 => Exit::Ok,
        _ => Exit::Failed,
    })
}

fn explained(app: &App, request: &Path, force: &PolicyFiles) -> Result<Exit, CliError> {
    let engine = engine(force)?;
    let text = read_text(request, CASES_BYTES_MAX)?;
    let asked = decode_request(text.as_bytes()).map_err(|problem| invalid(request, &problem))?;
    let engine = engine.beside(asked.directory.clone());
    let explanation = engine.explain(&asked.request);
    let mut held_by = engine.holding_rules(&asked);
    held_by.retain(|_| explanation.ruling.is_permit());
    let evaluated = Evaluated {
        permitted: explanation.ruling.is_permit(),
        ruling: decision_text(&explanation.ruling, &held_by),
        held_by,
        epoch: EPOCH,
        considered: explanation.considered.iter().map(considered).collect(),
        passed_over: u64::try_from(explanation.passed_over).unwrap_or(u64::MAX),
    };
    show_decision(app, &evaluated)
}

fn considered(rule: &Considered) -> ConsideredRule {
    ConsideredRule {
        rule: rule.rule.to_string(),
        effect: if rule.permits { "permit" } else { "forbid" }.to_owned(),
        said: match &rule.said {
            Said::Applies => "applies".to_owned(),
            Said::DoesNotApply => "does not apply".to_owned(),
            Said::Failed(why) => format!("failed: {why}"),
        },
        decided: rule.is_determining,
    }
}

/// Prints a decision, made locally or by a node.
fn show_decision(app: &App, evaluated: &Evaluated) -> Result<Exit, CliError> {
    if app.terminal.format.is_human() {
        app.terminal
            .list(&shapes::CONSIDERED, &evaluated.considered)?;
        app.terminal.line(&sanitize(&evaluated.ruling, false))?;
    } else {
        app.terminal.item(&shapes::RULING, evaluated)?;
    }
    Ok(Exit::Ok)
}

fn engine(force: &PolicyFiles) -> Result<Arc<Engine>, CliError> {
    let (owner, documents) = (name(&force.owner)?, documents(&force.policies)?);
    let source = Source {
        epoch: EPOCH,
        owner: Some(&owner),
        documents: &documents,
    };
    load(&source).map(Arc::new).map_err(|problems| {
        let mut error = CliError::new(&explain::INPUT, Exit::Usage, "the policies are not valid");
        for problem in problems.lines() {
            error = error.why(excerpt::described(problem, &force.policies, &documents));
        }
        error
    })
}

fn documents(files: &[PathBuf]) -> Result<Vec<PolicyDocument>, CliError> {
    files.iter().map(|file| document(file)).collect()
}

/// Reads a policy document in YAML, or a Cedar file, whose name becomes the policy name.
fn document(file: &Path) -> Result<PolicyDocument, CliError> {
    let is_cedar = file
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("cedar"));
    if is_cedar {
        return Ok(PolicyDocument {
            name: stem(file)?,
            version: 0,
            author: name(NO_AUTHOR)?,
            text: read_text(file, TEXT_BYTES_MAX)?,
        });
    }
    let text = read_text(file, DOCUMENT_BYTES_MAX)?;
    PolicyDocument::decode(text.as_bytes()).map_err(|problem| invalid(file, &problem))
}

fn stem(file: &Path) -> Result<Name, CliError> {
    let stem = file.file_stem().unwrap_or_default().to_string_lossy();
    stem.parse().map_err(|error| {
        let what = format!("invalid policy name `{stem}`");
        CliError::new(&explain::INPUT, Exit::Usage, what)
            .because(&error)
            .fix("name the file NAME.cedar, or use a document in YAML, which contains its name")
    })
}

fn row(lint: &Lint) -> Value {
    json!({
        "code": lint.code.to_string(),
        "document": lint.document.as_str(),
        "rule": lint.rule,
        "place": lint.place.map(|place| place.to_string()),
        "message": lint.message,
    })
}

fn summary(lint: &Lint) -> String {
    format!(
        "{}: {}/{}: {}",
        lint.code, lint.document, lint.rule, lint.message
    )
}

fn name(text: &str) -> Result<Name, CliError> {
    text.parse().map_err(|error| {
        CliError::new(
            &explain::INPUT,
            Exit::Usage,
            format!("invalid operator name `{text}`"),
        )
        .because(&error)
    })
}

fn invalid(path: &Path, problem: &caxton_policy::Problem) -> CliError {
    let what = format!("`{}` is not valid", path.display());
    let error = CliError::new(&explain::INPUT, Exit::Usage, what);
    match problem.place {
        Some(place) => error
            .why(&problem.message)
            .why(excerpt::of_file(path, place)),
        None => error.why(problem.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cedar_files_are_accepted_as_documents() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("orders.cedar");
        let text = "@id(\"never\")\nforbid (principal, action, resource);\n";
        std::fs::write(&file, text).unwrap();
        let force = PolicyFiles {
            policies: vec![file.clone()],
            owner: "admin".to_owned(),
        };
        engine(&force).unwrap();
        let read = document(&file).unwrap();
        assert_eq!((read.name.as_str(), read.text.as_str()), ("orders", text));
    }
}

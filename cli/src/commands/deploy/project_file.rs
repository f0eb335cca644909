//! Parses `caxton.toml`, the file of an agent project: what to build, and the settings with which to deploy it.
//!
//! All problems of a file are reported at once, each with its line. No problem contains a value of the environment, because
//! it may be a secret.

use std::{collections::BTreeMap, ops::Range};

use caxton_api::types::{Accepts, EntitySettings, Schedule};
use toml_edit::{Document, Item, TableLike};

use super::env_file;
use crate::{
    args::SettingFlags,
    suggest,
    values::{millis, parse_duration},
};

/// The fields of a project, and of its table `accepts`.
const FIELDS: &[&str] = &[
    "name",
    "program",
    "build",
    "services",
    "protocols",
    "rights",
    "limits",
    "environment",
    "accepts",
    "topics",
    "schedules",
    "entities",
    "entities_max",
    "idle_after",
    "expire_after",
    "journal",
    "description",
    "input_schema",
];
const ACCEPTS_FIELDS: &[&str] = &["senders", "performatives", "rate", "signed"];

/// The contents of a project file. An absent field has its default.
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct ProjectFile {
    /// The agent, as `NAME` or `TENANT/NAME`.
    pub(super) name: Option<String>,
    /// The program: a path below the folder of the file, `demo:NAME` or `sha256:DIGEST`.
    pub(super) program: String,
    /// The shell command that builds the program.
    pub(super) build: Option<String>,
    pub(super) services: Option<Vec<String>>,
    pub(super) protocols: Option<Vec<String>>,
    pub(super) rights: Option<Vec<String>>,
    /// Limits as written, such as `memory` and `64MiB`.
    pub(super) limits: Vec<(String, String)>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) accepts: Accepts,
    pub(super) topics: Vec<String>,
    pub(super) schedules: BTreeMap<String, Schedule>,
    pub(super) entities: Option<EntitySettings>,
    /// 0 for `never`.
    pub(super) idle_after_ms: Option<u64>,
    pub(super) journal: Option<bool>,
    pub(super) description: Option<String>,
    pub(super) input_schema: Option<String>,
}

/// A problem and its line, from 1.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Problem {
    pub(crate) line: usize,
    pub(super) text: String,
}

impl ProjectFile {
    /// Parses the text of a file.
    ///
    /// # Errors
    /// All problems, in the order of their lines.
    pub(crate) fn parse(text: &str) -> Result<Self, Vec<Problem>> {
        let mut reader = Reader {
            text,
            problems: Vec::new(),
        };
        let document = match Document::parse(text) {
            Ok(document) => document,
            Err(error) => {
                // The first line of the message; the others would show the text of the file.
                let message = error.message().lines().next().unwrap_or_default();
                reader.report(error.span(), message.to_owned());
                return Err(reader.problems);
            }
        };
        let file = reader.project(document.as_table());
        if reader.problems.is_empty() {
            return Ok(file);
        }
        reader.problems.sort();
        Err(reader.problems)
    }
}

/// Reads fields and collects the problems.
struct Reader<'a> {
    text: &'a str,
    problems: Vec<Problem>,
}

impl Reader<'_> {
    fn project(&mut self, table: &dyn TableLike) -> ProjectFile {
        self.check_names(table, FIELDS);
        let program = self.text(table, "program");
        if !table.contains_key("program") {
            let missing =
                "`program` is missing: the file that the build creates, such as \"my-agent.wasm\"";
            self.report(None, missing.to_owned());
        }
        let idle_after_ms = self.idle_after_ms(table);
        ProjectFile {
            name: self.text(table, "name"),
            program: program.unwrap_or_default(),
            build: self.text(table, "build"),
            description: self.text(table, "description"),
            input_schema: self.text(table, "input_schema"),
            services: self.list(table, "services"),
            protocols: self.list(table, "protocols"),
            rights: self.list(table, "rights"),
            limits: self.limits(table),
            environment: self.environment(table),
            accepts: self.accepts(table),
            topics: self.list(table, "topics").unwrap_or_default(),
            schedules: self.schedules(table),
            entities: self.entities(table, idle_after_ms),
            journal: table
                .contains_key("journal")
                .then(|| self.is_true(table, "journal")),
            idle_after_ms,
        }
    }

    fn idle_after_ms(&mut self, project: &dyn TableLike) -> Option<u64> {
        let item = project.get("idle_after")?;
        let ms = item
            .as_str()
            .and_then(|text| SettingFlags::parse_idle_ms(text).ok());
        if ms.is_none() {
            let expected = "`idle_after` must be a duration of \"1ms\" to \"1d\", or \"never\"";
            self.report(item.span(), expected.to_owned());
        }
        ms
    }

    fn entities(
        &mut self,
        project: &dyn TableLike,
        idle_after_ms: Option<u64>,
    ) -> Option<EntitySettings> {
        let has_entities = self.is_true(project, "entities");
        let mut read = |name: &str, parse: fn(&Item) -> Option<u64>, expected: &str| {
            let item = project.get(name)?;
            let value = parse(item);
            if !has_entities {
                self.report(item.span(), format!("`{name}` needs `entities = true`"));
            } else if value.is_none() {
                self.report(item.span(), format!("`{name}` must be {expected}"));
            }
            value
        };
        let number = |item: &Item| u64::try_from(item.as_integer()?).ok();
        let duration = |item: &Item| parse_duration(item.as_str()?).ok().map(millis);
        let settings = EntitySettings {
            max: read("entities_max", number, "a positive whole number"),
            idle_after_ms: idle_after_ms.filter(|ms| *ms > 0),
            expire_after_ms: read("expire_after", duration, "a duration such as \"30d\""),
        };
        if let Err(why) = settings.terms() {
            self.report(project.get("entities").and_then(Item::span), why);
        }
        has_entities.then_some(settings)
    }

    fn is_true(&mut self, table: &dyn TableLike, name: &str) -> bool {
        let item = table.get(name);
        if let Some(item) = item.filter(|item| !item.is_bool()) {
            self.mismatch(name, "true or false", item);
        }
        item.and_then(Item::as_bool).unwrap_or_default()
    }

    /// Each is a table, or only its expression.
    fn schedules(&mut self, project: &dyn TableLike) -> BTreeMap<String, Schedule> {
        let mut schedules = BTreeMap::new();
        for (name, item) in self.entries(project, "schedules") {
            let (cron, time_zone) = match item
                .as_table_like()
                .filter(|table| table.contains_key("cron"))
            {
                Some(table) => {
                    self.check_names(table, &["cron", "time_zone"]);
                    (self.text(table, "cron"), self.text(table, "time_zone"))
                }
                None if item.is_str() => (item.as_str().map(str::to_owned), None),
                None => {
                    self.mismatch(name, "{ cron = \"30 2 * * *\", time_zone = \"UTC\" }", item);
                    continue;
                }
            };
            let time_zone = time_zone.unwrap_or_else(|| "UTC".to_owned());
            schedules.extend(cron.map(|cron| (name.to_owned(), Schedule { cron, time_zone })));
        }
        schedules
    }

    fn limits(&mut self, project: &dyn TableLike) -> Vec<(String, String)> {
        let mut limits = Vec::new();
        for (name, item) in self.entries(project, "limits") {
            let value = item.as_str().map(str::to_owned);
            match value.or_else(|| item.as_integer().map(|number| number.to_string())) {
                Some(value) => limits.push((name.to_owned(), value)),
                None => self.mismatch(name, "a number, or a text such as \"64MiB\"", item),
            }
        }
        limits
    }

    fn environment(&mut self, project: &dyn TableLike) -> BTreeMap<String, String> {
        let mut environment = BTreeMap::new();
        for (name, item) in self.entries(project, "environment") {
            let Some(value) = item.as_str() else {
                self.mismatch(name, "a text in quotes", item);
                continue;
            };
            match env_file::check(name, value) {
                Ok(()) => {
                    environment.insert(name.to_owned(), value.to_owned());
                }
                Err(why) => self.report(item.span(), why),
            }
        }
        environment
    }

    fn accepts(&mut self, project: &dyn TableLike) -> Accepts {
        let Some(table) = self.table(project, "accepts") else {
            return Accepts::default();
        };
        self.check_names(table, ACCEPTS_FIELDS);
        Accepts {
            senders: self.accepted(table, "senders"),
            performatives: self.accepted(table, "performatives"),
            rate: self.text(table, "rate"),
            signed: self.is_true(table, "signed"),
        }
    }

    /// SECURITY: an empty list reads like "none", but a deployment without entries accepts all.
    fn accepted(&mut self, table: &dyn TableLike, name: &str) -> Vec<String> {
        let list = self.list(table, name);
        if list.as_ref().is_some_and(Vec::is_empty) {
            let why = format!("`{name}` is empty: name at least one, or remove it to accept all");
            self.report(table.get(name).and_then(Item::span), why);
        }
        list.unwrap_or_default()
    }

    /// Reports the fields of a table that do not exist.
    fn check_names(&mut self, table: &dyn TableLike, known: &[&str]) {
        for (name, _item) in table.iter() {
            if known.contains(&name) {
                continue;
            }
            let advice = match suggest::nearest(name, known.iter().copied()) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("expected one of {}", known.join(", ")),
            };
            let span = table.key(name).and_then(toml_edit::Key::span);
            self.report(span, format!("unknown field `{name}`; {advice}"));
        }
    }

    fn text(&mut self, table: &dyn TableLike, name: &str) -> Option<String> {
        let item = table.get(name)?;
        match item.as_str() {
            Some(text) if !text.trim().is_empty() => return Some(text.to_owned()),
            Some(_empty) => self.report(item.span(), format!("`{name}` is empty")),
            None => self.mismatch(name, "a text in quotes", item),
        }
        None
    }

    fn list(&mut self, table: &dyn TableLike, name: &str) -> Option<Vec<String>> {
        let item = table.get(name)?;
        let texts = item.as_array().and_then(|array| {
            let texts = array.iter().map(|value| value.as_str().map(str::to_owned));
            texts.collect::<Option<Vec<_>>>()
        });
        if texts.is_none() {
            self.mismatch(name, "a list of texts, such as [\"one\", \"two\"]", item);
        }
        texts
    }

    fn table<'t>(&mut self, table: &'t dyn TableLike, name: &str) -> Option<&'t dyn TableLike> {
        let item = table.get(name)?;
        let inner = item.as_table_like();
        if inner.is_none() {
            self.mismatch(name, "a table", item);
        }
        inner
    }

    /// The entries of a table; none if it is absent.
    fn entries<'t>(&mut self, table: &'t dyn TableLike, name: &str) -> Vec<(&'t str, &'t Item)> {
        let table = self.table(table, name);
        table.map_or_else(Vec::new, |table| table.iter().collect())
    }

    fn mismatch(&mut self, name: &str, expected: &str, item: &Item) {
        let text = format!(
            "`{name}` must be {expected}, not a value of type {}",
            item.type_name()
        );
        self.report(item.span(), text);
    }

    fn report(&mut self, span: Option<Range<usize>>, text: String) {
        let start = span.map_or(0, |span| span.start);
        let before = self.text.get(..start).unwrap_or(self.text);
        let line = before.matches('\n').count() + 1;
        self.problems.push(Problem { line, text });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = r#"
# An agent with every field.
name = "billing"
program = "target/billing.wasm" # The build creates it.
build = "./build.sh"
services = ["billing", "invoices"]
protocols = ["request"]
rights = ["send acme/*"]

[limits]
memory = "64MiB"
host_calls = 5_000

[environment]
REGION = "eu"
EMPTY = ""

[accepts]
senders = ["acme/*"]
performatives = ["request"]
rate = "10/1"
signed = true
"#;

    fn words(text: &str) -> Option<Vec<String>> {
        Some(text.split(' ').map(str::to_owned).collect())
    }

    fn pair(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn project_file_sets_every_field() {
        let file = ProjectFile::parse(WHOLE).unwrap();
        assert_eq!(file.name.as_deref(), Some("billing"));
        assert_eq!(file.program, "target/billing.wasm");
        assert_eq!(file.build.as_deref(), Some("./build.sh"));
        assert_eq!(file.services, words("billing invoices"));
        assert_eq!(file.protocols, words("request"));
        assert_eq!(file.rights, Some(vec!["send acme/*".to_owned()]));
        let limits = [pair("memory", "64MiB"), pair("host_calls", "5000")];
        assert_eq!(file.limits, limits);
        let environment = BTreeMap::from([pair("REGION", "eu"), pair("EMPTY", "")]);
        assert_eq!(file.environment, environment);
        let accepts = Accepts {
            senders: vec!["acme/*".to_owned()],
            performatives: vec!["request".to_owned()],
            rate: Some("10/1".to_owned()),
            signed: true,
        };
        assert_eq!(file.accepts, accepts);
        let short = ProjectFile::parse("program = 'a.wasm'").unwrap();
        let expected = ProjectFile {
            program: "a.wasm".to_owned(),
            ..ProjectFile::default()
        };
        assert!(short == expected);
    }

    #[test]
    fn project_files_of_the_templates_are_valid_also_without_their_comments() {
        for template in [
            include_str!("../../../templates/rust/caxton.toml"),
            include_str!("../../../templates/c/caxton.toml"),
            include_str!("../../../templates/js/caxton.toml"),
            include_str!("../../../templates/python/caxton.toml"),
        ] {
            let text = template.replace("{{name}}", "billing");
            let file = ProjectFile::parse(&text).unwrap();
            assert_eq!(file.program, "billing.wasm");
            assert!(file.services.is_none() && file.limits.is_empty());
            // The first line is a sentence, the other comments are examples.
            let examples = text
                .lines()
                .skip(1)
                .map(|line| line.trim_start_matches("# "));
            let examples: Vec<&str> = examples.collect();
            let file = ProjectFile::parse(&examples.join("\n")).unwrap();
            assert_eq!(file.services, words("billing"));
            assert_eq!(file.limits, [pair("memory", "32MiB")]);
            assert_eq!(file.environment.len(), 1);
            assert_eq!(file.accepts.senders, ["default/*"]);
        }
    }

    #[test]
    fn idle_time_also_applies_to_entities_unless_it_is_never() {
        for (text, entities, expected) in [
            ("2s", false, (Some(2_000), None)),
            ("2s", true, (Some(2_000), Some(2_000))),
            ("never", true, (Some(0), None)),
        ] {
            let text = format!("program = 'a'\nidle_after = '{text}'\nentities = {entities}");
            let file = ProjectFile::parse(&text).unwrap();
            let of_entities = file.entities.and_then(|settings| settings.idle_after_ms);
            assert_eq!((file.idle_after_ms, of_entities), expected);
        }
    }

    #[test]
    fn journal_is_true_or_false() {
        let parsed = |line| ProjectFile::parse(&format!("program = 'a'\n{line}")).ok();
        let lines = ["", "journal = true", "journal = 'yes'"];
        assert_eq!(
            lines.map(|line| parsed(line).map(|file| file.journal)),
            [Some(None), Some(Some(true)), None]
        );
    }

    #[test]
    fn every_problem_is_reported_with_its_line() {
        for (text, expected) in [
            (
                "program = 'a.wasm'\nservces = ['a']\n[limit]\nmemory = 1\n",
                &[
                    (2, "did you mean `services`?"),
                    (3, "did you mean `limits`?"),
                ][..],
            ),
            (
                "program = 'a.wasm'\n[accepts]\nsender = []\nsigned = 'yes'",
                &[(3, "did you mean `senders`?"), (4, "must be true or false")],
            ),
            (
                "program = ['a.wasm']\nzebra = 1",
                &[(1, "must be a text"), (2, "expected one of name, program")],
            ),
            (
                "program = 'a.wasm'\n[accepts]\nsenders = []\nperformatives = []",
                &[(3, "`senders` is empty"), (4, "`performatives` is empty")],
            ),
            (
                "program = 'a'\nexpire_after = '1s'\nidle_after = '0s'",
                &[(2, "needs `entities = true`"), (3, "or \"never\"")],
            ),
            (
                "program = 'a'\nentities = true\nentities_max = 0\nexpire_after = 30",
                &[(2, "must be 1 to"), (4, "a duration")],
            ),
            ("name = 'a'", &[(1, "`program` is missing")]),
            (
                "program = ''\nservices = 'a'",
                &[(1, "empty"), (2, "a list")],
            ),
            ("program = 'a'\nlimits = 3", &[(2, "must be a table")]),
            ("program = 'a'\nname = b\n", &[(2, "")]),
            ("program = 'a'\nprogram = 'b'\n", &[(2, "duplicate")]),
        ] {
            let problems = ProjectFile::parse(text).err().unwrap();
            assert_eq!(problems.len(), expected.len(), "{text}: {problems:?}");
            for (problem, (line, part)) in problems.iter().zip(expected) {
                assert_eq!(problem.line, *line, "{text}: {problems:?}");
                assert!(problem.text.contains(part), "{text}: {problems:?}");
            }
        }
    }

    #[test]
    fn secrets_in_a_project_file_are_refused_without_their_values() {
        let key = ["-----BEGIN ", "PRIVATE KEY-----"].concat();
        let text = format!("program = 'a.wasm'\n[environment]\nPORT = 8080\nKEY = '{key}'\n");
        let problems = ProjectFile::parse(&text).err().unwrap();
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(problems[0].line == 3 && problems[0].text.contains("a text in quotes"));
        assert!(problems[1].line == 4 && problems[1].text.contains("KEY"));
        let shown = format!("{problems:?}");
        assert!(
            !shown.contains("8080") && !shown.contains("BEGIN"),
            "{shown}"
        );
    }
}

//! Standard output and standard error, with their width, colours and output formats. No other file writes to standard
//! output.

use std::{
    borrow::Cow,
    collections::BTreeSet,
    io::{self, IsTerminal, Write},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use anstream::{AutoStream, ColorChoice};
use caxton_api::types::DryRun;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use crate::commands::files;
use crate::{
    error::CliError,
    render::{
        Shape, details, document, input, jq::Filter, pager::Pager, progress::Progress, shapes,
        table, wrapped,
    },
    values,
};

/// How data is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::ValueEnum)]
pub enum Format {
    /// Table
    #[default]
    Table,
    /// Table with more columns and exact times
    Wide,
    /// One JSON document
    Json,
    /// One YAML document
    Yaml,
    /// Only names, one per line
    Name,
    /// One JSON document per line
    Ndjson,
}

impl Format {
    /// Whether the format is JSON: then there are no hints, and errors are problem documents.
    #[must_use]
    pub fn is_json(self) -> bool {
        matches!(self, Self::Json | Self::Ndjson)
    }

    /// Whether the format is for people.
    #[must_use]
    pub fn is_human(self) -> bool {
        matches!(self, Self::Table | Self::Wide)
    }
}

/// When to use colours.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::ValueEnum)]
pub enum Color {
    /// On a terminal, unless NO_COLOR or TERM=dumb is set
    #[default]
    Auto,
    /// Always, even in a pipe
    Always,
    /// Never
    Never,
}

/// Output and prompts of a command.
#[derive(Clone, Debug)]
pub struct Terminal {
    /// How data is written.
    pub format: Format,
    /// Whether prompts are disabled.
    pub no_input: bool,
    /// Whether progress and hints are hidden.
    pub quiet: bool,
    /// Whether the command repeats its output, and so goes on while nodes do not answer.
    pub is_watching: bool,
    /// The filter of `--jq`.
    pub filter: Option<Arc<Filter>>,
    /// The pager for long text.
    pub pager: Option<Pager>,
    color: Color,
    /// Nodes whose items the next list lacks.
    missing_nodes: Arc<Mutex<BTreeSet<String>>>,
    /// Whether `--limit` has cut the next list.
    is_truncated: Arc<AtomicBool>,
}

impl Terminal {
    /// Creates a terminal from the global flags.
    #[must_use]
    pub fn new(format: Format, color: Color, no_input: bool, quiet: bool) -> Self {
        Self {
            format,
            no_input,
            quiet,
            is_watching: false,
            filter: None,
            pager: None,
            color,
            missing_nodes: Arc::default(),
            is_truncated: Arc::default(),
        }
    }

    fn choice(&self, of: ColorChoice) -> ColorChoice {
        match self.color {
            Color::Auto => of,
            Color::Always => ColorChoice::Always,
            Color::Never => ColorChoice::Never,
        }
    }

    /// Standard output; colours are removed if they are not wanted.
    #[must_use]
    pub fn out(&self) -> AutoStream<io::StdoutLock<'static>> {
        let stream = io::stdout();
        let choice = self.choice(AutoStream::choice(&stream));
        AutoStream::new(stream.lock(), choice)
    }

    /// Standard error, likewise.
    #[must_use]
    pub fn err(&self) -> AutoStream<io::StderrLock<'static>> {
        let stream = io::stderr();
        let choice = self.choice(AutoStream::choice(&stream));
        AutoStream::new(stream.lock(), choice)
    }

    /// Whether standard output is a terminal.
    #[must_use]
    pub fn out_is_terminal(&self) -> bool {
        io::stdout().is_terminal()
    }

    /// Whether standard error is a terminal.
    #[must_use]
    pub fn err_is_terminal(&self) -> bool {
        io::stderr().is_terminal()
    }

    /// Whether prompts are possible.
    #[must_use]
    pub fn can_ask(&self) -> bool {
        !self.no_input && io::stdin().is_terminal() && self.err_is_terminal()
    }

    /// Width of standard output if it is a terminal.
    #[must_use]
    pub fn width(&self) -> Option<usize> {
        width_of(&io::stdout())
    }

    /// Width of standard error if it is a terminal.
    #[must_use]
    pub fn err_width(&self) -> Option<usize> {
        width_of(&io::stderr())
    }

    /// A progress display for long operations.
    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress::new(
            self.err_is_terminal() && !self.quiet,
            self.quiet || self.format.is_json(),
        )
    }

    /// A spinner with this text on a terminal, for a step that can take a moment; nothing elsewhere.
    #[must_use]
    pub fn spinner(&self, text: &str) -> Option<Progress> {
        let progress = self.err_is_terminal().then(|| self.progress())?;
        progress.step(text);
        Some(progress)
    }

    /// Writes one line of text to standard output.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn line(&self, text: &str) -> Result<(), CliError> {
        self.write_unpaged(&format!("{}\n", self.escaped(text)))
    }

    /// A document without characters that control a terminal. In YAML that can change a value, so files get it as it is.
    fn escaped<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if self.format.is_json() || (self.format == Format::Yaml && self.out_is_terminal()) {
            return document::escape_controls(text);
        }
        Cow::Borrowed(text)
    }

    /// Writes a hint to standard error, except in JSON formats and with `--quiet`.
    pub fn hint(&self, text: &str) {
        if !self.quiet && !self.format.is_json() {
            // Ignored: a missing hint must not fail the command.
            let _shown = writeln!(self.err(), "{text}");
        }
    }

    /// Ends an output for which all nodes were asked. `--watch` goes on, with a hint.
    ///
    /// # Errors
    /// Nodes did not answer, so `what` is incomplete.
    pub fn require_all_nodes<'a>(
        &self,
        what: &str,
        missing_nodes: impl IntoIterator<Item = &'a String>,
    ) -> Result<(), CliError> {
        let nodes = Vec::from_iter(missing_nodes.into_iter().map(String::as_str)).join(", ");
        if nodes.is_empty() {
            return Ok(());
        }
        let (what, why) = (
            format!("{what} is incomplete"),
            format!("no answer from {nodes}"),
        );
        if self.is_watching {
            self.hint(&format!("{what}: {why}"));
            return Ok(());
        }
        let error = CliError::new(
            &crate::explain::NO_NODE,
            crate::exit::Exit::Unreachable,
            what,
        );
        Err(error.why(why).command("caxton cluster status"))
    }

    /// The same for a list that was not written by [`Self::list`].
    ///
    /// # Errors
    /// Nodes did not answer.
    pub fn end_list(&self) -> Result<(), CliError> {
        self.require_all_nodes("the list", &self.take_missing_nodes())
    }

    /// Notes nodes that did not answer: the next list lacks their items.
    pub fn incomplete_list(&self, missing_nodes: BTreeSet<String>) {
        let noted = self.missing_nodes.lock();
        noted
            .unwrap_or_else(PoisonError::into_inner)
            .extend(missing_nodes);
    }

    /// Notes that the next list has more items than `--limit` permits.
    pub fn truncated_list(&self) {
        self.hint("there are more: raise --limit");
        self.is_truncated.store(true, Ordering::Relaxed);
    }

    /// The nodes whose items the next list lacks.
    pub fn missing_nodes(&self) -> BTreeSet<String> {
        self.missing_nodes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn take_missing_nodes(&self) -> BTreeSet<String> {
        let noted = self.missing_nodes.lock();
        std::mem::take(&mut *noted.unwrap_or_else(PoisonError::into_inner))
    }

    /// Writes bytes to standard output unchanged. For a terminal, control characters are escaped and a line end is added.
    ///
    /// # Errors
    /// They cannot be written.
    pub fn raw(&self, bytes: &[u8]) -> Result<(), CliError> {
        if self.filter.is_some() {
            return self.write_unpaged(&String::from_utf8_lossy(bytes));
        }
        if self.pager.is_some()
            && let Ok(text) = str::from_utf8(bytes)
        {
            let text = values::sanitize(text, true);
            return self.write(&format!("{}\n", text.strip_suffix('\n').unwrap_or(&text)));
        }
        self.raw_part(bytes)?;
        if bytes.ends_with(b"\n") {
            Ok(())
        } else {
            self.raw_end()
        }
    }

    /// Like [`Self::raw`], for a part of the output.
    ///
    /// # Errors
    /// They cannot be written.
    pub fn raw_part(&self, bytes: &[u8]) -> Result<(), CliError> {
        let mut out = io::stdout().lock();
        if out.is_terminal() {
            let text = values::sanitize(&String::from_utf8_lossy(bytes), true);
            out.write_all(text.as_bytes())?;
        } else {
            out.write_all(bytes)?;
        }
        out.flush()?;
        Ok(())
    }

    /// Ends the line if standard output is a terminal.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn raw_end(&self) -> Result<(), CliError> {
        let mut out = io::stdout().lock();
        if out.is_terminal() {
            out.write_all(b"\n")?;
        }
        Ok(())
    }

    /// Writes a list in the selected format. Documents name the nodes that did not answer in `missing_nodes`.
    ///
    /// # Errors
    /// It cannot be written; or nodes did not answer, and the items of the others were written.
    pub fn list<T: Serialize>(&self, shape: &Shape, items: &[T]) -> Result<(), CliError> {
        let items = items
            .iter()
            .map(document::value)
            .collect::<Result<Vec<_>, _>>()?;
        let missing_nodes = self.take_missing_nodes();
        // An empty list would read as the answer that there are none.
        if items.is_empty() && !missing_nodes.is_empty() && !self.is_watching {
            return self.require_all_nodes("the list", &missing_nodes);
        }
        let is_truncated = self.is_truncated.swap(false, Ordering::Relaxed);
        let whole = |items| {
            let mut list = document::list(shape, items);
            document::add_missing_nodes(&mut list, &missing_nodes);
            if let Some(fields) = list.as_object_mut().filter(|_| is_truncated) {
                fields.insert("is_truncated".to_owned(), true.into());
            }
            list
        };
        let text = match self.format {
            Format::Table | Format::Wide => {
                if items.is_empty() {
                    self.hint(&format!(
                        "no {}{}",
                        shape.plural,
                        if missing_nodes.is_empty() {
                            ""
                        } else {
                            " are known"
                        }
                    ));
                    return self.require_all_nodes("the list", &missing_nodes);
                }
                let wide = self.format == Format::Wide;
                table::render(shape.columns, &items, wide, self.width(), Timestamp::now())
            }
            Format::Json => document::json(&whole(items)),
            Format::Yaml => document::yaml(&whole(items))?,
            Format::Name => document::lines(items.iter().map(|item| shape.line(item))),
            Format::Ndjson => document::lines(
                items
                    .into_iter()
                    .map(|item| document::item(shape.kind, item).to_string()),
            ),
        };
        self.write(&text)?;
        self.require_all_nodes("the list", &missing_nodes)
    }

    /// Writes one object in the selected format.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn item<T: Serialize>(&self, shape: &Shape, item: &T) -> Result<(), CliError> {
        self.item_as(shape, item, |value| {
            let text = details::render(
                shape.columns,
                value,
                self.format == Format::Wide,
                Timestamp::now(),
            );
            details::fitted(&text, self.width().unwrap_or(usize::MAX))
        })
    }

    /// Like [`Self::item`], with a custom text for people.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn item_as<T: Serialize>(
        &self,
        shape: &Shape,
        item: &T,
        human: impl FnOnce(&Value) -> String,
    ) -> Result<(), CliError> {
        let value = document::value(item)?;
        let text = match self.format {
            Format::Table | Format::Wide => human(&value),
            Format::Json => document::json(&document::item(shape.kind, value)),
            Format::Yaml => document::yaml(&document::item(shape.kind, value))?,
            Format::Name => document::lines([shape.line(&value)]),
            Format::Ndjson => document::lines([document::item(shape.kind, value).to_string()]),
        };
        self.write(&text)
    }

    /// Writes text to standard output, through the filter or the pager if there is one.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn write(&self, text: &str) -> Result<(), CliError> {
        let text = &*self.escaped(text);
        if let Some(pager) = self.pager.as_ref().filter(|_| self.filter.is_none())
            && pager.show(text, self.has_colours(), self.format == Format::Wide)
        {
            return Ok(());
        }
        self.write_unpaged(text)
    }

    fn write_unpaged(&self, text: &str) -> Result<(), CliError> {
        if let Some(filter) = &self.filter {
            return filter.write(
                text.as_bytes(),
                &mut io::stdout().lock(),
                self.out_is_terminal(),
            );
        }
        let mut out = self.out();
        out.write_all(text.as_bytes())?;
        out.flush()?;
        Ok(())
    }

    /// Whether standard output shows colours.
    #[must_use]
    pub fn has_colours(&self) -> bool {
        self.choice(AutoStream::choice(&io::stdout())) != ColorChoice::Never
    }

    /// Writes what a command would do.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn dry_run(&self, plan: &DryRun) -> Result<(), CliError> {
        self.item_as(&shapes::DRY_RUN, plan, |value| {
            let hops = value.get("path").and_then(Value::as_array);
            let path = hops.map(|hops| {
                table::render(
                    shapes::DRY_RUN.columns,
                    hops,
                    false,
                    self.width(),
                    Timestamp::now(),
                )
            });
            path.unwrap_or_default() + &self.dry_run_text(&plan.effect)
        })
    }

    /// The effect of a dry run, for people.
    #[must_use]
    pub fn dry_run_text(&self, effect: &str) -> String {
        let text = format!("The command {effect}.");
        let text = wrapped("", &text, self.width().unwrap_or(usize::MAX));
        format!("{text}This was a dry run: nothing was changed.\n")
    }

    /// Prompts for one line on the terminal.
    ///
    /// # Errors
    /// The terminal cannot be read or written.
    pub fn ask(&self, question: &str) -> Result<String, CliError> {
        let mut err = self.err();
        write!(err, "{question} ")?;
        err.flush()?;
        drop(err);
        let mut line = String::new();
        input::reading(|| io::stdin().read_line(&mut line))?;
        Ok(line.trim().to_owned())
    }

    /// Reads standard input to its end.
    ///
    /// # Errors
    /// It cannot be read, or has more than `bytes_max`.
    pub fn read_input(&self, bytes_max: usize) -> Result<Vec<u8>, CliError> {
        input::reading(|| files::read_bounded(io::stdin().lock(), 0, bytes_max))
            .map_err(|error| files::unreadable("standard input".as_ref(), &error))
    }
}

fn width_of(stream: &(impl IsTerminal + std::os::fd::AsFd)) -> Option<usize> {
    if !stream.is_terminal() {
        return None;
    }
    let columns = rustix::termios::tcgetwinsize(stream).map_or(80, |size| usize::from(size.ws_col));
    Some(if columns == 0 { 80 } else { columns })
}

//! What the user of `caxton top` has selected, and the effect of each key. Pure.

use caxton_api::types::LoadOrder;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::overview::{Overview, Selection};

/// The orders through which `s` cycles.
const ORDERS: [LoadOrder; 7] = [
    LoadOrder::Mailbox,
    LoadOrder::Rate,
    LoadOrder::Latency,
    LoadOrder::Cpu,
    LoadOrder::Memory,
    LoadOrder::Failed,
    LoadOrder::Name,
];
/// Lines that Page Up and Page Down move.
const PAGE: isize = 10;
/// Longer than any `tenant/agent/ID`.
const FILTER_CHARS_MAX: usize = 390;

/// What the screen shows below its header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Page {
    /// Nodes and agents.
    #[default]
    Cluster,
    /// The details of an agent or entity.
    Agent(String),
    /// The last lines of an agent's log.
    Log(String),
    /// The recent traces of an agent.
    Traces(String),
    DeadLetters,
    Problems,
    Help,
}

/// What to do after a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Draw,
    /// The figures are those of another selection or page.
    Fetch,
    Quit,
}

/// The state of the screen.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) selection: Selection,
    pub(super) page: Page,
    /// The marked agent, by name, so that the mark follows it when the order changes. Without one, the first is marked.
    marked: Option<String>,
    /// Lines by which another page than the cluster is scrolled; for a log, from its end.
    pub(super) scroll: usize,
    /// The filter while it is typed.
    pub(super) typed: Option<String>,
    pub(super) is_paused: bool,
}

impl View {
    pub(super) fn new(selection: Selection) -> Self {
        Self {
            selection,
            ..Self::default()
        }
    }

    /// The position of the marked agent.
    pub(super) fn position(&self, overview: &Overview) -> usize {
        let is_marked = |address| Some(address) == self.marked.as_ref();
        overview
            .addresses()
            .into_iter()
            .position(is_marked)
            .unwrap_or(0)
    }

    pub(super) fn handle(&mut self, key: KeyEvent, overview: &Overview) -> Effect {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return if key.code == KeyCode::Char('c') {
                Effect::Quit
            } else {
                Effect::Draw
            };
        }
        if self.typed.is_some() {
            return self.edit(key.code);
        }
        let agent = match &self.page {
            Page::Agent(agent) | Page::Log(agent) | Page::Traces(agent) => Some(agent.clone()),
            _ => overview
                .addresses()
                .get(self.position(overview))
                .copied()
                .cloned(),
        };
        let page = match key.code {
            KeyCode::Char('q') if self.page == Page::Cluster => return Effect::Quit,
            KeyCode::Esc if self.page == Page::Cluster => {
                self.selection.filter.clear();
                return Effect::Fetch;
            }
            KeyCode::Char('q') | KeyCode::Esc => Some(Page::Cluster),
            KeyCode::Enter => agent.map(Page::Agent),
            KeyCode::Char('l') => agent.map(Page::Log),
            KeyCode::Char('t') => agent.map(Page::Traces),
            KeyCode::Char('d') => Some(Page::DeadLetters),
            KeyCode::Char('p') => Some(Page::Problems),
            KeyCode::Char('?') => Some(Page::Help),
            other => return self.adjust(other, overview),
        };
        let Some(page) = page else {
            return Effect::Draw;
        };
        (self.page, self.scroll) = (page, 0);
        Effect::Fetch
    }

    /// Handles a key that opens no page.
    fn adjust(&mut self, key: KeyCode, overview: &Overview) -> Effect {
        match key {
            KeyCode::Char('/') => {
                (self.page, self.typed) = (Page::Cluster, Some(self.selection.filter.clone()))
            }
            KeyCode::Char('s') => {
                let mut later = ORDERS
                    .into_iter()
                    .skip_while(|order| *order != self.selection.order);
                self.selection.order = later.nth(1).unwrap_or_default();
                return Effect::Fetch;
            }
            KeyCode::Char('e') => {
                self.page = Page::Cluster;
                self.selection.has_entities = !self.selection.has_entities;
                return Effect::Fetch;
            }
            KeyCode::Char(' ') => self.is_paused = !self.is_paused,
            KeyCode::Up | KeyCode::Char('k') => self.move_by(-1, overview),
            KeyCode::Down | KeyCode::Char('j') => self.move_by(1, overview),
            KeyCode::PageUp => self.move_by(-PAGE, overview),
            KeyCode::PageDown => self.move_by(PAGE, overview),
            _ => {}
        }
        Effect::Draw
    }

    fn move_by(&mut self, lines: isize, overview: &Overview) {
        match self.page {
            Page::Cluster => {
                let at = self.position(overview).saturating_add_signed(lines);
                let addresses = overview.addresses();
                self.marked = addresses.get(at).or(addresses.last()).copied().cloned();
            }
            Page::Log(_) => self.scroll = self.scroll.saturating_add_signed(-lines),
            _ => self.scroll = self.scroll.saturating_add_signed(lines),
        }
    }

    /// The filter applies with Enter: a request for each letter would use up the limit of requests.
    fn edit(&mut self, key: KeyCode) -> Effect {
        let mut typed = self.typed.take().unwrap_or_default();
        match key {
            KeyCode::Enter => {
                self.selection.filter = typed;
                return Effect::Fetch;
            }
            KeyCode::Esc => return Effect::Draw,
            KeyCode::Backspace => drop(typed.pop()),
            KeyCode::Char(letter) if typed.chars().count() < FILTER_CHARS_MAX => typed.push(letter),
            _ => {}
        }
        self.typed = Some(typed);
        Effect::Draw
    }
}

#[cfg(test)]
mod tests {
    use super::{super::overview::tests::example, *};

    fn press(view: &mut View, keys: &str) -> Option<Effect> {
        let key = |letter| match letter {
            '\n' => KeyCode::Enter,
            '\u{1b}' => KeyCode::Esc,
            letter => KeyCode::Char(letter),
        };
        let mut last = None;
        for letter in keys.chars() {
            last = Some(view.handle(key(letter).into(), &example(2)));
        }
        last
    }

    #[test]
    fn keys_open_the_pages_of_the_marked_agent() {
        let mut view = View::default();
        assert_eq!(press(&mut view, "jl"), Some(Effect::Fetch));
        assert_eq!(view.page, Page::Log("acme/node-1-1".to_owned()));
        press(&mut view, "t");
        assert_eq!(view.page, Page::Traces("acme/node-1-1".to_owned()));
        press(&mut view, "qjjjjj\n");
        assert_eq!(view.page, Page::Agent("acme/node-3-1".to_owned()));
        assert_eq!(press(&mut view, "qq"), Some(Effect::Quit));
    }

    #[test]
    fn keys_open_the_pages_of_the_marked_entity() {
        let mut view = View::default();
        assert_eq!(press(&mut view, "e"), Some(Effect::Fetch));
        assert!(view.selection.has_entities);
        let load = |id| caxton_api::types::EntityLoad {
            entity: format!("acme/chat/{id}"),
            ..Default::default()
        };
        let overview = Overview {
            entities: Some(vec![load("ann"), load("bob")]),
            ..example(2)
        };
        for key in "jjl".chars() {
            view.handle(KeyCode::Char(key).into(), &overview);
        }
        assert_eq!(view.page, Page::Log("acme/chat/bob".to_owned()));
    }

    #[test]
    fn letters_of_a_filter_are_no_commands() {
        let mut view = View::default();
        assert_eq!(press(&mut view, "/sql"), Some(Effect::Draw));
        assert_eq!(press(&mut view, "\n"), Some(Effect::Fetch));
        assert_eq!(
            (view.selection.filter.as_str(), &view.page),
            ("sql", &Page::Cluster)
        );
        press(&mut view, "/x\u{1b}s");
        assert_eq!(
            (view.selection.filter.as_str(), view.selection.order),
            ("sql", LoadOrder::Rate)
        );
        press(&mut view, "ssssss\u{1b}");
        assert_eq!(view.selection, Selection::default());
    }
}

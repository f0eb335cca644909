//! The terminal of `caxton top`: takes the whole screen, reads keys, and requests figures without delaying the keys.

use std::{io, time::Duration};

use caxton_api::paths;
use futures_util::{FutureExt as _, future::LocalBoxFuture};
use jiff::Timestamp;
use ratatui::{
    Frame, Terminal,
    backend::CrosstermBackend,
    crossterm::{
        cursor::Show,
        event::{self, Event, KeyCode, KeyEventKind, KeyModifiers},
        execute,
        terminal::{EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode},
    },
    layout::Rect,
    style::Style,
    text::{Line, Span, Text},
};
use reqwest::Method;
use rustix::process::{Signal, kill_current_process_group};
use serde_json::Value;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};

use super::{
    super::entity,
    draw::{self, Data},
    overview::{Overview, Selection, is_entity},
    view::{Effect, Page, View},
};
use crate::{
    client::{Client, Request},
    error::CliError,
    render::{input, table::Tone},
};

/// Keys are read this often: faster than a person notices.
const KEYS_EVERY: Duration = Duration::from_millis(30);
/// Log lines, traces or dead letters on a page.
const ITEMS: usize = 200;

type Fetched = Result<(Overview, Vec<Value>), CliError>;

/// The terminal while the command draws all of it. Dropping this restores it, also after a panic or a signal.
struct FullScreen;

impl FullScreen {
    fn enter() -> io::Result<Self> {
        input::set_full_screen(true);
        let entered = Self;
        enable_raw_mode()?;
        execute!(io::stdout(), EnterAlternateScreen)?;
        Ok(entered)
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // A closed terminal needs neither.
        let _closed = execute!(io::stdout(), LeaveAlternateScreen, Show);
        let _closed = disable_raw_mode();
        input::set_full_screen(false);
    }
}

/// Shows the cluster until the user quits.
pub(super) async fn run(
    client: &Client,
    selection: Selection,
    overview: Overview,
    interval: Duration,
    has_colours: bool,
) -> io::Result<()> {
    let (mut quit, mut hangup) = (signal(SignalKind::quit())?, signal(SignalKind::hangup())?);
    let mut full_screen = Some(FullScreen::enter()?);
    let mut terminal = Terminal::new(CrosstermBackend::new(io::stdout()))?;
    let (mut view, mut data) = (
        View::new(selection),
        Data {
            overview,
            ..Data::default()
        },
    );
    let mut fetching: Option<LocalBoxFuture<'_, Fetched>> = None;
    let (mut due, mut is_drawn) = (Instant::now() + interval, false);
    loop {
        if quit
            .recv()
            .now_or_never()
            .or(hangup.recv().now_or_never())
            .is_some()
        {
            return Ok(());
        }
        while event::poll(Duration::ZERO)? {
            is_drawn = false;
            let Event::Key(key) = event::read()? else {
                continue;
            };
            if key.code == KeyCode::Char('z') && key.modifiers.contains(KeyModifiers::CONTROL) {
                // The terminal sends no signal in this mode.
                drop(full_screen.take());
                suspend().await?;
                full_screen = Some(FullScreen::enter()?);
                terminal = Terminal::new(CrosstermBackend::new(io::stdout()))?;
            }
            match (key.kind == KeyEventKind::Press).then(|| view.handle(key, &data.overview)) {
                Some(Effect::Quit) => return Ok(()),
                Some(Effect::Fetch) => {
                    (data.items, fetching) = (None, Some(fetch(client, view.clone()).boxed_local()))
                }
                Some(Effect::Draw) | None => {}
            }
        }
        if Instant::now() >= due && !view.is_paused {
            if fetching.is_some() {
                data.error
                    .get_or_insert_with(|| "the node is slow, or limits the requests".to_owned());
            }
            fetching.get_or_insert_with(|| fetch(client, view.clone()).boxed_local());
            (due, is_drawn) = (Instant::now() + interval, false);
        }
        if !std::mem::replace(&mut is_drawn, true) {
            terminal.draw(|frame| render(frame, &mut view, &data, has_colours))?;
        }
        let Some(pending) = &mut fetching else {
            sleep(KEYS_EVERY).await;
            continue;
        };
        let Ok(fetched) = tokio::time::timeout(KEYS_EVERY, pending).await else {
            continue;
        };
        (fetching, due, is_drawn) = (None, Instant::now() + interval, false);
        data.error = fetched.as_ref().err().map(|error| {
            [std::slice::from_ref(&error.what), &*error.why]
                .concat()
                .join(": ")
        });
        if let Ok((overview, items)) = fetched {
            data.overview = overview;
            data.items = Some(items);
        }
    }
}

/// Stops the process as Ctrl-Z does, and returns when it continues.
async fn suspend() -> io::Result<()> {
    let mut continued = signal(SignalKind::from_raw(Signal::CONT.as_raw()))?;
    kill_current_process_group(Signal::TSTP)?;
    // Another thread may receive the signal, so this one runs on for a moment. Without a shell, the signal is ignored.
    let _ignored = tokio::time::timeout(Duration::from_secs(1), continued.recv()).await;
    Ok(())
}

/// The figures, and the items of the view's page.
async fn fetch(client: &Client, view: View) -> Fetched {
    let items = match &view.page {
        Page::Cluster | Page::Problems | Page::Help => Vec::new(),
        Page::Agent(address) => {
            let path = if is_entity(address) {
                paths::AGENT_ENTITY
            } else {
                paths::AGENT
            };
            vec![
                client
                    .call(entity::request(client, Method::GET, address, path)?)
                    .await?,
            ]
        }
        Page::Log(address) => {
            let (agent, id) =
                entity::filter(&client.target().tenant, std::slice::from_ref(address))?;
            let request = Request::get(paths::LOGS)
                .query("agent", agent.concat())
                .query_if("entity", id);
            client.list(request.query("tail", ITEMS), ITEMS).await?
        }
        Page::Traces(agent) => {
            client
                .list(Request::get(paths::TRACES).query("agent", agent), ITEMS)
                .await?
        }
        Page::DeadLetters => {
            let request = Request::get(paths::DEAD_LETTERS)
                .query_if("tenant", view.selection.tenant.as_deref());
            client.list(request, ITEMS).await?
        }
    };
    Ok((Overview::fetch(client, &view.selection).await?, items))
}

fn render(frame: &mut Frame<'_>, view: &mut View, data: &Data, has_colours: bool) {
    let area = frame.area();
    let screen = draw::screen(
        view,
        data,
        (area.width.into(), area.height.into()),
        Timestamp::now(),
    );
    let style = |tone| match tone {
        Tone::Good if has_colours => Style::new().green(),
        Tone::Notable if has_colours => Style::new().yellow(),
        Tone::Bad if has_colours => Style::new().red().bold(),
        Tone::Heading | Tone::Bad => Style::new().bold(),
        Tone::Plain | Tone::Good | Tone::Notable => Style::new(),
    };
    let span = |(part, tone)| Span::styled(part, style(tone));
    let lines = screen
        .lines
        .into_iter()
        .map(|line| Line::from_iter(line.into_iter().map(span)));
    frame.render_widget(Text::from_iter(lines), area);
    if let Some((Ok(y), Ok(x))) = screen
        .mark
        .map(|(line, column)| (line.try_into(), column.try_into()))
    {
        let marked = Rect::new(x, y, area.width, 1).intersection(area);
        frame
            .buffer_mut()
            .set_style(marked, Style::new().reversed());
    }
}

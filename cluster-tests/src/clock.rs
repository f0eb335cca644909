//! A wall clock that a test can set, for all processes of a home.

use anyhow::{Context as _, Result};
use caxton_testing::{Need, needs};

use crate::Home;

/// The library that changes the wall clock of a process.
pub(crate) fn faketime() -> Result<String> {
    let library = Need::Faketime.path().context("libfaketime is missing")?;
    Ok(library.display().to_string())
}

/// Sets the clock of a node, relative to the real one.
pub type Shift = Box<dyn Fn(&str) -> std::io::Result<()> + Send + Sync>;

/// A home whose nodes have a clock that can be set; `None` if the test is skipped.
///
/// # Errors
/// The home cannot be created.
pub fn home_with_clock(binary: &str) -> Result<Option<(Home, Shift)>> {
    needs!(Faketime);
    let library = faketime()?;
    let home = Home::new(binary)?;
    let (clock, next) = (home.path().join("clock"), home.path().join("next"));
    let home = home.with_wrapper(vec![
        "env".to_owned(),
        format!("LD_PRELOAD={library}"),
        format!("FAKETIME_TIMESTAMP_FILE={}", clock.display()),
        "FAKETIME_NO_CACHE=1".to_owned(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
    ]);
    let shift =
        move |by: &str| std::fs::write(&next, by).and_then(|()| std::fs::rename(&next, &clock));
    shift("+0")?;
    Ok(Some((home, Box::new(shift))))
}

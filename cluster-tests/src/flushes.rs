//! Faults at the flushes of a node, by a preloaded library: see `flushes.c`.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Result, ensure};

use crate::{Home, clock::faketime};

/// Compiles the library in a home, and returns its path.
pub(crate) fn library(home: &Home) -> Result<String> {
    let [source, library] = ["flushes.c", "flushes.so"].map(|name| home.path().join(name));
    fs::write(&source, include_str!("flushes.c"))?;
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-o"])
        .arg(&library)
        .arg(source);
    ensure!(cc.status()?.success(), "cc has failed");
    Ok(library.display().to_string())
}

/// Kills the processes of a home at one of their flushes.
#[derive(Debug)]
pub struct Killer(PathBuf);

impl Killer {
    /// Adds it to a [home with a clock](crate::clock::home_with_clock).
    ///
    /// # Errors
    /// The library cannot be compiled.
    pub fn install(home: Home) -> Result<(Home, Self)> {
        let trigger = home.path().join("killing-flush");
        let wrapper = vec![
            "env".to_owned(),
            format!("LD_PRELOAD={} {}", library(&home)?, faketime()?),
            format!("KILLING_FLUSH={}", trigger.display()),
        ];
        Ok((home.with_wrapper(wrapper), Self(trigger)))
    }

    /// Kills each process from now on at its flush with this number, from 1; `None` kills none.
    ///
    /// # Errors
    /// The home cannot be written.
    pub fn set(&self, flush: Option<usize>) -> std::io::Result<()> {
        let text = flush.map(|number| number.to_string());
        fs::write(&self.0, text.unwrap_or_default())
    }
}

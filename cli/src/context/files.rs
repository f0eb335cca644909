//! The context files of a user, and which context is current.

use std::{
    fs, io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
};

use super::{Context, Environment};
use crate::{
    error::CliError,
    exit::Exit,
    explain,
    node::{durable, text},
    output_file,
};

/// Permission bits that a context file must not have: those of group and others.
const OTHERS: u32 = 0o077;

/// Second line of the file `current` if no command of the user selected the context.
const PRESELECTED: &str = "preselected";

/// The context files of this user.
#[derive(Clone, Debug)]
pub struct Contexts {
    pub(super) root: PathBuf,
}

impl Contexts {
    /// The contexts of the user with this environment: `${XDG_CONFIG_HOME:-~/.config}/caxton`.
    ///
    /// # Errors
    /// There is no home folder.
    pub fn of(environment: &Environment) -> Result<Self, CliError> {
        let config = environment.get("XDG_CONFIG_HOME").map(PathBuf::from);
        let home = || {
            environment
                .get("HOME")
                .map(|home| Path::new(home).join(".config"))
        };
        let base = config.filter(|path| path.is_absolute()).or_else(home);
        base.map(|base| Self {
            root: base.join("caxton"),
        })
        .ok_or_else(|| {
            CliError::new(&explain::NO_CONTEXT, Exit::Usage, "no folder for contexts")
                .why("neither XDG_CONFIG_HOME nor HOME is set")
                .fix("set HOME")
        })
    }

    /// The file of a context.
    ///
    /// # Errors
    /// The name is not valid.
    pub fn file(&self, name: &str) -> Result<PathBuf, CliError> {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if name.is_empty() || name.starts_with('.') || name.len() > 64 || !name.chars().all(plain) {
            let what = format!("invalid context name `{name}`");
            return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
                .fix("use at most 64 letters, digits, hyphens, underscores and dots"));
        }
        Ok(self.root.join("contexts").join(format!("{name}.yaml")))
    }

    /// Names of all contexts, sorted.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.root.join("contexts"))
            .into_iter()
            .flatten()
            .flatten();
        let mut names: Vec<String> = entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter_map(|file| file.strip_suffix(".yaml").map(str::to_owned))
            .filter(|name| self.file(name).is_ok())
            .collect();
        names.sort();
        names
    }

    /// Reads a context.
    ///
    /// # Errors
    /// The context does not exist, or its file is damaged.
    pub fn load(&self, name: &str) -> Result<Context, CliError> {
        let path = self.file(name)?;
        let bytes = fs::read(&path).map_err(|error| self.unreadable(name, &path, &error))?;
        let text = text::decode(&bytes).map_err(|error| {
            let what = format!("context `{name}` cannot be read");
            CliError::new(&explain::BAD_CONTEXT, Exit::Usage, what)
                .why(path.display().to_string())
                .because(&error)
        })?;
        serde_saphyr::from_str(&text).map_err(|error| {
            let what = format!("context `{name}` is damaged");
            // SECURITY: the parser's message quotes lines of the file, and one of them contains the key.
            let place = error
                .location()
                .map_or(String::new(), |at| format!(":{}", at.line()));
            CliError::new(&explain::BAD_CONTEXT, Exit::Usage, what).why(format!(
                "{}{place}: a field is missing, unknown or not a string",
                path.display()
            ))
        })
    }

    fn unreadable(&self, name: &str, path: &Path, error: &io::Error) -> CliError {
        if error.kind() != io::ErrorKind::NotFound {
            let what = format!("context `{name}` cannot be read");
            return CliError::new(&explain::BAD_CONTEXT, Exit::Usage, what)
                .why(path.display().to_string())
                .because(error);
        }
        let names = self.names();
        let mut missing = CliError::new(
            &explain::NO_CONTEXT,
            Exit::NotFound,
            format!("context `{name}` not found"),
        );
        missing.why = if names.is_empty() {
            vec!["there are no contexts on this machine".into()]
        } else {
            vec![format!("known contexts: {}", names.join(", "))]
        };
        match crate::suggest::nearest(name, names.iter().map(String::as_str)) {
            Some(near) => missing.corrected(name, near),
            None => missing,
        }
    }

    /// Writes a context atomically, readable only by its owner.
    ///
    /// # Errors
    /// The file cannot be written; the previous one is unchanged, unless only flushing its folder failed.
    pub fn save(&self, name: &str, context: &Context) -> Result<PathBuf, CliError> {
        let path = self.file(name)?;
        let text = serde_saphyr::to_string(context).map_err(|error| {
            CliError::new(
                &explain::INTERNAL,
                Exit::Failed,
                "the context cannot be written",
            )
            .because(&error)
        })?;
        self.write(&path, &text)?;
        Ok(path)
    }

    /// Stores the new root certificates of the cluster, if the context still has the previous ones.
    ///
    /// # Errors
    /// The context cannot be read or written; it is unchanged.
    pub fn replace_trust(&self, name: &str, before: &str, after: &str) -> Result<(), CliError> {
        let mut context = self.load(name)?;
        if context.ca_pem == before {
            after.clone_into(&mut context.ca_pem);
            self.save(name, &context)?;
        }
        Ok(())
    }

    /// Removes a context. If it was the current one, no context is current.
    ///
    /// # Errors
    /// The context does not exist, or it cannot be removed.
    pub fn remove(&self, name: &str) -> Result<(), CliError> {
        let path = self.file(name)?;
        fs::remove_file(&path).map_err(|error| self.unreadable(name, &path, &error))?;
        if self.current().as_deref() == Some(name) {
            fs::remove_file(self.root.join("current"))?;
        }
        Ok(())
    }

    /// The name of the current context.
    #[must_use]
    pub fn current(&self) -> Option<String> {
        let text = fs::read_to_string(self.root.join("current")).ok()?;
        let name = text.trim().lines().next()?.trim_end();
        self.file(name)
            .is_ok_and(|path| path.exists())
            .then(|| name.to_owned())
    }

    /// Whether the next context that a command adds becomes the current one: none is, or only a preselected one.
    #[must_use]
    pub fn selects_next(&self) -> bool {
        let text = fs::read_to_string(self.root.join("current")).unwrap_or_default();
        text.lines().nth(1) == Some(PRESELECTED) || self.current().is_none()
    }

    /// Selects the current context.
    ///
    /// # Errors
    /// The context does not exist, or the selection cannot be written.
    pub fn select(&self, name: &str) -> Result<(), CliError> {
        self.load(name)?;
        self.write(&self.root.join("current"), &format!("{name}\n"))
    }

    /// Selects a context until a command adds another one.
    ///
    /// # Errors
    /// The context does not exist, or the selection cannot be written.
    pub fn preselect(&self, name: &str) -> Result<(), CliError> {
        self.load(name)?;
        let text = format!("{name}\n{PRESELECTED}\n");
        self.write(&self.root.join("current"), &text)
    }

    /// The mode of a context file if other users can read it.
    ///
    /// # Errors
    /// The context does not exist.
    pub fn exposed(&self, name: &str) -> Result<Option<u32>, CliError> {
        let path = self.file(name)?;
        let seen = fs::metadata(&path).map_err(|error| self.unreadable(name, &path, &error))?;
        let mode = seen.permissions().mode() & 0o777;
        Ok((mode & OTHERS != 0).then_some(mode))
    }

    fn write(&self, path: &Path, text: &str) -> Result<(), CliError> {
        let folder = path.parent().unwrap_or(&self.root);
        let written = || -> io::Result<()> {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(folder)?;
            // Commands that run at the same time would share one draft. A file system without locks is still usable.
            let lock = fs::File::open(folder)?;
            let _unsupported = lock.lock();
            durable::write(path, text.as_bytes(), 0o600).map_err(|error| error.source)
        };
        written().map_err(|error| output_file::unwritten(path, &error))
    }
}

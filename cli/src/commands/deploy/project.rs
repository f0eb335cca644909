//! Agent projects: finds the folder with a `caxton.toml` and runs its build command.

use std::{
    env, fmt, fs,
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
};

use rustix::process::geteuid;
use tokio::process::Command;

use super::project_file::ProjectFile;
use crate::{
    commands::{App, files},
    error::CliError,
    exit::Exit,
    explain,
};

/// The name of a project file.
pub(crate) const PROJECT_FILE: &str = "caxton.toml";
/// Maximum size of a project file: 16 times the values that an environment may have.
const FILE_BYTES_MAX: usize = 256 << 10;
/// Maximum length of the shown end of a build's output. Compilers write the cause there.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// A project and its folder.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Project {
    pub(super) folder: PathBuf,
    pub(super) file: ProjectFile,
}

/// Shows only the folder.
impl fmt::Debug for Project {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Project").field(&self.folder).finish()
    }
}

impl Project {
    /// Opens the project in `folder`; without one, the project in the current folder or the nearest above it.
    ///
    /// # Errors
    /// There is no project, or its file is not valid.
    pub(crate) fn open(folder: Option<&Path>) -> Result<Self, CliError> {
        match folder {
            Some(folder) => Self::read(folder),
            None => {
                let here = env::current_dir().map_err(|error| {
                    let what = "the current folder cannot be read";
                    CliError::new(&explain::INPUT, Exit::Usage, what).because(&error)
                })?;
                Self::read(&find(&here)?)
            }
        }
    }

    fn read(folder: &Path) -> Result<Self, CliError> {
        let path = folder.join(PROJECT_FILE);
        if !path.exists() {
            let what = format!("`{}` contains no {PROJECT_FILE}", folder.display());
            return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
                .fix("name a FILE.wasm, or create a project")
                .command("caxton agent new my-agent"));
        }
        let text = files::read_text(&path, FILE_BYTES_MAX)?;
        let file = ProjectFile::parse(&text).map_err(|problems| {
            let what = format!("`{}` is not valid", path.display());
            let mut error = CliError::new(&explain::INPUT, Exit::Usage, what);
            let problems = problems.iter();
            error.why = problems
                .map(|problem| {
                    format!(
                        "line {}: {}{}",
                        problem.line,
                        problem.text,
                        excerpt(&text, problem)
                    )
                })
                .collect();
            error
        })?;
        Ok(Self {
            folder: folder.to_owned(),
            file,
        })
    }

    /// The folder of the project.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The program as a target of `agent deploy`.
    pub(crate) fn program(&self) -> String {
        let program = &self.file.program;
        if program.starts_with("demo:") || program.starts_with("sha256:") {
            return program.clone();
        }
        self.folder.join(program).to_string_lossy().into_owned()
    }

    /// Runs the build command of `agent` in the folder of the project. Its output is shown if it fails, or with
    /// `is_verbose`.
    ///
    /// # Errors
    /// The command cannot be started or fails.
    ///
    /// # Cancel safety
    /// The shell is killed; what it had written remains.
    pub(crate) async fn build(
        &self,
        app: &App,
        agent: &str,
        args: &crate::args::Deploy,
    ) -> Result<(), CliError> {
        let is_verbose = args.verbose;
        let Some(command) = &self.file.build else {
            return Ok(());
        };
        let failed = || {
            let what = format!("the build in `{}` failed", self.folder.display());
            CliError::new(&explain::BUILD, Exit::Failed, what)
        };
        let cannot = |error: io::Error| failed().because(&error);
        let mut output = tempfile::tempfile().map_err(cannot)?;
        let (out, err): (Stdio, Stdio) = if is_verbose {
            // Standard output is for the result of the deployment.
            (io::stderr().into(), io::stderr().into())
        } else {
            let again = || output.try_clone().map(Stdio::from).map_err(cannot);
            (again()?, again()?)
        };
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", command]).current_dir(&self.folder);
        shell.envs(args.is_development.then_some(("CAXTON_DEV", "1")));
        shell.stdin(Stdio::null()).stdout(out).stderr(err);
        let progress = (!is_verbose).then(|| app.terminal.progress());
        if let Some(progress) = &progress {
            progress.step(&format!("  {agent}  {command} …"));
        }
        let status = shell.kill_on_drop(true).status().await;
        drop(progress);
        let status = status.map_err(cannot)?;
        if status.success() {
            return Ok(());
        }
        let text = end_of(&mut output).map_err(cannot)?;
        let mut error = failed().why(format!("`{command}`: {status}"));
        if let Some((why, fix)) = why_unusable(&self.folder, command) {
            error = error.why(why).fix(fix);
        }
        if app.terminal.format.is_json() {
            let lines = text.lines().map(str::to_owned);
            return Err(CliError {
                why: error.why.into_iter().chain(lines).collect(),
                ..error
            });
        }
        app.terminal.err().write_all(text.as_bytes())?;
        Err(error)
    }
}

/// The nearest folder with a project file, from `here` upwards.
fn find(here: &Path) -> Result<PathBuf, CliError> {
    let found = here
        .ancestors()
        .find(|folder| folder.join(PROJECT_FILE).is_file());
    let Some(folder) = found else {
        let what =
            format!("no target is given, and no {PROJECT_FILE} is in this folder or above it");
        return Err(CliError::new(&explain::USAGE, Exit::Usage, what)
            .fix("name a FILE.wasm, or create a project")
            .command("caxton agent new my-agent"));
    };
    // SECURITY: a project file contains a command. In a shared folder such as /tmp, another user could leave one for
    // everybody who works below it.
    let owner = fs::metadata(folder.join(PROJECT_FILE)).map(|file| file.uid());
    let is_trusted = owner.is_ok_and(|owner| owner == geteuid().as_raw() || owner == 0);
    if folder != here && !is_trusted {
        let shown = folder.display();
        let what = format!("`{shown}/{PROJECT_FILE}` belongs to another user");
        return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
            .why("its build command would run as you")
            .fix("if you trust it, name the folder")
            .command(format!(
                "caxton agent deploy {}",
                crate::values::shell_word(&shown.to_string())
            )));
    }
    Ok(folder.to_owned())
}

/// Why the script with which a command begins cannot run, and the remedy. The shell only says "not found" or "denied".
fn why_unusable(folder: &Path, command: &str) -> Option<(String, String)> {
    let name = command
        .split_whitespace()
        .next()
        .filter(|name| name.contains('/'))?;
    let mut file = fs::File::open(folder.join(name)).ok()?;
    if file.metadata().ok()?.mode() & 0o111 == 0 {
        let fix =
            format!("run `chmod +x {name}`, and for Git `git update-index --chmod=+x {name}`");
        return Some((format!("`{name}` is not executable"), fix));
    }
    let mut start = [0; 256];
    let length = file.read(&mut start).ok()?;
    let line = start.get(..length)?.split(|byte| *byte == b'\n').next()?;
    (line.starts_with(b"#!") && line.ends_with(b"\r")).then(|| {
        (
            format!("`{name}` has the line endings of Windows (CRLF)"),
            "save it with LF, and add `*.sh text eol=lf` to .gitattributes".to_owned(),
        )
    })
}

/// The last lines of a build's output.
fn end_of(output: &mut fs::File) -> io::Result<String> {
    let length = output.seek(SeekFrom::End(0))?;
    let start = length.saturating_sub(OUTPUT_BYTES_MAX);
    output.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    output.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    if start == 0 {
        return Ok(text.into_owned());
    }
    let whole = text.split_once('\n').map_or(&*text, |(_cut, rest)| rest);
    Ok(format!("…\n{whole}"))
}

/// The line of an unknown field, with a caret. Values are left out, because they may be secrets.
fn excerpt(text: &str, problem: &super::project_file::Problem) -> String {
    let field = problem
        .text
        .strip_prefix("unknown field `")
        .and_then(|rest| rest.split('`').next());
    let line = text
        .lines()
        .nth(problem.line.saturating_sub(1))
        .unwrap_or_default();
    let (start, value) = line
        .split_once('=')
        .map_or((line, ""), |(start, _)| (start, "= …"));
    let Some(before) = field.and_then(|field| start.get(..start.find(field)?)) else {
        return String::new();
    };
    format!(
        "\n  | {start}{value}\n  | {}^",
        " ".repeat(before.chars().count())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn project_is_found_from_every_folder_below() {
        let root = tempfile::tempdir().unwrap();
        let project = root.path().join("billing");
        let deep = project.join("src/rules");
        fs::create_dir_all(&deep).unwrap();
        assert!(find(&deep).unwrap_err().fix[1] == "caxton agent new my-agent");
        fs::write(project.join(PROJECT_FILE), "program = 'billing.wasm'\n").unwrap();
        assert_eq!(find(&deep).unwrap(), project);
        assert_eq!(find(&project).unwrap(), project);
        let opened = Project::open(Some(&project)).unwrap();
        assert_eq!(Path::new(&opened.program()), project.join("billing.wasm"));
        assert!(Project::open(Some(&deep)).is_err());
    }

    #[test]
    fn long_build_output_is_cut_at_a_line() {
        let mut output = tempfile::tempfile().unwrap();
        writeln!(output, "first\nlast").unwrap();
        assert_eq!(end_of(&mut output).unwrap(), "first\nlast\n");
        for number in 0..20_000 {
            writeln!(output, "line {number}").unwrap();
        }
        let end = end_of(&mut output).unwrap();
        assert!(end.len() <= 65_540 && end.starts_with("…\nline "), "{end}");
        assert!(end.ends_with("line 19999\n"));
    }
}

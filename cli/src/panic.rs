//! The report of a panic: its location, a file with the backtrace, and how to report the bug. The panic message and the
//! arguments are left out, because they may contain data of a tenant.

use std::{
    backtrace::Backtrace,
    fs::OpenOptions,
    io::Write,
    os::unix::fs::OpenOptionsExt as _,
    panic,
    path::{Path, PathBuf},
};

use caxton_capabilities::hex::hex;

/// Installs the panic hook for a command. In a node the supervisor handles the panic, so the report is a single line.
pub fn install(in_node: bool, command: String) {
    panic::set_hook(Box::new(move |panic| {
        // The database panics on a damaged file, which `caxton store` then reports as a finding.
        let is_database = |at: &panic::Location<'_>| at.file().contains("/redb-");
        if !in_node && panic.location().is_some_and(is_database) {
            return;
        }
        let place = panic.location().map_or_else(
            || "an unknown location".to_owned(),
            |at| format!("{}:{}", at.file(), at.line()),
        );
        let text = if in_node {
            in_node_text(&place)
        } else {
            report(&place, &command, &std::env::temp_dir())
        };
        // If standard error is closed, there is nowhere to report that.
        let _shown = anstream::stderr().write_all(text.as_bytes());
    }));
}

fn in_node_text(place: &str) -> String {
    format!("caxton: a component of the node panicked at {place}; its supervisor handles it\n")
}

/// Writes the report into `folder`, and returns the text for the user.
fn report(place: &str, command: &str, folder: &Path) -> String {
    let mut id = [0; 16];
    let _stays_zero = aws_lc_rs::rand::fill(&mut id);
    let (id, version) = (hex(&id), env!("CARGO_PKG_VERSION"));
    // The packages' binary has no symbols. With these addresses, `addr2line` finds the frames in `caxton.debug`.
    let backtrace = Backtrace::force_capture();
    let loaded_at = load_address().unwrap_or_else(|| "an unknown address".to_owned());
    let contents = format!(
        "caxton {version}: `{command}` panicked at {place}\ntrace {id}\nloaded at {loaded_at}\n\n{backtrace:#}\n"
    );
    let evidence = match save(folder.join(format!("caxton-panic-{id}.txt")), &contents) {
        Some(file) => file.display().to_string(),
        None => "these lines".to_owned(),
    };
    format!(
        "error[CX1099]: internal error of the command\n\
         \x20 why   a panic at {place}, in caxton {version}\n\
         \x20 hint  report it at {}/issues, and attach {evidence}\n\
         \x20 fix   caxton debug bundle\n\
         \x20 more  caxton explain CX1099 · trace {id}\n",
        env!("CARGO_PKG_REPOSITORY"),
    )
}

/// The address of the first mapping of the executable.
fn load_address() -> Option<String> {
    let executable = std::env::current_exe().ok()?;
    let maps = std::fs::read_to_string("/proc/self/maps").ok()?;
    let path = executable.to_str()?;
    let mapping = maps.lines().find(|line| line.ends_with(path))?;
    Some(format!("0x{}", mapping.split('-').next()?))
}

fn save(path: PathBuf, contents: &str) -> Option<PathBuf> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)
        .ok()?;
    file.write_all(contents.as_bytes()).ok().map(|()| path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_reports_name_their_file_and_trace() {
        let folder = tempfile::tempdir().unwrap();
        let text = report("cli/src/x.rs:7", "agent list", folder.path());
        let file = folder
            .path()
            .read_dir()
            .unwrap()
            .next()
            .unwrap()
            .unwrap()
            .path();
        assert!(
            text.contains(&format!("/issues, and attach {}", file.display())),
            "{text}"
        );
        let trace = text.rsplit_once("trace ").unwrap().1;
        let saved = std::fs::read_to_string(file).unwrap();
        assert!(
            saved.contains(&format!(
                "`agent list` panicked at cli/src/x.rs:7\ntrace {trace}"
            )),
            "{saved}"
        );
        let address =
            |text: &str| u64::from_str_radix(text.split_whitespace().next().unwrap(), 16).unwrap();
        let mut addresses = saved.split(" 0x").skip(1).map(address);
        let (loaded_at, first_frame) = (addresses.next().unwrap(), addresses.next().unwrap());
        let bytes = std::env::current_exe().unwrap().metadata().unwrap().len();
        assert!(
            (loaded_at..loaded_at + bytes).contains(&first_frame),
            "{saved}"
        );
        assert!(report("x", "", Path::new("/no/such/folder")).contains("attach these lines"));
        assert_eq!(in_node_text("x").lines().count(), 1);
    }
}

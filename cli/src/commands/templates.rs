//! The files of a new agent project, embedded at compile time: the template of the language, the WIT contract, and the SDK.
//! A test compares the lists with the folders, so that no file is forgotten.

use crate::args::Lang;

/// One file of a project.
#[derive(Clone, Copy, Debug)]
pub(super) struct File {
    /// The path in the project.
    pub(super) path: &'static str,
    /// The contents; `{{name}}` in templates is replaced.
    pub(super) content: Content,
}

/// The contents of a file.
#[derive(Clone, Copy, Debug)]
pub(super) enum Content {
    /// A template.
    Template(&'static str),
    /// Text without placeholders.
    Text(&'static str),
    /// Binary data.
    Bytes(&'static [u8]),
}

macro_rules! template {
    ($lang:literal: $($path:literal $(from $file:literal)?),* $(,)?) => {
        &[$(File { path: $path, content: Content::Template(template!(@file $lang $path $($file)?)) }),*]
    };
    (@file $lang:literal $path:literal $file:literal) => {
        include_str!(concat!("../../templates/", $lang, "/", $file))
    };
    (@file $lang:literal $path:literal) => {
        include_str!(concat!("../../templates/", $lang, "/", $path))
    };
}

const RUST: &[File] = template!("rust":
    "src/lib.rs", "Cargo.toml" from "Cargo.toml.template", "caxton.toml", "README.md", ".gitattributes", ".gitignore", "build.sh");
const C: &[File] = template!("c":
    "handler.c", "test.c", "caxton.toml", "README.md", ".gitattributes", ".gitignore", "build.sh");
const JS: &[File] = template!("js":
    "agent.js", "agent.test.js", "package.json", "caxton.toml", "README.md", ".gitattributes", ".gitignore", "build.sh");
const TS: &[File] = template!("ts":
    "agent.ts" from "agent.ts.template", "agent.test.ts", "package.json", "tsconfig.json", "README.md");
const TS_FROM_JS: &[File] =
    template!("js": "caxton.toml", ".gitattributes", ".gitignore", "build.sh");
const PYTHON: &[File] = template!("python":
    "app.py", "test_app.py", "pyproject.toml", "caxton.toml", "README.md", ".gitattributes", ".gitignore", "build.sh");

/// Files below a folder of `sandbox`, for a folder of the project.
macro_rules! copies {
    ($from:literal => $to:literal: $($path:literal),* $(,)?) => {
        copies!(include_str Text: $from => $to: $($path),*)
    };
    ($include:ident $kind:ident: $from:literal => $to:literal: $($path:literal),* $(,)?) => {
        &[$(File {
            path: concat!($to, "/", $path),
            content: Content::$kind($include!(concat!("../../../sandbox/", $from, "/", $path))),
        }),*]
    };
}

const CONTRACT: &[File] = copies!("wit" => "wit": "agent.wit");

const RUST_SDK: &[File] = copies!("sdk-rust" => "sdk":
    "Cargo.toml",
    "src/authority.rs",
    "src/databases.rs",
    "src/entities.rs",
    "src/error.rs",
    "src/fake.rs",
    "src/fake/authority.rs",
    "src/fake/calls.rs",
    "src/fake/clock.rs",
    "src/fake/databases.rs",
    "src/fake/entities.rs",
    "src/fake/external.rs",
    "src/fake/http.rs",
    "src/fake/imports.rs",
    "src/fake/limits.rs",
    "src/fake/migration.rs",
    "src/fake/models.rs",
    "src/fake/protocol.rs",
    "src/fake/secrets.rs",
    "src/fake/tasks.rs",
    "src/fake/tests.rs",
    "src/fake/tests/calls.rs",
    "src/fake/tests/databases.rs",
    "src/fake/tests/entities.rs",
    "src/fake/tests/http.rs",
    "src/fake/tests/migration.rs",
    "src/fake/tests/models.rs",
    "src/fake/tests/tasks.rs",
    "src/fake/tests/timers.rs",
    "src/fake/tests/tools.rs",
    "src/fake/tests/topics.rs",
    "src/fake/timers.rs",
    "src/fake/tools.rs",
    "src/fake/topics.rs",
    "src/host.rs",
    "src/host/calls.rs",
    "src/host/external.rs",
    "src/host/wasi.rs",
    "src/http.rs",
    "src/json.rs",
    "src/labels.rs",
    "src/lib.rs",
    "src/migration.rs",
    "src/models.rs",
    "src/tasks.rs",
    "src/tasks/handle.rs",
    "src/tasks/streams.rs",
    "src/tools.rs",
    "wit/wasi.wit",
);

/// The versions of the libraries with which the SDK was tested. Cargo adds the project itself.
const RUST_LOCK: &[File] = &[File {
    path: "Cargo.lock",
    content: Content::Text(include_str!("../../../sandbox/sdk-rust/Cargo.lock")),
}];

const C_SDK: &[File] = copies!("sdk-c" => "sdk":
    "bindings/agent.c",
    "bindings/agent.h",
    "caxton.c",
    "caxton.h",
    "databases.c",
    "external.h",
    "fake.h",
    "fake/calls.c",
    "fake/conversations.c",
    "fake/entities.c",
    "fake/external.h",
    "fake/http.c",
    "fake/imports.c",
    "fake/memory.c",
    "fake/memory.h",
    "fake/migration.c",
    "fake/models.c",
    "fake/node.c",
    "fake/node.h",
    "fake/protocol.c",
    "fake/protocol.h",
    "fake/tasks.c",
    "fake/timers.c",
    "fake/tools.c",
    "fake/topics.c",
    "host.c",
    "host.h",
    "http.c",
    "internal.h",
    "json.h",
    "models.c",
    "tasks.c",
    "tasks.h",
    "tools.c",
);

const C_OBJECTS: &[File] = copies!(include_bytes Bytes: "sdk-c" => "sdk":
    "bindings/agent_component_type.o",
    "imports.o",
);

const PYTHON_SDK: &[File] = copies!("sdk-python/src" => "sdk":
    "caxton/__init__.py",
    "caxton/authority.py",
    "caxton/component.py",
    "caxton/databases.py",
    "caxton/errors.py",
    "caxton/event_loop.py",
    "caxton/fake/__init__.py",
    "caxton/fake/authority.py",
    "caxton/fake/calls.py",
    "caxton/fake/conversations.py",
    "caxton/fake/databases.py",
    "caxton/fake/external.py",
    "caxton/fake/http.py",
    "caxton/fake/limits.py",
    "caxton/fake/messages.py",
    "caxton/fake/models.py",
    "caxton/fake/node.py",
    "caxton/fake/reaction.py",
    "caxton/fake/script.py",
    "caxton/fake/secrets.py",
    "caxton/fake/tasks.py",
    "caxton/fake/timers.py",
    "caxton/fake/tools.py",
    "caxton/fake/topics.py",
    "caxton/host.py",
    "caxton/http.py",
    "caxton/libraries/__init__.py",
    "caxton/libraries/development.py",
    "caxton/libraries/development_build.py",
    "caxton/libraries/exchange.py",
    "caxton/libraries/files.py",
    "caxton/libraries/for_httpx.py",
    "caxton/libraries/for_requests.py",
    "caxton/libraries/for_urllib.py",
    "caxton/libraries/hooks.py",
    "caxton/libraries/jiter_stand_in.py",
    "caxton/libraries/program.py",
    "caxton/libraries/ssl_stand_in.py",
    "caxton/libraries/time_formats.py",
    "caxton/logs.py",
    "caxton/mcp.py",
    "caxton/messages.py",
    "caxton/models.py",
    "caxton/program.py",
    "caxton/py.typed",
    "caxton/tasks.py",
);

const JS_SDK: &[File] = copies!("sdk-js" => "sdk":
    "build.js",
    "bundle.js",
    "databases.d.ts",
    "development.js",
    "external.d.ts",
    "fake/authority.js",
    "fake/calls.js",
    "fake/conversations.js",
    "fake/databases.js",
    "fake/driver.js",
    "fake/external.js",
    "fake/http.js",
    "fake/index.d.ts",
    "fake/index.js",
    "fake/limits.js",
    "fake/messages.js",
    "fake/models.js",
    "fake/node.js",
    "fake/reaction.js",
    "fake/script.js",
    "fake/secrets.js",
    "fake/tasks.js",
    "fake/timers.js",
    "fake/tools.js",
    "fake/topics.js",
    "index.d.ts",
    "index.js",
    "lower.js",
    "package.json",
    "src/ai-sdk.js",
    "src/component.js",
    "src/contract.d.ts",
    "src/databases.js",
    "src/development/entry.js",
    "src/development/load.js",
    "src/engine/globals.js",
    "src/engine/integers.js",
    "src/engine/jobs.js",
    "src/engine/process.js",
    "src/model-keys.js",
    "src/engine/promise.js",
    "src/engine/web.js",
    "src/errors.js",
    "src/host.js",
    "src/http.js",
    "src/locales.js",
    "src/logs.js",
    "src/loop.js",
    "src/messages.js",
    "src/models.js",
    "src/no-authority.js",
    "src/no-external.js",
    "src/program.js",
    "src/tasks.js",
    "src/text.js",
    "src/tools.js",
    "src/web/bodies.js",
    "src/web/encoding.js",
    "src/web/events.js",
    "src/web/fetch.js",
    "src/web/forms.js",
    "src/web/headers.js",
    "src/web/timers.js",
    "tasks.d.ts",
    "wit/world.wit",
);

/// The files of a project in a language.
pub(super) fn files(lang: Lang) -> impl Iterator<Item = &'static File> {
    let (template, sdk, more): (&[File], &[File], &[File]) = match lang {
        Lang::Rust => (RUST, RUST_SDK, RUST_LOCK),
        Lang::C => (C, C_SDK, C_OBJECTS),
        Lang::Js => (JS, JS_SDK, &[]),
        Lang::Ts => (TS, JS_SDK, TS_FROM_JS),
        Lang::Python => (PYTHON, PYTHON_SDK, &[]),
    };
    template.iter().chain(CONTRACT).chain(sdk).chain(more)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs, path::Path};

    use super::*;

    /// Folders that tools write into a checkout.
    const MADE: &[&str] = &["target", "node_modules", "__pycache__"];

    /// The files below a folder, without those in `left_out`, hidden folders and what tools made.
    fn on_disk(folder: &Path, left_out: &[&str]) -> BTreeSet<String> {
        fn walk(folder: &Path, prefix: &str, found: &mut BTreeSet<String>) {
            for entry in fs::read_dir(folder).unwrap() {
                let entry = entry.unwrap();
                let part = entry.file_name().into_string().unwrap();
                let name = format!("{prefix}{part}");
                // Also through a link: the SDK for C has the bindings of a demo.
                if !entry.path().is_dir() {
                    found.insert(name.trim_end_matches(".template").to_owned());
                } else if !part.starts_with('.') && !MADE.contains(&&*part) {
                    walk(&entry.path(), &format!("{name}/"), found);
                }
            }
        }
        let mut found = BTreeSet::new();
        walk(folder, "", &mut found);
        for name in left_out {
            let is_folder = name.ends_with('/');
            let before = found.len();
            found.retain(|file| {
                if is_folder {
                    !file.starts_with(name)
                } else {
                    file != name
                }
            });
            assert!(found.len() < before, "{} has no {name}", folder.display());
        }
        found
    }

    fn embedded(files: &[&[File]], strip: &str) -> BTreeSet<String> {
        files
            .iter()
            .copied()
            .flatten()
            .map(|file| file.path.strip_prefix(strip).unwrap().to_owned())
            .collect()
    }

    #[test]
    fn templates_include_every_file() {
        let templates = Path::new(env!("CARGO_MANIFEST_DIR")).join("templates");
        for (folder, files) in [
            ("rust", RUST),
            ("c", C),
            ("js", JS),
            ("ts", TS),
            ("python", PYTHON),
        ] {
            let here = on_disk(&templates.join(folder), &[]);
            assert_eq!(embedded(&[files], ""), here, "{folder}");
        }
    }

    #[test]
    fn rust_project_pins_the_libraries_of_the_sdk() {
        let mut files = files(Lang::Rust);
        let lock = files.find(|file| file.path == "Cargo.lock").unwrap();
        let is_pinned = |text: &str| text.contains("name = \"wit-bindgen\"");
        assert!(matches!(lock.content, Content::Text(text) if is_pinned(text)));
    }

    #[test]
    fn projects_include_every_file_of_their_sdk() {
        /// The SDK's folder, the files of a project, and the files for work on the SDK itself.
        type Sdk = (
            &'static str,
            &'static [&'static [File]],
            &'static [&'static str],
        );
        let sdks: [Sdk; 4] = [
            ("sdk-rust", &[RUST_SDK], &["Cargo.lock", "README.md"]),
            (
                "sdk-c",
                &[C_SDK, C_OBJECTS],
                &[
                    "README.md",
                    "build.sh",
                    "test.c",
                    "test_external.c",
                    "test_tasks.c",
                ],
            ),
            ("sdk-python/src", &[PYTHON_SDK], &[]),
            (
                "sdk-js",
                &[JS_SDK],
                &["README.md", "test/", "tsconfig.json"],
            ),
        ];
        let sandbox = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sandbox");
        for (folder, files, left_out) in sdks {
            let here = on_disk(&sandbox.join(folder), left_out);
            assert_eq!(embedded(files, "sdk/"), here, "{folder}");
        }
    }
}

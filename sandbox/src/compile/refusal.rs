//! The reasons for refusing a program, with a fix for its author.

use serde::{Deserialize, Serialize};

/// A program was refused, before or after compiling it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// Neither a core module nor a component.
    #[error("the file is not WebAssembly: it does not start with `\\0asm`")]
    NotWasm,
    /// Precompiled machine code, which is never accepted.
    #[error("the file is a precompiled program: deploy the `.wasm` file it was compiled from")]
    Precompiled,
    /// Too many bytes.
    #[error("the program has {bytes} bytes; the limit is {max}")]
    TooLarge {
        /// Its size.
        bytes: u64,
        /// The limit.
        max: u64,
    },
    /// A core module without a component type.
    #[error(
        "the program is a core module without a component type: build it with a Caxton SDK (or with \
         wit-bindgen) against the world `caxton:agent/agent`, or turn it into a component with \
         `wasm-tools component new`"
    )]
    CoreWithoutType,
    /// A required export is missing.
    #[error(
        "the program does not export `{name}`: build it against the world `caxton:agent/agent`"
    )]
    MissingExport {
        /// Interface and function.
        name: String,
    },
    /// A required export has the wrong type.
    #[error(
        "the program's export `{name}` does not have the type that `caxton:agent@0.1.0` defines: {detail}"
    )]
    WrongExport {
        /// Interface and function.
        name: String,
        /// Where the types differ.
        detail: String,
    },
    /// An import that nodes do not provide.
    #[error("the program imports `{name}`, which nodes do not provide: {hint}")]
    UnknownImport {
        /// The import.
        name: String,
        /// The fix.
        hint: String,
    },
    /// An import has the wrong type.
    #[error("the program's import `{name}` does not have the type that nodes provide: {detail}")]
    WrongImport {
        /// The import.
        name: String,
        /// Where the types differ.
        detail: String,
    },
    /// An instance would need more than the largest limit.
    #[error("the program needs {value} {what}; the limit is {max}")]
    NeedsTooMuch {
        /// Memories, tables, core instances, bytes of memory or table elements.
        what: String,
        /// The needed number.
        value: u64,
        /// The limit.
        max: u64,
    },
    /// Invalid, or uses a feature that is disabled.
    #[error("the program is invalid: {detail}")]
    Invalid {
        /// The validator's error, at most 300 bytes.
        detail: String,
    },
}

impl Refusal {
    /// A stable word for the API, metrics and audit records.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::NotWasm => "not-wasm",
            Self::Precompiled => "precompiled",
            Self::TooLarge { .. } => "too-large",
            Self::CoreWithoutType => "core-without-type",
            Self::MissingExport { .. } => "missing-export",
            Self::WrongExport { .. } => "wrong-export",
            Self::UnknownImport { .. } => "unknown-import",
            Self::WrongImport { .. } => "wrong-import",
            Self::NeedsTooMuch { .. } => "needs-too-much",
            Self::Invalid { .. } => "invalid",
        }
    }

    /// [`Self::Invalid`] with a bounded message.
    pub(crate) fn invalid(error: impl std::fmt::Display) -> Self {
        let detail = detail(error);
        Self::Invalid { detail }
    }

    /// [`Self::UnknownImport`] with the fix for this import.
    pub(crate) fn unknown_import(name: &str) -> Self {
        Self::UnknownImport {
            name: detail(name),
            hint: hint(name).to_owned(),
        }
    }
}

/// Longest message of a validator.
const DETAIL_BYTES_MAX: usize = 300;

/// An error message as one bounded line.
pub(crate) fn detail(error: impl std::fmt::Display) -> String {
    crate::log_budget::one_line(&error.to_string(), DETAIL_BYTES_MAX)
}

fn hint(name: &str) -> &'static str {
    if name.starts_with("wasi") {
        "of WASI, programs can import version 0.2 of `wasi:io`, `wasi:clocks`, `wasi:random`, `wasi:cli` and \
         `wasi:http/outgoing-handler`; files, sockets and HTTP servers are not available"
    } else if name.starts_with(crate::bindings::PACKAGE) {
        "build the program against the WIT of `caxton:agent@0.1.0`"
    } else if name == "env" || name.starts_with("env.") || name.starts_with("__wbindgen") {
        "such imports come from AssemblyScript, wasm-bindgen or an unresolved C symbol; build with a Caxton \
         SDK or with wit-bindgen"
    } else {
        "programs can import the interfaces of `caxton:agent@0.1.0`, and clocks, random numbers, \
         environment, output and outgoing HTTP of WASI 0.2"
    }
}

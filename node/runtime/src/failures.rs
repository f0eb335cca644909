//! Converts errors of the sandbox into failures that actors handle.

use caxton_actors::ports::ProgramFailure;
use caxton_sandbox::{self as sandbox, AgentError, CompileError};
use caxton_store::ProgramError;

use crate::programs::RunError;

/// Converts an error of loading a program, and distinguishes failures of the node from those of the program.
pub(crate) fn unloaded(error: RunError) -> ProgramFailure {
    let reason = error.to_string();
    match error {
        RunError::Store(ProgramError::Io { .. })
        | RunError::Compile(
            CompileError::Busy { .. } | CompileError::Child { .. } | CompileError::Cache { .. },
        )
        | RunError::Stopping => ProgramFailure::unavailable(reason),
        RunError::Store(_) | RunError::Compile(_) | RunError::Load(_) => ProgramFailure {
            kind: "program",
            reason,
            own: None,
            lasting: false,
            exception: None,
        },
    }
}

/// Converts a fault for the actors. The reason contains the start of an error text that the program returned.
pub(crate) fn fault_of(fault: &sandbox::Fault) -> ProgramFailure {
    if matches!(fault, sandbox::Fault::NoWorker { .. }) {
        return ProgramFailure::unavailable(fault.to_string());
    }
    let own = match fault {
        sandbox::Fault::Agent(AgentError::Invalid(_)) => Some(true),
        sandbox::Fault::Agent(_) => Some(false),
        _ => None,
    };
    let reason = match fault {
        sandbox::Fault::Agent(error) => format!("{fault}: {}", bounded(error.text())),
        other => other.to_string(),
    };
    // The program's own errors will recur; traps and timeouts may not.
    let lasting = matches!(fault, sandbox::Fault::Agent(_));
    ProgramFailure {
        kind: fault.kind(),
        reason,
        own,
        lasting,
        exception: fault.exception().map(str::to_owned),
    }
}

/// The start of an error text that a program returned.
pub(crate) fn bounded(text: &str) -> String {
    text.chars().take(512).collect()
}

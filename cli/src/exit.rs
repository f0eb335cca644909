//! The exit codes: a contract with scripts. `caxton help exit-codes` prints the table. Only this file maps problems to
//! exit codes.

use std::process::ExitCode;

/// The result of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    /// Success, including an empty list.
    Ok,
    /// The operation failed or was refused.
    Failed,
    /// Usage error or invalid input; or a prompt was needed without a terminal.
    Usage,
    /// Not found.
    NotFound,
    /// Not authenticated or not authorized.
    Denied,
    /// Conflict or failed precondition.
    Conflict,
    /// Node unreachable, or its certificate is not trusted; or an output or a revocation lacks the part of such a node.
    Unreachable,
    /// Timeout.
    TimedOut,
    /// Finished with findings.
    Findings,
    /// Interrupted by SIGINT.
    Interrupted,
    /// Terminated by SIGTERM.
    Terminated,
}

/// The exit codes with their meaning.
pub const TABLE: &[(Exit, &str)] = &[
    (Exit::Ok, "success, including an empty list"),
    (Exit::Failed, "the operation failed or was refused"),
    (
        Exit::Usage,
        "usage error or invalid input; or a prompt was needed without a terminal",
    ),
    (Exit::NotFound, "not found"),
    (Exit::Denied, "not authenticated or not authorized"),
    (
        Exit::Conflict,
        "conflict or failed precondition (--if-version)",
    ),
    (
        Exit::Unreachable,
        "node unreachable, or its certificate is not trusted; or a list lacks its items, or a revocation its confirmation",
    ),
    (Exit::TimedOut, "timeout (--wait or --timeout)"),
    (
        Exit::Findings,
        "finished with findings: doctor, config validate, agent deploy --dry-run with changes",
    ),
    (Exit::Interrupted, "interrupted by SIGINT (Ctrl-C)"),
    (Exit::Terminated, "terminated by SIGTERM"),
];

impl Exit {
    /// The exit code for the shell.
    #[must_use]
    pub fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::NotFound => 3,
            Self::Denied => 4,
            Self::Conflict => 5,
            Self::Unreachable => 6,
            Self::TimedOut => 7,
            Self::Findings => 8,
            Self::Interrupted => 130,
            Self::Terminated => 143,
        }
    }

    /// The result for a problem reported by a node.
    ///
    /// The status decides, except for a program that was refused or failed its trial: the request was
    /// valid, and the operation failed.
    #[must_use]
    pub fn of_problem(code: &str, status: u16) -> Self {
        if matches!(code, "CX0413" | "CX0414") {
            return Self::Failed;
        }
        match status {
            400 | 405 | 413 | 415 | 422 => Self::Usage,
            401 | 403 => Self::Denied,
            404 => Self::NotFound,
            409 | 412 => Self::Conflict,
            408 | 504 => Self::TimedOut,
            _ => Self::Failed,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_table_is_complete_and_ordered() {
        let codes: Vec<u8> = TABLE.iter().map(|(exit, _)| exit.code()).collect();
        assert_eq!(codes, [0, 1, 2, 3, 4, 5, 6, 7, 8, 130, 143]);
    }

    #[test]
    fn problems_map_to_exit_codes() {
        for (code, status, expected) in [
            ("CX0400", 400, 2),
            ("CX0401", 401, 4),
            ("CX0403", 403, 4),
            ("CX0404", 404, 3),
            ("CX0405", 405, 2),
            ("CX0409", 409, 5),
            ("CX0412", 412, 5),
            ("CX0413", 422, 1),
            ("CX0414", 422, 1),
            ("CX0415", 415, 2),
            ("CX0416", 413, 2),
            ("CX0418", 409, 5),
            ("CX0422", 422, 2),
            ("CX0429", 429, 1),
            ("CX0500", 500, 1),
            ("CX0503", 503, 1),
            ("CX0504", 504, 7),
        ] {
            assert_eq!(Exit::of_problem(code, status).code(), expected, "{code}");
        }
    }

    #[test]
    fn no_problem_maps_to_success() {
        for code in caxton_api::codes::ALL {
            assert_ne!(
                Exit::of_problem(code.code, code.status),
                Exit::Ok,
                "{}",
                code.code
            );
        }
    }
}

//! The compile child: a process that compiles one program, reports the result and ends.
//!
//! Its input is untrusted. It has no files, no network, no environment and little time; a failure ends only this
//! process.

use std::io::{Read, Write};
use std::process::ExitCode;

use wasmtime::component::Component;

use super::check::{self, Shape};
use super::confine;
use super::protocol::{self, Accepted, CompileRequest, Report};
use super::refusal::Refusal;
use crate::{engine, link};

/// Reads a request and a program from standard input, compiles it, and writes report and machine code to
/// standard output. Only for a separate process that [`crate::Compiler`] starts: it drops the process's privileges
/// permanently.
pub fn compile_child() -> ExitCode {
    let mut input = std::io::stdin().lock();
    let mut output = std::io::stdout().lock();
    match serve(&mut input, &mut output) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The parent keeps the first lines of standard error for its own log.
            let _ = writeln!(std::io::stderr(), "compile child: {error}");
            ExitCode::FAILURE
        }
    }
}

fn serve(input: &mut impl Read, output: &mut impl Write) -> std::io::Result<()> {
    let order = CompileRequest::read(input)?;
    confine::set_limits(order.cpu_s, order.address_space)?;
    let confined = confine::confine();
    let mut wasm = Vec::new();
    input.take(order.wasm_bytes).read_to_end(&mut wasm)?;
    let (verdict, code) = match compile(&wasm) {
        Ok((accepted, code)) => (Ok(accepted), code),
        Err(refusal) => (Err(refusal), Vec::new()),
    };
    protocol::write(output, &Report { verdict, confined }, &code)
}

fn compile(wasm: &[u8]) -> Result<(Accepted, Vec<u8>), Refusal> {
    let made;
    let (component, outline) = match check::outline(wasm)? {
        Shape::Component(outline) => (wasm, outline),
        Shape::Core { has_type, imports } => {
            made = check::componentize(wasm, has_type, &imports)?;
            let Shape::Component(outline) = check::outline(&made)? else {
                return Err(Refusal::invalid(
                    "the module could not be converted to a component",
                ));
            };
            (made.as_slice(), outline)
        }
    };
    check::names(&outline)?;
    let ours = |error: wasmtime::Error| Refusal::invalid(format!("{error:#}"));
    let engine = engine::compiling_engine().map_err(ours)?;
    let linker = link::linker(&engine).map_err(ours)?;
    let component = Component::from_binary(&engine, component).map_err(ours)?;
    check::types(&component, &linker)?;
    let needs = check::needs(&component, outline.core_instances)?;
    let code = component.serialize().map_err(ours)?;
    let accepted = Accepted {
        needs,
        imports: check::with_implied(outline.imports),
        code_bytes: u64::try_from(code.len()).unwrap_or(u64::MAX),
    };
    Ok((accepted, code))
}

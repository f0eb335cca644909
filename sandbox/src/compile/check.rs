//! Checks that a program matches the world `caxton:agent/agent`: names before compiling, types after it.

use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wasmparser::{ComponentExternalKind, Encoding, Instance, KnownCustom, Parser, Payload};
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, Linker};

use super::refusal::{Refusal, detail};
use crate::bindings::{
    AgentError, HANDLE_MESSAGE, HANDLER, IMPLIED_BY_TASKS, IMPORTS, Message, Outgoing, PACKAGE,
    TASKS,
};
use crate::capacity::Needs;
use crate::limits::Limits;
use crate::state::State;
use crate::{link, wasi};

/// The kind of a WebAssembly file, with its imports and exports.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A component with its imports and exports.
    Component(Outline),
    /// A core module.
    Core {
        /// Whether it contains a component type.
        has_type: bool,
        /// The modules it imports from.
        imports: Vec<String>,
    },
}

/// Imports and exports of a component.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outline {
    pub(crate) imports: Vec<String>,
    pub(crate) exports: Vec<String>,
    /// Instantiations of core modules, at any depth.
    pub(crate) core_instances: usize,
}

/// Reads imports and exports, without validating the code.
pub(crate) fn outline(wasm: &[u8]) -> Result<Shape, Refusal> {
    if !wasm.starts_with(b"\0asm") {
        return Err(Refusal::NotWasm);
    }
    let mut outline = Outline::default();
    let mut core_imports = Vec::new();
    let (mut is_component, mut has_type, mut depth) = (false, false, 0_usize);
    for payload in Parser::new(0).parse_all(wasm) {
        match payload.map_err(Refusal::invalid)? {
            Payload::Version { encoding, .. } if depth == 0 => {
                is_component = encoding == Encoding::Component;
            }
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            Payload::ComponentImportSection(section) if depth == 0 => {
                for import in section {
                    let import = import.map_err(Refusal::invalid)?;
                    outline.imports.push(import.name.name.to_owned());
                }
            }
            Payload::ComponentExportSection(section) if depth == 0 => {
                for export in section {
                    let export = export.map_err(Refusal::invalid)?;
                    if export.kind == ComponentExternalKind::Instance {
                        outline.exports.push(export.name.name.to_owned());
                    }
                }
            }
            Payload::InstanceSection(section) => {
                for instance in section {
                    let instance = instance.map_err(Refusal::invalid)?;
                    let makes = matches!(instance, Instance::Instantiate { .. });
                    outline.core_instances += usize::from(makes);
                }
            }
            Payload::ImportSection(section) if depth == 0 => {
                for import in section.into_imports() {
                    let import = import.map_err(Refusal::invalid)?;
                    core_imports.push(match import.module {
                        // Linkers import undefined symbols from there, and their author needs the name.
                        "env" => format!("env.{}", import.name),
                        module => module.to_owned(),
                    });
                }
            }
            Payload::CustomSection(section) if depth == 0 => {
                has_type |= section.name().starts_with("component-type")
                    && matches!(
                        section.as_known(),
                        KnownCustom::Unknown | KnownCustom::ComponentName(_)
                    );
            }
            _ => {}
        }
    }
    if is_component {
        return Ok(Shape::Component(outline));
    }
    core_imports.dedup();
    Ok(Shape::Core {
        has_type,
        imports: core_imports,
    })
}

/// Converts a core module with a component type to a component. One that was compiled against the first version of WASI
/// also gets the adapter to the current one.
pub(crate) fn componentize(
    wasm: &[u8],
    has_type: bool,
    imports: &[String],
) -> Result<Vec<u8>, Refusal> {
    let is_ours = |name: &String| {
        name.starts_with(PACKAGE)
            || name.starts_with('$')
            || name.starts_with('[')
            || name == WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME
            || wasi::is_provided(name)
    };
    let foreign = imports.iter().find(|name| !is_ours(name));
    if let Some(wasi) = foreign.filter(|name| name.starts_with("wasi")) {
        return Err(Refusal::unknown_import(wasi));
    }
    if !has_type {
        return Err(Refusal::CoreWithoutType);
    }
    let first_wasi = WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME;
    let needs_adapter = imports.iter().any(|name| name == first_wasi);
    let mut encoder = wit_component::ComponentEncoder::default();
    let component = encoder
        .validate(true)
        .module(wasm)
        .and_then(|encoder| {
            if needs_adapter {
                encoder.adapter(first_wasi, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER)
            } else {
                Ok(encoder)
            }
        })
        .and_then(wit_component::ComponentEncoder::encode);
    component.map_err(|error| match foreign {
        Some(name) => Refusal::unknown_import(name),
        None => match missing_export(&format!("{error:#}")) {
            Some(name) => Refusal::MissingExport { name },
            None => Refusal::invalid(format!("{error:#}")),
        },
    })
}

/// The missing export, if the encoder's error is about one that the component type requires.
fn missing_export(text: &str) -> Option<String> {
    let is_about_us = text.contains(PACKAGE) && text.contains("export");
    (is_about_us && text.contains(HANDLE_MESSAGE)).then(handler_name)
}

/// Ignores versions: the linker decides later which are compatible.
fn is_same_interface(one: &str, other: &str) -> bool {
    one.split('@').next() == other.split('@').next()
}

/// The imports that are granted and signed.
///
/// SECURITY: toolchains import these interfaces with `tasks` for their types, but a component can define the types itself.
pub(crate) fn with_implied(mut imports: Vec<String>) -> Vec<String> {
    if imports.iter().any(|name| is_same_interface(name, TASKS)) {
        for implied in IMPLIED_BY_TASKS {
            if !imports.iter().any(|name| is_same_interface(name, implied)) {
                imports.push(implied.to_owned());
            }
        }
    }
    imports
}

/// Checks imports and exports by name, before spending seconds on compiling.
pub(crate) fn names(outline: &Outline) -> Result<(), Refusal> {
    let is_known = |name: &str| {
        IMPORTS.iter().any(|known| is_same_interface(known, name)) || wasi::is_provided(name)
    };
    if let Some(unknown) = outline.imports.iter().find(|name| !is_known(name)) {
        return Err(Refusal::unknown_import(unknown));
    }
    let max = Limits::largest().instances;
    at_most("core instances", outline.core_instances, max)?;
    if !outline.exports.iter().any(|name| name == HANDLER) {
        let name = handler_name();
        return Err(Refusal::MissingExport { name });
    }
    Ok(())
}

/// Checks imports and exports by type, as the linker does at every load.
pub(crate) fn types(component: &Component, linker: &Linker<State>) -> Result<(), Refusal> {
    let engine = component.engine();
    let world = component.component_type();
    if let Err(error) = link::resolve(linker, component) {
        let names = world.imports(engine).map(|(name, _)| name.to_owned());
        let text = format!("{error:#}");
        let quoted = |name: &String| text.contains(&format!("`{name}`"));
        let name = names.into_iter().find(quoted).unwrap_or_default();
        if !IMPORTS.contains(&name.as_str()) && !wasi::is_provided(&name) {
            return Err(Refusal::unknown_import(&name));
        }
        let detail = detail(error.root_cause());
        return Err(Refusal::WrongImport { name, detail });
    }
    let name = handler_name();
    let missing = || Refusal::MissingExport { name: name.clone() };
    let handler = world.get_export(engine, HANDLER).ok_or_else(missing)?;
    let ComponentItem::ComponentInstance(handler) = handler.ty else {
        return Err(missing());
    };
    let function = handler
        .get_export(engine, HANDLE_MESSAGE)
        .ok_or_else(missing)?;
    let ComponentItem::ComponentFunc(function) = function.ty else {
        return Err(missing());
    };
    type Parameters = (Message,);
    type Results = (Result<Vec<Outgoing>, AgentError>,);
    let checked = function.typecheck::<Parameters, Results>(&world.instance_type());
    checked.map_err(|error| Refusal::WrongExport {
        name,
        detail: detail(format!("{error:#}")),
    })
}

/// The resources that one instance needs, if they are within the largest limits.
pub(crate) fn needs(component: &Component, core_instances: usize) -> Result<Needs, Refusal> {
    let required = component.resources_required();
    let required =
        required.ok_or_else(|| Refusal::invalid("programs cannot import modules or components"))?;
    let page = 64 << 10;
    let needs = Needs {
        memories: usize::try_from(required.num_memories).unwrap_or(usize::MAX),
        core_instances,
        tables: usize::try_from(required.num_tables).unwrap_or(usize::MAX),
        memory_min_bytes: required
            .max_initial_memory_size
            .unwrap_or(0)
            .saturating_mul(page),
        table_min_elements: required.max_initial_table_size.unwrap_or(0),
    };
    let largest = Limits::largest();
    let as_count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    at_most("memories", needs.memories, largest.memories)?;
    at_most("tables", needs.tables, largest.tables)?;
    at_most(
        "table elements",
        as_count(needs.table_min_elements),
        largest.table_elements,
    )?;
    Ok(needs)
}

fn at_most(what: &str, value: usize, max: usize) -> Result<(), Refusal> {
    if value <= max {
        return Ok(());
    }
    Err(Refusal::NeedsTooMuch {
        what: what.to_owned(),
        value: u64::try_from(value).unwrap_or(u64::MAX),
        max: u64::try_from(max).unwrap_or(u64::MAX),
    })
}

fn handler_name() -> String {
    format!("{HANDLER}#{HANDLE_MESSAGE}")
}

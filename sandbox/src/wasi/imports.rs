//! Which interfaces of WASI programs can import, and how their functions are defined in a linker.

use std::pin::Pin;

use wasmtime::component::{
    ComponentNamedList, Lift, Linker, LinkerInstance, Lower, Resource, ResourceType,
};
use wasmtime::{Error, Result, StoreContextMut};

use super::{http, poll, streams, system};
use crate::state::State;

/// The version that the functions are defined under. The linker resolves imports of all releases of 0.2 with it.
const VERSION: &str = "0.2.0";

/// The interfaces that programs can import, without `wasi:` and version. `closed` defines those for files and sockets.
const INTERFACES: [&str; 29] = [
    "io/error",
    "io/poll",
    "io/streams",
    "clocks/monotonic-clock",
    "clocks/wall-clock",
    "random/random",
    "random/insecure",
    "random/insecure-seed",
    "cli/environment",
    "cli/exit",
    "cli/stdin",
    "cli/stdout",
    "cli/stderr",
    "cli/terminal-input",
    "cli/terminal-output",
    "cli/terminal-stdin",
    "cli/terminal-stdout",
    "cli/terminal-stderr",
    "http/types",
    "http/outgoing-handler",
    "filesystem/types",
    "filesystem/preopens",
    "sockets/network",
    "sockets/instance-network",
    "sockets/udp",
    "sockets/udp-create-socket",
    "sockets/tcp",
    "sockets/tcp-create-socket",
    "sockets/ip-name-lookup",
];

/// Whether programs can import the interface `name`, such as `wasi:io/poll@0.2.9`.
pub(crate) fn is_provided(name: &str) -> bool {
    let parts = name
        .strip_prefix("wasi:")
        .and_then(|name| name.split_once('@'));
    parts.is_some_and(|(interface, version)| {
        let release = version.strip_prefix("0.2.").unwrap_or_default();
        INTERFACES.contains(&interface) && release.parse::<u32>().is_ok()
    })
}

/// Defines all interfaces except those for files and sockets, whose functions depend on the program.
pub(crate) fn link(linker: &mut Linker<State>) -> Result<()> {
    poll::link(linker)?;
    streams::link(linker)?;
    http::link(linker)?;
    system::link(linker)
}

/// The result of a function that may wait.
pub(super) type Pending<'a, R> = Pin<Box<dyn Future<Output = Result<R>> + Send + 'a>>;

/// One interface in a linker. Its functions count each call towards `host_calls`.
pub(super) struct Interface<'a>(LinkerInstance<'a, State>);

impl<'a> Interface<'a> {
    /// Begins the interface `name`, without `wasi:` and version.
    pub(super) fn begin(linker: &'a mut Linker<State>, name: &str) -> Result<Self> {
        Ok(Self(linker.instance(&format!("wasi:{name}@{VERSION}"))?))
    }

    /// Defines a function that returns at once.
    pub(super) fn function<P, R>(
        &mut self,
        name: &str,
        function: fn(&mut State, P) -> Result<R>,
    ) -> Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        R: ComponentNamedList + Lower + 'static,
    {
        let counted = move |mut store: StoreContextMut<'_, State>, parameters: P| {
            let state = store.data_mut();
            state.charge()?;
            function(state, parameters)
        };
        self.0.func_wrap(name, counted)
    }

    /// Defines a function that may wait.
    pub(super) fn async_function<P, R>(
        &mut self,
        name: &str,
        function: for<'s> fn(&'s mut State, P) -> Pending<'s, R>,
    ) -> Result<()>
    where
        P: ComponentNamedList + Lift + Send + 'static,
        R: ComponentNamedList + Lower + Send + 'static,
    {
        self.0
            .func_wrap_async(name, move |mut store, parameters: P| {
                Box::new(async move {
                    let state = store.data_mut();
                    state.charge()?;
                    function(state, parameters).await
                })
            })
    }

    /// Defines a function of any type that traps.
    pub(super) fn trapping_function(&mut self, name: &str, reason: &'static str) -> Result<()> {
        self.0
            .func_new(name, move |_, _, _, _| Err(Error::msg(reason)))
    }

    /// Defines a function that returns as many random bytes as the program requests.
    pub(super) fn random_function(&mut self, name: &str) -> Result<()> {
        self.0
            .func_wrap_async(name, move |mut store, (length,): (u64,)| {
                Box::new(async move {
                    let state = store.data_mut();
                    state.charge()?;
                    let bytes = state.random_bytes(length).await?;
                    Ok((bytes,))
                })
            })
    }

    /// Defines a resource that has no state in the node.
    pub(super) fn resource<T: 'static>(&mut self, name: &str) -> Result<()> {
        let resource = ResourceType::host::<T>();
        self.0.resource(name, resource, |_, _| Ok(()))
    }

    /// Defines a resource; `dropped` is called for each that the program drops.
    pub(super) fn resource_with<T: 'static>(
        &mut self,
        name: &str,
        dropped: fn(&mut State, Resource<T>) -> Result<()>,
    ) -> Result<()> {
        let resource = ResourceType::host::<T>();
        self.0.resource(name, resource, move |mut store, handle| {
            dropped(store.data_mut(), Resource::new_own(handle))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_are_provided_in_all_releases_of_their_version() {
        for name in [
            "wasi:io/poll@0.2.0",
            "wasi:cli/exit@0.2.12",
            "wasi:sockets/tcp@0.2.9",
        ] {
            assert!(is_provided(name), "{name}");
        }
        for name in [
            "wasi:io/poll",
            "wasi:io/poll@0.3.0",
            "wasi:io/poll@0.2",
            "wasi:io/poll@0.2.0-rc-2023-11-10",
            "wasi:http/incoming-handler@0.2.0",
            "io/poll@0.2.0",
        ] {
            assert!(!is_provided(name), "{name}");
        }
    }
}

//! Connects the program's imports to [`crate::Host`]. Each call is counted and its sizes are checked; then it
//! goes to the host or to the reaction's draft.

use wasmtime::Result;
use wasmtime::component::{Component, HasSelf, InstancePre, Linker};

use crate::bindings::{
    Agent, AgentError, CallError, Due, Level, Message, Narrowing, Outgoing, Timer, authority,
    calls, kv, log, messaging, timers, topics, types,
};
use crate::draft::LIST_MAX;
use crate::fault::Fault;
use crate::host::NewTimer;
use crate::state::State;
use crate::wasi;

/// A linker with the imports of the world and the part of WASI that all programs share.
pub(crate) fn linker(engine: &wasmtime::Engine) -> Result<Linker<State>> {
    let mut linker = Linker::new(engine);
    Agent::add_to_linker::<_, HasSelf<_>>(&mut linker, |state: &mut State| state)?;
    wasi::link(&mut linker)?;
    Ok(linker)
}

/// Resolves the imports of a program.
///
/// # Errors
/// An import has another type, or does not exist.
pub(crate) fn resolve(linker: &Linker<State>, program: &Component) -> Result<InstancePre<State>> {
    let closed = wasi::link_closed(linker, program)?;
    closed.as_ref().unwrap_or(linker).instantiate_pre(program)
}

impl types::Host for State {}

impl log::Host for State {
    fn write(&mut self, level: Level, text: String) -> Result<()> {
        self.charge()?;
        self.log(level, &text);
        Ok(())
    }
}

impl messaging::Host for State {
    fn send(&mut self, message: Outgoing) -> Result<Result<String, AgentError>> {
        self.charge()?;
        let queued = self.draft.queue(&self.limits, &*self.host, message);
        Ok(queued.map_err(AgentError::from))
    }

    fn find(&mut self, service: String) -> Result<Vec<String>> {
        self.charge()?;
        let mut found = self.host.find(&service);
        found.sort_unstable();
        Ok(found)
    }
}

impl calls::Host for State {
    async fn ask(&mut self, request: Outgoing) -> Result<Result<Message, CallError>> {
        self.charge()?;
        let timeout = match self.draft.begin_call(&self.limits, &request) {
            Ok(timeout) => timeout,
            Err(error) => return Ok(Err(error)),
        };
        let reply = self.wait(self.host.ask(request, timeout)).await?;
        if reply.as_ref().is_err_and(CallError::is_suspension) {
            return Err(self.stop(Fault::Suspended));
        }
        Ok(crate::draft::ReactionDraft::check_reply(
            &self.limits,
            reply,
        ))
    }
}

impl timers::Host for State {
    fn set(
        &mut self,
        name: String,
        due: Due,
        content_type: String,
        content: Vec<u8>,
    ) -> Result<Result<(), AgentError>> {
        self.charge()?;
        let timer = NewTimer {
            name,
            due,
            content_type,
            content,
        };
        Ok(self.draft.set_timer(&self.limits, &*self.host, timer))
    }

    fn cancel(&mut self, name: String) -> Result<Result<bool, AgentError>> {
        self.charge()?;
        Ok(self.host.cancel_timer(&name))
    }

    fn list_timers(
        &mut self,
        prefix: String,
        start_after: Option<String>,
        limit: u32,
    ) -> Result<Result<Vec<Timer>, AgentError>> {
        self.charge()?;
        let limit = usize::try_from(limit).map_or(LIST_MAX, |limit| limit.min(LIST_MAX));
        Ok(self.host.timers(&prefix, start_after.as_deref(), limit))
    }
}

impl topics::Host for State {
    fn subscribe(&mut self, topic: String) -> Result<Result<(), AgentError>> {
        self.charge()?;
        Ok(self.host.set_subscribed(&topic, true))
    }

    fn unsubscribe(&mut self, topic: String) -> Result<Result<(), AgentError>> {
        self.charge()?;
        Ok(self.host.set_subscribed(&topic, false))
    }
}

impl authority::Host for State {
    fn narrow(&mut self, limits: Narrowing) -> Result<Result<(), AgentError>> {
        self.charge()?;
        Ok(self.host.narrow(&limits))
    }

    fn delegate(&mut self, receiver: String, limits: Narrowing) -> Result<Result<(), AgentError>> {
        self.charge()?;
        Ok(self.host.delegate(&receiver, &limits))
    }

    fn act_for_sender(&mut self) -> Result<Result<(), AgentError>> {
        self.charge()?;
        Ok(self.host.act_for_sender())
    }
}

impl kv::Host for State {
    fn get(&mut self, key: String) -> Result<Result<Option<Vec<u8>>, AgentError>> {
        self.charge()?;
        Ok(self.draft.get(&self.limits, &*self.host, &key))
    }

    fn set(&mut self, key: String, value: Vec<u8>) -> Result<Result<(), AgentError>> {
        self.charge()?;
        Ok(self.draft.write(&self.limits, key, Some(value)))
    }

    fn delete(&mut self, key: String) -> Result<Result<(), AgentError>> {
        self.charge()?;
        Ok(self.draft.write(&self.limits, key, None))
    }

    fn list_keys(
        &mut self,
        prefix: String,
        start_after: Option<String>,
        limit: u32,
    ) -> Result<Result<Vec<String>, AgentError>> {
        self.charge()?;
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let after = start_after.as_deref();
        Ok(self.draft.keys(&*self.host, &prefix, after, limit))
    }
}

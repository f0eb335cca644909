//! The fake node as the [`Host`] of an agent.

#[cfg(feature = "authority")]
use super::Deed;
use super::Node;
#[cfg(feature = "authority")]
use crate::Narrowing;
#[cfg(feature = "calls")]
use crate::{CallError, Due, Message, Timer};
use crate::{Error, External, Host, Level, Outgoing};

impl Host for Node {
    fn send(&self, message: Outgoing) -> Result<String, Error> {
        self.admit_call()?;
        self.queue(message)?;
        Ok(self.state.borrow_mut().new_id())
    }
    fn find(&self, service: &str) -> Vec<String> {
        self.count_call();
        self.state
            .borrow()
            .services
            .get(service)
            .cloned()
            .unwrap_or_default()
    }
    fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        self.admit_call()?;
        Ok(self.state.borrow_mut().own_keys().get(key).cloned())
    }
    fn set(&self, key: &str, value: &[u8]) -> Result<(), Error> {
        self.admit_call()?;
        let state = &mut *self.state.borrow_mut();
        state.limits.write(key, value)?;
        state.own_keys().insert(key.to_owned(), value.to_vec());
        Ok(())
    }
    fn delete(&self, key: &str) -> Result<(), Error> {
        self.admit_call()?;
        let state = &mut *self.state.borrow_mut();
        state.limits.write(key, &[])?;
        state.own_keys().remove(key);
        Ok(())
    }
    fn list_keys(
        &self,
        prefix: &str,
        start_after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, Error> {
        self.admit_call()?;
        let state = &mut *self.state.borrow_mut();
        let matching = state
            .own_keys()
            .keys()
            .filter(|key| key.starts_with(prefix) && start_after.is_none_or(|s| key.as_str() > s));
        Ok(matching.take(limit as usize).cloned().collect())
    }
    fn secret(&self, name: &str) -> Result<Vec<u8>, Error> {
        self.admit_call()?;
        self.state.borrow().outside.secrets.value(name)
    }
    fn call_tool(&self, name: &str, arguments: &str) -> Result<String, Error> {
        self.admit_wait()?;
        self.serve_tool(name, arguments)
    }
    fn external(&self) -> &dyn External {
        self
    }
    fn log(&self, level: Level, text: &str) {
        self.count_call();
        self.state
            .borrow_mut()
            .log
            .push(format!("{level:?}: {text}"));
    }
    #[cfg(feature = "wasi")]
    fn environment(&self) -> Vec<(String, String)> {
        self.count_call();
        let environment = &self.state.borrow().system.environment;
        environment.clone().into_iter().collect()
    }
    #[cfg(feature = "wasi")]
    fn now(&self) -> u64 {
        self.count_call();
        self.state.borrow().clock.now_ms
    }
    #[cfg(feature = "wasi")]
    fn random(&self) -> u64 {
        self.count_call();
        self.state.borrow_mut().system.next_random()
    }
    #[cfg(feature = "wasi")]
    fn random_bytes(&self, len: usize) -> Vec<u8> {
        self.count_call();
        let system = &mut self.state.borrow_mut().system;
        let numbers = std::iter::repeat_with(|| system.next_random().to_le_bytes());
        numbers.flatten().take(len).collect()
    }
    #[cfg(feature = "authority")]
    fn narrow(&self, limits: &Narrowing) -> Result<(), Error> {
        self.admit_call()?;
        self.record_deed(Deed::Narrow(limits.clone()))
    }
    #[cfg(feature = "authority")]
    fn delegate(&self, receiver: &str, limits: &Narrowing) -> Result<(), Error> {
        self.admit_call()?;
        self.record_deed(Deed::Delegate(receiver.to_owned(), limits.clone()))
    }
    #[cfg(feature = "authority")]
    fn act_for_sender(&self) -> Result<(), Error> {
        self.admit_call()?;
        self.record_deed(Deed::ActForSender)
    }
    #[cfg(feature = "calls")]
    fn ask(&self, request: Outgoing) -> Result<Message, CallError> {
        self.admit_wait()?;
        self.call(request)
    }
    #[cfg(feature = "calls")]
    fn set_timer(&self, name: &str, due: Due, media: &str, content: &[u8]) -> Result<(), Error> {
        self.admit_effect()?;
        let state = &mut *self.state.borrow_mut();
        let due_ms = match due {
            Due::AfterMs(ms) => state.clock.now_ms.saturating_add(ms),
            Due::AtMs(ms) => ms,
        };
        let set = || state.timers.set(name, due_ms, media, content);
        state
            .limits
            .write_timer(name.len() + media.len(), content, set)
    }
    #[cfg(feature = "calls")]
    fn cancel_timer(&self, name: &str) -> Result<bool, Error> {
        self.admit_effect()?;
        Ok(self.state.borrow_mut().timers.cancel(name))
    }
    #[cfg(feature = "calls")]
    fn list_timers(
        &self,
        prefix: &str,
        start_after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<Timer>, Error> {
        self.admit_call()?;
        Ok(self.state.borrow().timers.page(prefix, start_after, limit))
    }
    #[cfg(feature = "calls")]
    fn subscribe(&self, topic: &str) -> Result<(), Error> {
        self.admit_effect()?;
        self.state.borrow_mut().own_topics().subscribe(topic)
    }
    #[cfg(feature = "calls")]
    fn unsubscribe(&self, topic: &str) -> Result<(), Error> {
        self.admit_effect()?;
        self.state.borrow_mut().own_topics().unsubscribe(topic)
    }
}

//! Routes for what connects agents to the outside: secrets, models, tools, databases and webhooks. All are rows of the access state, named
//! `TENANT/NAME`.

pub(super) mod databases;
pub(super) mod deliveries;
pub(super) mod grants;
pub(super) mod hooks;
pub(super) mod models;
mod rows;
pub(super) mod secrets;
pub(super) mod tools;

pub(crate) use rows::resource;

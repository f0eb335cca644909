//! The management API: HTTPS with JSON on one port, for operators and their tools.
//!
//! ```text
//! Connections
//!   server ................ sockets and TLS
//!   connection ............ HTTP on one connection, its limits and timeouts
//!   activity .............. when a connection is idle or its client too slow
//!   own_wakes ............. polls a connection again that has woken itself
//!   write_timeout ......... fails writes to clients that do not read
//!   connection_limit ...... open connections, in total and by address
//!   request_body .......... keeps the body until the client has read the response
//! Every request
//!   observe ............... trace id, panics, log line and metrics
//!   request_timeout ....... how long a request may take
//!   authenticate .......... who is it
//!   credentials ........... API keys, service tokens, JSON Web Tokens and certificates
//!   users, cors ........... what end users and their browsers may do
//!   forwarded ............. the client address behind proxies
//!   limits ................ rate limits
//!   forward ............... sends requests to the node that can answer them, and serves those of others
//!   dispatch .............. authorizes it as the table of operations says, and runs its handler
//!   call .................. the request as a handler gets it
//!   plan .................. shows or commits a change, and records its audit event
//!   permit ................ may it: only a permit leads to the node
//!   owners ................ attributes of resources, for policies
//!   extract ............... path, query and body
//!   page .................. limits and cursors of lists
//! Routes
//!   access ................ operators, API keys, tenants, policies, revocations and the freeze
//!   agents, deploy, deploy_checks ... agents and their deployments
//!   messages, traces, trace_search, dead_letters, dead_letter_batches, logs, log_search ... messages and what happened to them
//!   runs .................. runs, promises and approvals
//!   cards ................. what callers learn about agents
//!   protocols ............. OpenAI's API, MCP and A2A, as requests of this API
//!   external .............. secrets, models, tools, databases and webhooks
//!   remote ................ enrolment tokens, sessions and groups of remote agents
//!   websocket ............. messages of a session, for browsers
//!   kv ......... keys that agents store
//!   cluster, members, departures, drain, authority, join_tokens ... members and certificates
//!   actors, audit, health, load, metrics, nodes, programs ... the node
//!   problems, findings .... the current problems of the cluster
//!   agent_changes, history, traffic ... agents, figures and messages over time
//!   console ............... serves the console, and signs operators in
//!   telemetry, outbound ... alerts and the export by OTLP, and their connections
//! Used by routes
//!   new_message ........... parses a message to send
//!   dry_run, message_path . what a request would do
//!   signatures ............ verifies messages signed by their sender
//!   token_rights .......... rights of an agent's capability token
//!   trace_view ............ summarizes hops as a trace
//!   streams ............... server-sent events
//!   convert ............... internal values as types of `caxton_api`
//! Errors and events
//!   problem ............... the form of an error
//!   error_codes ........... which error has which code
//!   request_events ........ audit events for decisions
//! Partitions
//!   partitions ............ their state, and their recovery
//!   placement ............. where a new or unpinned agent runs
//!   ledgers ............... the ledgers that this node writes
//!   backup ................ backup and restore
//! Others
//!   routes ................ the handler of each operation
//!   local_socket .......... a part of the API on a Unix socket, for the user that runs the node
//!   app ................... the parts of a running node
//!   shareable ............. keeps the compiler from checking those parts for each handler
//!   report ................ logs failing checks
//! ```
//!
//! This crate takes no decisions that belong to a core: a handler parses the request, passes the work on
//! and converts the result. The `Accept` header is ignored, because every response has only one form (RFC 9110,
//! section 12.5.1 permits that).

#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "a name that needs no comment has none")]

mod access;
mod activity;
mod actors;
mod agent_changes;
mod agents;
pub mod app;
mod audit;
mod authenticate;
mod authority;
mod backup;
mod call;
mod cards;
mod cluster;
mod connection;
mod connection_limit;
mod console;
mod convert;
mod cors;
mod credentials;
mod dead_letter_batches;
mod dead_letters;
mod departures;
mod deploy;
mod deploy_changes;
mod deploy_checks;
mod disk_meter;
mod dispatch;
mod drain;
mod dry_run;
mod entities;
mod error_codes;
mod external;
mod extract;
mod findings;
mod forward;
mod forwarded;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod health;
mod history;
mod incomplete;
mod join_tokens;
mod kv;
mod ledgers;
mod limits;
mod load;
mod local_socket;
mod log_search;
mod logs;
mod members;
mod message_batch;
mod message_path;
mod messages;
mod metrics;
mod new_message;
mod nodes;
mod observe;
mod obstacles;
pub mod outbound;
mod own_wakes;
mod owners;
mod page;
mod partitions;
mod permit;
mod placement;
mod plan;
mod problem;
mod problems;
mod programs;
mod protocols;
mod remote;
mod reply_stream;
pub mod report;
mod request_body;
mod request_events;
mod request_timeout;
mod routes;
mod run_stream;
mod runs;
mod server;
mod shareable;
pub mod signatures;
pub mod streams;
pub mod subscriptions;
mod telemetry;
mod timers;
mod token_rights;
mod topics;
mod trace_search;
mod trace_view;
mod traces;
mod traffic;
mod unfinished;
mod users;
mod websocket;
mod write_timeout;

pub use nodes::resident_bytes;
pub use server::serve;

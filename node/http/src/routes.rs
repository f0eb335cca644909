//! Mounts the table of operations, and names the handler of each.

use std::sync::Arc;

use axum::{
    Router,
    http::{HeaderName, header},
    response::{IntoResponse, Response},
    routing::{MethodFilter, on},
};
use caxton_api::{
    codes,
    operations::{self, Method, Operation},
};
use futures_util::future::{BoxFuture, ready};

use crate::{
    access::{
        agent_revocation, api_keys, certificates, classes, freeze, operators, passwords, policies,
        questions, revocations, teams, tenants, tokens,
    },
    actors, agent_changes, agents, audit, authority, backup,
    call::Call,
    cards, cluster, console, dead_letter_batches, dead_letters, departures, deploy,
    dispatch::dispatch,
    drain, entities,
    external::{databases, deliveries, grants, hooks, models, secrets, tools},
    health, history, join_tokens, kv, load, log_search, logs, members, messages, metrics, nodes,
    partitions,
    permit::HandlerContext,
    placement,
    plan::{self, Plan},
    problem::{Answer, Failure},
    problems, programs, protocols,
    remote::{enrollment_tokens, groups, sessions, terminations},
    reply_stream, run_stream, runs, subscriptions, telemetry, timers, topics, trace_search, traces,
    traffic, websocket,
};

/// The OpenAPI 3.1 document, which the tests of `caxton-api` make from the table.
const OPENAPI_JSON: &str = include_str!(concat!(env!("OUT_DIR"), "/openapi.json"));

/// The routes of the operations that are served.
pub(super) fn routes(is_served: fn(&Operation) -> bool) -> Router<Arc<HandlerContext>> {
    let served = operations::all().iter().filter(|row| is_served(row));
    served.fold(Router::new(), |router, row| {
        let method = match row.method {
            Method::Get => MethodFilter::GET,
            Method::Put => MethodFilter::PUT,
            Method::Post => MethodFilter::POST,
            Method::Delete => MethodFilter::DELETE,
        };
        // Public operations have no caller.
        let handler = match row.id {
            "live" => on(method, health::live),
            "ready" => on(method, health::ready),
            "deliver_hook" => on(method, deliveries::deliver_hook),
            "deliver_promise" => on(method, runs::promises::deliver_promise),
            "session_socket" => on(method, websocket::session_socket),
            _ => on(method, dispatch),
        };
        router.route(row.path, handler)
    })
}

/// Runs the handler of a read or a message.
pub(super) fn respond(call: &Call) -> BoxFuture<'_, Answer<Response>> {
    match call.operation.id {
        "get_metrics" => read(call, metrics::get_metrics),
        "get_openapi" => read(call, get_openapi),
        "whoami" => read(call, nodes::whoami),
        "list_nodes" => read(call, nodes::list_nodes),
        "get_node" => read(call, nodes::get_node),
        "list_problems" => read(call, problems::list_problems),
        "list_checks" => read(call, health::list_checks),
        "list_load" => read(call, load::list_load),
        "list_history" => read(call, history::list_history),
        "list_traffic" => read(call, traffic::list_traffic),
        "list_alerts" => read(call, telemetry::list_alerts),
        "stream_agents" => read(call, agent_changes::stream_agents),
        "list_limits" => read(call, nodes::list_limits),
        "list_node_actors" => read(call, actors::list_node_actors),
        "list_programs" => read(call, programs::list_programs),
        "show_program" => read(call, programs::show_program),
        "list_agents" => read(call, agents::list_agents),
        "get_agent" => read(call, agents::get_agent),
        "list_cards" => read(call, cards::list_cards),
        "get_card" => read(call, cards::get_card),
        "list_openai_models"
        | "create_chat_completion"
        | "call_mcp"
        | "get_a2a_card"
        | "get_only_a2a_card"
        | "call_a2a" => read(call, protocols::translate),
        "list_keys" => read(call, kv::list_keys),
        "get_key" => read(call, kv::get_key),
        "list_timers" => read(call, timers::list_timers),
        "list_entities" => read(call, entities::list_entities),
        "list_entity_subscriptions" => read(call, subscriptions::list_entity_subscriptions),
        "get_entity" => read(call, entities::get_entity),
        "publish" => read(call, topics::publish),
        "subscribe" => read(call, topics::subscribe),
        "stream_reply" => read(call, reply_stream::stream_reply),
        "stream_run" => read(call, run_stream::stream_run),
        "list_log" => read(call, logs::list_log),
        "stream_log" => read(call, logs::stream_log),
        "search_logs" => read(call, log_search::search_logs),
        "follow_logs" => read(call, log_search::follow_logs),
        "send_message" => read(call, messages::send_message),
        "send_messages" => read(call, crate::message_batch::send_messages),
        "stream_messages" => read(call, messages::stream_messages),
        "get_message" => read(call, messages::get_message),
        "list_traces" => read(call, trace_search::list_traces),
        "get_trace" => read(call, traces::get_trace),
        "list_dead_letters" => read(call, dead_letters::list_dead_letters),
        "get_dead_letter" => read(call, dead_letters::get_dead_letter),
        "list_runs" => read(call, runs::lists::list_runs),
        "get_run" => read(call, runs::status::get_run),
        "list_approvals" => read(call, runs::lists::list_approvals),
        "get_approval" => read(call, runs::approvals::get_approval),
        "list_operators" => read(call, operators::list_operators),
        "get_operator" => read(call, operators::get_operator),
        "check_access" => read(call, questions::check_access),
        "list_api_keys" => read(call, api_keys::list_api_keys),
        "list_tenants" => read(call, tenants::list_tenants),
        "get_tenant" => read(call, tenants::get_tenant),
        "list_policies" => read(call, policies::list_policies),
        "evaluate_policies" => read(call, policies::evaluate_policies),
        "get_policy" => read(call, policies::get_policy),
        "list_revocations" => read(call, revocations::list_revocations),
        "list_enrollment_tokens" => read(call, enrollment_tokens::list_enrollment_tokens),
        "list_sessions" => read(call, sessions::list_sessions),
        "get_session" => read(call, sessions::get_session),
        "list_groups" => read(call, groups::list_groups),
        "get_group" => read(call, groups::get_group),
        "get_freeze" => read(call, freeze::get_freeze),
        "list_tokens" => read(call, tokens::list_tokens),
        "list_secrets" => read(call, secrets::list_secrets),
        "get_secret" => read(call, secrets::get_secret),
        "list_models" => read(call, models::list_models),
        "get_model" => read(call, models::get_model),
        "list_tools" => read(call, tools::list_tools),
        "get_tool" => read(call, tools::get_tool),
        "list_databases" => read(call, databases::list_databases),
        "get_database" => read(call, databases::get_database),
        "list_hooks" => read(call, hooks::list_hooks),
        "get_cluster" => read(call, cluster::get_cluster),
        "list_members" => read(call, members::list_members),
        "stream_members" => read(call, members::stream_members),
        "get_member" => read(call, members::get_member),
        "list_partitions" => read(call, partitions::list_partitions),
        "take_backup" => read(call, backup::take_backup),
        "list_audit" => read(call, audit::list_audit),
        "stream_audit" => read(call, audit::stream::stream_audit),
        "get_audit_head" | "get_node_audit_head" => read(call, audit::get_audit_head),
        "get_audit_proof" => read(call, audit::get_audit_proof),
        "get_run_receipt" => read(call, audit::receipts::get_run_receipt),
        "list_statement_proofs" => read(call, audit::receipts::list_statement_proofs),
        "get_authority" => read(call, authority::get_authority),
        "get_trust" => read(call, authority::get_trust),
        "list_join_tokens" => read(call, join_tokens::list_join_tokens),
        _ => Box::pin(ready(Err(no_handler()))),
    }
}

/// Runs the handler of a change.
pub(super) fn plan(call: &Call) -> BoxFuture<'_, Answer<Plan<'_>>> {
    match call.operation.id {
        "reload_node" => change(call, nodes::reload_node),
        "create_console_link" => change(call, console::links::create_console_link),
        "restart_actor" => change(call, actors::restart_actor),
        "upload_program" => change(call, programs::upload_program),
        "deploy_agent" => change(call, deploy::deploy_agent),
        "remove_agent" => change(call, agents::remove_agent),
        "start_agent" => change(call, agents::start_agent),
        "stop_agent" => change(call, agents::stop_agent),
        "roll_back_agent" => change(call, agents::roll_back_agent),
        "unpin_agent" => change(call, placement::unpin_agent),
        "set_key" => change(call, kv::set_key),
        "delete_key" => change(call, kv::delete_key),
        "cancel_timer" => change(call, timers::cancel_timer),
        "delete_entities" => change(call, entities::delete_entities),
        "delete_entity" => change(call, entities::delete_entity),
        "cancel_subscription" => change(call, subscriptions::cancel_subscription),
        "purge_dead_letters" => change(call, dead_letter_batches::purge_dead_letters),
        "replay_dead_letters" => change(call, dead_letter_batches::replay_dead_letters),
        "replay_dead_letter" => change(call, dead_letters::replay_dead_letter),
        "cancel_run" => change(call, runs::status::cancel_run),
        "resolve_promise" => change(call, runs::promises::resolve_promise),
        "grant_approval" => change(call, runs::approvals::grant_approval),
        "refuse_approval" => change(call, runs::approvals::refuse_approval),
        "set_operator" => change(call, operators::set_operator),
        "add_deployer_key" => change(call, operators::add_deployer_key),
        "remove_deployer_key" => change(call, operators::remove_deployer_key),
        "delete_operator" => change(call, operators::delete_operator),
        "reinstate_operator" => change(call, operators::reinstate_operator),
        "make_operator_certificate" => change(call, certificates::make_operator_certificate),
        "make_service_token" => change(call, operators::make_service_token),
        "set_password" => change(call, passwords::set_password),
        "delete_password" => change(call, passwords::delete_password),
        "unlock_password" => change(call, passwords::unlock_password),
        "make_api_key" => change(call, api_keys::make_api_key),
        "set_tenant" => change(call, tenants::set_tenant),
        "classify_agent" => change(call, classes::classify_agent),
        "set_team" => change(call, teams::set_team),
        "grant_role" => change(call, teams::grant_role),
        "revoke_role" => change(call, teams::revoke_role),
        "delete_tenant" => change(call, tenants::delete_tenant),
        "block_tenant" => change(call, tenants::block_tenant),
        "unblock_tenant" => change(call, tenants::unblock_tenant),
        "apply_policy" => change(call, policies::apply_policy),
        "delete_policy" => change(call, policies::delete_policy),
        "revoke" => change(call, revocations::revoke),
        "reinstate_agent" => change(call, revocations::reinstate_agent),
        "revoke_agent" => change(call, agent_revocation::revoke_agent),
        "block_user" => change(call, agent_revocation::block_user),
        "create_enrollment_token" => change(call, enrollment_tokens::create_enrollment_token),
        "revoke_enrollment_token" => change(call, enrollment_tokens::revoke_enrollment_token),
        "delete_session" | "terminate_session" => change(call, terminations::terminate_session),
        "terminate_all_sessions" => change(call, terminations::terminate_all_sessions),
        "revoke_all_sessions" => change(call, terminations::revoke_all_sessions),
        "add_to_group" => change(call, groups::add_to_group),
        "remove_from_group" => change(call, groups::remove_from_group),
        "freeze" => change(call, freeze::freeze),
        "unfreeze" => change(call, freeze::unfreeze),
        "set_secret" => change(call, secrets::set_secret),
        "delete_secret" => change(call, secrets::delete_secret),
        "rotate_secret" => change(call, secrets::rotate_secret),
        "grant_secret" => change(call, grants::grant_secret),
        "revoke_secret" => change(call, grants::revoke_secret),
        "set_model" => change(call, models::set_model),
        "delete_model" => change(call, models::delete_model),
        "set_tool" => change(call, tools::set_tool),
        "delete_tool" => change(call, tools::delete_tool),
        "approve_tool" => change(call, tools::approve_tool),
        "set_database" => change(call, databases::set_database),
        "delete_database" => change(call, databases::delete_database),
        "set_hook" => change(call, hooks::set_hook),
        "delete_hook" => change(call, hooks::delete_hook),
        "remove_member" => change(call, departures::remove_member),
        "recover" => change(call, partitions::recover),
        "restore" => change(call, backup::restore),
        "leave_named_node" => change(call, departures::leave_cluster),
        "drain_named_node" => change(call, drain::drain_node),
        "undrain_named_node" => change(call, drain::undrain_node),
        "rotate_authority" => change(call, authority::rotate_authority),
        "revoke_certificates" => change(call, authority::revoke_certificates),
        "set_revocation_lists" => change(call, authority::set_revocation_lists),
        "make_join_token" => change(call, join_tokens::make_join_token),
        "revoke_join_token" => change(call, join_tokens::revoke_join_token),
        _ => Box::pin(ready(Err(no_handler()))),
    }
}

// Neither is inlined, so that the stack holds the future of one handler, not those of all.
#[inline(never)]
fn read<'a, R: IntoResponse + 'a, F: Future<Output = Answer<R>> + Send + 'a>(
    call: &'a Call,
    handler: impl FnOnce(&'a Call) -> F,
) -> BoxFuture<'a, Answer<Response>> {
    plan::respond(handler(call))
}

#[inline(never)]
fn change<'a, F: Future<Output = Answer<Plan<'a>>> + Send + 'a>(
    call: &'a Call,
    handler: impl FnOnce(&'a Call) -> F,
) -> BoxFuture<'a, Answer<Plan<'a>>> {
    Box::pin(handler(call))
}

fn no_handler() -> Failure {
    Failure::new(codes::INTERNAL, "the operation has no handler")
}

async fn get_openapi(_call: &Call) -> Answer<([(HeaderName, &'static str); 1], &'static str)> {
    Ok(([(header::CONTENT_TYPE, "application/json")], OPENAPI_JSON))
}

//! The table of all operations of the API, and the OpenAPI document that a node serves.
//!
//! A node takes only the method and the path from a handler's `#[utoipa::path]`. The document is a checked-in file, which
//! the tests of `openapi` make from the same table, so every mounted route is documented.

use std::sync::Arc;

use axum::{
    Router,
    handler::Handler,
    http::{HeaderName, header},
    routing::{MethodFilter, on},
};
use caxton_api::paths;
use utoipa::openapi::HttpMethod;

use crate::{
    extract::{Caller, NoQuery},
    permit::HandlerContext,
};

/// The OpenAPI 3.1 document.
pub(crate) const OPENAPI_JSON: &str = include_str!("../../api/openapi.json");

type ApiRouter = Router<Arc<HandlerContext>>;

/// Defines `routes` and `describe` from a list of modules with their handlers.
macro_rules! operations {
    ($($($module:ident)::+ => [$($handler:ident),+],)+) => {
        /// All routes.
        pub(super) fn routes() -> ApiRouter {
            let mut router = Router::new();
            $({
                use crate::$($module)::+ as module;
                // `#[utoipa::path]` defines a type with this name beside the handler.
                $(router = mount::<pastey::paste!(module::[<__path_ $handler>]), _>(router, module::$handler);)+
            })+
            router
        }

        /// Adds the description of each operation to a document.
        #[cfg(test)]
        pub(super) fn describe(frame: utoipa::openapi::OpenApi) -> utoipa::openapi::OpenApi {
            let mut router = utoipa_axum::router::OpenApiRouter::with_openapi(frame);
            $({
                use crate::$($module)::+ as module;
                $(router = router.routes(utoipa_axum::routes!(module::$handler));)+
            })+
            router.into_openapi()
        }
    };
}

operations! {
    health => [live, ready],
    metrics => [get_metrics],
    routes => [get_openapi],
    nodes => [whoami, list_nodes, get_node, reload_node],
    health => [list_checks],
    load => [list_load],
    history => [list_history],
    traffic => [list_traffic],
    telemetry => [list_alerts],
    agent_changes => [stream_agents],
    console::links => [create_console_link],
    nodes => [list_limits],
    actors => [list_node_actors, list_actors, restart_actor],
    programs => [list_programs, upload_program, show_program],
    agents => [list_agents, get_agent],
    deploy => [deploy_agent],
    agents => [remove_agent, start_agent, stop_agent, roll_back_agent],
    placement => [unpin_agent],
    kv => [list_keys, get_key, set_key, delete_key],
    timers => [list_timers, cancel_timer],
    subscriptions => [cancel_subscription],
    topics => [publish, subscribe],
    reply_stream => [stream_reply],
    logs => [list_log, stream_log],
    log_search => [search_logs, follow_logs],
    messages => [send_message, stream_messages, get_message],
    trace_search => [list_traces],
    traces => [get_trace],
    dead_letters => [list_dead_letters],
    dead_letter_batches => [purge_dead_letters, replay_dead_letters],
    dead_letters => [get_dead_letter, replay_dead_letter],
    access::operators => [
        list_operators, get_operator, set_operator, add_deployer_key, remove_deployer_key,
        reinstate_operator
    ],
    access::certificates => [make_operator_certificate],
    access::operators => [make_service_token],
    access::passwords => [set_password, delete_password, unlock_password],
    access::questions => [check_access],
    access::api_keys => [list_api_keys, make_api_key],
    access::tenants => [list_tenants, get_tenant, set_tenant, block_tenant, unblock_tenant],
    access::policies => [list_policies, evaluate_policies, get_policy, apply_policy, delete_policy],
    access::revocations => [list_revocations, revoke, reinstate_agent],
    access::agent_revocation => [revoke_agent, block_user],
    remote::enrollment_tokens => [
        list_enrollment_tokens, create_enrollment_token, revoke_enrollment_token
    ],
    remote::sessions => [list_sessions, get_session],
    remote::terminations => [delete_session],
    websocket => [session_socket],
    remote::terminations => [terminate_session, terminate_all_sessions, revoke_all_sessions],
    remote::groups => [list_groups, get_group, add_to_group, remove_from_group],
    access::freeze => [get_freeze, freeze, unfreeze],
    access::tokens => [list_tokens],
    external::secrets => [list_secrets, get_secret, set_secret, delete_secret, rotate_secret],
    external::grants => [grant_secret, revoke_secret],
    external::models => [list_models, get_model, set_model, delete_model],
    external::tools => [list_tools, get_tool, set_tool, delete_tool, approve_tool],
    external::hooks => [list_hooks, set_hook, delete_hook],
    external::deliveries => [deliver_hook],
    cluster => [get_cluster, list_members, stream_members, get_member, remove_member],
    partitions => [list_partitions, recover],
    backup => [take_backup, restore],
    cluster => [leave_cluster, leave_named_node],
    drain => [drain_node, undrain_node, drain_named_node, undrain_named_node],
    audit => [list_audit],
    audit::stream => [stream_audit],
    audit => [get_audit_head, get_node_audit_head, get_audit_proof],
    authority => [
        get_authority, get_trust, rotate_authority, revoke_certificates, set_revocation_lists
    ],
    join_tokens => [list_join_tokens, make_join_token, revoke_join_token],
}

fn mount<Operation: utoipa::Path, Extractors: 'static>(
    router: ApiRouter,
    handler: impl Handler<Extractors, Arc<HandlerContext>>,
) -> ApiRouter {
    router.route(
        &Operation::path(),
        on(filter(&Operation::methods()), handler),
    )
}

fn filter(methods: &[HttpMethod]) -> MethodFilter {
    match methods {
        [HttpMethod::Get] => MethodFilter::GET,
        [HttpMethod::Put] => MethodFilter::PUT,
        [HttpMethod::Post] => MethodFilter::POST,
        [HttpMethod::Delete] => MethodFilter::DELETE,
        _ => unreachable!("an operation has one of four methods"),
    }
}

/// Shows this OpenAPI document.
#[utoipa::path(get, path = paths::OPENAPI, tag = "nodes",
    responses((status = 200, description = "The OpenAPI 3.1 document", body = serde_json::Value)))]
async fn get_openapi(
    _caller: Caller,
    _none: NoQuery,
) -> ([(HeaderName, &'static str); 1], &'static str) {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI_JSON)
}

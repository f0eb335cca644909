//! The OpenAPI 3.1 document, made from the handlers, and the table of all routes. Both come from [`routes`], so every
//! mounted route is documented.

use std::sync::Arc;

use axum::{
    extract::State,
    http::{HeaderName, header},
};
use caxton_api::{
    paths,
    types::{DryRun, PlannedHop, Problem},
};
use utoipa::{
    PartialSchema as _, ToSchema as _,
    openapi::{
        ContentBuilder, InfoBuilder, LicenseBuilder, OpenApi, OpenApiBuilder, Ref, RefOr, Required,
        ResponseBuilder, Schema,
        path::Operation,
        schema::AnyOfBuilder,
        security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme},
    },
};
use utoipa_axum::{router::OpenApiRouter, routes};

use super::{
    access::{
        agent_revocation, api_keys, certificates, freeze, operators, passwords, policies,
        questions, revocations, tenants, tokens,
    },
    actors, agents, audit, authority, cluster, dead_letter_batches, dead_letters, deploy,
    external::{deliveries, grants, hooks, models, secrets, tools},
    extract::{Caller, NoQuery},
    health, join_tokens, kv, load, log_search, logs, messages, metrics, nodes,
    permit::{HandlerContext, Shared},
    problem::PROBLEM_JSON,
    programs,
    remote::{enrollment_tokens, groups, sessions, terminations},
    schemas, trace_search, traces,
};

/// Names of the security schemes. One of them is enough.
const API_KEY: &str = "api_key";
const CERTIFICATE: &str = "client_certificate";
const NO_SCOPES: [&str; 0] = [];
/// Name of the error response that every path can give.
const PROBLEM: &str = "Problem";
/// Paths whose requests may have no body.
const OPTIONAL_BODIES: [&str; 9] = [
    paths::CONSOLE_LINKS,
    paths::AGENT_ROLLBACK,
    paths::AGENT_UNPIN,
    paths::AGENT_REVOKE,
    paths::ADMIN_BLOCK_USER,
    paths::SESSION,
    paths::SESSION_TERMINATE,
    paths::SESSIONS_TERMINATE_ALL,
    paths::ADMIN_REVOKE_ALL_SESSIONS,
];

/// The document as it is checked in and served.
#[must_use]
pub fn openapi_json() -> String {
    let document = routes().into_openapi();
    let mut text = serde_json::to_string_pretty(&document)
        .expect("a document of strings can be serialized as JSON");
    text.push('\n');
    text
}

/// All routes.
pub(super) fn routes() -> OpenApiRouter<Arc<HandlerContext>> {
    let mut all = OpenApiRouter::with_openapi(frame())
        .routes(routes!(health::live))
        .routes(routes!(health::ready))
        .routes(routes!(metrics::get_metrics))
        .routes(routes!(get_openapi))
        .routes(routes!(nodes::whoami))
        .routes(routes!(nodes::list_nodes))
        .routes(routes!(nodes::get_node))
        .routes(routes!(nodes::reload_node))
        .routes(routes!(health::list_checks))
        .routes(routes!(load::list_load))
        .routes(routes!(crate::history::list_history))
        .routes(routes!(crate::traffic::list_traffic))
        .routes(routes!(crate::telemetry::list_alerts))
        .routes(routes!(crate::agent_changes::stream_agents))
        .routes(routes!(crate::console::links::create_console_link))
        .routes(routes!(nodes::list_limits))
        .routes(routes!(actors::list_node_actors))
        .routes(routes!(actors::list_actors))
        .routes(routes!(actors::restart_actor))
        .routes(routes!(programs::list_programs, programs::upload_program))
        .routes(routes!(programs::show_program))
        .routes(routes!(agents::list_agents))
        .routes(routes!(
            agents::get_agent,
            deploy::deploy_agent,
            agents::remove_agent
        ))
        .routes(routes!(agents::start_agent))
        .routes(routes!(agents::stop_agent))
        .routes(routes!(agents::roll_back_agent))
        .routes(routes!(crate::placement::unpin_agent))
        .routes(routes!(kv::list_keys))
        .routes(routes!(kv::get_key, kv::set_key, kv::delete_key))
        .routes(routes!(
            crate::timers::list_timers,
            crate::timers::cancel_timer
        ))
        .routes(routes!(crate::subscriptions::cancel_subscription))
        .routes(routes!(crate::topics::publish))
        .routes(routes!(crate::topics::subscribe))
        .routes(routes!(crate::reply_stream::stream_reply))
        .routes(routes!(logs::list_log))
        .routes(routes!(logs::stream_log))
        .routes(routes!(log_search::search_logs))
        .routes(routes!(log_search::follow_logs))
        .routes(routes!(messages::send_message))
        .routes(routes!(messages::stream_messages))
        .routes(routes!(messages::get_message))
        .routes(routes!(trace_search::list_traces))
        .routes(routes!(traces::get_trace))
        .routes(routes!(dead_letters::list_dead_letters))
        .routes(routes!(dead_letter_batches::purge_dead_letters))
        .routes(routes!(dead_letter_batches::replay_dead_letters))
        .routes(routes!(dead_letters::get_dead_letter))
        .routes(routes!(dead_letters::replay_dead_letter))
        .routes(routes!(operators::list_operators))
        .routes(routes!(operators::get_operator, operators::set_operator))
        .routes(routes!(operators::add_deployer_key))
        .routes(routes!(operators::remove_deployer_key))
        .routes(routes!(operators::reinstate_operator))
        .routes(routes!(certificates::make_operator_certificate))
        .routes(routes!(operators::make_service_token))
        .routes(routes!(passwords::set_password, passwords::delete_password))
        .routes(routes!(passwords::unlock_password))
        .routes(routes!(questions::check_access))
        .routes(routes!(api_keys::list_api_keys, api_keys::make_api_key))
        .routes(routes!(tenants::list_tenants))
        .routes(routes!(tenants::get_tenant, tenants::set_tenant))
        .routes(routes!(tenants::block_tenant, tenants::unblock_tenant))
        .routes(routes!(policies::list_policies))
        .routes(routes!(policies::evaluate_policies))
        .routes(routes!(
            policies::get_policy,
            policies::apply_policy,
            policies::delete_policy
        ))
        .routes(routes!(revocations::list_revocations, revocations::revoke))
        .routes(routes!(revocations::reinstate_agent))
        .routes(routes!(agent_revocation::revoke_agent))
        .routes(routes!(agent_revocation::block_user))
        .routes(routes!(
            enrollment_tokens::list_enrollment_tokens,
            enrollment_tokens::create_enrollment_token
        ))
        .routes(routes!(enrollment_tokens::revoke_enrollment_token))
        .routes(routes!(sessions::list_sessions))
        .routes(routes!(sessions::get_session, terminations::delete_session))
        .routes(routes!(crate::websocket::session_socket))
        .routes(routes!(terminations::terminate_session))
        .routes(routes!(terminations::terminate_all_sessions))
        .routes(routes!(terminations::revoke_all_sessions))
        .routes(routes!(groups::list_groups))
        .routes(routes!(groups::get_group))
        .routes(routes!(groups::add_to_group, groups::remove_from_group))
        .routes(routes!(
            freeze::get_freeze,
            freeze::freeze,
            freeze::unfreeze
        ))
        .routes(routes!(tokens::list_tokens))
        .routes(routes!(secrets::list_secrets))
        .routes(routes!(
            secrets::get_secret,
            secrets::set_secret,
            secrets::delete_secret
        ))
        .routes(routes!(secrets::rotate_secret))
        .routes(routes!(grants::grant_secret, grants::revoke_secret))
        .routes(routes!(models::list_models))
        .routes(routes!(
            models::get_model,
            models::set_model,
            models::delete_model
        ))
        .routes(routes!(tools::list_tools))
        .routes(routes!(
            tools::get_tool,
            tools::set_tool,
            tools::delete_tool
        ))
        .routes(routes!(tools::approve_tool))
        .routes(routes!(hooks::list_hooks))
        .routes(routes!(hooks::set_hook, hooks::delete_hook))
        .routes(routes!(deliveries::deliver_hook))
        .routes(routes!(cluster::get_cluster))
        .routes(routes!(cluster::list_members))
        .routes(routes!(cluster::stream_members))
        .routes(routes!(cluster::get_member, cluster::remove_member))
        .routes(routes!(crate::partitions::list_partitions))
        .routes(routes!(crate::partitions::recover))
        .routes(routes!(crate::backup::take_backup))
        .routes(routes!(crate::backup::restore))
        .routes(routes!(cluster::leave_cluster))
        .routes(routes!(
            crate::drain::drain_node,
            crate::drain::undrain_node
        ))
        .routes(routes!(
            crate::drain::drain_named_node,
            crate::drain::undrain_named_node
        ))
        .routes(routes!(audit::list_audit))
        .routes(routes!(audit::stream::stream_audit))
        .routes(routes!(audit::get_audit_head))
        .routes(routes!(audit::get_node_audit_head))
        .routes(routes!(audit::get_audit_proof))
        .routes(routes!(authority::get_authority))
        .routes(routes!(authority::get_trust))
        .routes(routes!(authority::rotate_authority))
        .routes(routes!(authority::revoke_certificates))
        .routes(routes!(authority::set_revocation_lists))
        .routes(routes!(
            join_tokens::list_join_tokens,
            join_tokens::make_join_token
        ))
        .routes(routes!(join_tokens::revoke_join_token));
    let document = all.get_openapi_mut();
    schemas::bodies(document);
    for (path, item) in &mut document.paths.paths {
        let operations = [
            &mut item.get,
            &mut item.put,
            &mut item.post,
            &mut item.delete,
        ];
        for operation in operations.into_iter().flatten() {
            add_problems(operation, path);
            add_dry_run(operation);
            schemas::parameters(operation);
            if let Some(RefOr::T(body)) = &mut operation.request_body
                && OPTIONAL_BODIES.contains(&path.as_str())
            {
                body.required = Some(Required::False);
            }
        }
    }
    all
}

/// The document without its paths.
fn frame() -> OpenApi {
    let info = InfoBuilder::new()
        .title("Caxton")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(
            "The management API of a Caxton node. Errors are problem details (RFC 9457) with a stable \
             code; `caxton explain CODE` describes each code.",
        ))
        .license(Some(
            LicenseBuilder::new()
                .name("Apache-2.0")
                .identifier(Some("Apache-2.0"))
                .build(),
        ))
        .build();
    let bearer = HttpBuilder::new()
        .scheme(HttpAuthScheme::Bearer)
        .bearer_format("cxk1_…")
        .description(Some("API key of an operator"))
        .build();
    let problem = ResponseBuilder::new()
        .description("The request failed")
        .content(
            PROBLEM_JSON,
            ContentBuilder::new()
                .schema(Some(Ref::from_schema_name(Problem::name())))
                .build(),
        )
        .build();
    let mut document = OpenApiBuilder::new()
        .info(info)
        .security(Some(
            [API_KEY, CERTIFICATE].map(|scheme| SecurityRequirement::new(scheme, NO_SCOPES)),
        ))
        .build();
    let components = document.components.get_or_insert_default();
    components.add_security_scheme(API_KEY, SecurityScheme::Http(bearer));
    let certificate = SecurityScheme::MutualTls {
        description: Some("Client certificate of an operator".to_owned()),
        deprecated: None,
        extensions: None,
    };
    components.add_security_scheme(CERTIFICATE, certificate);
    components
        .schemas
        .insert(Problem::name().into_owned(), Problem::schema());
    components.schemas.extend([
        (DryRun::name().into_owned(), DryRun::schema()),
        (PlannedHop::name().into_owned(), PlannedHop::schema()),
    ]);
    components
        .responses
        .insert(PROBLEM.to_owned(), RefOr::T(problem));
    document
}

/// Adds the errors that every path can give. `default` stands for rare ones: a draining node, a store that is not
/// writable, an internal error.
fn add_problems(operation: &mut Operation, path: &str) {
    let mut statuses = vec!["400", "default"];
    if !matches!(path, paths::LIVE | paths::READY) {
        statuses.extend(["401", "403", "429"]);
    }
    if path.contains('{') {
        statuses.extend(["404", "422"]);
    }
    let mut parameters = operation.parameters.iter().flatten();
    if parameters.any(|parameter| matches!(parameter, RefOr::T(one) if one.name == "limit")) {
        statuses.push("422");
    }
    for status in statuses {
        let problem = || RefOr::Ref(Ref::from_response_name(PROBLEM));
        operation
            .responses
            .responses
            .entry(status.to_owned())
            .or_insert_with(problem);
    }
}

/// Adds the response of a dry run, if the operation has the parameter.
fn add_dry_run(operation: &mut Operation) {
    let mut parameters = operation.parameters.iter().flatten();
    if !parameters.any(|parameter| matches!(parameter, RefOr::T(one) if one.name == "dry_run")) {
        return;
    }
    let only = || {
        ResponseBuilder::new()
            .description("The effect of a dry run")
            .into()
    };
    let responses = &mut operation.responses.responses;
    let RefOr::T(response) = responses.entry("200".to_owned()).or_insert_with(only) else {
        return;
    };
    let plan = Ref::from_schema_name(DryRun::name());
    let content = response.content.entry("application/json".to_owned());
    let RefOr::T(content) = content.or_insert_with(|| ContentBuilder::new().build().into()) else {
        return;
    };
    content.schema = Some(match content.schema.take() {
        Some(done) => Schema::AnyOf(AnyOfBuilder::new().item(done).item(plan).build()).into(),
        None => plan.into(),
    });
}

/// Shows this OpenAPI document.
#[utoipa::path(get, path = paths::OPENAPI, tag = "nodes",
    responses((status = 200, description = "The OpenAPI 3.1 document", body = serde_json::Value)))]
pub(super) async fn get_openapi(
    State(plane): Shared,
    _caller: Caller,
    _none: NoQuery,
) -> ([(HeaderName, &'static str); 1], axum::body::Bytes) {
    (
        [(header::CONTENT_TYPE, "application/json")],
        plane.document(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::BTreeSet, fs, path::Path};

    const CHECKED_IN: &str = "../api/openapi.json";

    #[test]
    fn the_checked_in_openapi_document_is_current() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(CHECKED_IN);
        let made = openapi_json();
        if std::env::var_os("CAXTON_BLESS").is_some() {
            fs::write(&file, &made).unwrap();
        }
        let kept = fs::read_to_string(&file).unwrap_or_default();
        assert!(
            kept == made,
            "{CHECKED_IN} differs from the handlers: check the changes, then update the file with\n\
             CAXTON_BLESS=1 cargo nextest run --release -p caxton-http openapi"
        );
    }

    #[test]
    fn exactly_the_declared_paths_are_mounted() {
        let source = include_str!("../../api/src/paths.rs");
        let declared = source.lines().filter_map(|line| {
            let (name, value) = line.strip_prefix("pub const ")?.split_once(": &str = \"")?;
            (name != "PREFIX").then(|| value.trim_end_matches("\";").to_owned())
        });
        let declared: BTreeSet<String> = declared.collect();
        assert!(declared.len() > 20, "{declared:?}");
        let mounted: BTreeSet<String> = routes().into_openapi().paths.paths.into_keys().collect();
        assert_eq!(mounted, declared);
    }

    #[test]
    fn operations_have_unique_ids_and_documented_errors() {
        let document: serde_json::Value = serde_json::from_str(&openapi_json()).unwrap();
        assert_eq!(document["openapi"], "3.1.0");
        let mut names = BTreeSet::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            for operation in item.as_object().unwrap().values() {
                assert!(names.insert(operation["operationId"].to_string()), "{path}");
                assert!(operation["summary"].is_string(), "{path}");
                assert!(operation["responses"]["default"].is_object(), "{path}");
                let open = matches!(path.as_str(), paths::LIVE | paths::READY);
                assert_eq!(operation["responses"]["401"].is_object(), !open, "{path}");
            }
        }
    }

    #[test]
    fn every_reference_resolves() {
        let text = openapi_json();
        let document: serde_json::Value = serde_json::from_str(&text).unwrap();
        for part in text.split("\"$ref\": \"#").skip(1) {
            let pointer = part.split('"').next().unwrap();
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }
    }
}

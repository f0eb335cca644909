//! Makes the OpenAPI 3.1 document from the handlers, and compares it with the checked-in file that nodes serve. Only tests
//! contain this module.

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

use super::{problem::PROBLEM_JSON, routes, schemas};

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

/// The document that the handlers describe.
fn document() -> OpenApi {
    let mut document = routes::describe(frame());
    schemas::bodies(&mut document);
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
    document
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::OPENAPI_JSON;
    use std::{collections::BTreeSet, fs, path::Path};

    const CHECKED_IN: &str = "../api/openapi.json";

    #[test]
    fn the_checked_in_openapi_document_is_current() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(CHECKED_IN);
        let made = serde_json::to_string_pretty(&document()).unwrap() + "\n";
        if std::env::var_os("CAXTON_BLESS").is_some() {
            fs::write(&file, &made).unwrap();
        }
        let kept = fs::read_to_string(&file).unwrap_or_default();
        assert!(
            kept == made,
            "{CHECKED_IN} differs from the handlers: check the changes, then update the file with\n\
             CAXTON_BLESS=1 cargo test -p caxton-http openapi"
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
        let mounted: BTreeSet<String> = document().paths.paths.into_keys().collect();
        assert_eq!(mounted, declared);
    }

    #[test]
    fn operations_have_unique_ids_and_documented_errors() {
        let document: serde_json::Value = serde_json::from_str(OPENAPI_JSON).unwrap();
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
        let text = OPENAPI_JSON;
        let document: serde_json::Value = serde_json::from_str(text).unwrap();
        for part in text.split("\"$ref\": \"#").skip(1) {
            let pointer = part.split('"').next().unwrap();
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }
    }
}

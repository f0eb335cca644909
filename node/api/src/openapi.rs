//! Makes the OpenAPI 3.1 document from the table of operations, and compares it with the checked-in file that nodes
//! serve. Only tests contain this module.

mod patterns;

use std::{collections::BTreeMap, fs, path::Path};

use serde_json::json;
use utoipa::{
    IntoParams, PartialSchema as _, ToSchema,
    openapi::{
        self, ArrayBuilder, ContentBuilder, HttpMethod, InfoBuilder, KnownFormat, LicenseBuilder,
        ObjectBuilder, OpenApi, OpenApiBuilder, Ref, RefOr, Required, ResponseBuilder, Schema,
        SchemaFormat, Type,
        extensions::Extensions,
        path::{OperationBuilder, Parameter, ParameterBuilder, ParameterIn},
        request_body::RequestBodyBuilder,
        schema::AnyOfBuilder,
        security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme},
    },
};

use crate::{
    PROBLEM_JSON,
    operations::{self, Access, Content, Method, Operation, Shape},
    types::{DryRun, Page, PlannedHop, Problem, Reason},
};

const OPENAPI_JSON: &str = include_str!("../openapi.json");
/// Names of the security schemes. One of them is enough.
const API_KEY: &str = "api_key";
const CERTIFICATE: &str = "client_certificate";
const NO_SCOPES: [&str; 0] = [];
/// Name of the error response that every path can give.
const PROBLEM: &str = "Problem";

type Components = BTreeMap<String, RefOr<Schema>>;

/// The schemas of a type.
pub(crate) struct Schemas {
    name: String,
    pub(crate) own: RefOr<Schema>,
    /// That of a page of such items.
    page: RefOr<Schema>,
    /// Those of the types in its fields.
    used: Vec<(String, RefOr<Schema>)>,
}

impl Schemas {
    pub(crate) fn of<T: ToSchema>() -> Self {
        let mut used = Vec::new();
        T::schemas(&mut used);
        let name = T::name().into_owned();
        let mut page = Page::<Problem>::schema();
        if let RefOr::T(Schema::Object(page)) = &mut page
            && let Some(RefOr::T(Schema::Array(items))) = page.properties.get_mut("items")
        {
            items.items = RefOr::<Schema>::Ref(Ref::from_schema_name(&name)).into();
        }
        Self {
            name,
            own: T::schema(),
            page,
            used,
        }
    }
}

/// The schema of [`Reason`].
pub(crate) struct ReasonWord;

impl utoipa::PartialSchema for ReasonWord {
    fn schema() -> RefOr<Schema> {
        let words = Reason::ALL.iter().map(|reason| reason.as_str());
        ObjectBuilder::new()
            .schema_type(Type::String)
            .description(Some(
                "Why something was refused. Later releases add other words.",
            ))
            .enum_values(Some(words))
            .into()
    }
}

impl ToSchema for ReasonWord {
    fn name() -> std::borrow::Cow<'static, str> {
        "Reason".into()
    }
}

pub(crate) fn query_parameters<T: IntoParams>() -> Vec<Parameter> {
    T::into_params(|| Some(ParameterIn::Query))
}

/// The document that the table describes.
fn document() -> OpenApi {
    let (mut document, mut components) = (frame(), Components::new());
    for row in operations::all() {
        let method = match row.method {
            Method::Get => HttpMethod::Get,
            Method::Put => HttpMethod::Put,
            Method::Post => HttpMethod::Post,
            Method::Delete => HttpMethod::Delete,
        };
        let described = operation(row, &mut components);
        (document.paths).add_path_operation(row.path, vec![method], described);
    }
    let all = document.components.get_or_insert_default();
    all.schemas.extend(components);
    patterns::bodies(&mut document);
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

fn operation(row: &Operation, components: &mut Components) -> openapi::path::Operation {
    let given = |text: &'static str| (!text.is_empty()).then_some(text);
    let parameters = parameters(row);
    let mut operation = OperationBuilder::new()
        .operation_id(Some(row.id))
        .tag(row.tag)
        .summary(Some(row.summary))
        .description(given(row.description))
        .parameters((!parameters.is_empty()).then_some(parameters))
        .extensions(Some(extensions(row)));
    if row.access == Access::Public {
        operation = operation.security(SecurityRequirement::default());
    }
    if let Some(body) = row.body {
        let (media_type, content) = content(body.content, components);
        let described = RequestBodyBuilder::new()
            .description(given(body.description))
            .required(Some(required(!body.is_optional)))
            .content(media_type, content);
        operation = operation.request_body(Some(described.build()));
    }
    for reply in &row.replies {
        let problem = || {
            let schema = Ref::from_schema_name(Problem::name());
            (PROBLEM_JSON, openapi::Content::new(Some(schema)))
        };
        let body = reply.content.map(|body| content(body, components));
        let mut response = ResponseBuilder::new().description(reply.description);
        if let Some((media_type, content)) = body.or_else(|| (reply.status >= 400).then(problem)) {
            response = response.content(media_type, content);
        }
        operation = operation.response(reply.status.to_string(), response);
    }
    let mut operation = operation.build();
    add_problems(&mut operation, row);
    if row.has_dry_run() && !row.has_dry_run_field {
        add_dry_run(&mut operation);
    }
    patterns::parameters(&mut operation);
    operation
}

const fn required(is_required: bool) -> Required {
    if is_required {
        Required::True
    } else {
        Required::False
    }
}

/// The actions and audit events of an operation.
fn extensions(row: &Operation) -> Extensions {
    let actions = Vec::from_iter(row.actions().iter().map(|action| action.as_str()));
    let events = Vec::from_iter(row.events().iter().map(|event| event.as_str()));
    // One extension, because several would be written in a random order.
    let both = json!({"actions": actions, "audit_events": events});
    Extensions::from_iter([("x-caxton", both)])
}

fn parameters(row: &Operation) -> Vec<Parameter> {
    let parameter = |name: &str, place: ParameterIn, kind: Type, description: &str| {
        ParameterBuilder::new()
            .name(name)
            .parameter_in(place.clone())
            .required(required(place == ParameterIn::Path))
            .description(Some(description))
            .schema(Some(ObjectBuilder::new().schema_type(kind)))
            .build()
    };
    let mut all = Vec::new();
    for name in row.path_parameters() {
        let own = row.parameters.iter().find(|own| own.name == name);
        let description = own.map_or_else(|| describe(name), |own| own.description.to_owned());
        all.push(parameter(
            name,
            ParameterIn::Path,
            Type::String,
            &description,
        ));
    }
    all.extend(row.query.iter().flat_map(|query| (query.parameters)()));
    for own in &row.parameters {
        if !row.path_parameters().any(|name| name == own.name) {
            let (name, text) = (own.name, own.description);
            all.push(parameter(name, ParameterIn::Header, Type::String, text));
        }
    }
    if row.has_dry_run() {
        let text = "Only report what the request would do; absent: `false`.";
        all.push(parameter(
            "dry_run",
            ParameterIn::Query,
            Type::Boolean,
            text,
        ));
    }
    all
}

/// The description of a parameter of a path, unless its row has one.
fn describe(name: &str) -> String {
    let noun = match name {
        "message" | "run" => return "`msg_…`".to_owned(),
        "approval" => return "`msg_….STEP`".to_owned(),
        "policy" => "policy document",
        "tool" => "server of tools",
        "hook" => "webhook",
        other => other,
    };
    format!("Name of the {noun}")
}

/// The media type and the schema of a body. Adds the schemas that it refers to.
fn content(body: Content, components: &mut Components) -> (&'static str, openapi::Content) {
    let mut refer = |shape: Shape, is_page: bool| -> RefOr<Schema> {
        let mut schemas = (shape.schemas)();
        if shape.id == Shape::of::<serde_json::Value>().id {
            return schemas.own;
        }
        components.extend(schemas.used);
        components.insert(schemas.name.clone(), schemas.own);
        if is_page {
            schemas.name.insert_str(0, "Page_");
            components.insert(schemas.name.clone(), schemas.page);
        }
        Ref::from_schema_name(schemas.name).into()
    };
    let text = || ObjectBuilder::new().schema_type(Type::String);
    let (media_type, schema): (_, RefOr<Schema>) = match body {
        Content::Json(shape) => ("application/json", refer(shape, false)),
        Content::Page(shape) => ("application/json", refer(shape, true)),
        Content::Array(shape) => {
            let array = ArrayBuilder::new().items(refer(shape, false));
            ("application/json", array.into())
        }
        Content::Events(shape) => ("text/event-stream", refer(shape, false)),
        Content::Text(media_type) => (media_type, text().into()),
        Content::Bytes(media_type) => {
            let binary = SchemaFormat::KnownFormat(KnownFormat::Binary);
            (media_type, text().format(Some(binary)).into())
        }
    };
    (media_type, openapi::Content::new(Some(schema)))
}

/// Adds the errors that every path can give. `default` stands for rare ones: a draining node, a store that is not
/// writable, an internal error.
fn add_problems(operation: &mut openapi::path::Operation, row: &Operation) {
    let mut statuses = vec!["400", "default"];
    if row.path.starts_with(crate::paths::PREFIX) || row.access != Access::Public {
        statuses.extend(["401", "403", "429"]);
    }
    if row.path.contains('{') {
        statuses.extend(["404", "422"]);
    }
    if row.body.is_some() {
        statuses.extend(["413", "415"]);
    }
    if parameters(row).iter().any(|one| one.name == "limit") {
        statuses.push("422");
    }
    for status in statuses {
        let problem = || RefOr::Ref(Ref::from_response_name(PROBLEM));
        let responses = &mut operation.responses.responses;
        responses.entry(status.to_owned()).or_insert_with(problem);
    }
}

/// Adds the response of a dry run.
fn add_dry_run(operation: &mut openapi::path::Operation) {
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

/// Compares a generated file with the checked-in one, or with `CAXTON_BLESS` writes it.
pub(crate) fn assert_current(file: &str, made: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    if std::env::var_os("CAXTON_BLESS").is_some() {
        fs::write(&path, made).unwrap();
    }
    assert!(
        fs::read_to_string(&path).unwrap_or_default() == made,
        "{file} differs from the table of operations: check the changes, then update the file with\n\
         CAXTON_BLESS=1 cargo test -p caxton-api checked_in"
    );
}

#[test]
fn the_checked_in_openapi_document_is_current() {
    let made = serde_json::to_string_pretty(&document()).unwrap() + "\n";
    assert_current("openapi.json", &made);
}

#[test]
fn every_reference_resolves() {
    let document: serde_json::Value = serde_json::from_str(OPENAPI_JSON).unwrap();
    assert_eq!(document["openapi"], "3.1.0");
    for part in OPENAPI_JSON.split("\"$ref\": \"#").skip(1) {
        let pointer = part.split('"').next().unwrap();
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }
}

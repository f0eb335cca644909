//! Authorization: names and ids, rights, the interface to policies, capability tokens, and the permit that only
//! [`authorize`](Trust::authorize) can make.
//!
//! Pure: no clock, no socket, no file and no random number is read here, so that authorization can be
//! proven in unit tests. (aws-lc hedges ML-DSA signatures with randomness of its own: see [`key`].)
//!
//! Tokens: [`token`] creates, reads and narrows them, [`verify`](verify::verify) decides whether they are valid, and
//! [`Verified::authorize`] what they allow (docs/internals/formats/token.md). Deployments: [`manifest`] signs them (docs/internals/formats/manifest.md).
//! [`Trust`] combines tokens with policies.
#![forbid(unsafe_code)]

#[cfg(any(test, fuzzing))]
extern crate self as caxton_capabilities; // `cast` is also compiled as part of the tests.

pub mod allow;
mod approval;
pub mod authorize;
pub mod cache;
#[cfg(any(test, fuzzing))]
#[path = "../tests/tokens/cast.rs"]
mod cast;
pub mod caveat;
mod class;
pub mod contact;
pub mod deployed;
pub mod digest;
mod entities;
pub mod environment;
pub mod extend;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
pub mod grant;
pub mod hex;
pub mod id;
pub mod issuers;
pub mod key;
pub mod manifest;
#[cfg(any(test, fuzzing))]
#[path = "../tests/manifests/cast.rs"]
mod manifest_cast;
pub mod moment;
mod narrow;
pub mod present;
pub mod reason;
pub mod recent;
mod request;
pub mod right;
pub mod scope;
pub mod settings;
pub mod shared;
mod short_rights;
pub mod signed_message;
pub mod snapshot;
pub mod terms;
mod text;
pub mod token;
mod transcript;
pub mod triggers;
pub mod url;
pub mod verify;
pub mod vocabulary;
mod wire;

pub use allow::{Allowed, DeniedReason, Limit, Request, TokenDenied};
pub use approval::{ApprovalTerms, CallFacts};
pub use authorize::{Denied, ExternalCaller, Permit, Refusal, Said, Speech, Trust};
pub use cache::{TokenCache, TokenDigest};
pub use caveat::{Audience, Audiences, CaveatError, Caveats, Performatives, Rate};
pub use class::{AgentClass, Classification};
pub use contact::ContactDeadline;
pub use deployed::{AgentKeys, CHANCE_BYTES, Deployed};
pub use digest::Digest;
pub use entities::EntityTerms;
pub use environment::{Environment, EnvironmentError};
pub use extend::{ExtendError, Narrowing, Next};
pub use grant::{Grant, Pattern, Prefix};
pub use id::{
    Address, AgentId, ConversationId, EntityId, MessageId, Name, ParseIdError, ParseNameError,
    Principal, SessionId, Shard, TenantId, TokenId, TraceId,
};
pub use issuers::{Issuer, Issuers, IssuersError, Revoked};
pub use key::{HolderKey, HolderPublic, IssuerKey, IssuerPublic, KeyError, KeyId, SignError};
pub use manifest::{
    Altered, Contents, Deployer, Deployers, DeployersError, Deployment, MANIFEST_BYTES_MAX,
    MANIFEST_PREFIX, MalformedManifest, Manifest, ManifestError, ManifestRefused, SignedManifest,
    VerifiedManifest, Widened, is_downgrade, widening,
};
pub use moment::Moment;
pub use narrow::{ChainError, LIFETIME_SECONDS_MAX, Widening};
pub use present::{Context, Presentation, PresentationError};
pub use reason::Reason;
pub use recent::Recent;
pub use request::{
    Destination, Device, ExternalKind, Policies, PolicyAction, PolicyContext, PolicyPrincipal,
    PolicyRequest, PolicyResource, PrincipalFacts, PrincipalId, ResourceId, Role, RuleName, Ruling,
};
pub use right::{Action, ParseRightError, Resource, Right, ThingName};
pub use scope::{SCOPES_MAX, Scope, ScopeActions, ScopeError, Scopes};
pub use shared::{SharedMap, SharedSet};
pub use short_rights::expand_right;
pub use signed_message::{MessageSignature, SPOKEN_SECONDS, SignatureRefused, SignedMessage};
pub use snapshot::{AccessSnapshot, Quota};
pub use terms::{Block, Origin, Rights, Terms, TermsError, TrustDomain};
pub use text::TextError;
pub use token::{MakeError, Token};
pub use triggers::{ParseTopicError, Schedule, Topic, Triggers};
pub use url::{HttpTarget, ParseUrlError, UrlPattern, WebOrigin};
pub use verify::{Proof, ProofRefused, TokenRefused, Verified};
pub use vocabulary::{Performative, UnknownWord};
pub use wire::{BLOCKS_MAX, TOKEN_BYTES_MAX, TOKEN_PREFIX, WireError};

/// The limit `journal_bytes` of an agent that is given a journal without a size.
pub const JOURNAL_BYTES: u64 = 32 << 20;

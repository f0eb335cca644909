//! The checks of tenants' secrets and tools.

use caxton_api::types::counted;

use super::Check;

/// The secrets of the cluster, as one node can use them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SecretCounts {
    pub all: usize,
    /// Sealed with a key that the node lacks.
    pub locked: usize,
    /// To be read from a directory, although the node has none.
    pub without_directory: usize,
    /// To be read from the node's directory, which has no file for them.
    pub without_file: usize,
    /// To be read from AWS Secrets Manager, although the node has no settings for it.
    pub without_aws: usize,
    /// For which the last request to AWS has failed.
    pub failing_in_aws: usize,
    /// Sealed with a key that the node has, but does not seal with.
    pub of_previous_key: usize,
    /// With a value that is older than `secrets.rotate_after`.
    pub due: usize,
    /// Models, tools, databases and webhooks whose secret was deleted.
    pub without_secret: usize,
    /// The keys of tenants with restricted agents. `of_previous_key` includes them.
    pub tenant_keys: usize,
    /// Those that the node cannot open.
    pub locked_tenant_keys: usize,
}

pub(super) fn check(counts: SecretCounts) -> Check {
    let (name, secrets) = ("secrets", |count| counted(count, "secret"));
    if counts.locked + counts.locked_tenant_keys > 0 {
        let of_secrets = (counts.locked > 0).then(|| {
            format!(
                "the node lacks the key of {}, and does not run the agents that need them",
                secrets(counts.locked)
            )
        });
        let of_tenants = (counts.locked_tenant_keys > 0).then(|| {
            format!(
                "the node cannot open the key of {}, and neither runs their restricted agents nor stores messages for them",
                counted(counts.locked_tenant_keys, "tenant")
            )
        });
        return Check::warn(
            name,
            Vec::from_iter(of_secrets.into_iter().chain(of_tenants)).join("; "),
            "give it the key as `secrets.key_file` or `previous_key_file`, or repair its provider; `caxton secret show NAME` or `caxton agent show NAME` prints its id",
        );
    }
    if counts.without_directory > 0 {
        let text = format!(
            "the node has no directory for {}, and does not run the agents that need them",
            secrets(counts.without_directory)
        );
        return Check::warn(name, text, "set `secrets.directory`");
    }
    if counts.without_file > 0 {
        let text = format!(
            "`secrets.directory` has no file, or an empty one, for {}",
            secrets(counts.without_file)
        );
        return Check::warn(
            name,
            text,
            "write the file `TENANT/NAME` or `TENANT.NAME` of each secret that `caxton secret list` shows as `missing`",
        );
    }
    if counts.without_aws > 0 {
        let text = format!(
            "the node has no AWS Secrets Manager for {}, and does not run the agents that need them",
            secrets(counts.without_aws)
        );
        return Check::warn(name, text, "set `secrets.aws`");
    }
    if counts.failing_in_aws > 0 {
        let text = format!(
            "the node cannot read {} from AWS Secrets Manager",
            secrets(counts.failing_in_aws)
        );
        return Check::warn(
            name,
            text,
            "`caxton secret list` on this node shows them as `stale` or `missing`, and `caxton secret show NAME` has the reason",
        );
    }
    if counts.without_secret > 0 {
        let text = format!(
            "models, tools, databases or webhooks that name a deleted secret: {}",
            counts.without_secret
        );
        return Check::warn(
            name,
            text,
            "their lists name their secrets: set these again with `caxton secret set` and add their users again, or delete the users",
        );
    }
    if counts.of_previous_key > 0 {
        let text = format!(
            "the previous key is still needed for {}",
            secrets(counts.of_previous_key)
        );
        return Check::warn(
            name,
            text,
            "wait: the node that leads seals them again as soon as it has the new `secrets.key_file`",
        );
    }
    if counts.due > 0 {
        let text = format!(
            "`secrets.rotate_after` has passed for the value of {}",
            secrets(counts.due)
        );
        return Check::warn(
            name,
            text,
            "`caxton secret list` shows them as `due`; give each a new value with `caxton secret rotate`",
        );
    }
    Check::pass(
        name,
        format!(
            "the node has the keys and settings for {}",
            secrets(counts.all + counts.tenant_keys)
        ),
    )
}

/// The warning about tools that agents cannot call until an operator approves them.
pub(super) fn check_tools(changed: usize) -> Option<Check> {
    let text = format!(
        "agents cannot call {} whose description has changed",
        counted(changed, "tool")
    );
    let remedy =
        "`caxton tool list` on this node names them; review them with `caxton tool approve`";
    (changed > 0).then(|| Check::warn("tools", text, remedy))
}

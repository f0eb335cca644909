//! Operations on the cluster: members, partitions, backups and the certificate authority.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_audit::EventType::{
    AdminCreated, AdminDeleted, AdminUpdated, BackupRestored, CertificateRevoked,
    CertificateRotated, ConfigurationChanged, MemberRemoved, OperatorUpdated,
};
use caxton_capabilities::PolicyAction::{CertificateRotate, ClusterAdmin, Operate, Read, Revoke};

use super::{
    Access, Content, LimitClass, Operation, Responder, Target, Timeout,
    row::{NOT_THE_CA, OUT_OF_BOUNDS, delete, get, post, put, section},
};
use crate::{
    queries::PageQuery,
    types::{
        Authority, ClusterStatus, JoinToken, Member, NewJoinToken, NewRevocation, NewRotation,
        Partition, Recovery, RevocationListTerms, RevokedCertificate, TrustedRoots,
    },
};

pub const CLUSTER: &str = "/api/v1/cluster";
pub const MEMBERS: &str = "/api/v1/cluster/members";
pub const MEMBERS_STREAM: &str = "/api/v1/cluster/members/stream";
pub const MEMBER: &str = "/api/v1/cluster/members/{member}";
pub const PARTITIONS: &str = "/api/v1/cluster/partitions";
pub const RECOVERY: &str = "/api/v1/cluster/recovery";
pub const BACKUP: &str = "/api/v1/cluster/backup";
pub const RESTORE: &str = "/api/v1/cluster/restore";
pub const NODE_LEAVE: &str = "/api/v1/nodes/{node}/leave";
pub const NODE_DRAIN: &str = "/api/v1/nodes/{node}/drain";
pub const AUTHORITY: &str = "/api/v1/cluster/authority";
pub const TRUST: &str = "/api/v1/cluster/trust";
pub const ROTATIONS: &str = "/api/v1/cluster/authority/rotations";
pub const REVOCATIONS: &str = "/api/v1/cluster/authority/revocations";
pub const REVOCATION_LISTS: &str = "/api/v1/cluster/authority/revocation-lists";
pub const JOIN_TOKENS: &str = "/api/v1/join-tokens";
pub const JOIN_TOKEN: &str = "/api/v1/join-tokens/{id}";

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![section("cluster", cluster())]
}

fn cluster() -> Vec<Operation> {
    vec![
        get("get_cluster", CLUSTER)
            .doc("Shows the cluster, as this node sees it.")
            .needs(Read, Target::Node)
            .local()
            .json::<ClusterStatus>(200, "The cluster"),
        get("list_members", MEMBERS)
            .doc("Lists the members of the cluster.")
            .needs(Read, Target::Node)
            .local()
            .query::<PageQuery>()
            .page::<Member>("A page of members, by name"),
        get("stream_members", MEMBERS_STREAM)
            .doc("Streams the members of the cluster: first all, then each change.")
            .needs(Read, Target::Node)
            .stream::<Member>("Server-sent events `member`"),
        get("get_member", MEMBER)
            .doc("Shows a member.")
            .needs(Read, Target::Node)
            .local()
            .json::<Member>(200, "The member"),
        delete("remove_member", MEMBER)
            .doc(
                "Removes a member from the cluster.\n\n\
                 Its certificates are revoked, every node closes its connections to it, and its \
                 name becomes available.",
            )
            .needs(ClusterAdmin, Target::Cluster)
            .changes(&[MemberRemoved])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .status(204, "The member was removed")
            .status(
                409,
                "This node is not the CA, the member is the CA itself, or the cluster would lose \
                 its majority",
            ),
        get("list_partitions", PARTITIONS)
            .doc("Lists the partitions, by what their nodes report now.")
            .needs(Read, Target::Node)
            .local()
            .query::<PageQuery>()
            .page::<Partition>("A page of partitions, by number"),
        post("recover", RECOVERY)
            .doc(
                "Lets the partitions begin again that have lost their majority for good.\n\n\
                 Each continues from its newest remaining copy. Acknowledged messages that only \
                 the lost copies had are lost. A copy counts as lost when its node was removed \
                 from the cluster, or its files are gone or damaged.",
            )
            .needs(ClusterAdmin, Target::Cluster)
            .changes(&[AdminUpdated])
            .at(Responder::Leader)
            .json::<Recovery>(200, "The partitions that begin again"),
        get("take_backup", BACKUP)
            .doc(
                "Takes a backup of all agents, with their keys, messages and programs, and of the \
                 access state.\n\n\
                 The response is not encrypted. If it ends early, the backup has failed.",
            )
            .needs(ClusterAdmin, Target::Cluster)
            .records(&[AdminCreated])
            .at(Responder::Leader)
            .query::<crate::queries::BackupQuery>()
            .raw(Content::Bytes("application/octet-stream"), "The backup")
            .status(
                409,
                "Another backup is being taken, or the keys of the CA are not encrypted",
            ),
        post("restore", RESTORE)
            .doc("Performs one step of a restore. Agents start only with the last one.")
            .needs(ClusterAdmin, Target::Cluster)
            .changes(&[BackupRestored, OperatorUpdated])
            .at(Responder::Leader)
            .timeout(Timeout::Compilation)
            .raw_body(
                Content::Bytes("application/octet-stream"),
                "A step that `caxton restore` has made",
            )
            .raw(
                Content::Bytes("application/octet-stream"),
                "The input for the last step",
            )
            .status(409, "An agent exists")
            .status(413, "The body is too large")
            .status(415, "The body is not `application/octet-stream`")
            .status(422, "The step is malformed, or no node meets a constraint"),
        post("leave_named_node", NODE_LEAVE)
            .doc(
                "Removes a running node from its cluster permanently.\n\n\
                 Its copies of partitions move to other nodes first. The CA revokes the node's \
                 certificates and frees its name; the node drains and stops.",
            )
            .needs(ClusterAdmin, Target::Cluster)
            .changes(&[MemberRemoved])
            .at(Responder::Node)
            .timeout(Timeout::Work)
            .status(202, "The node is leaving")
            .status(
                409,
                "The node is the CA, the CA does not respond, the cluster would lose its majority, \
                 the node has pinned agents, or durable messages wait for another one",
            ),
        post("drain_named_node", NODE_DRAIN)
            .doc(
                "Drains a node: it hands over its partitions and accepts no new agents, also \
                 after a restart.\n\n\
                 Success means that the node is safe to stop. While pinned agents run on it, the drain \
                 is refused. If no other node can lead one of its partitions, it begins and fails.",
            )
            .needs(Operate, Target::Node)
            .changes(&[AdminUpdated])
            .at(Responder::Node)
            .status(204, "The node runs no agents, and accepts no new ones")
            .status(409, "Agents still run on the node"),
        delete("undrain_named_node", NODE_DRAIN)
            .doc("Ends the drain of a node.")
            .needs(Operate, Target::Node)
            .changes(&[AdminUpdated])
            .at(Responder::Node)
            .status(204, "The node accepts new agents"),
        get("get_authority", AUTHORITY)
            .doc(
                "Shows the certificate authority, and members whose certificate was issued by an \
                 older one.",
            )
            .needs(Read, Target::Cluster)
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .local()
            .json::<Authority>(200, "The authority")
            .status(409, NOT_THE_CA),
        get("get_trust", TRUST)
            .doc(
                "Shows the root certificates that clients of this API must trust.\n\n\
                 Clients with older root certificates can get the current ones here.",
            )
            .access(Access::Authenticated)
            .json::<TrustedRoots>(200, "The root certificates"),
        post("rotate_authority", ROTATIONS)
            .doc(
                "Starts a rotation of the certificate authority.\n\n\
                 Members renew their certificates automatically. The older authorities stay \
                 trusted until a minute after the last renewal, in an emergency for at most 30 \
                 seconds; `retire` ends their trust at once.",
            )
            .needs(CertificateRotate, Target::Cluster)
            .changes(&[CertificateRotated, CertificateRevoked])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .body::<NewRotation>()
            .json::<Authority>(202, "The rotation has started")
            .status(
                409,
                "This node is not the CA, or the authority refuses the step",
            )
            .status(
                422,
                "`reason` is missing for an emergency, or given for another kind",
            ),
        post("revoke_certificates", REVOCATIONS)
            .doc(
                "Revokes certificates.\n\n\
                 Every member refuses them, and closes connections that use them, as soon as it \
                 receives the new revocation list.",
            )
            .access(Access::OneOf(&[Revoke]))
            .changes(&[CertificateRevoked])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .body::<NewRevocation>()
            .array::<RevokedCertificate>("The revoked certificates")
            .status(404, "There is no such valid certificate")
            .status(
                409,
                "This node is not the CA, or the certificate is the CA's own",
            )
            .status(
                422,
                "Not exactly one of `serial` and `node` is given, or the serial number is invalid",
            ),
        put("set_revocation_lists", REVOCATION_LISTS)
            .doc(
                "Sets the lifetime of revocation lists, and signs new lists.\n\n\
                 With a longer lifetime the cluster works longer without the CA, but an attacker \
                 can also withhold a revocation from a member for longer.",
            )
            .needs(CertificateRotate, Target::Cluster)
            .changes(&[ConfigurationChanged])
            .at(Responder::Leader)
            .body::<RevocationListTerms>()
            .json::<Authority>(200, "The authority with its new revocation lists")
            .status(409, NOT_THE_CA)
            .status(422, "The lifetime is out of bounds"),
        get("list_join_tokens", JOIN_TOKENS)
            .doc("Lists join tokens, without their secrets.")
            .needs(ClusterAdmin, Target::Cluster)
            .at(Responder::Leader)
            .local()
            .query::<PageQuery>()
            .page::<JoinToken>("A page of tokens, by id")
            .status(409, NOT_THE_CA),
        post("make_join_token", JOIN_TOKENS)
            .doc(
                "Creates a join token.\n\n\
                 Only this response contains the secret token.",
            )
            .needs(ClusterAdmin, Target::Cluster)
            .changes(&[AdminCreated])
            .at(Responder::Leader)
            .body::<NewJoinToken>()
            .json::<JoinToken>(201, "The token with its secret")
            .status(409, NOT_THE_CA)
            .status(422, OUT_OF_BOUNDS),
        delete("revoke_join_token", JOIN_TOKEN)
            .doc(
                "Revokes a join token.\n\n\
                 Nodes that joined with the token remain members.",
            )
            .needs(ClusterAdmin, Target::Cluster)
            .changes(&[AdminDeleted])
            .at(Responder::Leader)
            .limit(LimitClass::Emergency)
            .parameter("id", "Id of the token")
            .status(204, "The token was revoked")
            .status(409, NOT_THE_CA),
    ]
}

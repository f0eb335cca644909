//! Commands of the shell that try a tool or a privilege in the way in which the tests use it.
//!
//! An installed tool can be too old, or built without a feature. None of these commands leaves anything behind.

/// `node/pki/tests/pki/interop.rs` verifies a chain of ML-DSA certificates, which `cryptography` does from version 50 on.
pub(crate) const CRYPTOGRAPHY: &str = r#"python3 -c '
import datetime
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey
from cryptography.x509.verification import ExtensionPolicy, PolicyBuilder, Store
key, now = MLDSA87PrivateKey.generate(), datetime.datetime.now(datetime.timezone.utc)
def issue(subject, is_ca):
    builder = x509.CertificateBuilder(
        x509.Name.from_rfc4514_string("CN=root"), x509.Name.from_rfc4514_string(subject), key.public_key(), 1,
        datetime.datetime(2020, 1, 1), datetime.datetime(2200, 1, 1))
    return builder.add_extension(x509.BasicConstraints(is_ca, None), True).sign(key, None)
policy = PolicyBuilder().store(Store([issue("CN=root", True)])).time(now)
policy = policy.extension_policies(ca_policy=ExtensionPolicy.permit_all().require_present(
    x509.BasicConstraints, x509.verification.Criticality.AGNOSTIC, None), ee_policy=ExtensionPolicy.permit_all())
policy.build_client_verifier().verify(issue("CN=leaf", False), [])
'"#;

/// The services of `cluster-tests/tests/aws.py`.
pub(crate) const MOTO: &str = r#"python3 -c '
import boto3
from moto.moto_server.werkzeug_app import create_backend_app
create_backend_app("s3"), create_backend_app("secretsmanager")
'"#;

/// The services of `cluster-tests/tests/keys/kms.py`.
pub(crate) const KMS: &str = r#"python3 -c '
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey
from moto.moto_server.werkzeug_app import create_backend_app
match MLDSA87PrivateKey.generate():
    case _: create_backend_app("kms")
'"#;

/// With these signatures, those services hold the keys of a CA.
pub(crate) const EXTERNAL_MU: &str = r"python3 -c '
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey
MLDSA87PrivateKey.generate().sign_mu(bytes(64))
'";

/// `FILE` is the library.
pub(crate) const FAKETIME: &str =
    r#"test "$(LD_PRELOAD=$FILE FAKETIME='@2001-06-01 00:00:00' date +%Y)" = 2001"#;

/// `req` signs with a CA from version 3 on.
pub(crate) const OPENSSL: &str = "openssl req -help 2>&1 | grep -q -e -CAkey";

/// Debian keeps the server's programs off the path.
pub(crate) const POSTGRES: &str = "PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1):$PATH
    initdb --help | grep -q -e --wal-segsize && postgres --version && psql --version && pg_isready --version";

/// A server with TLS and users accepts these settings, and then ends because it has no port.
pub(crate) const REDIS: &str = r"redis-cli --version &&
    printf 'port 0\ntls-port 0\nuser app on &*\n' | redis-server - | grep -q 'not listen anywhere'";

pub(crate) const LOOP_DEVICES: &str = r#"disk=$(mktemp) && trap 'rm "$disk"' EXIT && truncate -s 1M "$disk" &&
    device=$(losetup --find --show "$disk") && losetup --detach "$device""#;

pub(crate) const MOUNTS: &str = "unshare --mount mount -t tmpfs -o size=1m none /dev";

/// The links of `cluster-tests/src/network.rs`, and its rules that lose and duplicate packets.
pub(crate) const NETWORK_NAMESPACES: &str = r#"unshare --net --mount sh -ec '
    ip link add br0 type bridge
    ip link add eth0 type veth peer name p0
    nft "table inet faults { chain arriving { type filter hook input priority 0; numgen random mod 100 < 1 drop; }; }"
    nft "table netdev doubled { chain leaving { type filter hook egress device eth0 priority 0; dup to eth0; }; }"'"#;

pub(crate) const NAT: &str = r#"unshare --net sh -ec '
    nft "table ip nat { chain out { type nat hook postrouting priority 100; masquerade; }; }"
    conntrack -F'"#;

pub(crate) const PACKET_QUEUES: &str =
    "unshare --net iptables -A INPUT -p udp -j NFQUEUE --queue-num 1 --queue-bypass";

pub(crate) const TUN: &str = "unshare --net ip tuntap add mode tun";

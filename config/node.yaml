# The configuration of one Caxton node: every setting with its default. A node also runs without this file.
#
# To change a setting, remove the `#` before it. Sections may stay empty.
# Environment variables (CAXTON_API_LISTEN for api.listen) and flags (--listen) override this file.
# `--config FILE`, or else CAXTON_CONFIG, names the only file that is read. Without them settings come from
# $XDG_CONFIG_HOME/caxton/node.yaml, and those missing there from /etc/caxton/node.yaml.
#
# `caxton config show --origin` shows the effective settings and their sources, `caxton config validate FILE` checks a
# file.
# Durations need a unit (100ms, 30s, 1h30m, 7d), and so do sizes (512B, 64KiB, 8MiB, 4GiB).
# Secrets are set as paths to files, never as values. Relative paths start from the folder of this file.

node:
  # `development`: for one person on one machine. Listens only on loopback, and creates a CA and keys on this disk.
  # `production`: a member of a cluster, or a single node with a certificate of your own CA (api.tls). It is
  # encrypted and isolated by default; the settings below name the defaults that differ in production.
  #mode: development

  # 3 to 64 lower-case letters, digits and hyphens, unique in the cluster. Unset in production: a member keeps the
  # name in its certificate, and a node that joins takes its host name, so that all nodes can share this file.
  #name: node-1

  # The folder for the store, keys and compiled programs, readable only by the node.
  # Unset: ~/.local/share/caxton/dev/<name> ($XDG_DATA_HOME), in production /var/lib/caxton.
  #data:

  # Deletes the data when the node stops. For experiments; not allowed in production.
  #ephemeral: false

  # Labels of this node, such as `zone=a,disk=ssd`. `caxton agent deploy --label` selects nodes by them.
  #labels:

  # PEM file: the node's own certificate, if you issue it with `caxton security gen-cert` (docs/reference/settings.md
  # explains when it is used). Unset: the cluster issues the certificate.
  #certificate_path:

  # PEM file: its private key. Only the node may read it.
  #private_key_path:

  # PEM file: the CA of that certificate.
  #ca_certificate_path:

# The management API: HTTPS for the command line, the console and /metrics.
api:
  # IP address and port. If it is not set, a development node uses the next free port.
  #listen: 127.0.0.1:8443

  # The only addresses that may connect, as 192.0.2.7, 192.0.2.0/24 or 2001:db8::/32, separated by commas. Unset: all.
  # Behind a proxy this is the proxy's address.
  #allow_from:

  # Addresses that may not connect, even if `allow_from` has them.
  #deny_from:

  # Concurrent connections, 1 to 65536.
  #connections_max: 1024

  # Largest request body, 1KiB to 256MiB. Each request in progress can use this much memory.
  #body_bytes_max: 16MiB

  # Largest program that can be deployed, 64KiB to 256MiB.
  #program_bytes_max: 128MiB

  # Timeout for the TLS handshake and the headers of a request, 100ms to 5m.
  # With a long timeout, slow clients can occupy connections.
  #header_timeout: 10s

  # Timeout of a request, 100ms to 10m. Streams (watching, following logs) have no timeout.
  #request_timeout: 30s

  # How long an idle connection stays open, 1s to 1h.
  #keep_alive: 60s

  # Where clients reach the API through a proxy or load balancer: https://HOST[:PORT]. The URLs of promises begin with
  # it, and so does the default of `auth.oidc.redirect_url`.
  #public_url:

  # Proxies in front of this node, as 192.0.2.0/24 or 2001:db8::/32, separated by commas. Only they are trusted to
  # report a client's address (Forwarded, X-Forwarded-For).
  #trusted_proxies:

  # Origins of web pages that may send messages (CORS), as https://HOST[:PORT], separated by commas.
  #allowed_origins:

  # Whether operators may authenticate with P-384 certificates (caxton operator certificate --classical). If the key
  # of the web root may have leaked, set `false` on all nodes until that root is retired.
  #classical_certificates: true

  # Rate limits; docs/reference/limits.md explains what is counted. `none` is unlimited. `auto` is the number in
  # brackets on a production node, and `none` on a development node, which is reachable only from its own machine.
  limits:
    # Requests per minute with one credential of an operator, auto (100), none, or 1 to 1000000.
    #operator_per_minute: auto

    # Additional emergency actions (docs/reference/limits.md) per minute, auto (30), none, or 1 to 1000000.
    #emergency_per_minute: auto

    # Unauthenticated requests per minute from one address, auto (10), none, or 1 to 1000000.
    #unknown_per_minute: auto

    # Unauthenticated requests per minute from all addresses together, auto (1000), none, or 1 to 1000000.
    #unknown_in_all_per_minute: auto

    # Agents created per hour with one credential, auto (1000), none, or 1 to 1000000. Each is compiled and tested.
    #new_agents_per_hour: auto

    # Messages sent per second with one credential, auto (1000), none, or 1 to 1000000. They do not count for
    # operator_per_minute.
    #messages_per_second: auto

    # Requests per minute of one end user (auth.users), auto (60), none, or 1 to 1000000.
    #user_per_minute: auto

  # A certificate of your own CA. Required in production outside a cluster. Set both certificate and key.
  tls:
    # PEM file: the certificate, followed by any intermediate certificates.
    #certificate:

    # PEM file: the private key. It must be readable only by the node.
    #key:

    # PEM file: the CA that clients are to trust. Unset: clients use the system's trust store.
    #ca:

# Authentication methods other than API keys.
auth:
  # JSON Web Tokens of one issuer; docs/operating/jwt.md explains which are valid. A token only identifies an operator
  # of this cluster, by `sub`; roles and policies decide what the operator may do. Set issuer, audiences and keys
  # together.
  jwt:
    # The issuer, exactly as in `iss`.
    #issuer:

    # Accepted values of `aud`, up to 16 names separated by commas.
    #audiences:

    # Accepted signature algorithms, separated by commas. Also supported: RS384, RS512, PS384, PS512, ES384.
    #algorithms: ES256, EdDSA, Ed25519, RS256, PS256

    # File with the issuer's key set (JWKS), writable only by its owner. It is read again when it changes.
    #keys_file:

    # URL of the key set: https://HOST[:PORT]/PATH, without redirects. Without it and the file, it is discovered.
    #jwks_url:

    # PEM file with the only CAs that are trusted for the issuer's hosts; without it, those of the system.
    #jwks_ca_file:

    # How often the key set is fetched, 1m to 1d. An unknown key in a token causes an earlier fetch, at most every 30 s.
    #jwks_refresh: 10m

    # Maps subjects to operators by exact values of immutable claims: `ada tid=…,oid=…; bob sub=auth0|…`.
    # Unset: the identities of operators (`caxton operator set`) are used, or else `sub` must be an operator's name.
    #operators:

  # JSON Web Tokens of an application's end users (docs/agents/browsers.md). Such a token can only send to the entity
  # whose id is its `sub`. Give all nodes the same settings.
  users:
    # The issuer, exactly as in `iss`.
    #issuer:

    # Accepted values of `aud`, up to 16 names separated by commas. None may be one of `auth.jwt` with the same issuer.
    #audiences:

    # The operator as which users send. Its roles and policies decide which agents they reach.
    #operator:

    # Accepted signature algorithms, separated by commas.
    #algorithms: ES256, EdDSA, Ed25519, RS256, PS256

    # File with the issuer's key set (JWKS), writable only by its owner. It is read again when it changes.
    #keys_file:

    # URL of the key set: https://HOST[:PORT]/PATH, without redirects. Without it and the file, it is discovered.
    #jwks_url:

    # PEM file with the only CAs that are trusted for the issuer's hosts; without it, those of the system.
    #jwks_ca_file:

    # How often the key set is fetched, 1m to 1d.
    #jwks_refresh: 10m

  # Sign-in to the console with OpenID Connect (docs/operating/console.md). Give all nodes the same settings.
  oidc:
    # The provider's https URL, exactly as in `iss`. Its certificate leads to a CA of the system or of `egress.ca_file`.
    #issuer:

    # The id of the console at the provider.
    #client_id:

    # File with the client's secret. Unset: a public client, protected by PKCE.
    #client_secret_file:

    # Requested scopes, separated by commas. Some providers need `groups` to report them.
    #scopes: openid

    # The URL of /console/sign-in/callback. Without it, the host is that of `api.public_url`, or else of the request.
    #redirect_url:

# The web console at the address of the API (docs/operating/console.md).
console:
  # Whether the node serves the console.
  #enabled: true

  # A session ends after this time without a request of its operator, 1s to 1d. Live updates are not requests.
  #idle_timeout: 30m

  # A session ends this long after its start, 1m to 1d.
  #session_max: 12h

  # Failed attempts in a row that lock a password, 1 to 100. The setting of the node that leads applies.
  #lockout_attempts: 5

  # How long the password is then locked, 1s to 1d.
  #lockout_duration: 30m

  # Characters of a new password, 12 to 64. Give all nodes the same rules for passwords.
  #password_length_min: 12

  # How many of lower case, upper case, digits and other characters a new password must have, 1 to 4.
  #password_classes_min: 1

  # How many of the operator's last passwords a new one must differ from, 0 to 12. The current one counts.
  #password_history: 0

  # The age at which a sign-in asks for a new password, 1s to 3650d, or `none`.
  #password_age_max: none

# The mesh: QUIC connections between the nodes of a cluster, on one UDP port.
mesh:
  # IP address and port. If it is not set, a development node uses the next free port.
  #listen: 127.0.0.1:7946

  # The only addresses from which nodes may connect or join, in the form of `api.allow_from`. Unset: all.
  #allow_from:

  # Addresses from which they may not, even if `allow_from` has them.
  #deny_from:

  # The address at which other nodes reach this one. Required when `listen` is 0.0.0.0 or [::] and `join` is not set.
  #advertise:

  # Addresses of members, HOST:PORT, separated by commas. A new node joins their cluster; a member looks for the others
  # there at each start and whenever it has no connection. Names are resolved each time. All nodes of a production
  # cluster may use the same list.
  #join:

  # File with the join token from `caxton token create --join`. Required at the first start, and again after the node's
  # certificate has expired or the node was removed. Delete the file after the start.
  #token_file:

  # How often connections rotate their keys, 1s to 30d.
  #key_rotation_interval: 24h

# The gateway for remote agents: QUIC connections from devices outside the cluster, on one UDP port
# (docs/agents/remote.md).
remote:
  # IP address and port, or `off`. Unset: the IP address of `mesh.listen`, with port 4600 or the next free port.
  #listen:

  # The only addresses whose packets are read, in the form of `api.allow_from`. Unset: all.
  #allow_from:

  # Addresses whose packets are dropped, even if `allow_from` has them.
  #deny_from:

  # The addresses from which `caxton node proxy` sends, in the same form. They are trusted to name the address of each
  # device, to which the two lists then apply. A device cannot connect directly from them.
  #proxies:

  # HOST:PORT at which devices reach this node; the host may be a DNS name. Unset: the IP address that the mesh
  # advertises, with the port of the gateway.
  #advertise:

  # How often a device proves its key and reports its posture, 1s to 5m. Policies are evaluated again each time.
  #heartbeat_interval: 10s

  # The age of a session token after which the next heartbeat rotates it, 1s to 1h.
  #token_rotation: 30s

  # Validity period of the certificates of devices, 10s to 100d.
  #certificate_lifetime: 90d

  # How long after its certificate has expired a device can still renew it with its key, 1s to 3650d.
  #absence_max: 365d

  # How long a remote agent may take to handle one message, 1s to 1h.
  #handling_timeout: 60s

  # Sessions on this node, 1 to 1000000.
  #sessions_max: 20000

  # New connections per second from one IP address, 1 to 1000000, with bursts of five times as many. An IPv4 /24 or an
  # IPv6 /48 has four times these limits.
  #connections_per_s: 20

  # The IPv4 network from which devices get their tunnel addresses, /8 to /24. Set the same network on all nodes.
  #tunnel_network: 100.96.0.0/12

# The state that all nodes of a cluster share: members, operators, policies, and where agents run.
cluster:
  # Nodes that vote on changes of this state: 1, 3 or 5. More than half of them must be running, so 3 survive the loss
  # of one and 5 that of two. Set the same number on all nodes.
  #voters: 3

# Certificates issued by the cluster's own CA.
security:
  # Validity period of the nodes' certificates, 1m to 100d. The setting of the node that leads applies.
  #certificate_lifetime: 90d

  # How long before it expires a certificate is renewed, 10s to 99d.
  #renew_before: 30d

  # How often a node checks its certificate, 1s to 1d.
  #check_interval: 1m

  # File, readable only by its owner (chmod 600), with the passphrase of the CA that `caxton cluster init` created in
  # this node's data folder. With systemd: LoadCredential=, and the path below /run/credentials/caxton.service.
  #ca_passphrase_file:

  # Instead of a passphrase: `pkcs11`, `aws-kms` or `google-kms` of the section `keys` has the keys of the CA.
  # `caxton cluster init` creates them there.
  #ca_provider:

  # Whether only signed deployments are accepted and started (docs/internals/formats/manifest.md). `caxton agent deploy`
  # signs them.
  #require_signed_deployment: true

  # Whether this node, and each node that joins through it, must have encryption at rest and `isolation: process`. Give
  # all nodes the same value. In production the default is `true`.
  #require_protection: false

  # How long the node works without contact to a majority of the control nodes, 5s to 30d. A revocation can be withheld
  # from it for as long. Afterwards it refuses all requests, messages and sessions until it has contact again.
  #isolation_max: 24h

  # The cipher suites of the API and the console: `all`, or some of TLS_AES_256_GCM_SHA384, TLS_AES_128_GCM_SHA256 and
  # TLS_CHACHA20_POLY1305_SHA256, separated by commas. Nodes and devices always use the first.
  #api_cipher_suites: all

# How long stopping may take, 1s to 10m: agents finish their message, and the store is flushed.
# Agents that still run after it are killed and named in the log. Systemd's TimeoutStopSec must be longer.
#shutdown_grace: 10s

# Where programs run: `none` in the node's process, or `process` in a confined worker process for each tenant, which an
# escape from WebAssembly cannot leave (docs/operating/protection.md). In production the default is `process`.
#isolation: none

log:
  # `error` (a person must act), `warn`, `info` (changes of state, requests to the API), `debug` (also accepted
  # messages, health requests and failed connections) or `trace`.
  #level: info

  # `pretty`, `json` (one object per line) or `auto`: pretty on a terminal, JSON otherwise.
  #format: auto

# Messages between agents.
messages:
  # Largest message, 1KiB to 64MiB. For messages that a program sends, `limits.message_bytes` applies too.
  #bytes_max: 8MiB

  # Messages that wait for one agent, 1 to 65536. Further ones are refused at once as `busy`.
  #mailbox_max: 1024

  # Size of all messages of one tenant in flight on this node, 1MiB to 16GiB; not below bytes_max.
  # Each tenant can use this much memory.
  #tenant_in_flight_bytes_max: 64MiB

  # Delivery attempts before a durable message becomes a dead letter, 1 to 100.
  #attempts_max: 4

  # Pause before the second attempt, 1ms to 1m. Each further pause is twice as long, up to backoff_max.
  #backoff_first: 100ms

  # Longest pause between two attempts, 1ms to 1h; not below backoff_first.
  #backoff_max: 10s

  # Open conversations of one agent under its protocols, 1 to 1000000. A further one closes the oldest.
  # Those in which the agent waits with a deadline are never closed: it can have 64 times as many, and no more.
  #conversation_max: 1024

agents:
  # Maximum number of agents on this node, 1 to 1000000. `auto`: as many as memory and address space allow.
  #max: auto

  # Whether the first agent of an unknown tenant creates it. With `false`, agents, secrets, models, tools and enrolment
  # tokens need `caxton tenant create` first, except in `default`. Give all nodes the same value. In production the
  # default is `false`.
  #create_tenants: true

  # The largest `memory_bytes` that a deployment may ask for, 64MiB to 4GiB. Give all nodes the same value: a node with
  # a lower one cannot run such an agent. Quotas limit the sum for a tenant.
  #memory_bytes_max: 256MiB

  # Versions of an agent's program that are kept for a rollback, 1 to 1000. They use disk space.
  #versions_kept: 20

  # Crashes within restart_period after which an agent is restarted, 0 to 1000. One more stops it.
  #restart_intensity: 5

  # The period in which crashes are counted, 1s to 1h.
  #restart_period: 10s

  # The priority of a reaction after its first 2 ms. With `idle` it delays no short reaction; while no core is idle,
  # long reactions share one thread at normal priority. With `normal` they share all cores, and can delay short
  # reactions by milliseconds. `auto` is `idle` on a production node and `normal` on a development node.
  #long_reaction_priority: auto

# Default limits of a program. A deployment may set lower ones.
limits:
  # Memory, 64KiB to 4GiB, and at most `agents.memory_bytes_max`.
  # The node uses as much of it as the program touches.
  #memory_bytes: 64MiB

  # Elements of one table, 16 to 65536, at 8 bytes each.
  #table_elements: 20000

  # Core instances in one component, 1 to 64. Each adds start time and up to 2 MiB of heap.
  #instances: 64

  # Memories in one component, 1 to 8. Each reserves 4 GiB of address space.
  #memories: 8

  # Tables in one component, 1 to 64. Each reserves table_elements x 8 bytes of address space.
  #tables: 64

  # Time that a program may run and sleep for one message, 1ms to 1m. The agent's other messages wait meanwhile.
  # Waiting for a core does not count, up to 60 s, or 8 s with process isolation.
  #wall: 1m

  # CPU time for one message, 1ms to 30s; not above wall.
  #cpu: 20s

  # Calls to the node for one message, 1 to 1000000.
  #host_calls: 100000

  # Bytes that the node copies for one call, 1KiB to 64MiB.
  #copy_bytes: 16MiB

  # Size of one message that the program sends or receives, 1KiB to 16MiB; not above copy_bytes or outgoing_bytes.
  # Multiplied by messages.mailbox_max, this is the largest size of an agent's queue.
  #message_bytes: 256KiB

  # Messages that a program may send while it handles one message, 1 to 1000.
  #outgoing_messages: 100

  # Total size of these messages, 1KiB to 64MiB.
  #outgoing_bytes: 1MiB

  # Size of a key in the agent's store, 1B to 1KiB.
  #kv_key_bytes: 256B

  # Size of a value in the agent's store, 1B to 8MiB; not above copy_bytes or kv_write_bytes.
  #kv_value_bytes: 8MiB

  # Keys and values written while handling one message, 1B to 64MiB. They are written in one transaction.
  #kv_write_bytes: 16MiB

  # Log lines per second, which is also the largest burst, 1 to 1000.
  #log_lines_per_s: 20

  # Size of one log line, 16B to 8KiB; longer ones are truncated.
  #log_line_bytes: 1KiB

  # Messages after which the program's instance is replaced, 1 to 1000000000.
  #recycle_after_messages: 1000000

  # Percentage of memory_bytes in use at which the program's instance is replaced, 1 to 100.
  #recycle_at_memory_percent: 75

  # Time that a call of an agent or server may wait for its reply, 1ms to 1h; it counts neither as wall nor as cpu.
  #wait: 15m

  # Pending timers of an agent, 1 to 1000000.
  #timers: 10000

  # HTTP requests, and calls of models, tools and secrets.get, in one reaction, 1 to 10000.
  #external_calls: 1000

  # Size of one external request, and of its response, 1KiB to 64MiB.
  #external_bytes: 16MiB

  # Bytes of an agent's HTTP requests and responses in one day (UTC), 1KiB to 512TiB.
  #external_bytes_per_day: 1GiB

  # Size of the journal of one run, 0B to 64MiB. With 0B an agent has no journal.
  #journal_bytes: 32MiB

  # Retries of a model that is busy, cannot be reached or answers with 5xx, 0 to 20.
  #model_retries: 5

  # The same for HTTP requests of any method, tools and databases, 0 to 20. A server that ignores Idempotency-Key
  # may act twice.
  #call_retries: 0

  # Calls of one run, 1 to 1099511627776 (no limit). If it is set, the agents that the run asks share it.
  #run_calls: 1000

  # Tokens of models in one run, 1 to 1099511627776 (no limit). If it is set, the agents that the run asks share it.
  #run_tokens: 10000000

  # Time after which the node cancels a run, 1ms to 3660d.
  #run_time: 366d

# Compilation of a program, once at deployment, in a separate process.
compile:
  # CPU time, 1s to 10m; not above wall_max.
  #cpu_max: 45s

  # Wall-clock time, 1s to 1h. On a busy node it can be several times the CPU time.
  #wall_max: 5m

  # Address space of the compiling process, 256MiB to 64GiB.
  #address_space_max: 4GiB

  # Concurrent compilations, 1 to 64. Each uses a CPU core and up to address_space_max.
  #at_once: 1

  # Queued compilations, 0 to 1024. Further ones are rejected at once.
  #queue_max: 16

  # Disk space for compiled programs, 64MiB to 1TiB. The least recently loaded are deleted first, and compiled again
  # when they are needed.
  #cache_bytes_max: 2GiB

store:
  # Page cache, 1MiB to 16GiB.
  #cache_bytes: 32MiB

  # Size of one agent's keys and values on disk, 64KiB to 64GiB.
  #kv_bytes_max_per_agent: 256MiB

  # How long idempotency keys and other message ids are remembered, so that duplicates are not delivered, 1m to 30d.
  #dedupe_window: 24h

# Scheduled backups, which the node that leads takes (docs/operating/backup.md). Give all nodes the same settings.
backup:
  # A folder outside the data folder, or s3://BUCKET/PREFIX. Unset: no backups are scheduled.
  #to:

  # The time between two backups, 1s to 30d.
  #every: 24h

  # Complete backups of this cluster that are kept there, 1 to 10000. Older ones are deleted.
  #keep: 14

  # File with the passphrase that encrypts them, readable only by its owner. Keep a copy elsewhere.
  #passphrase_file:

  # Whether they contain the CA, whose keys stay encrypted or in their provider. In production the default is `true`.
  #with_ca: false

  # S3, or another service with its API. `caxton restore s3://…` uses these settings too.
  s3:
    # The region of the bucket, such as `eu-central-1`.
    #region:

    # File with the credentials, as for `keys.aws_kms`.
    #credentials_file:

    # Instead of the region's public endpoint: an https URL. The bucket is then named in the path.
    #endpoint:

# Copies of the cluster's state for SQL, dashboards and other services (docs/operating/mirror.md). Give all nodes the
# same settings.
mirror:
  # postgres://USER@HOST/DATABASE, with `?sslmode=disable` for no TLS. Unset: no tables are written.
  #postgres_url:

  # File with its password, readable only by its owner. It is read for each connection.
  #postgres_password_file:

  # rediss://HOST, or redis://HOST for no TLS. Unset: no sessions are written.
  #redis_url:

  # The same for Redis.
  #redis_password_file:

  # The schema of the tables, and the start of the keys. Each cluster needs its own.
  #name: caxton

encryption:
  # File with the key-encryption key, outside the data folder: 64 hexadecimal digits, as `openssl rand -hex 32` prints
  # them. With it the node encrypts its data folder, existing data too, and does not start without it any more. In
  # production the default is `data.key` beside this file, which `caxton cluster init` and a new node create; `none`
  # leaves the folder unencrypted.
  #key_file:

  # The key that `key_file` replaces. It is needed until the node has logged that the data key was rotated.
  #previous_key_file:

  # Instead of `key_file`, a key in a provider (section `keys`): `pkcs11:LABEL`, `aws-kms:ARN` or `google-kms:NAME`.
  #key:

  # Instead of `previous_key_file`, in the same form.
  #previous_key:

  # The age at which the node creates a new data key and encrypts its files again, 1s to 365d.
  #rotate_after: 90d

secrets:
  # File with the key-encryption key of tenants' secrets, in the same form. All nodes of a cluster need the same key;
  # one without it does not run the agents that need secrets. A development node creates one. In production the default
  # is `secrets.key` beside this file, which `caxton cluster init` creates: copy it to the other nodes.
  # `none` ignores it.
  #key_file:

  # A second key, which only opens secrets: for the time in which the cluster changes its key.
  #previous_key_file:

  # Instead of `key_file`: a key in a provider, in the form of `encryption.key`.
  #key:

  # A key in a provider that only opens secrets.
  #previous_key:

  # The age at which a secret gets a new data key, and `caxton secret list` shows its value as due, 1s to 365d.
  #rotate_after: 90d

  # The folder for `caxton secret set --from-directory`, with files `TENANT/NAME` or `TENANT.NAME`.
  #directory:

  # How often each node asks AWS Secrets Manager for new versions of secrets, 1s to 1d.
  #aws_refresh: 1m

  # AWS Secrets Manager, for `caxton secret set --from-aws`.
  aws:
    # The region of the secrets, such as `eu-central-1`.
    #region:

    # File with the credentials, as for `keys.aws_kms`.
    #credentials_file:

    # Instead of the region's public endpoint: an https URL.
    #endpoint:

# Providers that keep keys outside the node: see docs/operating/keys.md.
keys:
  pkcs11:
    # The token's library. The static binary cannot load one.
    #module:

    # The token's label.
    #token:

    # File with the user's PIN.
    #pin_file:

  aws_kms:
    # The region of the keys, such as `eu-central-1`.
    #region:

    # File with the credentials, as `~/.aws/credentials` or `aws configure export-credentials` has them. It is read for
    # each call. Unset: the role of a pod, from AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE.
    #credentials_file:

    # Instead of the region's public endpoint: an https URL.
    #endpoint:

  google_kms:
    # The key ring: `projects/PROJECT/locations/LOCATION/keyRings/RING`.
    #key_ring:

    # File with the JSON of a service account or an external account, or with an access token. It is read for each call.
    #credentials_file:

    # Where new keys are created: `hsm` or `software`.
    #protection_level: hsm

    # Instead of the public endpoint: an https URL.
    #endpoint:

# Connections of agents to HTTP servers, models and tools.
egress:
  # Loopback, private and link-local addresses that agents may connect to, each for one tenant or for all, such as
  # `127.0.0.1:11434@acme`, `10.1.2.3@acme` or `10.1.0.0/16@*`. An address without `@` is for the tenant `default`, and
  # on a development node for all. A cloud's metadata service must be listed by its own address.
  #allow_private:

  # Name servers, such as `10.0.0.2:53`. Without them those of /etc/resolv.conf.
  #name_servers:

  # File with CA certificates that are trusted besides those of the system.
  #ca_file:

  # The proxy for HTTPS to servers without a private address, such as `http://proxy.example.com:3128`. It must refuse
  # private addresses itself. `HTTPS_PROXY` is not read.
  #proxy:

  # File with `USER:PASSWORD` for the proxy. It is read at the start.
  #proxy_credentials_file:

  # Calls at the same time, 1 to 65536. Further ones fail as `busy`.
  #calls_max: 4096

  # The same for one tenant, 1 to 65536.
  #tenant_calls_max: 1024

# The section `tools` defines the commands that `caxton tool add --command` can name: see docs/agents/tools.md.

workers:
  # With `isolation: process`: an existing control group with the memory controller, in which the node may create one
  # for each worker. Without it only the limits of each program bound the memory of a worker.
  #cgroup:

  # The memory limit of each of these groups, 32MiB to 1TiB. A worker that exceeds it is killed and replaced.
  #memory_bytes_max: 4GiB

trace:
  # Steps of messages that are kept for `caxton message trace`, 0 to 16777216. A tenant that has more than an equal
  # share loses its oldest ones first.
  #hops_max: 65536

  # Disk space for these steps, 0B to 64GiB; tenants share it in the same way. They are loaded at start.
  # With 0B they are kept only in memory.
  #disk_bytes_max: 16MiB

  # Content of each message that is kept with its trace, 0B to 16KiB, for operators who may read it. It shares the space
  # of the steps, in memory and on disk. With 0B no content is kept, which is the default in production.
  #content_bytes: 1KiB

  # Disk space for the log lines of agents, 0B to 64GiB, managed in the same way.
  #log_disk_bytes_max: 16MiB

# The audit log, which is always kept on this node's disk.
audit:
  # When the event of a permitted message, or of an external call, is written: `before` it takes effect,
  # or in the `background` within 100 ms. `summary` writes a count and a hash for each sender, receiver and second
  # instead. With the last two a crash can lose events, and the log then names the time for which they may be missing.
  #messages: before

  # Days after which the text of an event is erased, 1 to 3650. `auto`: 90 for events of resources, agents and sessions,
  # 365 for others. Events of certificates, policies, configuration and administration keep their year if this is less.
  #retention_days: auto

  # The log's share of the disk, 64KiB to 1024TiB. `auto`: half of the disk. The check `audit-log` warns a month before
  # it is used, or at three quarters; then the node refuses messages. No event is erased before its time.
  #bytes_max: auto

  # The days of one category, which is the first word of an event's type. They go before `retention_days`.
  retention:
    # Days for sign-ins and failed authentications, 1 to 3650.
    #authentication: auto

    # Days for decisions on requests, messages and external calls, 1 to 3650.
    #authorization: auto

    # Days for changes of keys, entities, timers and dead letters, 1 to 3650.
    #resource: auto

    # Days for deployments, starts, stops and runs, 1 to 3650.
    #agent: auto

    # Days for sessions of remote agents and services, 1 to 3650.
    #session: auto

    # Days for certificates and enrolment tokens, 1 to 3650.
    #certificate: auto

    # Days for changes of policies, 1 to 3650.
    #policy: auto

    # Days for the settings of nodes, 1 to 3650.
    #configuration: auto

    # Days for operators, keys, tenants, secrets, models, backups and members, 1 to 3650.
    #administration: auto

  # Export of the audit log, from its first entry and without gaps; an entry may be sent twice.
  # docs/operating/audit.md says what the receiver must do.
  export:
    # HOST:PORT of a syslog receiver with TLS (RFC 5425).
    #address:

    # PEM file: the CA of the receiver's certificate. Required with an address.
    #ca:

    # A file to which entries are appended, for a collector on this machine, with or without a receiver. Other tools may
    # rotate it.
    #file:

    # Format of an entry: `syslog` (the stored line), `ndjson` (with sequence number and hash), `ocsf` (OCSF 1.9.0) or
    # `nested` (with `actor`, `resource` and `context` as objects).
    #format: syslog

metrics:
  # Whether /metrics is served.
  #enabled: true

# Rules that raise alerts from the events of this node's audit log (docs/operating/observability.md).
alerts:
  # Whether the rules are applied.
  #enabled: true

  # Denials of one actor within `window` that raise an alert, 2 to 1000000.
  #denials: 10

  # The time in which denials are counted, and in which an alert about them is not repeated, 2m to 1d.
  #window: 5m

  # The http or https URL that receives each alert as a CloudEvent.
  #webhook_url:

  # File with the secret that signs these requests, as Standard Webhooks defines it.
  #webhook_secret_file:

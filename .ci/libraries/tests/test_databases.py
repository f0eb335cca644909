"""One table of values, from a program for each SDK to real servers and back.

PostgreSQL has another time zone, date style and encoding than the node, and is also reached through PgBouncer.
"""

import glob
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from test_libraries import HERE, run

ROOT = HERE.parents[2]
# The program of each language in `databases`, and its folder in a project.
SOURCES = {"js": ("agent.js", "."), "python": ("app.py", "."), "rust": ("lib.rs", "src"), "c": ("handler.c", ".")}
# Their SDKs return a text as it is, and any other value as JSON.
READS_TEXTS = ["values-rust", "values-c"]
TEXT = "Zoë '\";\\"
DOCUMENT = '{"id": 1234567890123456789, "price": 0.12345678901234567890123}'
PRICE = "0.12345678901234567890123"
# The name of a value in the programs, the type of its column, the text that the server then has, and the value in the row.
ROWS = [
    ("text", "text", TEXT, TEXT),
    ("empty", "text", "", ""),
    ("null", "text", "NULL", None),
    ("false", "boolean", "false", False),
    ("integer", "integer", "-7", -7),
    ("large", "bigint", "9223372036854775807", "9223372036854775807"),
    ("least", "bigint", "-9223372036854775808", "-9223372036854775808"),
    ("float", "float8", "0.30000000000000004", 0.1 + 0.2),
    ("tiny", "float8", "5e-324", 5e-324),
    ("huge", "float8", "1.7976931348623157e+308", sys.float_info.max),
    ("infinite", "float8", "-Infinity", "-Infinity"),
    ("nan", "float8", "NaN", "NaN"),
    ("decimal", "numeric", "0.100000000000000000001", "0.100000000000000000001"),
    ("bytes", "bytea", "\\x00ff41", "\\x00ff41"),
    ("time", "timestamp", "2030-03-04 12:00:00.25", "2030-03-04 12:00:00.25"),
    ("time", "timestamptz", "2030-03-04 12:00:00.25+00", "2030-03-04 12:00:00.25+00"),
    ("empty-list", "jsonb", "[]", []),
    ("empty-list", "text[]", "{}", "{}"),
    ("list", "text[]", '{"a,b",NULL,"\\""}', '{"a,b",NULL,"\\""}'),
    ("list", "jsonb", '["a,b", null, "\\""]', ["a,b", None, '"']),
    ("nested", "integer[]", "{{1},{2}}", "{{1},{2}}"),
    ("object", "jsonb", '{"a": [], "b": {"c": null}}', {"a": [], "b": {"c": None}}),
]
REFUSED = [
    ("list", "text", "42804"),
    ("float", "integer", "22P02"),
    ("large", "integer", "22003"),
    ("zero", "text", "22021"),
    ("euro", "text", "22P05"),
]
NOT_JSON = [(name, "jsonb", "TypeError") for name in ["set", "set-inside", "foreign", "invalid"]]
REFUSED_BY_SDK = {
    "values-js": NOT_JSON,
    "values-python": NOT_JSON,
    "values-rust": [("two-values", "jsonb", "invalid")],
    "values-c": [("not-utf8", "text", "invalid")],
}
COLUMNS = {kind: f"c{at}" for at, kind in enumerate(dict.fromkeys(row[1] for row in ROWS))}
WORDS = [
    ("text", TEXT),
    ("empty", ""),
    ("zero", "a\0b"),
    ("euro", "€"),
    ("integer", "-7"),
    ("large", "9223372036854775807"),
    ("float", "0.30000000000000004"),
    ("bytes", [0, 255, 65]),
]
POOLER = """
[databases]
shop = host=127.0.0.1 port={direct}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {pooled}
unix_socket_dir =
auth_type = trust
auth_file = users.txt
pool_mode = transaction
server_round_robin = 1
"""
POSTGRES = Path(sorted(glob.glob("/usr/lib/postgresql/*/bin"))[-1])
# PostgreSQL and PgBouncer do not run as root.
USER = {"user": "nobody"} if os.geteuid() == 0 else {}


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextmanager
def process(*words, **options):
    with subprocess.Popen(words, **options) as started:
        try:
            yield started
        finally:
            started.terminate()


def until_succeeds(*words):
    deadline = time.monotonic() + 60
    while subprocess.run(words, capture_output=True).returncode:
        assert time.monotonic() < deadline, words
        time.sleep(0.05)


class Site:
    def __init__(self, folder, stack):
        self.folder, self.ports = folder, {name: free_port() for name in ["direct", "pooled", "cache"]}
        self.start_servers(stack)
        self.environment = {"HOME": str(folder / "home"), "PATH": "/usr/bin:/bin"}
        (folder / "home").mkdir()
        settings = {"CAXTON_EGRESS_ALLOW_PRIVATE": "127.0.0.1", "CAXTON_COMPILE_CPU_MAX": "3m"}
        start = [os.environ["TEST_BINARY"], "node", "start", "--listen", "127.0.0.1:0", "--output", "ndjson"]
        node = process(*start, env=self.environment | settings, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert stack.enter_context(node).stdout.readline()
        # In C only a named statement takes a list.
        statement = "-- name: insert-{0}(value)\nINSERT INTO cells ({0}) VALUES ($1) RETURNING {0};\n"
        (folder / "shop.sql").write_text("".join(map(statement.format, COLUMNS.values())))
        for name in ["direct", "pooled"]:
            self.caxton("database", "add", name, "--url", self.url(name), "--statements", "shop.sql")
        self.caxton("database", "add", "cache", "--url", f"redis://127.0.0.1:{self.ports['cache']}")

    def start_servers(self, stack):
        options = {"cwd": self.folder, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, **USER}
        subprocess.run([POSTGRES / "initdb", "-D", "data", "-U", "app", "-E", "LATIN1", "--no-locale", "-N"], check=True, **options)
        (self.folder / "pooler.ini").write_text(POOLER.format(**self.ports))
        (self.folder / "users.txt").write_text('"app" ""\n')
        settings = ["TimeZone=America/New_York", "DateStyle=SQL,DMY", "extra_float_digits=0", "bytea_output=escape"]
        for words in [
            [POSTGRES / "postgres", "-D", "data", "-F", "-k", "", "-p", str(self.ports["direct"]), *(f"--{one}" for one in settings)],
            ["/usr/sbin/pgbouncer", "pooler.ini"],
            ["redis-server", "--bind", "127.0.0.1", "--port", str(self.ports["cache"]), "--save", ""],
        ]:
            stack.enter_context(process(*words, **options))
        until_succeeds("psql", self.url("direct").replace("/shop", "/postgres"), "-c", "CREATE DATABASE shop")
        until_succeeds("psql", self.url("pooled"), "-c", "SELECT")
        until_succeeds("redis-cli", "-p", str(self.ports["cache"]), "PING")
        self.sql(f"CREATE TABLE cells ({', '.join(f'{name} {kind}' for kind, name in COLUMNS.items())})")

    def url(self, name):
        return f"postgres://app@127.0.0.1:{self.ports[name]}/shop?sslmode=disable"

    def sql(self, statement):
        formats = "SET client_encoding = UTF8; SET TimeZone = UTC; SET DateStyle = ISO; SET extra_float_digits = 3; SET bytea_output = hex"
        return run("psql", "-XAtq", "-P", "null=NULL", self.url("direct"), "-c", formats, "-c", statement)

    def caxton(self, *words):
        return run(os.environ["TEST_BINARY"], *words, env=self.environment, folder=self.folder)

    def ask(self, agent, *words):
        return json.loads(self.caxton("message", "send", "--to", agent, "--content", " ".join(words), "--wait", "--quiet"))


@pytest.fixture(scope="module")
def site():
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        if USER:
            shutil.chown(folder, **USER)
        yield Site(Path(folder), stack)


@pytest.fixture(scope="module", params=SOURCES)
def agent(request, site):
    name, (source, folder) = f"values-{request.param}", SOURCES[request.param]
    project = site.folder / name
    site.caxton("agent", "new", name, "--lang", request.param)
    shutil.copy(HERE / "databases" / source, project / folder)
    if request.param == "python":
        (project / ".venv").symlink_to(sys.prefix)
    if request.param == "rust":
        shutil.copy(ROOT / "rust-toolchain.toml", project)
        (project / ".cargo").mkdir()
        (project / ".cargo/config.toml").write_text(run(ROOT / "sandbox/demos/build.sh", "--cargo-config"))
    run("./build.sh", folder=project, env=os.environ | {"CARGO_TARGET_DIR": f"{os.environ['CAXTON_GUEST_CACHE']}/target"})
    site.caxton("agent", "deploy", name, "--no-build", "--right", "database *")
    return name


@pytest.mark.parametrize("database", ["direct", "pooled"])
def test_value_is_stored_and_returned_unchanged(site, agent, database):
    def trip(name, kind, expected=None):
        returned = site.ask(agent, database, name, COLUMNS[kind])
        if agent in READS_TEXTS and not isinstance(expected, str | None):
            returned = json.loads(returned)
        return name, kind, site.sql(f"DELETE FROM cells RETURNING {COLUMNS[kind]}::text"), returned

    assert [trip(name, kind, expected) for name, kind, _, expected in ROWS] == ROWS
    # Python has integers of any size.
    number = 1234567890123456789 if agent == "values-python" else "1234567890123456789"
    document = DOCUMENT if agent in READS_TEXTS else {"id": number, "price": PRICE}
    assert trip("json", "jsonb")[2:] == (DOCUMENT, document)


@pytest.mark.parametrize("database", ["direct", "pooled"])
def test_value_that_would_change_is_refused(site, agent, database):
    refused = REFUSED + REFUSED_BY_SDK[agent]
    answers = [site.ask(agent, database, name, COLUMNS[kind]) for name, kind, _ in refused]
    assert answers == [f"refused {code}" for *_, code in refused]
    assert site.sql("SELECT count(*) FROM cells") == "0"


def test_word_of_redis_returns_unchanged(site, agent):
    assert [(name, site.ask(agent, "cache", name, name)) for name, _ in WORDS] == WORDS

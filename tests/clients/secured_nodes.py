"""What secured.py runs on: certificates, passwords, and processes that speak only TLS. Each process is ended by its id."""

import contextlib
import hashlib
import os
import pathlib
import secrets
import socket
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tools"))
from lib import certificates

HOST = "127.0.0.1"
PATIENCE_S = 120
USERS = ("application", "replica", "sentinel", "exporter", "administrator", "backup", "restore")
# Redis 7.0 does not load a file that names a subcommand which it lacks.
NOT_IN_REDIS_7_0 = ("+client|setinfo", "+cluster|syncslots")
NOT_IN_EVERY_PEER = ("+cluster|getslotmigrations", "+commandlog", "+hotkeys", "+@json", "+@bloom", "+@cuckoo", "+@cms",
                     "+@timeseries", "+@topk", "+@tdigest",
                     "+@vectorset")


class Refused(Exception):
    """An error reply."""


def wait_for(what, condition):
    """Returns the first true value of `condition()`. A server may be out of reach meanwhile."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            last = condition()
            if last:
                return last
        except OSError as error:
            last = error
        assert time.monotonic() < deadline, f"not within {PATIENCE_S} s: {what} ({last!r})"
        time.sleep(0.05)


def encode(words):
    words = [str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def read_reply(stream):
    line = stream.readline()
    if not line.endswith(b"\r\n"):
        raise ConnectionError("the server has closed the connection")
    kind, text = line[:1], line[1:-2].decode()
    if kind == b"-":
        raise Refused(text)
    if kind == b"+":
        return text
    number = int(text)
    if kind == b":":
        return number
    if number < 0:
        return None
    if kind == b"$":
        # The slow log may have the binary payload of a RESTORE.
        return stream.read(number + 2)[:-2].decode(errors="backslashreplace")
    return [read_reply(stream) for _ in range(number)]


def exchange(port, context, requests):
    """The replies, from a connection of its own. A library would add requests that some users may not send."""
    with socket.create_connection((HOST, port), PATIENCE_S) as plain:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with context.wrap_socket(plain, server_hostname=HOST) as connection, connection.makefile("rb") as stream:
            connection.sendall(b"".join(map(encode, requests)))
            return [read_reply(stream) for _ in requests]


def pairs(words):
    return dict(zip(words[::2], words[1::2]))


class Site(contextlib.ExitStack):
    """All that one run owns. `program` is the command line of the server."""

    def __init__(self, program):
        super().__init__()
        self.program, self.nodes = program, []
        self.folder = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="slotcore-secured-")))
        authority = certificates.Authority(self.folder / "tls")
        self.server, self.client = authority.issue("node"), authority.issue("client")
        self.context = self.client.context()
        self.passwords = {user: secrets.token_hex(16) for user in USERS}
        version = subprocess.run([*program, "--version"], capture_output=True, text=True, check=True).stdout
        self.is_redis_7_0 = version.startswith("Redis server v=7.0.")
        self.is_slotcore = not version.startswith(("Redis server", "Valkey server"))

    def users(self):
        """conf/users.acl as an operator completes it: `off` becomes `on` and the hash of a password."""
        lines = []
        for line in (ROOT / "conf/users.acl").read_text().splitlines():
            _, name, state, *rules = line.split()
            assert state == "off" and not any(rule in ("on", "nopass") or rule[0] in ">#" for rule in rules), f"{name} is open"
            if name != "default":
                state = "on #" + hashlib.sha256(self.passwords[name].encode()).hexdigest()
            rules = [rule for rule in rules if not (self.is_redis_7_0 and rule in NOT_IN_REDIS_7_0)]
            rules = [rule for rule in rules if self.is_slotcore or rule not in NOT_IN_EVERY_PEER]
            lines.append(f"user {name} {state} {' '.join(rules)}\n")
        return "".join(lines)

    def port(self):
        """A free port. It stays bound, without listening: a server can take it, but the system gives it to nobody else."""
        holder = self.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        return holder.getsockname()[1]

    def spawn(self, words, environment=None, **options):
        # What the tests are told is no configuration of the servers.
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("SLOTCORE_")}
        process = subprocess.Popen(words, env=inherited | (environment or {}), **options)
        self.callback(process.wait)
        self.callback(process.kill)
        return process


class Process:
    """A server with a folder, a configuration file and a TLS port. It has no plain port."""

    def __init__(self, site, name, program, directives, flags=()):
        self.site, self.name, self.port, self.folder = site, name, site.port(), site.folder / name
        self.folder.mkdir(exist_ok=True)
        self.config = self.folder / "server.conf"
        common = {"bind": HOST, "port": 0, "tls-port": self.port, "tls-replication": "yes", "dir": self.folder}
        quoted = [f'{name} "{value}"' for name, value in (common | site.server.directives()).items()]
        self.config.write_text("\n".join([*quoted, *directives, ""]))
        self.words = [*program, str(self.config), *flags]
        site.nodes.append(self)
        self.start()

    def start(self):
        with open(self.folder / "output.log", "ab") as log:
            self.process = self.site.spawn(self.words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        def answers():
            assert self.process.poll() is None, f"{self.name} has ended with status {self.process.returncode}"
            try:
                exchange(self.port, self.site.context, [["PING"]])
            except Refused as refusal:
                return str(refusal).startswith("NOAUTH")
            raise AssertionError(f"{self.name} answers without a password")

        wait_for(f"{self.name} starts", answers)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def log(self):
        return (self.folder / "output.log").read_text(errors="replace")


class Node(Process):
    """The server under test, with the users of conf/users.acl."""

    def __init__(self, site, name, *directives):
        users = site.folder / f"{name}.acl"
        users.write_text(site.users())
        common = [f'aclfile "{users}"', "masteruser replica", f"masterauth {site.passwords['replica']}"]
        common += ['save ""', "repl-diskless-sync-delay 0"]
        if site.is_slotcore:
            common.append(f"cores {os.environ.get('SLOTCORE_TEST_CORES') or 2}")
        super().__init__(site, name, site.program, [*common, *directives])

    def ask_all(self, user, requests):
        return exchange(self.port, self.site.context, [["AUTH", user, self.site.passwords[user]], *requests])[1:]

    def ask(self, *words, user="administrator"):
        return self.ask_all(user, [words])[0]

    def fields(self, *words):
        """The reply to INFO or CLUSTER INFO, by field."""
        return dict(line.split(":", 1) for line in self.ask(*words).splitlines() if ":" in line)

    def follows(self, primary):
        """True if this is a replica of `primary`, and has all that the primary has had until now."""
        ours, theirs = self.fields("INFO", "replication"), primary.fields("INFO", "replication")
        if ours.get("master_port") != str(primary.port) or ours["master_link_status"] != "up":
            return False
        offset = int(theirs["master_repl_offset"])
        return wait_for("a replica catches up", lambda: int(self.fields("INFO", "replication")["master_repl_offset"]) >= offset)

    def refusals(self):
        """ACL LOG, as a set of (user, reason, object). The object is in lower case."""
        return {(entry["username"], entry["reason"], entry["object"].lower()) for entry in map(pairs, self.ask("ACL", "LOG", 128))}

    def assert_no_refusals(self):
        assert not self.refusals(), f"{self.name} has refused {self.refusals()}"

"""Starts and ends the servers of tools/ordinary-life, fills their memory, and checks their guards and their data."""

# The linters run without the libraries.
# mypy: disable-error-code="import-not-found"

import contextlib
import pathlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from lib.ordinary.guards import Guard, Occasion, parse_guards

HOST = "127.0.0.1"
WAIT_LIMIT_S = 60
POLL_S = 0.01
START_ATTEMPTS = 5
LOG_LINES = 6
FILLER = b"f" * 4000
FILLER_TTL_S = 3600
KEYS_PER_BATCH = 1000

# One page of SCAN. Returns the next cursor, and a digest of each key's name, expiry time and value. DEBUG DIGEST is off
# by default, and DUMP depends on the order in a table.
DIGESTS = """
local readers = {
    string = function(key) return {redis.call('GET', key)} end,
    list = function(key) return redis.call('LRANGE', key, 0, -1) end,
    zset = function(key) return redis.call('ZRANGE', key, 0, -1, 'WITHSCORES') end,
    stream = function(key) return {cmsgpack.pack(redis.call('XRANGE', key, '-', '+'))} end,
    set = function(key)
        local members = redis.call('SMEMBERS', key)
        table.sort(members)
        return members
    end,
    hash = function(key)
        local flat, fields = redis.call('HGETALL', key), {}
        for at = 1, #flat, 2 do fields[#fields + 1] = flat[at] .. '=' .. flat[at + 1] end
        table.sort(fields)
        return fields
    end,
}
local page, digests = redis.call('SCAN', ARGV[1], 'COUNT', 500), {}
for at, key in ipairs(page[2]) do
    local value = table.concat(readers[redis.call('TYPE', key).ok](key), ' ')
    digests[at] = redis.sha1hex(key .. ' ' .. redis.call('PEXPIRETIME', key) .. ' ' .. value)
end
return {page[1], table.concat(digests, ' ')}
"""


class Failure(Exception):
    """The server has not done what an application may expect."""


class Skipped(Exception):
    """The server lacks what a load needs."""


def expect(holds: object, failure: str) -> None:
    if not holds:
        raise Failure(failure)


def wait_until(holds: Callable[[], object], failure: str, meanwhile: Callable[[], None] = lambda: None) -> None:
    deadline_s = time.monotonic() + WAIT_LIMIT_S
    while not holds():
        expect(time.monotonic() < deadline_s, f"{failure} after {WAIT_LIMIT_S} s")
        meanwhile()
        time.sleep(POLL_S)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind((HOST, 0))
        return int(probe.getsockname()[1])


def new_folder(cleanup: contextlib.ExitStack) -> pathlib.Path:
    return pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="slotcore-ordinary-")))


def spawn(cleanup: contextlib.ExitStack, command: Sequence[str], log_path: pathlib.Path) -> subprocess.Popen[bytes]:
    """Starts a process that ends with `cleanup`."""
    with log_path.open("wb") as log:
        try:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        except OSError as error:
            raise Failure(f"{command[0]} does not start: {error}") from error
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)
    return process


class Server:
    """One process, which ends with `cleanup`. `admin` is a client for the test's own questions."""

    def __init__(self, cleanup: contextlib.ExitStack, name: str, command: Sequence[str], folder: pathlib.Path) -> None:
        self.name = name
        self.log_path = folder / "output.log"
        for _ in range(START_ATTEMPTS):
            self.port = free_port()
            place = ["--bind", HOST, "--port", str(self.port), "--dir", str(folder)]
            self.process = spawn(cleanup, [*command, *place], self.log_path)
            self.admin = cleanup.enter_context(self.client())
            wait_until(lambda: self.process.poll() is not None or self.is_ready(), f"the {name} is not ready")
            if self.process.poll() is None:
                return
            if "in use" not in self.log():
                break
        raise Failure(f"the {name} does not start:\n{self.log()}")

    def client(self, **options: object) -> Any:
        """A client of redis-py. It does not repeat a request, since that would hide a closed connection."""
        return redis.Redis(HOST, self.port, socket_timeout=WAIT_LIMIT_S, retry=Retry(NoBackoff(), 0), **options)

    def is_ready(self) -> bool:
        # Until the server has its port, another process may take it. This one then ends, and must not be asked.
        if "ready to accept connections" not in self.log_path.read_text(errors="replace").lower():
            return False
        try:
            return bool(self.admin.ping()) and not self.info("persistence", "loading")
        except redis.ConnectionError:
            return False

    def info(self, section: str, field: str) -> Any:
        return self.admin.info(section)[field]

    def guards(self) -> list[Guard]:
        with self.client(decode_responses=True) as client:
            client.set_response_callback("INFO", lambda text, **_: text)
            return parse_guards(client.execute_command("INFO", "guards"))

    def digests(self) -> set[bytes]:
        """One for each key."""
        digests: set[bytes] = set()
        cursor = b"0"
        deadline_s = time.monotonic() + WAIT_LIMIT_S
        while time.monotonic() < deadline_s:
            cursor, page = self.admin.eval_ro(DIGESTS, 0, cursor)
            digests.update(page.split())
            if cursor == b"0":
                return digests
        raise Failure(f"a scan of the {self.name} has not ended after {WAIT_LIMIT_S} s")

    def log(self) -> str:
        lines = self.log_path.read_text(errors="replace").splitlines()[-LOG_LINES:]
        return "".join(f"  {self.name}: {line}\n" for line in lines)


class Shard:
    """A primary and its replicas."""

    def __init__(
        self, cleanup: contextlib.ExitStack, program: Sequence[str], maxmemory_bytes: int, requires_guards: bool
    ) -> None:
        self.program = program
        self.maxmemory_bytes = maxmemory_bytes
        self.command = [*program, "--maxmemory", str(maxmemory_bytes), "--appendonly", "yes"]
        self.primary = Server(cleanup, "primary", self.command, new_folder(cleanup))
        expect(self.primary.guards() or not requires_guards, "the server has no INFO guards")
        self.replicas: list[Server] = []
        # The first replica need not wait for others. The loads find the default again.
        delay = "repl-diskless-sync-delay"
        default_s = self.primary.admin.config_get(delay)[delay]
        self.primary.admin.config_set(delay, 0)
        self.add_replica(cleanup, "replica")
        self.primary.admin.config_set(delay, default_s)

    def servers(self) -> list[Server]:
        return [self.primary, *self.replicas]

    def add_replica(
        self, cleanup: contextlib.ExitStack, name: str, meanwhile: Callable[[], None] = lambda: None
    ) -> None:
        """Returns when the replica follows the primary. It ends with `cleanup`."""
        replica = Server(
            cleanup, name, [*self.command, "--replicaof", HOST, str(self.primary.port)], new_folder(cleanup)
        )
        self.replicas.append(replica)
        cleanup.callback(self.replicas.remove, replica)
        wait_until(
            lambda: replica.info("replication", "master_link_status") == "up", f"the {name} has no link", meanwhile
        )

    def reset(self, policy: str) -> None:
        """Deletes all data and scripts, and sets `maxmemory-policy`."""
        self.primary.admin.flushall()
        # Redis counts the garbage of earlier scripts against maxmemory.
        self.primary.admin.script_flush("SYNC")
        for server in self.servers():
            server.admin.config_set("maxmemory-policy", policy)
        self.wait_for_replicas()

    def fill(self, write: Callable[[range], object]) -> int:
        """Has `write` store keys with these numbers until the primary evicts. Returns how many it has stored."""
        evicted_count = self.primary.info("stats", "evicted_keys")
        # No key takes less than 16 bytes.
        for first in range(0, self.maxmemory_bytes // 16, KEYS_PER_BATCH):
            write(range(first, first + KEYS_PER_BATCH))
            if self.primary.info("stats", "evicted_keys") > evicted_count:
                return first + KEYS_PER_BATCH
        raise Failure("the primary evicts nothing")

    def fill_the_rest(self) -> None:
        """Fills the memory with another application's cache. Its keys expire, so a volatile policy evicts only them."""

        def write(numbers: range) -> None:
            pipeline = self.primary.admin.pipeline(transaction=False)
            for number in numbers:
                pipeline.set(f"other:{number}", FILLER, ex=FILLER_TTL_S)
            pipeline.execute()

        self.fill(write)

    def wait_for_replicas(self) -> None:
        offset = self.primary.info("replication", "master_repl_offset")
        wait_until(
            lambda: all(replica.info("replication", "master_repl_offset") >= offset for replica in self.replicas),
            "a replica is behind",
        )

    def is_calm(self) -> bool:
        """Whether earlier writes have no more effects that the next load could be blamed for."""
        for server in self.servers():
            files = server.admin.info("persistence")
            if files["aof_rewrite_in_progress"] or files["aof_rewrite_scheduled"] or files["rdb_bgsave_in_progress"]:
                return False
            if any(guard.is_active and guard.expected for guard in server.guards()):
                return False
        return True

    @contextlib.contextmanager
    def watching_guards(self, activity: str, occasions: Collection[Occasion]) -> Iterator[None]:
        """Fails if a guard acts during the block although none of `occasions` calls for it."""
        wait_until(self.is_calm, f"before {activity}, a guard is still active or a file is being written")
        for server in self.servers():
            server.admin.config_resetstat()
        try:
            yield
            self.wait_for_replicas()
        except Exception:
            # A guard is the likely cause of the error.
            with contextlib.suppress(redis.RedisError):
                print(self.unexpected_guards(occasions), end="")
            raise
        lines = self.unexpected_guards(occasions)
        expect(not lines, f"guards have acted during {activity}:\n{lines}")

    def unexpected_guards(self, occasions: Collection[Occasion]) -> str:
        return "".join(
            f"  {server.name}: {guard.line}\n"
            for server in self.servers()
            for guard in server.guards()
            if guard.count > 0 and not guard.is_called_for(occasions)
        )

    def compare_data(self) -> None:
        """Fails unless each replica has the primary's data."""
        # In Redis, the comparison's own memory would evict keys.
        self.primary.admin.config_set("maxmemory-policy", "noeviction")
        self.wait_for_replicas()
        digests = self.primary.digests()
        for replica in self.replicas:
            copies = replica.digests()
            expect(digests <= copies, f"the {replica.name} lacks {len(digests - copies)} keys, or they differ")
            expect(copies <= digests, f"the {replica.name} has {len(copies - digests)} keys too many")

    def logs(self) -> str:
        return "".join(server.log() for server in self.servers())

"""Starts, fills and stops the server processes of tools/bench, and reads their CPU time and memory from /proc."""

import collections
import contextlib
import ctypes
import os
import pathlib
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, ClassVar, Self

from benchmark.resp import Connection, Refused, request
from benchmark.speed import tls_and_users

VALUE = b"v" * 16
START_LIMIT_S = 20
START_ATTEMPTS = 5
PLAIN_ACCESS = tls_and_users.Access(server=None, client=None, context=None, password=None)
LIBC = ctypes.CDLL(None)
# Servers that start at the same time have not bound their ports yet, so the kernel could offer one of them again.
recent_ports: collections.deque[int] = collections.deque(maxlen=100)


class Failure(Exception):
    """Something the run cannot go on without; its text is what the user reads."""


def key(number: int) -> bytes:
    """The key that redis-benchmark and the load generator make of this random number: 16 bytes."""
    return b"key:%012d" % number


def free_port() -> int:
    """A free port whose bus port (10000 higher) exists too."""
    while True:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port: int = probe.getsockname()[1]
            if port <= 55_000 and port not in recent_ports:
                recent_ports.append(port)
                return port


def cpu_list(cpus: Iterable[int]) -> str:
    """These CPUs as `taskset -c` takes them."""
    return ",".join(map(str, cpus))


def wait_until(holds: Callable[[], bool], failure: str) -> None:
    """Polls `holds`. Raises Failure with the text `failure` after START_LIMIT_S."""
    deadline = time.monotonic() + START_LIMIT_S
    while not holds():
        if time.monotonic() > deadline:
            raise Failure(f"{failure} within {START_LIMIT_S} s")
        time.sleep(0.01)


class Server:
    """One server process in a folder and on a port of its own."""

    # tools/bench stops these when a signal comes outside of their `with` block, or in the middle of `stop`.
    not_stopped: ClassVar[set["Server"]] = set()

    def __init__(
        self,
        name: str,
        template: str,
        cluster: bool = False,
        pin: str | None = None,
        access: tls_and_users.Access = PLAIN_ACCESS,
    ) -> None:
        """`template` is a command line with {port} and {dir}. `cluster` makes a cluster of one node with all slots."""
        self.name, self.cluster, self.access = name, cluster, access
        self.filler: Connection | None = None
        for attempt in range(1, START_ATTEMPTS + 1):
            self.dir = tempfile.mkdtemp(prefix="slotcore-bench-")
            Server.not_stopped.add(self)
            self.log_path = os.path.join(self.dir, "output.log")
            self.port = free_port()
            self.words = [] if pin is None else ["taskset", "-c", pin]
            self.words += [word.format(port=self.port, dir=self.dir) for word in shlex.split(template)]
            if cluster:
                self.words += ["--cluster-enabled", "yes"]
            self.words += access.server_words(self.port, cluster)
            try:
                self.launch()
            except OSError as error:
                self.stop()
                raise Failure(f"{name} does not start: {error}") from error
            try:
                self.wait()
                self.take_slots()
                return
            except Failure as failure:
                log = self.log()
                self.stop()
                if attempt == START_ATTEMPTS or "in use" not in log:
                    raise Failure(f"{failure}\n{' '.join(self.words)}\n{log}") from failure

    def launch(self) -> None:
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen(self.words, stdout=log, stderr=log, stdin=subprocess.DEVNULL, cwd=self.dir)

    def again(self) -> None:
        """Ends the server without saving and starts it with the same words; returns when it answers."""
        self.end()
        self.launch()
        self.wait()

    def log(self) -> str:
        try:
            with open(self.log_path, errors="replace") as file:
                return file.read()[-2000:]
        except OSError:
            return ""

    def greet(self) -> bool:
        """True if the server is ready. Raises OSError while its port is closed."""
        return self.ask("PING").startswith((b"+PONG", b"-LOADING"))

    def wait(self) -> None:
        def answers() -> bool:
            if self.process.poll() is not None:
                raise Failure(f"{self.name} ended with status {self.process.returncode}")
            try:
                return self.greet()
            except OSError:
                return False

        wait_until(answers, f"{self.name} does not answer")

    def take_slots(self) -> None:
        if self.cluster:
            self.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            wait_until(lambda: b"cluster_state:ok" in self.ask("CLUSTER", "INFO"), f"{self.name} takes no slots")

    def connect(self, timeout_s: float = 60) -> Connection:
        """A connection of the default user."""
        return Connection(self.port, timeout_s, self.access.context)

    @contextlib.contextmanager
    def explained(self) -> Iterator[None]:
        """Turns an error reply or a closed connection into a Failure with the name and the log of this server."""
        try:
            yield
        except (Refused, ConnectionError) as error:
            raise Failure(f"{self.name}: {error}\n{self.log()}") from error

    def ask(self, *words: object) -> bytes:
        """One request on a new connection. Returns the raw reply, which may be an error."""
        with self.connect(START_LIMIT_S) as connection:
            return connection.ask(*words)

    def call(self, *words: object) -> Any:
        """One request on a new connection. Returns the parsed reply. An error reply raises Failure."""
        with self.explained(), self.connect(START_LIMIT_S) as connection:
            return connection.call(*words)

    def info_section(self, section: str) -> dict[str, str]:
        with self.connect(START_LIMIT_S) as connection:
            return connection.info(section)

    def info(self, field: str) -> int:
        """A number of INFO memory."""
        fields = self.info_section("memory")
        if field not in fields:
            raise Failure(f"{self.name}: INFO has no {field}")
        return int(fields[field])

    def threads_cpu_ns(self) -> list[tuple[str, int]]:
        """The name and the CPU time of each thread. All times are 0 if the kernel keeps no scheduler statistics."""
        threads = []
        for task in pathlib.Path(f"/proc/{self.process.pid}/task").iterdir():
            with contextlib.suppress(OSError):  # The thread has just ended, or there is no such file.
                threads.append(((task / "comm").read_text().strip(), int((task / "schedstat").read_text().split()[0])))
        return threads

    def cpu_ns(self) -> int:
        """CPU time of all threads, user and system, in nanoseconds."""
        if total := sum(used_ns for _, used_ns in self.threads_cpu_ns()):
            return total
        return self.process_cpu_ns()

    def process_cpu_ns(self) -> int:
        """Like `cpu_ns`, with the threads that have ended, such as those of io_uring."""
        clock = ctypes.c_int()
        if LIBC.clock_getcpuclockid(self.process.pid, ctypes.byref(clock)) != 0:
            raise Failure(f"{self.name} has ended\n{self.log()}")
        return time.clock_gettime_ns(clock.value)

    def resident_bytes(self, field: str = "VmRSS") -> int:
        with open(f"/proc/{self.process.pid}/status") as file:
            for line in file:
                if line.startswith(f"{field}:"):
                    return int(line.split()[1]) * 1024
        raise Failure(f"no {field} in /proc")

    def resident_with_children_bytes(self) -> int:
        """Resident memory of the process and its children. A page that they share counts once."""
        pid, total = self.process.pid, 0
        for one in [pid, *pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]:
            with contextlib.suppress(OSError), open(f"/proc/{one}/smaps_rollup") as file:  # A child may have ended.
                total += sum(int(line.split()[1]) for line in file if line.startswith("Pss:")) * 1024
        return total

    def load(self, count: int, value: bytes = VALUE) -> None:
        """Sets keys 0 to count - 1 over one connection."""
        head, tail = request("SET", key(0), value).split(key(0), 1)
        with self.explained(), self.connect() as connection:
            for start in range(0, count, 5000):
                numbers = range(start, min(start + 5000, count))
                connection.must(b"".join(head + key(number) + tail for number in numbers))

    def send_all(self, requests: Sequence[bytes]) -> None:
        """Sends requests over the connection kept for it and waits until all are answered; none may be an error."""
        if self.filler is None:
            self.filler = self.connect()
        with self.explained():
            for start in range(0, len(requests), 1000):
                self.filler.must(b"".join(requests[start : start + 1000]))

    def stop(self) -> None:
        if self.filler is not None:
            self.filler.close()
        self.end()
        shutil.rmtree(self.dir, ignore_errors=True)
        Server.not_stopped.discard(self)

    def end(self) -> None:
        # There is no process if the program could not be run.
        if hasattr(self, "process") and self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(10)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


@contextlib.contextmanager
def replica_of(primary: Server, template: str, pin: str | None = None) -> Iterator[Server]:
    """Starts a replica of a cluster of one node. Raises Failure at the end if the replica has lost its link."""

    def is_linked() -> bool:
        replicas = primary.info_section("replication").get("slave0", "")
        return "state=online" in replicas and replica.info_section("replication").get("master_link_status") == "up"

    primary.send_all(
        [
            request("CONFIG", "SET", "repl-diskless-sync-delay", 0),
            # A replica that shares its CPUs with the primary falls behind for a while.
            request("CONFIG", "SET", "client-output-buffer-limit", "replica 2gb 0 0"),
        ]
    )
    with Server(f"replica of {primary.name}", f"{template} --cluster-enabled yes", pin=pin) as replica:
        primary_id = primary.call("CLUSTER", "MYID")
        replica.send_all([request("CLUSTER", "MEET", "127.0.0.1", primary.port)])
        wait_until(lambda: replica.ask("CLUSTER", "REPLICATE", primary_id) == b"+OK\r\n", f"no {replica.name}")
        wait_until(is_linked, f"no link to the {replica.name}")
        yield replica
        if not is_linked() or primary.info_section("stats")["sync_full"] != "1":
            raise Failure(f"the {replica.name} has lost its link\n{primary.log()}")

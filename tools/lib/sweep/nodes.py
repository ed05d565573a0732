"""One server in a memory cgroup of its own: how it starts and ends, and what the kernel says about it."""

import contextlib
import os
import shlex
import signal
import sys
import threading
import time
from collections.abc import Callable

from benchmark.server import Failure, Server

from lib.cgroups import Group, Unavailable

MIB = 1 << 20
WAIT_LIMIT_S = 60
POLL_S = 0.02

# Set when the program is about to end.
interrupted = threading.Event()


def expect(holds: object, failure: str) -> None:
    if not holds:
        raise Failure(failure)


def wait_until(holds: Callable[[], object], failure: str) -> None:
    deadline_s = time.monotonic() + WAIT_LIMIT_S
    while not holds():
        expect(time.monotonic() < deadline_s, f"{failure} after {WAIT_LIMIT_S} s")
        expect(not interrupted.wait(POLL_S), "interrupted")


def absolute(command: str) -> str:
    """A node runs in a folder of its own, where a relative path would not lead to the program."""
    program, *options = shlex.split(command)
    return shlex.join([os.path.abspath(program) if os.sep in program else program, *options])


def prepare_process(tool: str) -> None:
    """Ends the program unless it may make memory cgroups. From now on, a signal ends it in an orderly way."""
    try:
        with contextlib.ExitStack() as cleanup:
            Group(cleanup, 128 * MIB)
    except Unavailable as error:
        sys.exit(f"{tool}: {error}")
    for signal_number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(signal_number, lambda number, _: sys.exit(128 + number))


class Node(Server):
    """A server in `group`. It ends with `cleanup`. `peak_bytes` is the highest sample of its anonymous memory."""

    def __init__(self, cleanup: contextlib.ExitStack, name: str, command: str, group: Group) -> None:
        self.group = group
        self.peak_bytes = 0
        self.peak_lock = threading.Lock()
        super().__init__(name, f"{group.prefix} {command} --bind 127.0.0.1 --port {{port}} --dir {{dir}}")
        cleanup.callback(self.stop)
        has_ended = threading.Event()
        sampler = threading.Thread(target=self.sample, args=(has_ended,))
        sampler.start()
        cleanup.callback(sampler.join)
        cleanup.callback(has_ended.set)

    def sample(self, has_ended: threading.Event) -> None:
        while not has_ended.wait(POLL_S):
            # There is no process during a restart.
            with contextlib.suppress(OSError, Failure):
                self.note_peak()

    def note_peak(self) -> None:
        with self.peak_lock:
            self.peak_bytes = max(self.peak_bytes, self.anonymous_bytes())

    def anonymous_bytes(self) -> int:
        return self.resident_bytes("RssAnon")

    def end(self) -> None:
        """Kills the server, and the children that Redis forks. Only they are in the group."""
        if hasattr(self, "process"):
            self.process.kill()
            self.process.wait()
        deadline_s = time.monotonic() + WAIT_LIMIT_S
        while (children := self.group.process_ids()) and time.monotonic() < deadline_s:
            for child in children:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(child, signal.SIGKILL)
            time.sleep(POLL_S)

    def field(self, section: str, name: str) -> str:
        return self.info_section(section)[name]

    def has_command(self, name: str) -> bool:
        return bool(self.call("COMMAND", "INFO", name) != [None])

    def wait_for_files(self) -> None:
        """Returns when the node has loaded its files."""
        wait_until(lambda: self.field("persistence", "loading") == "0", f"the {self.name} still loads")

    def wait_for_indexes(self) -> None:
        def is_indexing() -> bool:
            fields = self.info_section("everything")
            return any(fields.get(name, "0") != "0" for name in ("search_indexing", "search_queued_writes"))

        wait_until(lambda: not is_indexing(), f"the {self.name} still indexes")

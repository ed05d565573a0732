"""The nodes and tools of a cell, and the peaks of their memory. Pages of files, such as the program, do not count."""

import contextlib
import dataclasses
import os
import pathlib
import shlex
import subprocess
import tempfile
import time

from lib.cgroups import Group
from lib.sweep.nodes import MIB, WAIT_LIMIT_S, Node, expect

# The peak of a tool cannot be read after its end.
TOOL_POLL_S = 0.002
SETTINGS = "--save '' --enable-debug-command yes --repl-diskless-sync-delay 0 --auto-aof-rewrite-percentage 0"


@dataclasses.dataclass(frozen=True)
class Program:
    """The command line of the nodes, and the slotcore whose tools work on them."""

    command: str
    tools: str
    is_peer: bool


def high_water_bytes(process_id: int) -> int:
    """The kernel's own mark, which misses no short peak. 0 for a process that has ended."""
    lines = pathlib.Path(f"/proc/{process_id}/status").read_text().splitlines()
    kib = {line.split(":")[0]: int(line.split()[1]) for line in lines if line.endswith(" kB")}
    return (kib.get("VmHWM", 0) - kib.get("RssFile", 0)) * 1024


class WatchedNode(Node):
    """A node whose peak includes its forked children. Its cgroup is roomy, and only protects the machine."""

    def __init__(
        self, cleanup: contextlib.ExitStack, name: str, program: Program, options: str, size_bytes: int
    ) -> None:
        group = Group(cleanup, 8 * size_bytes + 512 * MIB)
        super().__init__(cleanup, name, f"{program.command} {SETTINGS} {options}", group)

    def anonymous_bytes(self) -> int:
        return max(self.group.anonymous_bytes(), high_water_bytes(self.process.pid))

    def forget_peak(self) -> None:
        with self.peak_lock:
            if self.process.poll() is None:
                pathlib.Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")
            self.peak_bytes = 0

    def last_peak_bytes(self) -> int:
        with contextlib.suppress(OSError):
            self.note_peak()
        return self.peak_bytes

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def snapshot(self) -> pathlib.Path:
        return pathlib.Path(self.dir, "dump.rdb")

    def start_from(self, snapshot: pathlib.Path) -> None:
        """Kills the node, and starts it from this file."""
        self.end()
        self.put(snapshot)
        self.start_again()

    def put(self, snapshot: pathlib.Path) -> None:
        # A node replaces its snapshot by renaming, so the original stays as it is.
        self.snapshot.unlink(missing_ok=True)
        os.link(snapshot, self.snapshot)

    def start_again(self) -> None:
        self.again()
        self.wait_for_files()

    def digest(self, key: str) -> bytes:
        with self.explained(), self.connect(WAIT_LIMIT_S) as connection:
            # A digest leaves out the groups of a stream. Other types answer XINFO with an error.
            groups = connection.ask("XINFO", "GROUPS", key)
            return bytes(connection.call("DEBUG", "DIGEST-VALUE", key)[0]) + groups


def run_tool(program: Program, *words: object) -> int:
    """Runs one of slotcore's tools, and returns the peak of its memory. Raises Failure unless it ends with 0."""
    line = [program.tools, *map(str, words)]
    peak_bytes = 0
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        deadline_s = time.monotonic() + WAIT_LIMIT_S
        try:
            while process.poll() is None:
                expect(time.monotonic() < deadline_s, f"{shlex.join(line)} has not ended after {WAIT_LIMIT_S} s")
                peak_bytes = max(peak_bytes, high_water_bytes(process.pid))
                time.sleep(TOOL_POLL_S)
        finally:
            process.kill()
            process.wait()
        output.seek(0)
        expect(process.returncode == 0, f"{shlex.join(line)} ends with {process.returncode}: {output.read()[-300:]}")
    return peak_bytes

"""Memory limits as containers have them, on cgroup v1 and v2. Every tool that needs one makes it here.

On v1, the new cgroups lie below that of this process. On v2, a cgroup with processes cannot give the memory controller
to its children, unless it is the machine's root. So they lie in the nearest cgroup that can give it, which is often the
parent. This module never moves a process that the tool has not started.
"""

import atexit
import contextlib
import errno
import functools
import os
import pathlib
import shlex
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import NamedTuple

PREFIX = "slotcore-tools-"
REMOVAL_LIMIT_S = 10
POLL_S = 0.02
ADVICE = (
    "Run the tool as root, or on cgroup v2 below `systemd-run --user --scope -p Delegate=yes`. "
    "A container must be privileged, and on v2 the tool must be its only process"
)


class Unavailable(OSError):
    """This process can make no memory cgroup. The text says why, and what helps."""


class Version(NamedTuple):
    """The names that differ between the versions."""

    limit_file: str
    # 0 in this file forbids swap.
    swap_file: str
    # It has the line `oom_kill`.
    events_file: str
    # In memory.stat.
    anonymous_field: str


V1 = Version("memory.limit_in_bytes", "memory.swappiness", "memory.oom_control", "rss")
V2 = Version("memory.max", "memory.swap.max", "memory.events", "anon")


class Group:
    """A new cgroup without swap, which is removed with `cleanup`. Raises Unavailable if this process can make none."""

    def __init__(self, cleanup: contextlib.ExitStack, limit_bytes: int | None) -> None:
        try:
            self.version, parent = place_for_groups()
            self.folder = pathlib.Path(tempfile.mkdtemp(prefix=PREFIX, dir=parent))
            cleanup.callback(remove, self.folder)
            if limit_bytes is not None:
                (self.folder / self.version.limit_file).write_text(str(limit_bytes))
            # A kernel without swap accounting lacks the file.
            if (swap := self.folder / self.version.swap_file).exists():
                swap.write_text("0")
        except OSError as error:
            raise Unavailable(f"cannot make a memory cgroup: {error}. {ADVICE}.") from error
        # The words that run a command line within the limit.
        self.prefix = shlex.join(["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.folder / "cgroup.procs")])

    def process_ids(self) -> list[int]:
        return process_ids(self.folder)

    def anonymous_bytes(self) -> int:
        """The memory of all processes here, without files. A page that a forked child shares counts once."""
        return self.figure("memory.stat", self.version.anonymous_field)

    def kills_count(self) -> int:
        """How many processes the kernel has killed here for lack of memory."""
        return self.figure(self.version.events_file, "oom_kill")

    def figure(self, file: str, name: str) -> int:
        return int(dict(line.split() for line in (self.folder / file).read_text().splitlines())[name])


@contextlib.contextmanager
def limited(limit_bytes: int) -> Iterator[str | None]:
    """Yields the words that run a command line within the limit. Without cgroups, it prints why, and yields None."""
    with contextlib.ExitStack() as cleanup:
        try:
            prefix = Group(cleanup, limit_bytes).prefix
        except Unavailable as error:
            print(error, file=sys.stderr)
            prefix = None
        yield prefix


@functools.cache
def place_for_groups() -> tuple[Version, pathlib.Path]:
    """The folder whose new children have the memory controller."""
    version, top, own = own_group()
    if version is V1:
        return version, own
    if process_ids(own) == [os.getpid()] and may_manage(own):
        step_aside(own)
    for folder in (own, *own.parents):
        if folder.is_relative_to(top) and may_manage(folder) and gives_memory_to_children(folder):
            return version, folder
    raise OSError(f"each cgroup from {own} upwards has processes, lacks the memory controller, or is not writable")


def own_group() -> tuple[Version, pathlib.Path, pathlib.Path]:
    """The version that has the memory controller, its mount point, and the folder of this process's cgroup there."""
    rows = [line.split(":", 2) for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines()]
    # The row of v2 has no names.
    paths = {name: pathlib.Path(path) for _, names, path in rows for name in names.split(",")}
    version, path = (V1, paths["memory"]) if "memory" in paths else (V2, paths.get(""))
    for line in pathlib.Path("/proc/self/mountinfo").read_text().splitlines():
        # 35 24 0:30 ROOT MOUNT_POINT rw,relatime - TYPE SOURCE OPTIONS
        words = line.split(" ")
        root, top, kind, options = words[3], pathlib.Path(words[4]), words[-3], words[-1].split(",")
        has_memory = kind == "cgroup2" if version is V2 else kind == "cgroup" and "memory" in options
        # A container may see only its own part of the tree.
        if has_memory and path and path.is_relative_to(root):
            return version, top, top / path.relative_to(root)
    raise OSError("the cgroup of this process is not mounted")


def process_ids(folder: pathlib.Path) -> list[int]:
    return [int(word) for word in (folder / "cgroup.procs").read_text().split()]


def may_manage(folder: pathlib.Path) -> bool:
    """True if this cgroup of v2 has the memory controller, and this user may make children and move processes there."""
    is_writable = os.access(folder, os.W_OK) and os.access(folder / "cgroup.procs", os.W_OK)
    return is_writable and "memory" in (folder / "cgroup.controllers").read_text().split()


def gives_memory_to_children(folder: pathlib.Path) -> bool:
    """Turns the controller on if the kernel allows it. It stays on, since another run may use it by then."""
    control = folder / "cgroup.subtree_control"
    with contextlib.suppress(OSError):
        control.write_text("+memory")
    return "memory" in control.read_text().split()


def step_aside(own: pathlib.Path) -> None:
    """Moves this process into a child of its cgroup until the program ends, so that the cgroup has no process."""
    leaf = pathlib.Path(tempfile.mkdtemp(prefix=PREFIX, dir=own))

    def step_back() -> None:
        with contextlib.suppress(OSError):
            (own / "cgroup.subtree_control").write_text("-memory")
            (own / "cgroup.procs").write_text(str(os.getpid()))
            remove(leaf)

    atexit.register(step_back)
    (leaf / "cgroup.procs").write_text(str(os.getpid()))


def remove(folder: pathlib.Path) -> None:
    """A cgroup is busy until the last thread of a killed process has left it."""
    deadline_s = time.monotonic() + REMOVAL_LIMIT_S
    while True:
        try:
            return folder.rmdir()
        except OSError as error:
            if error.errno != errno.EBUSY or time.monotonic() > deadline_s:
                raise
        time.sleep(POLL_S)

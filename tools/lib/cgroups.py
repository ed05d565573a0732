"""A memory limit for one server, as a container has it: a cgroup below that of this process."""

import contextlib
import pathlib
import shlex
import tempfile
from collections.abc import Iterator

ROOT = pathlib.Path("/sys/fs/cgroup")


def own_group() -> tuple[pathlib.Path, str]:
    """The folder of this process's memory cgroup, and the name of the file that limits a group there."""
    lines = pathlib.Path("/proc/self/cgroup").read_text().splitlines()
    paths = {controllers: path.lstrip("/") for _, controllers, path in (line.split(":", 2) for line in lines)}
    if "memory" in paths:
        return ROOT / "memory" / paths["memory"], "memory.limit_in_bytes"
    return ROOT / paths.get("", ""), "memory.max"


class Group:
    """A new cgroup, which is removed with `cleanup`. Raises OSError if this user may make none."""

    def __init__(self, cleanup: contextlib.ExitStack, limit_bytes: int) -> None:
        parent, limit_file = own_group()
        self.is_version_2 = limit_file == "memory.max"
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="slotcore-bench-", dir=parent))
        cleanup.callback(self.folder.rmdir)
        (self.folder / limit_file).write_text(str(limit_bytes))
        # The words that run a command line within the limit.
        self.prefix = shlex.join(["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.folder / "cgroup.procs")])

    def forbid_swap(self) -> None:
        # A kernel without swap accounting lacks the file.
        with contextlib.suppress(OSError):
            (self.folder / ("memory.swap.max" if self.is_version_2 else "memory.swappiness")).write_text("0")

    def process_ids(self) -> list[int]:
        return [int(word) for word in (self.folder / "cgroup.procs").read_text().split()]

    def anonymous_bytes(self) -> int:
        """The memory of all processes here, without files. A page that a forked child shares counts once."""
        fields = dict(line.split() for line in (self.folder / "memory.stat").read_text().splitlines())
        return int(fields["anon" if self.is_version_2 else "rss"])

    def kills_count(self) -> int:
        """How many processes the kernel has killed here for lack of memory."""
        lines = (self.folder / ("memory.events" if self.is_version_2 else "memory.oom_control")).read_text()
        return int(dict(line.split() for line in lines.splitlines())["oom_kill"])


@contextlib.contextmanager
def limited(limit_bytes: int) -> Iterator[str | None]:
    """Yields the words that run a command line within the limit, or None if this user may make no such cgroup."""
    with contextlib.ExitStack() as cleanup:
        try:
            prefix = Group(cleanup, limit_bytes).prefix
        except OSError:
            prefix = None
        yield prefix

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


@contextlib.contextmanager
def limited(limit_bytes: int) -> Iterator[str | None]:
    """Yields the words that run a command line within the limit, or None if this user may make no such cgroup."""
    with contextlib.ExitStack() as cleanup:
        try:
            parent, limit_file = own_group()
            group = pathlib.Path(tempfile.mkdtemp(prefix="slotcore-bench-", dir=parent))
            cleanup.callback(group.rmdir)
            (group / limit_file).write_text(str(limit_bytes))
        except OSError:
            prefix = None
        else:
            prefix = shlex.join(["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")])
        yield prefix

"""Finds the servers that tools/bench compares, and makes their command lines.

A command line is a template with {port} and {dir}. The peers are Redis and Valkey, each also with `io-threads`.
"""

import argparse
import os
import pathlib
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable

from benchmark.server import Failure, Server

ROOT = pathlib.Path(__file__).resolve().parents[2]
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
# Where tools/test installs Redis 8 and Valkey 9.
INSTALLED_PEERS = ROOT / "target/peers"
CPUS = sorted(os.sched_getaffinity(0))
SUBJECT = "slotcore"
BASELINE = "redis"
BEFORE = "before"
WITH_IO_THREADS = "+io"
PEERS = (BASELINE, BASELINE + WITH_IO_THREADS, "valkey", "valkey" + WITH_IO_THREADS)
IO_THREADS_DEFAULT = max(2, min(8, len(CPUS) // 2))


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("programs")
    group.add_argument("--slotcore", help="another command line for slotcore, with {port} and {dir}")
    group.add_argument(
        "--before",
        metavar="COMMIT|BINARY",
        help="an earlier slotcore, to compare with in paired, commands, mixes, shards, redis-benchmark, file-cost, "
        "six-nodes, slow-disks, scaling, new-replica and sweep-times",
    )
    group.add_argument("--redis", help="another command line for the baseline, with {port} and {dir}")
    group.add_argument(
        "--redis8",
        metavar="BINARY",
        default=os.environ.get("REDIS8"),
        help="Redis 8 (default: $REDIS8, or else the redis-server in target/peers or on PATH)",
    )
    group.add_argument(
        "--valkey9",
        metavar="BINARY",
        default=os.environ.get("VALKEY9"),
        help="Valkey 9 (default: $VALKEY9, or else the valkey-server on PATH or in target/peers)",
    )
    group.add_argument(
        "--peers",
        type=peer_names,
        help=f"of {', '.join(PEERS)} (default: all that are found). {BASELINE} always runs",
    )
    group.add_argument(
        "--io-threads",
        type=int,
        default=IO_THREADS_DEFAULT,
        help=f"of the peers with {WITH_IO_THREADS} (default: half of the CPUs, 2 to 8)",
    )


def peer_names(text: str) -> list[str]:
    names = text.split(",")
    if unknown := set(names) - set(PEERS):
        raise argparse.ArgumentTypeError(f"{', '.join(sorted(unknown))} is not one of {', '.join(PEERS)}")
    return names


def on_loopback(template: str) -> str:
    """The command line with `--bind 127.0.0.1`, unless it has its own `--bind`. The servers have no password."""
    return template if "--bind" in template else f"{template} --bind 127.0.0.1"


def command_line(program: str | pathlib.Path) -> str:
    """Default settings, but no snapshots. The path becomes absolute, because a server starts in its own folder."""
    found = shutil.which(program)
    if found is None:
        raise Failure(f"{program} is not a program")
    return on_loopback(f"{shlex.quote(os.path.abspath(found))} --port {{port}} --dir {{dir}} --save ''")


def built(path: str, *cargo_options: str) -> pathlib.Path:
    """A program below target/release. It is built if it is missing."""
    program, command = TARGET / "release" / path, ["cargo", "build", "--release", *cargo_options]
    if not program.exists():
        print(f"building {program.name} ({' '.join(command)})", file=sys.stderr)
        if subprocess.run(command, cwd=ROOT).returncode != 0:
            raise Failure(f"{' '.join(command)} failed")
    return program


def build_local(source: pathlib.Path, target: pathlib.Path) -> pathlib.Path:
    """Builds the program of a source tree as the README's commands do."""
    command = ["cargo", "build", "--locked", "--profile", "local", "--target-dir", str(target)]
    if subprocess.run(command, cwd=source).returncode != 0:
        raise Failure(f"{' '.join(command)} failed")
    return target / "local/slotcore"


def build_commit(name: str) -> pathlib.Path:
    """The program of a commit of this repository. It is kept below target/before."""
    command = ["git", "rev-parse", "--verify", "--quiet", "--end-of-options", f"{name}^{{commit}}"]
    commit = subprocess.run(command, cwd=ROOT, capture_output=True, text=True).stdout.strip()
    if not commit:
        raise Failure(f"--before: {name} is neither a program nor a commit")
    program = TARGET / BEFORE / commit
    if not program.exists():
        with tempfile.TemporaryDirectory(prefix="slotcore-before-") as source:
            subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, source], check=True)
            subprocess.run(["git", "checkout", "--quiet", "--detach", commit], cwd=source, check=True)
            unfinished = program.with_suffix(".part")
            shutil.copy(build_local(pathlib.Path(source), TARGET / BEFORE), unfinished)
            unfinished.replace(program)
    return program


def slotcore(options: argparse.Namespace) -> str:
    """The command line of `--slotcore`, or that of a build of this tree."""
    return on_loopback(options.slotcore) if options.slotcore else command_line(build_local(ROOT, TARGET))


def earlier_slotcore(options: argparse.Namespace) -> dict[str, str]:
    """The command line of `--before` by its name in tables, or nothing."""
    if not options.before:
        return {}
    return {BEFORE: command_line(shutil.which(options.before) or build_commit(options.before))}


def other_servers(options: argparse.Namespace, taken_names: Iterable[str]) -> dict[str, str]:
    """The command lines of `--server`, by name."""
    templates: dict[str, str] = {}
    for given in options.server:
        name, _, template = given.partition("=")
        if not template:
            raise Failure(f"--server {given!r} is not NAME=COMMAND")
        if name in (SUBJECT, *([BEFORE] if options.before else []), *taken_names, *templates):
            raise Failure(f"--server: another server has the name {name}")
        templates[name] = on_loopback(template)
    return templates


def with_all_cores_active(template: str) -> str:
    """Adds `--active-cores all`. An older slotcore lacks this directive, and always has all cores active."""
    with Server("slotcore", f"{template} --cores 1") as server:
        has_directive = b"active-cores" in server.ask("CONFIG", "GET", "active-cores")
    return f"{template} --active-cores all" if has_directive else template


def system_redis(options: argparse.Namespace) -> str:
    """The redis-server on PATH, or `--redis`. For measurements that need the commands and formats of Redis 7."""
    return on_loopback(options.redis) if options.redis else command_line("redis-server")


def with_io_threads(template: str, count: int) -> str:
    # Redis 7 reads in its I/O threads only with the second directive. Later versions ignore it.
    return f"{template} --io-threads {count} --io-threads-do-reads yes"


def without_io_threads(templates: dict[str, str]) -> dict[str, str]:
    return {name: template for name, template in templates.items() if not name.endswith(WITH_IO_THREADS)}


def peers(options: argparse.Namespace) -> dict[str, str]:
    """The command lines of the peers that are chosen and found, by name. The baseline is the first."""
    redis = options.redis8 or shutil.which("redis-server", path=INSTALLED_PEERS / "redis8/bin")
    found = {BASELINE: command_line(redis) if redis and not options.redis else system_redis(options)}
    of_tests = shutil.which("valkey-server", path=INSTALLED_PEERS / "valkey9/bin")
    if valkey := options.valkey9 or shutil.which("valkey-server") or of_tests:
        found["valkey"] = command_line(valkey)
    for name, template in list(found.items()):
        # `--redis` may be any program.
        if name != BASELINE or not options.redis or name + WITH_IO_THREADS in (options.peers or ()):
            found[name + WITH_IO_THREADS] = with_io_threads(template, options.io_threads)
    if missing := set(options.peers or ()) - set(found):
        raise Failure(
            f"--peers: {', '.join(sorted(missing))} is not found. Set VALKEY9 to a valkey-server, or run:\n"
            f"  micromamba create -y -c conda-forge -p {INSTALLED_PEERS}/redis8 redis-server=8.8\n"
            f"  micromamba create -y -c conda-forge -p {INSTALLED_PEERS}/valkey9 valkey-server=9.1"
        )
    return {name: found[name] for name in PEERS if name in found and name in (BASELINE, *(options.peers or PEERS))}


def version(name: str, template: str) -> str:
    """Such as "valkey 9.1.0". It asks the server, so a wrapper does no harm."""
    with Server(name, template) as server:
        fields = server.info_section("server")
    kinds = [kind for kind in ("slotcore", "valkey", "redis") if f"{kind}_version" in fields]
    return f"{kinds[0]} {fields[f'{kinds[0]}_version']}" if kinds else "unknown version"


def print_versions(templates: dict[str, str]) -> None:
    """Prints the version and the command line of each server."""
    for name, template in templates.items():
        print(f"{name}: {version(name, template)}: {template}", flush=True)

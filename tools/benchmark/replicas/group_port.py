"""The CPU time of a member that passes bytes on to its primary, beside HAProxy's: `tools/bench --only group-port`.

Both lead to the primary of one group. The member is its witness, so that it has no replication to do.
"""

import argparse
import contextlib
import functools
import pathlib
import subprocess
import tempfile

from benchmark.pairs.intervals import median_of_side, ratio_of_sides
from benchmark.pairs.turns import Schedule
from benchmark.rounds import Report
from benchmark.server import Server, free_port, wait_until

ROUNDS_COUNT = 6
LOADS = {
    "GET, 50 connections, P=1": ("-c 50", 100_000),
    "GET, 50 connections, P=16": ("-c 50 -P 16", 1_000_000),
    "GET, one connection": ("-c 1", 20_000),
    "GET of 16 KB, 50 connections": ("-c 50 -d 16384", 50_000),
}
HAPROXY = """global
    nbthread 1
defaults
    mode tcp
    timeout connect 2s
    timeout client 1h
    timeout server 1h
listen primary
    bind "127.0.0.1:$PORT"
    server primary 127.0.0.1:{primary}
"""


def start_group(stack: contextlib.ExitStack, slotcore: str) -> tuple[Server, Server, int]:
    """Returns the primary, the witness, and the witness's group-port."""
    ports = [free_port() for _ in range(3)]
    # A server gets its port when it starts, so the list of members is set afterwards.
    template = f"{slotcore} --repl-diskless-sync-delay 0 --group-name bench --group-members dns:127.0.0.1"
    own = [f"--group-port {port} --group-witness {'yes' if port == ports[-1] else 'no'}" for port in ports]
    members = [stack.enter_context(Server("slotcore", f"{template} {options}")) for options in own]
    hosts = ",".join(f"127.0.0.1:{member.port}" for member in members)
    for member in members:
        member.ask("CONFIG", "SET", "group-members", f"hosts:{hosts}")
    wait_until(lambda: members[-1].info_section("group").get("group_candidates") == "1", "the group does not form")
    primary = next(member for member in members if member.info_section("replication")["role"] == "master")
    return primary, members[-1], ports[-1]


def start_haproxy(stack: contextlib.ExitStack, primary: Server) -> Server:
    config = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) / "haproxy.cfg"
    config.write_text(HAPROXY.format(primary=primary.port))
    return stack.enter_context(Server("haproxy", f"env PORT={{port}} haproxy -f {config}"))


def cpu_us_per_request(side: tuple[Server, int], load: str, count: int) -> float:
    proxy, port = side
    command = ["redis-benchmark", "-p", str(port), "-q", *load.split()]
    subprocess.run([*command, "-t", "set", "-n", "1"], capture_output=True, check=True)
    before_ns = proxy.cpu_ns()
    subprocess.run([*command, "-t", "get", "-n", str(count)], capture_output=True, check=True)
    return (proxy.cpu_ns() - before_ns) / count / 1000


def table(options: argparse.Namespace, slotcore: str) -> Report:
    schedule = Schedule("group-port", options, ROUNDS_COUNT)
    results: dict[str, list[dict[str, list[float]]]] = {load: [] for load in LOADS}
    for _ in schedule.rounds():
        with contextlib.ExitStack() as stack:
            primary, witness, group_port = start_group(stack, slotcore)
            haproxy = start_haproxy(stack, primary)
            proxies = {"member": (witness, group_port), "haproxy": (haproxy, haproxy.port)}
            for load, (words, count) in LOADS.items():
                turn = functools.partial(cpu_us_per_request, load=words, count=count // (5 if options.quick else 1))
                results[load].append(schedule.take_turns(proxies, turn, 1))
    lines: list[tuple[str, ...]] = [("µs of CPU per request", "member", "haproxy", "member to haproxy")]
    for load, rounds in results.items():
        medians = (f"{median_of_side(rounds, name):.2f}" for name in ("member", "haproxy"))
        lines.append((load, *medians, ratio_of_sides(rounds, "member", "haproxy").text()))
    return lines, [{"test": "group-port", "load": load, "rounds": rounds} for load, rounds in results.items()]

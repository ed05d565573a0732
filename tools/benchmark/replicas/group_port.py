"""The CPU time of a member that passes bytes on to its primary, beside HAProxy's: `tools/bench --only group-port`.

Both lead to the primary of one group. The member is its witness, so that it has no replication to do.
"""

import argparse
import contextlib
import pathlib
import statistics
import subprocess
import tempfile

from benchmark.rounds import Report, in_order, median_and_range, ratios
from benchmark.server import Server, free_port, wait_until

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


def cpu_us_per_request(proxy: Server, port: int, load: str, count: int) -> float:
    command = ["redis-benchmark", "-p", str(port), "-q", *load.split()]
    subprocess.run([*command, "-t", "set", "-n", "1"], capture_output=True, check=True)
    before_ns = proxy.cpu_ns()
    subprocess.run([*command, "-t", "get", "-n", str(count)], capture_output=True, check=True)
    return (proxy.cpu_ns() - before_ns) / count / 1000


def table(options: argparse.Namespace, slotcore: str) -> Report:
    times: dict[str, dict[str, list[float]]] = {load: {"member": [], "haproxy": []} for load in LOADS}
    with contextlib.ExitStack() as stack:
        primary, witness, group_port = start_group(stack, slotcore)
        haproxy = start_haproxy(stack, primary)
        proxies = {"member": (witness, group_port), "haproxy": (haproxy, haproxy.port)}
        for number in range(options.rounds):
            for load, (words, count) in LOADS.items():
                for name in in_order(list(proxies), number):
                    times[load][name].append(cpu_us_per_request(*proxies[name], words, count))
    lines: list[tuple[str, ...]] = [("µs of CPU per request", "member", "haproxy", "member to haproxy")]
    for load, of in times.items():
        medians = (f"{statistics.median(values):.2f}" for values in of.values())
        lines.append((load, *medians, median_and_range(ratios(of["member"], of["haproxy"]))))
    return lines, [{"test": "group-port", "load": load, **of} for load, of in times.items()]

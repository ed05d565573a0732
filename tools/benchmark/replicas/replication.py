"""What a new replica costs: `tools/bench --only sync`.

sync     The full synchronisation of many keys to a replica of the same kind while clients write: how long until the link is up,
         how much resident memory of the primary grows (children included), and what GETs wait beside a quiet time.

Standalone nodes, because a cluster node takes no REPLICAOF. Ratios are taken within a round.
"""

import os
import signal
import statistics
import time

from benchmark.files.persistence import LOOK_S, MEMORY_LOOK_S, READS_S, Reader, at, write_steadily
from benchmark.resp import info

PROMPT = "--repl-diskless-sync yes --repl-diskless-sync-delay 0"
BACKLOG_BYTES = 1 << 20
SYNC_LIMIT_S = 600


def wait_for(port, holds, limit_s, what):
    deadline = time.monotonic() + limit_s
    while not holds(info(port, "replication")):
        if time.monotonic() > deadline:
            raise ValueError(f"no {what} within {limit_s} s")
        time.sleep(0.02)


def synchronised(server, other, keys):
    """Time, growth of memory, and GET p99.9 while `other` takes everything; GET p99.9 before."""
    child = os.fork()
    if child == 0:
        try:
            write_steadily(server.port, keys)
        finally:
            os._exit(0)
    most = looked = 0

    def is_up():
        """Looks every LOOK_S, at memory less often: it costs the kernel milliseconds."""
        nonlocal looked, most
        time.sleep(LOOK_S)
        if time.perf_counter() - looked > MEMORY_LOOK_S:
            looked = time.perf_counter()
            most = max(most, server.resident_with_children_bytes())
        return info(other.port, "replication")["role"] == "slave" and info(other.port, "replication")["master_link_status"] == "up"

    # GETs come from a process of their own: what the looks take would count as time that a GET waits.
    try:
        reader, begun = Reader(server.port), time.perf_counter()
        while time.perf_counter() - begun < READS_S:
            is_up()
        quiet = at(sorted(latency for _, latency in reader.taken()), 0.999)
        before, most = most, 0
        reader, begun = Reader(server.port), time.perf_counter()
        other.call("REPLICAOF", "127.0.0.1", server.port)
        while not is_up():
            if time.perf_counter() - begun > SYNC_LIMIT_S:
                raise ValueError(f"{server.name}: no link within {SYNC_LIMIT_S} s")
        took = time.perf_counter() - begun
        during = at(sorted(latency for due, latency in reader.taken() if due < begun + took), 0.999)
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
    found = info(other.port, "keyspace").get("db0", "nothing")
    if f"keys={keys}" not in found:
        raise ValueError(f"{server.name}: the replica has {found} of {keys} keys")
    grown = max(0, most - before - BACKLOG_BYTES) / before
    return {"took": took, "growth": grown, "quiet": quiet, "during": during}


def sync(start, servers, rounds, keys):
    """The table of full synchronisations under writes."""
    measured = {}
    for number in range(rounds):
        for name, template, _ in servers if number % 2 == 0 else servers[::-1]:
            template = f"{template} {PROMPT} --repl-backlog-size {BACKLOG_BYTES}"
            with start(name, template, False) as server, start(name, template, False) as other:
                server.load(keys)
                measured.setdefault(name, []).append(synchronised(server, other, keys))
                print(f"sync: round {number + 1}, {name} {measured[name][-1]}", flush=True)
    names = [name for name, _, _ in servers]
    table, rows = [(f"full synchronisation of {keys:,} keys, under writes", "time s", "memory grows", "GET p99.9 ms", "quiet ms", "limits")], []
    for name in names:
        middle = {what: statistics.median(one[what] for one in measured[name]) for what in ("took", "growth", "quiet", "during")}
        beside = statistics.median(a["took"] / b["took"] for a, b in zip(measured[name], measured[names[0]]))
        waits = statistics.median(one["during"] / one["quiet"] for one in measured[name])
        promised = ""
        if name != names[0]:
            verdicts = [("time <= 1x", beside <= 1), ("memory <= 10 %", middle["growth"] <= 0.1), ("p99.9 <= 2x", waits <= 2)]
            promised = ", ".join(f"{what} {'ok' if held else 'OVER'}" for what, held in verdicts)
        table.append((name, f"{middle['took']:.2f} ({beside:.2f}x)", f"{middle['growth']:.1%}", f"{middle['during']:.2f} ({waits:.1f}x)", f"{middle['quiet']:.2f}", promised))
        rows.append({"test": "sync", "server": name, "keys": keys, "beside": beside, "waits": waits, **middle})
    return table, rows

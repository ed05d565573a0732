"""How commands grow with their data, and what long ones do to others: `tools/bench --only complexity,growth,stalls`.

complexity  Every command runs against values of 1,000 and of 1,000,000 elements. The ratio of the two times stands beside
            the ratio that the documented complexity allows, and beside redis-server's own. A cheap command is timed in
            batches, so that its own work counts and not the way to the server and back.
growth      The same commands at three sizes, with small and with large elements. Prints only those that grow faster than in
            redis-server, or are much slower.
stalls      GETs are paced on one connection while another repeats a long command on a value of 1,000,000 elements.

The commands and their values are in complexity_rows.py.
"""

import os
import random
import re
import signal
import statistics
import time

from benchmark.resp import Connection, receive, request
from benchmark.costs.complexity_rows import ROWS, WITHOUT_ROW, element_of, sizes, values

SMALL, BIG = 1_000, 1_000_000
ALLOWED = {"1": 3.0, "log": 6.0, "n": 3000.0}
BATCH = 200
SAMPLES_MIN, SAMPLES_MAX = 5, 60
ROW_LIMIT_S = 0.4
# Of `growth`: the bytes of an element, the numbers of elements, and from which ratio to redis-server on a row is printed.
SWEEPS = [(16, (1_000, 10_000, 100_000)), (1_000, (1_000, 4_000, 16_000))]
SWEEP_SAMPLES_MIN, SWEEP_ROW_LIMIT_S = 3, 0.01
GROWTH_RATIO_MAX, TIME_RATIO_MAX = 2.0, 3.0
# The share by which a shared value may differ from its first size.
SIZE_CHANGE_MAX = 0.1
# complexity_rows.py says what they mean.
PLACEHOLDERS = {
    "n": lambda maker: maker.n,
    "half": lambda maker: maker.n // 2,
    "i": lambda maker: maker.run,
    "p": lambda maker: maker.run % maker.n + 1,
    "r": lambda maker: maker.number,
    "e": lambda maker: element_of(maker.chance.randrange(maker.n), maker.size),
    "m": lambda maker: maker.n // 2 + maker.run % 100,
    "mid": lambda maker: element_of(maker["m"], maker.size),
    "new": lambda maker: element_of(2 * maker.n + maker.run, maker.size),
    "v": lambda maker: f"{maker.run:016d}",
}

# (title, requests before, the request that is repeated, or several in lines that are sent at once, pause between two in seconds)
STALLS = [
    ("nothing", (), None, 0.0),
    ("HGETALL", (), "HGETALL hash", 0.0),
    ("SMEMBERS", (), "SMEMBERS set", 0.0),
    ("LRANGE", (), "LRANGE list 0 -1", 0.0),
    ("SORT", (), "SORT ints LIMIT 0 10", 0.0),
    ("SUNIONSTORE", (), "SUNIONSTORE out set other", 0.0),
    ("DEL", tuple(f"COPY hash del{number}" for number in range(8)), "DEL del{i}", 0.25),
    ("UNLINK", tuple(f"COPY hash unlink{number}" for number in range(8)), "UNLINK unlink{i}", 0.25),
    ("2000 SETs of 1 KB", (), "\n".join(f"SET loaded:{number} {'v' * 1000}" for number in range(2000)), 0.0),
    ("FLUSHALL ASYNC", (), "FLUSHALL ASYNC", 0.25),
]
STALL_S = 2.5
PACE_S = 0.001


def fill(server, prepared):
    connection = Connection(server.port)
    for _, requests in prepared:
        for start in range(0, len(requests), 500):
            connection.must(b"".join(requests[start : start + 500]))


def title_of(row):
    """The line, with the value that it runs on if the line does not name that."""
    source = f"COPY {row.own} own" if row.own else row.before if row.line in ("DEL tmp", "UNLINK tmp") else None
    return row.line.lstrip("@") + (f" ({source})" if source else "")


class Maker:
    """Requests from lines; the same seed for every server."""

    def __init__(self, n, size):
        self.n, self.size, self.run, self.chance = n, size, 0, random.Random(11)
        self.number, self.dump = 0, None

    def next_run(self):
        self.run, self.number = self.run + 1, self.chance.randrange(self.n)

    def __getitem__(self, placeholder):
        return PLACEHOLDERS[placeholder](self)

    def make(self, lines):
        """The requests of lines that have semicolons between them."""
        return b"".join(map(self.make_one, lines.split(";"))) if lines else b""

    def make_one(self, line):
        words = line.lstrip("@").format_map(self).split()
        if "+9" in words:
            at = words.index("+9")
            words[at] = int(words[at - 1]) + 9
        if line.endswith(">") and self.dump:
            words[-1] = self.dump
        return request(*words)


def time_row(connection, maker, row, samples_min, limit_s):
    """The median time of one run, in seconds."""
    batch = 1 if row.growth == "n" or "tmp" in row.before or row.runs in ("single", "last") else BATCH
    samples_max = {"last": 1, "half": min(SAMPLES_MAX, maker.n // 2 // batch)}.get(row.runs, SAMPLES_MAX)
    # A batch is short, so noise has a large share in it.
    samples_min = SAMPLES_MIN if batch > 1 else samples_min
    if row.own:
        connection.call("COPY", row.own, "own")
    dumped = re.search(r"<(\w+)>$", row.line)
    maker.dump = connection.call("DUMP", dumped[1]) if dumped else None
    samples, start = [], time.perf_counter()
    while len(samples) < samples_max:
        runs = []
        for _ in range(batch):
            maker.next_run()
            runs.append((maker.make(row.before), maker.make(row.line), maker.make(row.undo)))
        before, timed, undo = map(b"".join, zip(*runs))
        if before:
            connection.exchange(before)
        took, head = connection.exchange(timed)
        if head.startswith(b"-"):
            raise ValueError(f"{row.line} was refused: {head!r}")
        if undo:
            connection.exchange(undo)
        samples.append(took / batch)
        if len(samples) >= samples_min and time.perf_counter() - start > limit_s:
            break
    return statistics.median(samples)


def check_values(connections, expected):
    """Fails if a request got an error reply, or if a shared value is missing or has clearly another size."""
    errors = connections[0].info("errorstats")
    if errors:
        raise ValueError(f"error replies: {errors}")
    for line, found in sizes(connections).items():
        if abs(found - expected[line]) > expected[line] * SIZE_CHANGE_MAX:
            raise ValueError(f"{line} was {expected[line]:,} and is now {found:,}")


def measure(server, n, only, size=16, samples_min=SAMPLES_MIN, limit_s=ROW_LIMIT_S):
    """Seconds of each row."""
    connections = [Connection(server.port), Connection(server.port)]
    connections[1].call("SELECT", 1)
    maker, times, expected = Maker(n, size), {}, sizes(connections)
    for row in ROWS:
        title = title_of(row)
        if only and only.lower() not in title.lower():
            continue
        connection = connections[row.line.startswith("@")]
        try:
            times[title] = time_row(connection, maker, row, samples_min, limit_s)
            connection.call("DEL", "own", "tmp", "out")
            if row.runs != "last":
                check_values(connections, expected)
        except ValueError as error:
            raise ValueError(f"{server.name}, {n:,} elements, row {title}: {error}") from None
    return times


def check_rows(start, baseline):
    """Fails unless each read and write command of the baseline server has either a row or a reason to have none."""
    with start(*baseline) as server:
        categories = Connection(server.port).replies(("ACL", "CAT", "read"), ("ACL", "CAT", "write"))
    commands = {name.decode() for names in categories for name in names}
    lines = [row.line.lstrip("@").lower().split() for row in ROWS]
    timed = {"|".join(words[:count]) for words in lines for count in (1, 2)}
    if missing := commands - timed - set(WITHOUT_ROW):
        raise ValueError(f"complexity_rows.py has no row for {', '.join(sorted(missing))}")
    if needless := timed & set(WITHOUT_ROW):
        raise ValueError(f"WITHOUT_ROW names commands that have a row: {', '.join(sorted(needless))}")


def complexity(start, servers, only=None):
    """The table of all rows: growth allowed, time at both sizes, ratio of each server."""
    check_rows(start, servers[0])
    times = {}
    for n in (SMALL, BIG):
        prepared = values(n)
        for server in servers:
            with start(*server) as running:
                fill(running, prepared)
                times[server[0], n] = measure(running, n, only)
                print(f"complexity: {server[0]} at {n:,} elements measured", flush=True)
    names = [name for name, _, _ in servers]
    table = [("", "documented", *(f"{name} {what}" for name in names for what in ("us small", "us big", "ratio")), "")]
    rows = []
    for title in times[names[0], BIG]:
        growth = next(row.growth for row in ROWS if title_of(row) == title)
        ratios = {name: times[name, BIG][title] / times[name, SMALL][title] for name in names}
        cells = []
        for name in names:
            small, big = times[name, SMALL][title] * 1e6, times[name, BIG][title] * 1e6
            cells += [f"{small:,.1f}", f"{big:,.1f}", f"{ratios[name]:,.1f}x"]
        over = [name for name in names if ratios[name] > ALLOWED[growth]]
        slower = times[names[-1], BIG][title] / times[names[0], BIG][title] if len(names) > 1 else 0
        verdict = ("OVER " + ", ".join(over) if over else "ok") + (f"  {slower:.1f}x redis's time" if slower > 1.5 else "")
        table.append((title, f"O({growth})", *cells, verdict))
        rows.append({"test": "complexity", "parameter": title, "allowed": ALLOWED[growth], "ratios": ratios})
    return table, rows


def growth(start, servers, only=None):
    """The table of rows that grow faster than in the first server, or are much slower."""
    check_rows(start, servers[0])
    baseline, *others = [name for name, _, _ in servers]
    table, rows, count = [("", "element bytes", "elements", "server", "us", f"{baseline} us", "")], [], 0
    for size, counts in SWEEPS:
        times = {}
        for n in counts:
            prepared = values(n, size=size)
            for server in servers:
                with start(*server) as running:
                    fill(running, prepared)
                    times[server[0], n] = measure(running, n, only, size, SWEEP_SAMPLES_MIN, SWEEP_ROW_LIMIT_S)
                    print(f"growth: {server[0]} at {n:,} elements of {size} bytes measured", flush=True)
        for title, name in ((title, name) for title in times[baseline, counts[0]] for name in others):
            ours, theirs = ([times[which, n][title] * 1e6 for n in counts] for which in (name, baseline))
            ratios, count = [one / other for one, other in zip(ours, theirs)], count + 1
            verdicts = [("grows faster", ratios[-1] > 1 and ratios[-1] / ratios[0] > GROWTH_RATIO_MAX), ("slower", min(ratios[-2:]) > TIME_RATIO_MAX)]
            found = ", ".join(what for what, is_so in verdicts if is_so)
            rows.append({"test": "growth", "parameter": title, "server": name, "element_bytes": size, "ratios": ratios})
            if found:
                joined = lambda numbers, digits: " / ".join(f"{number:,.{digits}f}" for number in numbers)
                table.append((title, str(size), joined(counts, 0), name, joined(ours, 1), joined(theirs, 1), found))
    return table + [(f"{len(table) - 1} of {count} rows", *[""] * 6)], rows


def repeat(port, line, pause):
    """In a process of its own: sends the line again and again until it is ended."""
    connection, run, payload = Connection(port), 0, b""
    while True:
        if not payload or "{i}" in line:
            payload = b"".join(request(*part.split()) for part in line.replace("{i}", str(run)).splitlines())
        connection.exchange(payload)
        run += 1
        time.sleep(pause)


def paced_gets(port, seconds):
    """Latencies of GETs in ms; one that is late because the one before it waited counts from its turn."""
    connection = Connection(port, 60).socket
    payload, latencies = request("GET", "probe"), []
    start = time.perf_counter()
    for number in range(int(seconds / PACE_S)):
        due = start + number * PACE_S
        # Those whose turn came while the last one waited would only repeat what it says.
        if time.perf_counter() - start > seconds:
            break
        wait = due - time.perf_counter()
        if wait > 0:
            time.sleep(wait)
            due = time.perf_counter()
        connection.sendall(payload)
        if not receive(connection).startswith(b"$"):
            raise ValueError("a GET was not answered")
        latencies.append((time.perf_counter() - due) * 1000)
    return sorted(latencies)


def stalls(start, servers):
    """The table of GET latencies while long commands run."""
    prepared = values(BIG, ("list", "hash", "set", "other", "ints")) + [("probe", [request("SET", "probe", "v" * 16)])]
    table, rows = [("GET during", "server", "p50 ms", "p99 ms", "max ms")], []
    measured = {}
    for server in servers:
        with start(*server) as running:
            fill(running, prepared)
            for title, before, line, pause in STALLS:
                connection = Connection(running.port)
                for part in before:
                    connection.must(request(*part.split()))
                child = os.fork() if line else 0
                if line and child == 0:
                    try:
                        repeat(running.port, line, pause)
                    finally:
                        os._exit(0)
                try:
                    latencies = paced_gets(running.port, STALL_S)
                finally:
                    if child:
                        os.kill(child, signal.SIGKILL)
                        os.waitpid(child, 0)
                measured[title, server[0]] = latencies
    for title, _, _, _ in STALLS:
        for name, _, _ in servers:
            latencies = measured[title, name]
            p50, p99, most = latencies[len(latencies) // 2], latencies[len(latencies) * 99 // 100], latencies[-1]
            table.append((title, name, f"{p50:.3f}", f"{p99:.2f}", f"{most:.2f}"))
            rows.append({"test": "stalls", "parameter": title, "server": name, "p50": p50, "p99": p99, "max": most})
    return table, rows

"""CPU time and memory of an index of tags, numbers and text, beside the reference.

Each server gets the documents twice, as a new process: without an index and with one. That is one round, because it
takes long. The queries have `--rounds`, and return the first ten hits with all their fields.
"""

import contextlib
import statistics
from collections.abc import Sequence
from typing import Any, NamedTuple

from benchmark.memory import packing
from benchmark.rounds import Report, in_order, median_and_range, ratios
from benchmark.run import Run
from benchmark.search import corpus
from benchmark.search.servers import REFERENCE, as_map, query_cpu_us, replies, templates, wait_for_index, write
from benchmark.server import Failure, Server


class Cost(NamedTuple):
    """Of one document."""

    cpu_us: float
    resident_bytes: float


class Row(NamedTuple):
    name: str
    unit: str
    # The figure of each round, by server. slotcore is the first.
    rounds: dict[str, list[float]]
    # Only queries have these. The hits of GROUPBY are those in its first ten groups.
    mean_hits: float | None = None
    same_totals: bool | None = None


def fill(server: Server, batches: Sequence[bytes], count: int, has_index: bool) -> Cost:
    """With an index, the time lasts until a query has found the last document."""
    if has_index:
        server.call(*corpus.CREATE)
    before_ns = server.cpu_ns()
    write(server, batches)
    if has_index:
        if replies(server, [corpus.search(f"@serial:[{count - 1} {count - 1}]")])[0][0] != 1:
            raise Failure(f"{server.name} does not find the last document")
        wait_for_index(server, count)
    cpu_us = (server.cpu_ns() - before_ns) / count / 1000
    packing.settle([server])
    cost = Cost(cpu_us, server.resident_bytes() / count)
    print(f"search: {server.name} {'with' if has_index else 'without'} index  CPU us {cost.cpu_us:.1f}", flush=True)
    return cost


def indexing_rows(plain: dict[str, Cost], indexed: dict[str, Cost]) -> list[Row]:
    index_bytes = {name: [indexed[name].resident_bytes - plain[name].resident_bytes] for name in plain}
    return [
        Row("write without index", "CPU us/document", {name: [cost.cpu_us] for name, cost in plain.items()}),
        Row("write with index", "CPU us/document", {name: [cost.cpu_us] for name, cost in indexed.items()}),
        Row("memory of the index", "resident B/document", index_bytes),
    ]


def totals(reply: list[Any]) -> list[int]:
    """The number of hits of FT.SEARCH, or the size of each group that FT.AGGREGATE returns."""
    has_groups = len(reply) > 1 and isinstance(reply[1], list)
    return [int(as_map(group)[b"count"]) for group in reply[1:]] if has_groups else [reply[0]]


def query_row(name: str, queries: Sequence[bytes], servers: Sequence[Server], rounds_count: int) -> Row:
    """The pass that compares the totals also warms the servers up."""
    ours, *others = [[totals(reply) for reply in replies(server, queries)] for server in servers]
    for theirs in others:
        for query, our, their in zip(queries, ours, theirs, strict=True):
            if our != their:
                print(f"search: slotcore has {our} and the reference {their} for {query!r}", flush=True)
                break
    cpu_us: dict[str, list[float]] = {server.name: [] for server in servers}
    for number in range(rounds_count):
        for server in in_order(servers, number):
            cpu_us[server.name].append(query_cpu_us(server, queries))
    return Row(name, "CPU us/query", cpu_us, statistics.mean(map(sum, ours)), ours == others[0] if others else None)


def report(rows: Sequence[Row], count: int) -> Report:
    names = list(rows[0].rounds)
    compared = ("ratio (range)", "totals") if REFERENCE in names else ()
    lines = [(f"{count:,} documents", "", "hits", *names, *compared)]
    found: list[dict[str, object]] = []
    for row in rows:
        cells = [row.name, row.unit, "" if row.mean_hits is None else f"{row.mean_hits:,.0f}"]
        cells += [f"{statistics.median(figures):,.1f}" for figures in row.rounds.values()]
        ratio = None
        # The resident size may not grow at all with a few documents.
        if min(row.rounds.get(REFERENCE, [0])) > 0:
            each = ratios(row.rounds[names[0]], row.rounds[REFERENCE])
            ratio = statistics.median(each)
            cells.append(median_and_range(each) if len(each) > 1 else f"{ratio:.2f}")
            cells.append({True: "same", False: "DIFFERENT", None: ""}[row.same_totals])
        lines.append(tuple(cells))
        figures = {"unit": row.unit, "rounds": row.rounds, "ratio": ratio, "hits": row.mean_hits}
        found.append({"test": "search-documents", "parameter": row.name, **figures, "same_totals": row.same_totals})
    return lines, found


def table(run: Run) -> Report:
    count = run.options.search_documents
    batches = corpus.writes(count)
    plain: dict[str, Cost] = {}
    indexed: dict[str, Cost] = {}
    servers: list[Server] = []
    with contextlib.ExitStack() as stack:
        for name, template in templates(run).items():
            with run.start(name, template) as server:
                plain[name] = fill(server, batches, count, has_index=False)
            servers.append(stack.enter_context(run.start(name, template)))
            indexed[name] = fill(servers[-1], batches, count, has_index=True)
        rows = indexing_rows(plain, indexed)
        rows += [query_row(name, queries, servers, run.rounds) for name, queries in corpus.queries(count).items()]
    return report(rows, count)

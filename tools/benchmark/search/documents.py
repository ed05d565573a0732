"""CPU time and memory of an index of tags, numbers and text, beside the reference.

In each round, a server gets the documents twice, as a new process: without an index and with one. The queries return
the first ten hits with all their fields.
"""

import statistics
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from benchmark.memory import packing
from benchmark.pairs.intervals import median_of_side, ratio_of_sides
from benchmark.pairs.turns import Schedule
from benchmark.rounds import Report
from benchmark.run import Run
from benchmark.search import corpus
from benchmark.search.servers import (
    PASSES_COUNT,
    REFERENCE,
    as_map,
    query_cpu_us,
    replies,
    schedule_of,
    templates,
    wait_for_index,
    write,
)
from benchmark.server import Failure, Server


class Cost(NamedTuple):
    """Of one document."""

    cpu_us: float
    resident_bytes: float


class Row(NamedTuple):
    """Of one round."""

    name: str
    unit: str
    # The figure of each pass, by server.
    passes: dict[str, list[float]]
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


def query_row(name: str, queries: Sequence[bytes], servers: Mapping[str, Server], schedule: Schedule) -> Row:
    """The pass that compares the totals also warms the servers up. slotcore is the first."""
    ours, *others = [[totals(reply) for reply in replies(server, queries)] for server in servers.values()]
    for theirs in others:
        for query, our, their in zip(queries, ours, theirs, strict=True):
            if our != their:
                print(f"search: slotcore has {our} and the reference {their} for {query!r}", flush=True)
                break
    cpu_us = schedule.take_turns(servers, lambda server: query_cpu_us(server, queries), PASSES_COUNT)
    return Row(name, "CPU us/query", cpu_us, statistics.mean(map(sum, ours)), ours == others[0] if others else None)


def report(rounds: Sequence[Sequence[Row]], names: Sequence[str], count: int) -> Report:
    compared = ("ratio", "totals") if REFERENCE in names else ()
    lines = [(f"{count:,} documents", "", "hits", *names, *compared)]
    found: list[dict[str, object]] = []
    for same_rows in zip(*rounds, strict=True):
        row = same_rows[0]
        passes = [one.passes for one in same_rows]
        same_totals = row.same_totals and all(one.same_totals for one in same_rows)
        cells = [row.name, row.unit, "" if row.mean_hits is None else f"{row.mean_hits:,.0f}"]
        cells += [f"{median_of_side(passes, name):,.1f}" for name in names]
        figures: dict[str, object] = {"unit": row.unit, "rounds": passes, "hits": row.mean_hits}
        # The resident size may not grow at all with a few documents.
        if compared and all(min(one[name]) > 0 for one in passes for name in names):
            ratio = ratio_of_sides(passes, names[0], REFERENCE)
            cells += [ratio.text(), {True: "same", False: "DIFFERENT", None: ""}[same_totals]]
            figures |= {"ratio": ratio.value, "bounds": ratio.bounds}
        lines.append((*cells, *[""] * (len(lines[0]) - len(cells))))
        found.append({"test": "search-documents", "parameter": row.name, **figures, "same_totals": same_totals})
    return lines, found


def measure_round(run: Run, schedule: Schedule, batches: Sequence[bytes], count: int) -> list[Row]:
    with schedule.started(templates(run), run.start) as servers:
        plain = {name: fill(one, batches, count, has_index=False) for name, one in schedule.shuffled(servers).items()}
    with schedule.started(templates(run), run.start) as servers:
        indexed = {name: fill(one, batches, count, has_index=True) for name, one in schedule.shuffled(servers).items()}
        query_rows = [query_row(name, queries, servers, schedule) for name, queries in corpus.queries(count).items()]
    return indexing_rows(plain, indexed) + query_rows


def table(run: Run) -> Report:
    count = run.options.search_documents
    batches = corpus.writes(count)
    schedule = schedule_of(run)
    rounds = [measure_round(run, schedule, batches, count) for _ in schedule.rounds()]
    return report(rounds, list(templates(run)), count)

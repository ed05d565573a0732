"""Imports of articles and of vectors by the number of active cores, and queries of another index beside them.

An import lasts until the index has no work left. These are times on the clock, so they need an idle machine. With fewer
CPUs than cores, only the share of the busiest thread says what more CPUs would gain. Each import is made twice: alone
for its rate, and beside a client that asks a small index for one tag a thousand times a second.
"""

import concurrent.futures
import itertools
import statistics
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from benchmark import programs
from benchmark.pairs.intervals import median_of_side, ratio_of_sides
from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.run import Run
from benchmark.search import cores, corpus, servers, vectors
from benchmark.search.servers import INDEX, in_batches
from benchmark.server import Server

ARTICLES_COUNT = 20_000
ARTICLE_WORDS_COUNT = 600
VECTORS_COUNT = 20_000
PIPELINE = 100
RECALL_QUERIES_COUNT = 500
QUIET_S = 1.0
PACE_S = 0.001
OTHER_CREATE = "FT.CREATE users PREFIX 1 user: SCHEMA name TAG".split()
OTHER_QUERY = "FT.SEARCH users @name:{n3}".split()
BASE = "1 core"
SETTINGS = {
    BASE: "--cores 1",
    "2 cores": "--cores 2 --active-cores all",
    "2 cores, auto": "--cores 2",
    "4 cores": "--cores 4 --active-cores all",
}
HEADER = (
    *("import", "server", "documents/s", "to one core", "CPU us each", "busiest thread", "index MiB", "recall"),
    "p99 ms of other queries: quiet, beside",
)


class Import(NamedTuple):
    name: str
    create: list[str]
    batches: list[bytes]
    documents_count: int
    # The share of the true neighbors that a server finds afterwards.
    recall: Callable[[Server], float] | None = None


class Figures(NamedTuple):
    documents_per_s: float
    cpu_us: float
    # Of the CPU time of all threads, 0 to 1.
    busiest_share: float
    index_mib: float
    recall: float
    quiet_p99_ms: float
    beside_p99_ms: float


def of_articles() -> Import:
    texts = corpus.passages(ARTICLES_COUNT, ARTICLE_WORDS_COUNT)
    writes = [request("HSET", f"doc:{number}", "body", text) for number, text in enumerate(texts)]
    create = f"FT.CREATE {INDEX} PREFIX 1 doc: SCHEMA body TEXT".split()
    return Import("articles", create, in_batches(writes, PIPELINE), len(writes))


def of_vectors(run: Run) -> Import:
    source = cores.random_vectors()
    queries = list(itertools.islice(source, RECALL_QUERIES_COUNT))
    stored = list(itertools.islice(source, VECTORS_COUNT))
    truth = vectors.true_neighbors(run, stored, queries)
    writes = [request("HSET", number, "image", vector) for number, vector in enumerate(stored)]
    field = f"image VECTOR HNSW 6 TYPE FLOAT32 DIM {cores.DIMENSIONS} DISTANCE_METRIC COSINE"
    create = f"FT.CREATE {INDEX} PREFIX 10 0 1 2 3 4 5 6 7 8 9 SCHEMA {field}".split()

    def recall(server: Server) -> float:
        return vectors.recall_of(vectors.Field(server), queries, truth, cores.EF_DEFAULT)

    return Import("vectors", create, in_batches(writes, PIPELINE), len(writes), recall)


def carry_out(server: Server, load: Import) -> None:
    server.call(*load.create)
    servers.write(server, load.batches)
    servers.wait_for_index(server, load.documents_count)


def other_p99_ms(server: Server, is_over: Callable[[], bool]) -> float:
    waits_s: list[float] = []
    with server.explained(), server.connect() as connection:
        while len(waits_s) < 2 or not is_over():
            begun = time.perf_counter()
            connection.call(*OTHER_QUERY)
            waits_s.append(time.perf_counter() - begun)
            time.sleep(PACE_S)
    return statistics.quantiles(waits_s, n=100, method="inclusive")[-1] * 1000


def waits_ms(server: Server, load: Import) -> tuple[float, float]:
    """The p99 of the other index's queries on a quiet server, and beside the import."""
    server.call(*OTHER_CREATE)
    server.send_all([request("HSET", f"user:{number}", "name", f"n{number}") for number in range(10)])
    quiet_end = time.monotonic() + QUIET_S
    quiet_ms = other_p99_ms(server, lambda: time.monotonic() > quiet_end)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        writer = pool.submit(carry_out, server, load)
        beside_ms = other_p99_ms(server, writer.done)
        writer.result()
    return quiet_ms, beside_ms


def measure(run: Run, name: str, template: str, load: Import) -> Figures:
    with run.start(name, template) as server:
        before_ns = dict(server.threads_cpu_ns())
        begun = time.monotonic()
        carry_out(server, load)
        rate = load.documents_count / (time.monotonic() - begun)
        spent_ns = [used_ns - before_ns.get(thread, 0) for thread, used_ns in server.threads_cpu_ns()]
        recall = load.recall(server) if load.recall else 1.0
        index_mib = int(server.info_section("search")["search_used_memory_indexes"]) / (1 << 20)
    with run.start(name, template) as server:
        waits = waits_ms(server, load)
    return Figures(
        rate, sum(spent_ns) / load.documents_count / 1000, max(spent_ns) / sum(spent_ns), index_mib, recall, *waits
    )


def line_of(load: Import, name: str, rounds: Sequence[dict[str, list[Figures]]]) -> tuple[str, ...]:
    def column(field: str) -> list[dict[str, list[float]]]:
        return [{side: [getattr(one, field) for one in turns] for side, turns in each.items()} for each in rounds]

    middle = Figures(*(median_of_side(column(field), name) for field in Figures._fields))
    return (
        *(load.name, name, f"{middle.documents_per_s:,.0f}"),
        ratio_of_sides(column("documents_per_s"), name, BASE).text() if name != BASE else "",
        *(f"{middle.cpu_us:,.1f}", f"{middle.busiest_share:.0%}", f"{middle.index_mib:,.1f}"),
        f"{middle.recall:.4f}" if load.recall else "",
        f"{middle.quiet_p99_ms:.2f}, {middle.beside_p99_ms:.2f}",
    )


def table(run: Run) -> Report:
    schedule = servers.schedule_of(run)
    sides = {name: (name, f"{run.slotcore} {settings}") for name, settings in SETTINGS.items()}
    for name, template in programs.earlier_slotcore(run.options).items():
        sides[name] = (name, f"{template} {SETTINGS[BASE]}")
    loads = [of_articles(), of_vectors(run)]
    results: dict[str, list[dict[str, list[Figures]]]] = {load.name: [] for load in loads}
    for _ in schedule.rounds():
        for load in loads:
            turns = {name: [measure(run, *side, load)] for name, side in schedule.shuffled(sides).items()}
            results[load.name].append(turns)
    lines = [HEADER, *(line_of(load, name, results[load.name]) for load in loads for name in sides)]
    rows: list[dict[str, object]] = [
        {"test": "search-imports", "parameter": load.name, "server": name, **each[name][0]._asdict()}
        for load in loads
        for each in results[load.name]
        for name in sides
    ]
    return lines, rows

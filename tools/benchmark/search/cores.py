"""CPU time of a tag, a word and the ten nearest, by the number of active cores and of documents.

All servers get the same requests over CONNECTIONS_COUNT connections in turn, so each core has clients. The vectors are
synthetic, since Fashion-MNIST has too few. Their graphs are searched twice: with the default EF, and with the smallest
one that reaches `vectors.RECALL_MIN`. The true neighbors come from a FLAT field.
"""

import contextlib
import itertools
import random
import statistics
import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from benchmark.rounds import Report, in_order, median_and_range, ratios
from benchmark.run import Run
from benchmark.search import corpus, servers, vectors
from benchmark.search.servers import REFERENCE
from benchmark.server import Failure, Server

CORES_COUNTS = (1, 4, 16)
CONNECTIONS_COUNT = max(CORES_COUNTS)
DIMENSIONS = 64
# As in embeddings, the numbers of a vector depend on each other: each is the sum of two of so many random ones.
FACTORS_COUNT = 16
EF_CONSTRUCTION = 100
EF_DEFAULT = 10
QUERIES_COUNT = CONNECTIONS_COUNT * servers.QUERIES_PIPELINE
HEADER = ("documents", "query", "server", "EF", "recall", "CPU us", "to one core (range)", "to the reference (range)")


class Trial(NamedTuple):
    """One kind of query on one server."""

    server: Server
    requests: Sequence[bytes]
    ef: int | None = None
    recall: float | None = None


# The name of a kind of query, and its trials. That on one core is the first.
Comparisons = Iterator[tuple[str, list[Trial]]]


@contextlib.contextmanager
def started(run: Run) -> Iterator[list[Server]]:
    templates = {f"slotcore-{count}": f"{run.slotcore} --cores {count} --active-cores all" for count in CORES_COUNTS}
    templates |= {name: template for name, template in servers.templates(run).items() if name == REFERENCE}
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(run.start(name, template)) for name, template in templates.items()]


def of_documents(run: Run, count: int) -> Comparisons:
    writes = corpus.writes(count)
    queries = corpus.queries(count)
    with started(run) as running:
        for server in running:
            server.call(*corpus.CREATE)
            servers.write(server, writes)
            servers.wait_for_index(server, count)
        for name in ("rare tag", "one word"):
            if len({tuple(reply[0] for reply in servers.replies(one, queries[name])) for one in running}) > 1:
                raise Failure(f"the servers return different totals for: {name}")
            yield name, [Trial(server, queries[name] * (QUERIES_COUNT // corpus.LIGHT_COUNT)) for server in running]


def random_vectors() -> Iterator[bytes]:
    chance = random.Random(corpus.SEED)
    pairs = chance.sample(list(itertools.combinations(range(FACTORS_COUNT), 2)), DIMENSIONS)
    while True:
        factors = [chance.gauss(0, 1) for _ in range(FACTORS_COUNT)]
        yield struct.pack(f"<{DIMENSIONS}f", *[factors[one] + factors[other] for one, other in pairs])


def of_vectors(run: Run, count: int) -> Comparisons:
    source = random_vectors()
    queries = list(itertools.islice(source, QUERIES_COUNT))
    stored = list(itertools.islice(source, count))
    truth = vectors.true_neighbors(run, stored, queries)

    def trial(graph: vectors.Field, ef: int) -> Trial:
        return Trial(graph.server, graph.requests(queries, ef), ef, vectors.recall_of(graph, queries, truth, ef))

    with started(run) as running:
        graphs = [vectors.Field(server, ef_construction=EF_CONSTRUCTION) for server in running]
        for graph in graphs:
            print(
                f"search: {graph.name}  {count:,} vectors  CPU us/add {graph.add(stored) / count / 1000:.1f}",
                flush=True,
            )
        yield "ten nearest, default EF", [trial(graph, EF_DEFAULT) for graph in graphs]
        yield "ten nearest, equal recall", [trial(one, vectors.smallest_ef(one, queries, truth)[0]) for one in graphs]


def table(run: Run) -> Report:
    lines: list[tuple[str, ...]] = [HEADER]
    rows: list[dict[str, object]] = []
    for count in run.options.search_sizes:
        for query, trials in itertools.chain(of_documents(run, count), of_vectors(run, count)):
            times: dict[str, list[float]] = {trial.server.name: [] for trial in trials}
            for number in range(run.rounds):
                for server, requests, _, _ in in_order(trials, number):
                    times[server.name].append(servers.query_cpu_us(server, requests, CONNECTIONS_COUNT))
            bases = times[trials[0].server.name], times.get(REFERENCE)
            for server, _, ef, recall in trials:
                own = times[server.name]
                quality = ("", "") if ef is None else (str(ef), f"{recall:.4f}")
                compared = [median_and_range(ratios(own, base)) if base and base is not own else "" for base in bases]
                lines.append((f"{count:,}", query, server.name, *quality, f"{statistics.median(own):,.1f}", *compared))
                figures = {"documents": count, "ef": ef, "recall": recall, "rounds": own}
                rows.append({"test": "search-cores", "parameter": query, "server": server.name, **figures})
    return lines, rows

"""CPU time of a tag, a word and the ten nearest, by the number of active cores and of documents.

All servers get the same requests over CONNECTIONS_COUNT connections in turn, so each core has clients. The vectors are
synthetic, since Fashion-MNIST has too few. Their graphs are searched twice: with the default EF, and with the smallest
one that reaches `vectors.RECALL_MIN`. The true neighbors come from a FLAT field.
"""

import contextlib
import itertools
import random
import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from benchmark.pairs.intervals import median_of_side, ratio_of_sides
from benchmark.rounds import Report
from benchmark.run import Run
from benchmark.search import corpus, servers, vectors
from benchmark.search.servers import PASSES_COUNT, REFERENCE
from benchmark.server import Failure, Server

CORES_COUNTS = (1, 4, 16)
CONNECTIONS_COUNT = max(CORES_COUNTS)
DIMENSIONS = 64
# As in embeddings, the numbers of a vector depend on each other: each is the sum of two of so many random ones.
FACTORS_COUNT = 16
EF_CONSTRUCTION = 100
EF_DEFAULT = 10
QUERIES_COUNT = CONNECTIONS_COUNT * servers.QUERIES_PIPELINE
HEADER = ("documents", "query", "server", "EF", "recall", "CPU us", "to one core", "to the reference")


class Trial(NamedTuple):
    """One kind of query on one server."""

    server: Server
    requests: Sequence[bytes]
    ef: int | None = None
    recall: float | None = None

    def cpu_us(self) -> float:
        return servers.query_cpu_us(self.server, self.requests, CONNECTIONS_COUNT)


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
    """The EF and the recall are those of the last round."""
    schedule = servers.schedule_of(run)
    # Both by the number of documents and the kind of query.
    results: dict[tuple[int, str], list[dict[str, list[float]]]] = {}
    last_trials: dict[tuple[int, str], list[Trial]] = {}
    for _ in schedule.rounds():
        for count in run.options.search_sizes:
            for query, trials in itertools.chain(of_documents(run, count), of_vectors(run, count)):
                sides = {trial.server.name: trial for trial in trials}
                results.setdefault((count, query), []).append(schedule.take_turns(sides, Trial.cpu_us, PASSES_COUNT))
                last_trials[count, query] = trials

    lines: list[tuple[str, ...]] = [HEADER]
    rows: list[dict[str, object]] = []
    for (count, query), rounds in results.items():
        trials = last_trials[count, query]
        for server, _requests, ef, recall in trials:
            name = server.name
            quality = ("", "") if ef is None else (str(ef), f"{recall:.4f}")
            compared = [
                ratio_of_sides(rounds, name, base).text() if base in rounds[0] and base != name else ""
                for base in (trials[0].server.name, REFERENCE)
            ]
            lines.append((f"{count:,}", query, name, *quality, f"{median_of_side(rounds, name):,.1f}", *compared))
            figures = {"documents": count, "ef": ef, "recall": recall, "rounds": [one[name] for one in rounds]}
            rows.append({"test": "search-cores", "parameter": query, "server": name, **figures})
    return lines, rows

"""CPU time of an HNSW field, beside the vector sets of the reference, and beside faiss if Python can import it.

All graphs get the same images and settings. The distance is the cosine, because vector sets have no other. Each graph
is searched with the smallest EF that reaches RECALL_MIN. The queries are images that are not in the graph. Their true
neighbors come from a FLAT field of slotcore; if these were wrong, the other graphs would not reach the recall.
"""

import abc
import bisect
import contextlib
import functools
import importlib
import time
from collections.abc import Sequence
from typing import Any, NamedTuple

from benchmark.pairs.intervals import median_of_side, ratio_of_sides
from benchmark.pairs.turns import Schedule
from benchmark.resp import request
from benchmark.rounds import Report
from benchmark.run import Run
from benchmark.search import images, servers
from benchmark.search.servers import INDEX, PASSES_COUNT, REFERENCE, WRITES_PIPELINE, in_batches
from benchmark.server import Failure, Server

FLOAT_BYTES = 4
M = 16
EF_CONSTRUCTION = 200
EF_MAX = 2560
NEAREST_COUNT = 10
RECALL_MIN = 0.99
QUERIES_MAX = 500
# The numbers of the images that each query has found.
Neighbors = list[set[int]]


class Graph(abc.ABC):
    name: str

    @abc.abstractmethod
    def add(self, vectors: Sequence[bytes]) -> int:
        """Returns the CPU time in nanoseconds until all are in the graph."""

    @abc.abstractmethod
    def nearest(self, queries: Sequence[bytes], ef: int) -> Neighbors:
        """The ten nearest of each query."""

    @abc.abstractmethod
    def query_cpu_us(self, queries: Sequence[bytes], ef: int) -> float:
        """The mean CPU time of a query."""


class Field(Graph):
    """A vector field of an index. A FLAT field is exact and has no EF."""

    def __init__(self, server: Server, is_flat: bool = False, ef_construction: int = EF_CONSTRUCTION) -> None:
        self.name = server.name
        self.server = server
        self.is_flat = is_flat
        self.ef_construction = ef_construction

    def add(self, vectors: Sequence[bytes]) -> int:
        settings = ["TYPE", "FLOAT32", "DIM", len(vectors[0]) // FLOAT_BYTES, "DISTANCE_METRIC", "COSINE"]
        settings += [] if self.is_flat else ["M", M, "EF_CONSTRUCTION", self.ef_construction]
        algorithm = "FLAT" if self.is_flat else "HNSW"
        self.server.call("FT.CREATE", INDEX, "SCHEMA", "image", "VECTOR", algorithm, len(settings), *settings)
        writes = [request("HSET", number, "image", vector) for number, vector in enumerate(vectors)]
        before_ns = self.server.cpu_ns()
        servers.write(self.server, in_batches(writes, WRITES_PIPELINE))
        servers.wait_for_index(self.server, len(vectors))
        return self.server.cpu_ns() - before_ns

    def requests(self, queries: Sequence[bytes], ef: int) -> list[bytes]:
        width = "" if self.is_flat else f" EF_RUNTIME {ef}"
        text = f"*=>[KNN {NEAREST_COUNT} @image $query{width} AS distance]"
        options = f"NOCONTENT SORTBY distance LIMIT 0 {NEAREST_COUNT} TIMEOUT 0 DIALECT 2".split()
        return [request("FT.SEARCH", INDEX, text, *options, "PARAMS", 2, "query", query) for query in queries]

    def nearest(self, queries: Sequence[bytes], ef: int) -> Neighbors:
        return [set(map(int, reply[1:])) for reply in servers.replies(self.server, self.requests(queries, ef))]

    def query_cpu_us(self, queries: Sequence[bytes], ef: int) -> float:
        return servers.query_cpu_us(self.server, self.requests(queries, ef))


class VectorSet(Graph):
    name = "vector sets"

    def __init__(self, server: Server) -> None:
        self.server = server

    def add(self, vectors: Sequence[bytes]) -> int:
        settings = ("NOQUANT", "M", M, "EF", EF_CONSTRUCTION)
        writes = [request("VADD", "set", "FP32", vector, number, *settings) for number, vector in enumerate(vectors)]
        before_ns = self.server.cpu_ns()
        servers.write(self.server, in_batches(writes, WRITES_PIPELINE))
        return self.server.cpu_ns() - before_ns

    def requests(self, queries: Sequence[bytes], ef: int) -> list[bytes]:
        # Without NOTHREAD a query runs in a thread that ends with it, and `cpu_ns` counts only threads that are alive.
        return [request("VSIM", "set", "FP32", one, "COUNT", NEAREST_COUNT, "EF", ef, "NOTHREAD") for one in queries]

    def nearest(self, queries: Sequence[bytes], ef: int) -> Neighbors:
        return [set(map(int, reply)) for reply in servers.replies(self.server, self.requests(queries, ef))]

    def query_cpu_us(self, queries: Sequence[bytes], ef: int) -> float:
        return servers.query_cpu_us(self.server, self.requests(queries, ef))


class Faiss(Graph):
    """A library in this thread. It pays for no network and no protocol, so it is the limit for a server."""

    name = "faiss"

    def __init__(self) -> None:
        """Raises ImportError if faiss is not installed."""
        self.faiss = importlib.import_module("faiss")
        self.numpy = importlib.import_module("numpy")
        self.faiss.omp_set_num_threads(1)
        self.index = self.faiss.IndexHNSWFlat(images.DIMENSIONS, M, self.faiss.METRIC_INNER_PRODUCT)
        self.index.hnsw.efConstruction = EF_CONSTRUCTION

    def unit_vectors(self, vectors: Sequence[bytes]) -> Any:
        matrix = self.numpy.frombuffer(bytearray().join(vectors), dtype="<f4").reshape(-1, images.DIMENSIONS)
        self.faiss.normalize_L2(matrix)
        return matrix

    def add(self, vectors: Sequence[bytes]) -> int:
        matrix = self.unit_vectors(vectors)
        before_ns = time.thread_time_ns()
        self.index.add(matrix)
        return time.thread_time_ns() - before_ns

    def nearest(self, queries: Sequence[bytes], ef: int) -> Neighbors:
        self.index.hnsw.efSearch = ef
        _, numbers = self.index.search(self.unit_vectors(queries), NEAREST_COUNT)
        return [set(row) for row in numbers.tolist()]

    def query_cpu_us(self, queries: Sequence[bytes], ef: int) -> float:
        self.index.hnsw.efSearch = ef
        matrix = self.unit_vectors(queries)
        sent_count = 0
        before_ns = time.thread_time_ns()
        deadline = time.monotonic() + servers.SPAN_S
        while not sent_count or time.monotonic() < deadline:
            self.index.search(matrix, NEAREST_COUNT)
            sent_count += len(queries)
        return (time.thread_time_ns() - before_ns) / sent_count / 1000


def true_neighbors(run: Run, vectors: Sequence[bytes], queries: Sequence[bytes]) -> Neighbors:
    with servers.start_slotcore(run) as server:
        exact = Field(server, is_flat=True)
        exact.add(vectors)
        return exact.nearest(queries, 0)


def recall_of(graph: Graph, queries: Sequence[bytes], truth: Neighbors, ef: int) -> float:
    """The share of the true neighbors that the graph finds."""
    pairs = zip(graph.nearest(queries, ef), truth, strict=True)
    return sum(len(found & true) for found, true in pairs) / (NEAREST_COUNT * len(truth))


def smallest_ef(graph: Graph, queries: Sequence[bytes], truth: Neighbors) -> tuple[int, float]:
    """The EF and its recall. It doubles the EF and then bisects, because the recall grows with it."""
    recall = functools.cache(functools.partial(recall_of, graph, queries, truth))
    low = high = NEAREST_COUNT
    while recall(high) < RECALL_MIN:
        if high >= EF_MAX:
            raise Failure(f"{graph.name} has a recall of only {recall(high):.3f} with EF {high}")
        low = high + 1
        high *= 2
    ef = low + bisect.bisect_left(range(low, high), RECALL_MIN, key=recall)
    return ef, recall(ef)


def start_graphs(run: Run, stack: contextlib.ExitStack) -> dict[str, Graph]:
    """slotcore is the first."""
    graphs: list[Graph] = [Field(stack.enter_context(servers.start_slotcore(run)))]
    if template := servers.templates(run).get(REFERENCE):
        reference = stack.enter_context(run.start(REFERENCE, template))
        if reference.call("COMMAND", "INFO", "VADD") == [None]:
            print("search: the reference has no vector sets", flush=True)
        else:
            graphs.append(VectorSet(reference))
    try:
        graphs.append(Faiss())
    except ImportError:
        print("search: this Python has no faiss", flush=True)
    return {graph.name: graph for graph in graphs}


class Round(NamedTuple):
    """The figures of new graphs, by their names."""

    add_us: dict[str, list[float]]
    # With their recalls.
    efs: dict[str, tuple[int, float]]
    query_us: dict[str, list[float]]


def measure_round(
    run: Run, schedule: Schedule, vectors: Sequence[bytes], queries: Sequence[bytes], truth: Neighbors
) -> Round:
    with contextlib.ExitStack() as stack:
        graphs = start_graphs(run, stack)
        add_us = schedule.take_turns(graphs, lambda graph: graph.add(vectors) / len(vectors) / 1000, 1)
        efs = {name: smallest_ef(graph, queries, truth) for name, graph in graphs.items()}
        query_us = schedule.take_turns(graphs, lambda one: one.query_cpu_us(queries, efs[one.name][0]), PASSES_COUNT)
    return Round(add_us, efs, query_us)


def table(run: Run) -> Report:
    count = run.options.search_vectors
    vectors = images.read(run.options.search_images / images.TRAINING_FILE, count)
    queries = images.read(run.options.search_images / images.TEST_FILE, min(QUERIES_MAX, count // NEAREST_COUNT))
    truth = true_neighbors(run, vectors, queries)
    schedule = servers.schedule_of(run)
    rounds = [measure_round(run, schedule, vectors, queries, truth) for _ in schedule.rounds()]

    ours = servers.slotcore_name(run)
    add_us = [one.add_us for one in rounds]
    query_us = [one.query_us for one in rounds]
    header = ("CPU us/add", "slotcore to it", "EF", "recall", "CPU us/ten nearest", "slotcore to it")
    lines: list[tuple[str, ...]] = [(f"{count:,} vectors", *header)]
    rows: list[dict[str, object]] = []
    for name in rounds[0].efs:
        ef, recall = sorted(one.efs[name] for one in rounds)[len(rounds) // 2]
        add_ratio = ratio_of_sides(add_us, ours, name)
        query_ratio = ratio_of_sides(query_us, ours, name)
        adds = f"{median_of_side(add_us, name):,.1f}", "" if name == ours else add_ratio.text()
        searches = f"{median_of_side(query_us, name):,.1f}", "" if name == ours else query_ratio.text()
        lines.append((name, *adds, str(ef), f"{recall:.4f}", *searches))
        figures = {"add_cpu": median_of_side(add_us, name), "ef": ef, "recall": recall}
        figures_of_rounds = {"rounds": [one[name] for one in query_us]}
        of_slotcore = {"add_ratio": add_ratio._asdict(), "query_ratio": query_ratio._asdict()}
        rows.append({"test": "search-vectors", "server": name, **figures, **figures_of_rounds, **of_slotcore})
    return lines, rows

"""What the parts of `--only search` share: their servers, the wait for an index, and the CPU time of queries."""

import contextlib
import itertools
import time
from collections.abc import Sequence
from typing import Any

from benchmark import programs
from benchmark.pairs.turns import Schedule
from benchmark.resp import raise_errors
from benchmark.rounds import ROUNDS_DEFAULT
from benchmark.run import Run
from benchmark.server import Failure, Server

REFERENCE = "reference"
INDEX = "index"
WRITES_PIPELINE = 1000
QUERIES_PIPELINE = 16
# The same queries are repeated for at least this long.
SPAN_S = 0.2
# Of the queries in a round.
PASSES_COUNT = 3
POLL_S = 0.05
INDEXING_LIMIT_S = 1800


def slotcore_name(run: Run) -> str:
    return "slotcore" if run.options.search_cores == 1 else f"slotcore-{run.options.search_cores}"


def templates(run: Run) -> dict[str, str]:
    """Command lines by name. slotcore is the first. The reference follows if the user has given one."""
    found = {slotcore_name(run): f"{run.slotcore} --cores {run.options.search_cores} --active-cores all"}
    if run.options.search_reference:
        found[REFERENCE] = programs.on_loopback(run.options.search_reference)
    return found


def schedule_of(run: Run) -> Schedule:
    """It has few rounds, because each builds its indexes again."""
    return Schedule("search", run.options, ROUNDS_DEFAULT)


def start_slotcore(run: Run) -> Server:
    return run.start(slotcore_name(run), templates(run)[slotcore_name(run)])


def in_batches(requests: Sequence[bytes], size: int) -> list[bytes]:
    return [b"".join(requests[start : start + size]) for start in range(0, len(requests), size)]


def write(server: Server, batches: Sequence[bytes]) -> None:
    """Sends one batch at a time. No reply may be an error."""
    with server.explained(), server.connect(INDEXING_LIMIT_S) as connection:
        for batch in batches:
            connection.must(batch)


def as_map(pairs: list[Any]) -> dict[bytes, Any]:
    return dict(zip(pairs[::2], pairs[1::2], strict=True))


def wait_for_index(server: Server, documents_count: int) -> None:
    """Returns when the index has no work left. Raises Failure unless it has so many documents then."""
    deadline = time.monotonic() + INDEXING_LIMIT_S
    with server.explained(), server.connect(INDEXING_LIMIT_S) as connection:
        while True:
            info = as_map(connection.call("FT.INFO", INDEX))
            if not int(info[b"indexing"]) and not int(info.get(b"vectors_awaiting_graph", 0)):
                break
            if time.monotonic() > deadline:
                raise Failure(f"{server.name} does not finish its index within {INDEXING_LIMIT_S} s")
            time.sleep(POLL_S)
    if int(info[b"num_docs"]) != documents_count:
        raise Failure(f"{server.name} has indexed {int(info[b'num_docs']):,} of {documents_count:,} documents")


def replies(server: Server, queries: Sequence[bytes]) -> list[Any]:
    """The parsed replies. None of them may be an error."""
    found = []
    with server.explained(), server.connect(INDEXING_LIMIT_S) as connection:
        for query in queries:
            connection.socket.sendall(query)
            found.append(connection.read([]))
        raise_errors(found)
    return found


def query_cpu_us(server: Server, queries: Sequence[bytes], connections_count: int = 1) -> float:
    """The mean CPU time of a query. It sends only whole passes, so a faster server gets the same mix."""
    batches = in_batches(queries, QUERIES_PIPELINE)
    sent_count = 0
    with server.explained(), contextlib.ExitStack() as stack:
        connections = [stack.enter_context(server.connect(INDEXING_LIMIT_S)) for _ in range(connections_count)]
        for connection in connections:
            connection.call("PING")
        before_ns = server.cpu_ns()
        deadline = time.monotonic() + SPAN_S
        while not sent_count or time.monotonic() < deadline:
            for batch, connection in zip(batches, itertools.cycle(connections)):
                connection.exchange(batch)
            sent_count += len(queries)
        return (server.cpu_ns() - before_ns) / sent_count / 1000

"""The longest GET of another client while slotcore indexes documents, and the same without an index.

These are times on the clock, so they need an idle machine with a CPU for each core, the writer and the client of the
GETs. The rows without an index show what the machine and the writes alone cause. There is one round.
"""

import time
from collections.abc import Callable
from typing import NamedTuple

from benchmark.costs.get_probe import Probe
from benchmark.rounds import Report
from benchmark.run import Run
from benchmark.search import corpus
from benchmark.search.servers import start_slotcore, wait_for_index, write
from benchmark.server import Failure, Server

IDLE_S = 5


class Wait(NamedTuple):
    longest_ms: float
    span_s: float


def during(server: Server, work: Callable[[], None]) -> Wait:
    try:
        with Probe(server.port) as probe:
            began = time.monotonic()
            work()
            span_s = time.monotonic() - began
            return Wait(probe.longest_ms(), span_s)
    except ValueError as error:
        raise Failure(f"{server.name}: {error}\n{server.log()}") from error


def table(run: Run) -> Report:
    count = run.options.search_wait_documents
    batches = corpus.writes(count)

    def create() -> None:
        server.call(*corpus.CREATE)
        wait_for_index(server, count)

    def write_and_index() -> None:
        write(server, batches)
        wait_for_index(server, count)

    with start_slotcore(run) as server:
        written = during(server, lambda: write(server, batches))
        idle = during(server, lambda: time.sleep(IDLE_S))
        created = during(server, create)
    with start_slotcore(run) as server:
        server.call(*corpus.CREATE)
        indexed = during(server, write_and_index)

    waits = {
        "existing keys, FT.CREATE": created,
        "existing keys, no index": idle,
        "one writer, with index": indexed,
        "one writer, no index": written,
    }
    lines: list[tuple[str, ...]] = [(f"{count:,} documents in {server.name}", "longest GET ms", "seconds")]
    lines += [(name, f"{wait.longest_ms:,.2f}", f"{wait.span_s:,.1f}") for name, wait in waits.items()]
    return lines, [{"test": "search-waits", "parameter": name, **wait._asdict()} for name, wait in waits.items()]

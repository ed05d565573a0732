"""What more cores cost and what they gain: the table of `tools/bench --only scaling`.

A row compares two setups under one load. Each pair of setup and load is measured once a round, however many rows use
it. Each measurement has new processes: a node gathers its cores slowly, so an earlier load would change the result.
"""

import argparse
import contextlib
import dataclasses
import statistics
from collections.abc import Iterator

from benchmark import programs
from benchmark.load import Load, measure
from benchmark.pairs.intervals import interval
from benchmark.programs import BASELINE
from benchmark.rounds import Report, in_order, ratios, rounds_count
from benchmark.server import Server, replica_of
from benchmark.speed import comparison

GROUPS = ("default", "two-cores", "standalone", "many-cores", "all-active", "core-0", "one-core")
ROUNDS_COUNT = 6
THROUGHPUT, CPU = "requests/s", "CPU us"
NOW, BEFORE, SYSTEM_REDIS = "slotcore", programs.BEFORE, "redis on PATH"


@dataclasses.dataclass(frozen=True)
class Setup:
    """The processes of one measurement."""

    program: str = NOW
    # None: the default.
    cores: int | None = None
    cluster: bool = False
    all_active: bool = False
    nodes_count: int = 1
    has_replica: bool = False

    def __str__(self) -> str:
        parts = {
            self.program: True,
            f"{self.nodes_count} nodes": self.nodes_count > 1,
            f"cores {self.cores}": self.cores is not None,
            "cluster": self.cluster,
            "all active": self.all_active,
            "with replica": self.has_replica,
        }
        return ", ".join(text for text, applies in parts.items() if applies)


@dataclasses.dataclass(frozen=True)
class Row:
    group: str
    load: Load
    # A key of the result of `measure`.
    figure: str
    setup: Setup
    # The figure of this setup divides that of `setup`. None: the figure is a ratio already.
    reference: Setup | None
    # The highest ratio of CPU time, or the lowest of anything else. Rows without a goal are there for comparison.
    goal: float | None = None

    def title(self) -> tuple[str, str, str]:
        figure = f"{self.figure} to {self.reference}" if self.reference else f"{self.figure}: all CPU / core 0"
        return str(self.load), str(self.setup), figure.replace(CPU, "CPU")

    def __str__(self) -> str:
        return " ".join(self.title())

    def setups(self) -> list[Setup]:
        return [self.reference, self.setup] if self.reference else [self.setup]

    def of_older_build(self) -> "Row":
        """The same row, with the build of `--before` on both sides."""

        def older(setup: Setup) -> Setup:
            return dataclasses.replace(setup, program=BEFORE) if setup.program == NOW else setup

        return dataclasses.replace(self, setup=older(self.setup), reference=self.reference and older(self.reference))

    def verdict(self, ratio: float) -> str:
        if self.goal is None:
            return ""
        if self.figure == CPU:
            return f"<= {self.goal:.2f} {'ok' if ratio <= self.goal else 'OVER'}"
        return f">= {self.goal:.2f} {'ok' if ratio >= self.goal else 'UNDER'}"


def all_rows(peers: list[str], base: Load) -> Iterator[Row]:
    """`base` has the connections and the keys of all rows that do not name others."""

    def load(kind: str, pipeline: int, value_bytes: int = base.value_bytes) -> Load:
        return dataclasses.replace(base, kind=kind, pipeline=pipeline, value_bytes=value_bytes)

    redis, one_core, one_core_cluster = Setup(BASELINE), Setup(cores=1), Setup(cores=1, cluster=True)
    for gets in (load("GET", 1), dataclasses.replace(load("GET", 1), connections=2)):
        for setup in (Setup(), Setup(cluster=True)):
            yield Row("default", gets, THROUGHPUT, setup, redis, 1.15)
        for setup in (one_core, *(Setup(peer) for peer in peers if peer != BASELINE)):
            yield Row("default", gets, THROUGHPUT, setup, redis)

    two_nodes = dataclasses.replace(one_core_cluster, nodes_count=2)
    light = [(load(kind, 256), 1.4) for kind in ("GET", "SET")]
    heavy = [(load(kind, 8), 1.7) for kind in ("script", "ZADD", "LRANGE")]
    for its_load, goal in light + heavy:
        yield Row("two-cores", its_load, THROUGHPUT, Setup(cores=2, cluster=True), one_core_cluster, goal)
        yield Row("two-cores", its_load, THROUGHPUT, two_nodes, one_core_cluster)

    # By default, a standalone node spreads only its clients.
    for its_load, goal in light + heavy:
        yield Row("standalone", its_load, THROUGHPUT, Setup(cores=2, all_active=True), one_core, goal)
    for kind in ("MGET", "MSET", "queue script"):
        yield Row("standalone", load(kind, 8), THROUGHPUT, Setup(cores=2), one_core, 0.95)
    yield Row("standalone", load("MGET", 8), CPU, Setup(cores=2, all_active=True), redis, 1.0)

    for cores, cluster in ((16, True), (64, True), (16, False)):
        for pipeline in (1, 16, 256):
            many, one = Setup(cores=cores, cluster=cluster), Setup(cores=1, cluster=cluster)
            yield Row("many-cores", load("GET", pipeline), CPU, many, one, 1.3)

    all_active = Setup(cores=16, cluster=True, all_active=True)
    yield Row("all-active", load("GET", 256), CPU, all_active, one_core_cluster, 2)

    for kind in ("GET", "SET"):
        yield Row("core-0", load(kind, 16), "primary", Setup(cores=16, all_active=True), None, 8)
    replicated = dataclasses.replace(all_active, has_replica=True)
    for role, value_bytes, goal in (("primary", 1 << 10, 12), ("replica", 16, 6), ("replica", 1 << 10, 6)):
        yield Row("core-0", load("SET", 16, value_bytes), role, replicated, None, goal)

    for kind, pipeline, goal in (("GET", 16, 0.55), ("SET", 16, 0.50), ("GET", 64, 0.30), ("SET", 64, 0.30)):
        yield Row("one-core", load(kind, pipeline), CPU, one_core, redis, goal)
    yield Row("one-core", load("SET", 1, 1 << 20), CPU, one_core, Setup(SYSTEM_REDIS), 0.90)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    def groups(text: str) -> list[str]:
        if unknown := set(text.split(",")) - {*GROUPS, "curve"}:
            raise argparse.ArgumentTypeError(f"there are no rows {', '.join(sorted(unknown))}")
        return text.split(",")

    group = parser.add_argument_group("--only scaling and curve")
    group.add_argument(
        "--rows",
        type=groups,
        help=f"of {', '.join(GROUPS)}, curve (default: all; the curve only with four CPUs or more)",
    )
    group.add_argument("--chart", metavar="FILE.svg", help="measures the curve, and draws it")


def run(setup: Setup, load: Load, template: str, options: argparse.Namespace) -> dict[str, float]:
    if setup.cores is not None:
        template += f" --cores {setup.cores}"
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(Server(str(setup), template, setup.cluster)) for _ in range(setup.nodes_count)]
        replica = stack.enter_context(replica_of(nodes[0], template)) if setup.has_replica else None
        return measure(nodes, load, options.seconds, options.load_threads, replica=replica)


def chosen_rows(options: argparse.Namespace, peers: list[str]) -> list[Row]:
    """Those of `--rows` and `--command`."""
    rows = all_rows(peers, Load("GET", connections=options.clients, keys=options.keyspace))
    return comparison.chosen([row for row in rows if row.group in (options.rows or GROUPS)], options)


def table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    rows = chosen_rows(options, list(peers))
    # Rows of peers, and the limit of separate nodes, are not measured again for the older build.
    older = {row: row.of_older_build() for row in rows if options.before and row.goal}

    # The setups of one load run one after the other, so that both sides of a ratio are close in time.
    setups: dict[Load, dict[Setup, None]] = {}
    for row in [*rows, *older.values()]:
        setups.setdefault(row.load, {}).update(dict.fromkeys(row.setups()))
    runs = [(load, setup) for load, its_setups in setups.items() for setup in its_setups]

    templates = {NOW: slotcore, **peers}
    if any(setup.program == SYSTEM_REDIS for _, setup in runs):
        templates[SYSTEM_REDIS] = programs.system_redis(options)
        programs.print_versions({SYSTEM_REDIS: templates[SYSTEM_REDIS]})
    templates |= programs.earlier_slotcore(options)
    all_active = {name: programs.with_all_cores_active(templates[name]) for name in (NOW, BEFORE) if name in templates}

    results: dict[tuple[Load, Setup], list[dict[str, float]]] = {one: [] for one in runs}
    count = rounds_count(options, ROUNDS_COUNT)
    print(f"scaling: {count} rounds of {len(runs)} measurements", flush=True)
    for number in range(count):
        for load, setup in in_order(runs, number):
            figures = run(setup, load, (all_active if setup.all_active else templates)[setup.program], options)
            results[load, setup].append(figures)
            shown = "  ".join(f"{what} {value:,.3f}" for what, value in figures.items())
            print(f"scaling: round {number + 1}  {load}  {setup}  {shown}", flush=True)

    def values(row: Row, setup: Setup) -> list[float]:
        return [figures[row.figure] for figures in results[row.load, setup]]

    def row_ratios(row: Row) -> list[float]:
        own = values(row, row.setup)
        return ratios(own, values(row, row.reference)) if row.reference else own

    lines = [
        ("load", "server", "figure", *([BEFORE, f"to {BEFORE}"] if options.before else []), "ratio", "goal", "value")
    ]
    json_rows: list[dict[str, object]] = []
    for row in rows:
        now, before = row_ratios(row), row_ratios(older[row]) if row in older else None
        cells = ["", ""] if options.before else []
        if before:
            cells = [interval(before).text(), interval(ratios(now, before)).marked_text(row.figure != CPU)]
        cells += [interval(now).text(), row.verdict(interval(now).value)]
        value = statistics.median(values(row, row.setup))
        cells.append({THROUGHPUT: f"{value:,.0f}/s", CPU: f"{value:,.3f} us"}.get(row.figure, ""))
        lines.append((*row.title(), *cells))
        json_rows.append(
            {
                "test": "scaling",
                **dict(zip(("parameter", "server", "figure"), row.title(), strict=True)),
                "ratios": now,
                "ratios_before": before,
                "rounds": results[row.load, row.setup],
            }
        )
    return lines, json_rows

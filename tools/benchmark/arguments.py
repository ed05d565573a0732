"""The command line of tools/bench."""

import argparse
import math
import os

from benchmark import load, page, programs
from benchmark.cluster import full_load
from benchmark.cores import curve, projection, scaling, steps
from benchmark.files import backup
from benchmark.measurements import PEERS, TABLE
from benchmark.memory import container, hit_rates, records, sweep
from benchmark.pairs import turns
from benchmark.replicas import compressed_link, new_replica
from benchmark.rounds import ROUNDS_DEFAULT
from benchmark.search import parts as search
from benchmark.speed import floor, tls_and_users

# The modules that have options of their own.
WITH_OPTIONS = (
    tls_and_users,
    programs,
    turns,
    load,
    scaling,
    steps,
    full_load,
    new_replica,
    compressed_link,
    backup,
    hit_rates,
    container,
    records,
    sweep,
    projection,
    floor,
    search,
    page,
)
# The measurements that compare with `--before`.
WITH_BEFORE = "paired redis-benchmark file-cost six-nodes slow-disks shards mixes commands scaling new-replica".split()
WITH_BEFORE += ["search", "sweep-times"]
POSITIVE = "rounds seconds clients keyspace io_threads load_threads cycles steady_seconds cache_mib".split()
POSITIVE += "search_cores search_documents search_wait_documents record_keys record_cache_mib".split()
POSITIVE += "record_pipeline replica_mb link_rate replica_seconds replicated_mb".split()
DESCRIPTION = """\
Measures slotcore beside Redis and Valkey: throughput, latency, CPU per request, memory per key.

All servers (see --peers and --server) run on loopback of this machine and take turns, so that what else the machine
does hits all of them. Ratios matter, absolute values belong to the machine. In the tables in pairs,
a ratio has its 95 percent interval in brackets. docs/internals/benchmarks.md has the method.

    tools/bench                               the main loads in pairs, under ten minutes
    tools/bench --only paired,commands --before HEAD~10    marks the rows that are better or worse
    tools/bench --quick                       a look, about two minutes
    tools/bench --page README.md              rewrites the page's table and chart, about five minutes
    tools/bench --only curve --chart curve.svg
    tools/bench --only commands --rounds 5 --json out.json
    tools/bench --tls --acl
    tools/bench --server 'other=other-server --port {port} --dir {dir} --save ""'

slotcore is built with the profile local, as in the README. Needs redis-server and redis-benchmark.
The variables REDIS8 and VALKEY9 name the peers' programs; the first lines of the output have all versions.
Every command line without `--bind` gets `--bind 127.0.0.1`.

The measurements of --only (those with * use the peers):
"""


def core_counts(text: str) -> list[int | str]:
    return [part if part == "auto" else int(part) for part in text.split(",")]


def make_parser() -> argparse.ArgumentParser:
    listing = "".join(f"\n  {'*' if one.beside == PEERS else ' '} {one.name:<25}{one.help}" for one in TABLE)
    parser = argparse.ArgumentParser(
        description=DESCRIPTION + listing, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="fewer requests and rounds")
    parser.add_argument(
        "--rounds",
        type=int,
        dest="asked_rounds",
        metavar="ROUNDS",
        help=f"more give narrower intervals (default: 6 to 10 for the tables in pairs, else {ROUNDS_DEFAULT})",
    )
    parser.add_argument("--only", help="the measurements above, with commas between them (default: paired)")
    parser.add_argument(
        "--command",
        help="only rows that contain this: of paired, commands, shards, mixes, projection, scaling, defaults, "
        "redis-benchmark, six-nodes, active-cores, complexity, growth, pauses, shapes, compression, "
        "compressed-cache, compression-latency, sweep-memory and sweep-times",
    )
    parser.add_argument(
        "--cores",
        type=core_counts,
        default=[1, 2],
        help="core counts of slotcore, or auto for default settings (default 1,2)",
    )
    parser.add_argument("--epoll", action="store_true", help="measure each slotcore with io-backend epoll, too")
    parser.add_argument("--clients", type=int, default=50)
    parser.add_argument("--requests", type=int, help="requests of each run (default: by pipeline depth)")
    parser.add_argument("--keyspace", type=int, default=100_000)
    parser.add_argument("--memory-keys", type=int, default=1_000_000)
    parser.add_argument(
        "--save-keys",
        type=int,
        default=1_000_000,
        help="keys that are saved, loaded and synchronised (default 1,000,000)",
    )
    parser.add_argument("--rate", type=int, default=10_000, help="requests per second of the latency measurements")
    parser.add_argument("--server", action="append", default=[], metavar="NAME=COMMAND", help="one more server")
    parser.add_argument("--pin", action="store_true", help="one-core servers on CPU 0, the client on the last CPU")
    parser.add_argument("--json", metavar="FILE", help="the figures of all tables")
    for module in WITH_OPTIONS:
        module.add_arguments(parser)
    return parser


def implied(options: argparse.Namespace) -> set[str]:
    """The names of `--only`, with the measurements that they stand for."""
    names = set(options.only)
    if "page" in names:
        names |= {one.name for one in TABLE if one.page and page.has_table(options.page, one.page)}
    if "projection" in names:
        names.add("projection-costs")
    if "scaling" in names and curve.is_wanted(options):
        names.add("curve")
    if options.rows == ["curve"]:
        names.discard("scaling")
    return names


def parse() -> argparse.Namespace:
    """Ends the program if the command line is wrong. `only` becomes the set of all measurements to run."""
    parser = make_parser()
    options = parser.parse_args()
    options.rounds = ROUNDS_DEFAULT if options.asked_rounds is None else options.asked_rounds
    if options.seconds is None:
        options.seconds = 0.5 if options.quick else 2
    for name in POSITIVE:
        if not 0 < getattr(options, name) < math.inf:
            parser.error(f"--{name.replace('_', '-')} needs a number above 0")
    is_secured = options.tls or options.acl
    default = "page" if options.page else "redis-benchmark" if is_secured else "paired"
    options.only = (options.only or default).split(",")
    if is_secured and options.only != ["redis-benchmark"]:
        parser.error("--tls and --acl go with --only redis-benchmark")
    if options.rows and "scaling" not in options.only:
        parser.error("--rows goes with --only scaling")
    if options.page and options.command:
        parser.error("--page rewrites whole tables, so it does not go with --command")
    if options.chart and not {"scaling", "curve"} & set(options.only):
        parser.error("--chart goes with --only curve or --only scaling")
    for path in filter(None, (options.chart, options.json)):
        if not os.path.isdir(os.path.dirname(path) or "."):
            parser.error(f"the folder of {path} does not exist")
    unknown = set(options.only) - {*(one.name for one in TABLE), *(["page"] if options.page else [])}
    if unknown:
        parser.error(f"--only does not know {', '.join(sorted(unknown))}")
    options.only = implied(options)
    if options.only == {"page"}:
        parser.error(f"{options.page} has no line <!-- NAME --> for a table")
    if options.before and not set(WITH_BEFORE) & options.only:
        parser.error(f"--before goes with --only {','.join(WITH_BEFORE)}")
    return options

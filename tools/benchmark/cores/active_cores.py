"""`active-cores auto` beside `active-cores 1`, as a first benchmark meets it: `tools/bench --only active-cores`.

The load generator shares all CPUs with the node. Each load is one burst on a new node, after a warm-up that is too
short for the node to choose its cores. So the figures include its trials of more cores.
"""

import argparse
import dataclasses

from benchmark import programs
from benchmark.load import WARM_UP_S
from benchmark.pairs import generated
from benchmark.pairs.generated import Group, Pace
from benchmark.pairs.table import Comparison
from benchmark.pairs.turns import Schedule, Sides
from benchmark.rounds import Report
from benchmark.speed import comparison
from benchmark.workload import Workload
from benchmark.workloads import MIXES, SHARD_MIXES

ROUNDS_COUNT = 10
ONE_CORE = "one active core"
# With `auto-aof-rewrite-percentage 0`, a node would spread its slots at the start, and keep them there.
NO_REWRITES = "--auto-aof-rewrite-min-size 100gb"
LOADS = {load.name: load for load in (*MIXES, *SHARD_MIXES)}


def named(setup: str, *names: str) -> list[Workload]:
    return [dataclasses.replace(LOADS[name], name=f"{setup}: {name}") for name in names]


STANDALONE = named("Standalone", "Cache", "Cache, 3 % MGET")
CLUSTER = named("Cluster", "Cache, no pipeline", "Cache", "Queues by script")
SHARD = named("Files and replica", "Cache", "SET 1 KB")


def group_of(load: Workload) -> Group:
    return Group([load], is_cluster=load in CLUSTER, is_shard=load in SHARD, settings=NO_REWRITES)


def table(options: argparse.Namespace, slotcore: str) -> Report:
    schedule = Schedule("active-cores", options, ROUNDS_COUNT)
    references = {ONE_CORE: f"{slotcore} --active-cores 1"}
    sides = Sides({programs.SUBJECT: slotcore}, references, programs.other_servers(options, references))
    groups = [group_of(load) for load in comparison.chosen((*STANDALONE, *CLUSTER, *SHARD), options)]
    pace = Pace(options.seconds, passes_count=1, warm_up_s=WARM_UP_S)
    return Comparison(schedule, sides, generated.compare(schedule, sides.templates(), groups, pace)).report()

"""The loads of workloads.py in pairs, beside the peers: `tools/bench --only paired,commands,mixes,shards`."""

import argparse
from typing import Any

from benchmark import programs
from benchmark.pairs import generated
from benchmark.pairs.generated import NO_REWRITES, ONE_CPU, Group, Pace
from benchmark.pairs.table import CPU, Comparison, cpu_alone
from benchmark.pairs.turns import Schedule, Sides
from benchmark.rounds import Report
from benchmark.speed.comparison import chosen
from benchmark.workloads import COMMANDS, HEADLINE_ALONE, HEADLINE_SHARD, MIXES, SHARD_MIXES

HEADLINE_ROUNDS_COUNT, ROUNDS_COUNT = 10, 6
# In a round, each side gets a load for this part of `--seconds`.
HEADLINE_SHARE, COMMANDS_SHARE = 0.2, 0.1


def one_core_sides(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Sides:
    return Sides.of(options, slotcore, programs.without_io_threads(peers), "--cores 1")


def headline_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """One CPU for each server, in short turns."""
    schedule = Schedule("paired", options, HEADLINE_ROUNDS_COUNT)
    sides = one_core_sides(options, slotcore, peers)
    loads = chosen((*HEADLINE_ALONE, *HEADLINE_SHARD), options)
    groups = [
        Group([load for load in loads if load in HEADLINE_ALONE], ONE_CPU),
        Group([load for load in loads if load in HEADLINE_SHARD], ONE_CPU, is_shard=True, settings=NO_REWRITES),
    ]
    results = generated.compare(schedule, sides.templates(), groups, Pace.short(options.seconds * HEADLINE_SHARE))
    return Comparison(schedule, sides, results).report()


def commands_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """CPU time per request of one core, in short turns."""
    schedule = Schedule("commands", options, ROUNDS_COUNT)
    sides = one_core_sides(options, slotcore, peers)
    groups = [Group(chosen(COMMANDS, options), ONE_CPU)]
    results = generated.compare(schedule, sides.templates(), groups, Pace.short(options.seconds * COMMANDS_SHARE))
    return Comparison(schedule, sides, results, has_mean=True).report(cpu_alone, [CPU])


def commands_behind(measured: Report) -> list[tuple[str, ...]]:
    """A result of `commands_table`, with only the mean and the loads that take more CPU time than on a peer."""
    (header, *lines, mean), rows = measured
    ratios: list[Any] = [row["ratios"] for row in rows]
    values = [one[f"{programs.SUBJECT} to better peer"][CPU.field]["value"] for one in ratios]
    behind = [line for line, value in zip(lines, values, strict=True) if value > 1]
    return [header, (f"{mean[0]} of all {len(lines)} loads", *mean[1:]), *behind]


def all_cpus_table(name: str, options: argparse.Namespace, sides: Sides, groups: list[Group]) -> Report:
    """Default settings, in long turns. Each group has one load, because a node remembers which layouts have paid."""
    schedule = Schedule(name, options, ROUNDS_COUNT)
    results = generated.compare(schedule, sides.templates(), groups, Pace.long(options.seconds))
    return Comparison(schedule, sides, results).report()


def mixes_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    groups = [Group([load]) for load in chosen(MIXES, options)]
    return all_cpus_table("mixes", options, Sides.of(options, slotcore, peers), groups)


def shards_table(options: argparse.Namespace, slotcore: str, peers: dict[str, str]) -> Report:
    """The CPU time is the primary's, without that of forked children."""
    groups = [Group([load], is_shard=True) for load in chosen(SHARD_MIXES, options)]
    return all_cpus_table("shards", options, Sides.of(options, slotcore, peers), groups)

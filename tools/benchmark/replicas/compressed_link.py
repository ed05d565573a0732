"""What `repl-compression` saves on the link, and costs in CPU time: `tools/bench --only replication-compression`.

A new replica gets a snapshot of an idle primary. Then as many new records go through the stream, in pipelines of 100.
The stream's CPU time includes the SETs themselves, so compare it with the row without compression. Each row runs once.
"""

import argparse
import json
import math
import time
from collections.abc import Iterator
from typing import NamedTuple, Self

from benchmark.memory import records
from benchmark.replicas.link import MB, Link, link_to
from benchmark.resp import HOST
from benchmark.rounds import Report
from benchmark.server import Failure, Server

DIRECTIVE = "repl-compression"
PIPELINE = 100
LOOK_S, LEVEL_LIMIT_S = 0.05, 300
HEADER = ("values", DIRECTIVE, "part", "link MB", "of uncompressed", "primary CPU s", "replica CPU s")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("--only replication-compression")
    group.add_argument(
        "--replicated-mb", type=float, default=100, help="values in the snapshot, and in the stream (default 100)"
    )


def session(number: int) -> list[bytes]:
    """A JSON document of about 500 bytes: the fields of a user's session, and some free text."""
    fields = [word.decode() for word in records.user(number)]
    draws, words = records.DRAWS.unpack(records.noise(-1 - number, records.DRAWS.size)), records.vocabulary()
    document: dict[str, object] = dict(zip(fields[::2], fields[1::2], strict=True))
    document["searches"] = [words[draw % records.WORDS_COUNT] for draw in draws[1 : 2 + draws[0] % 18]]
    return [json.dumps(document, separators=(",", ":")).encode()]


DATA_SETS = (records.DataSet("JSON", False, session), records.RANDOM)


class Cost(NamedTuple):
    link_mb: float
    primary_cpu_s: float
    replica_cpu_s: float

    @classmethod
    def so_far(cls, link: Link, primary: Server, replica: Server) -> Self:
        # With the threads that have ended, such as those of a snapshot.
        return cls(link.carried_bytes() / MB, primary.process_cpu_ns() / 1e9, replica.process_cpu_ns() / 1e9)

    def since(self, earlier: Self) -> "Cost":
        return Cost(*(now - then for now, then in zip(self, earlier, strict=True)))


def pipelines(data: records.DataSet, numbers: range) -> Iterator[bytes]:
    for start in range(0, len(numbers), PIPELINE):
        yield b"".join(map(data.write, numbers[start : start + PIPELINE]))


def wait_until_level(primary: Server, replica: Server) -> None:
    deadline = time.monotonic() + LEVEL_LIMIT_S
    while time.monotonic() < deadline:
        offset = int(primary.info_section("replication")["master_repl_offset"])
        with replica.explained():
            fields = replica.info_section("replication")
        if fields["master_link_status"] == "up" and int(fields["slave_repl_offset"]) >= offset:
            return
        time.sleep(LOOK_S)
    raise Failure(f"the replica has not caught up within {LEVEL_LIMIT_S} s\n{replica.log()}")


def measure(template: str, in_snapshot: list[bytes], in_stream: list[bytes]) -> dict[str, Cost]:
    with Server("primary", template) as primary, Server("replica", template) as replica, link_to(primary.port) as link:
        for pipeline in in_snapshot:
            primary.send_all([pipeline])
        start = Cost.so_far(link, primary, replica)
        replica.call("REPLICAOF", HOST, link.port)
        wait_until_level(primary, replica)
        loaded = Cost.so_far(link, primary, replica)
        for pipeline in in_stream:
            primary.send_all([pipeline])
        wait_until_level(primary, replica)
        end = Cost.so_far(link, primary, replica)
        if primary.info_section("stats")["sync_full"] != "1" or primary.call("DBSIZE") != replica.call("DBSIZE"):
            raise Failure(f"the replica has lost its link, or keys\n{replica.log()}")
    return {"snapshot": loaded.since(start), "stream": end.since(loaded)}


def templates(slotcore: str) -> dict[str, str]:
    """The command line for each value of the directive. The one without compression is the first."""
    template = f"{slotcore} --repl-diskless-sync-delay 0"
    with Server("slotcore", template) as server:
        if server.call("CONFIG", "GET", DIRECTIVE):
            return {setting: f"{template} --{DIRECTIVE} {setting}" for setting in ("no", "yes")}
    print(f"replication-compression: this slotcore does not know {DIRECTIVE}, so the rows with yes are skipped")
    return {"no": template}


def table(options: argparse.Namespace, slotcore: str) -> Report:
    by_setting = templates(slotcore)
    lines: list[tuple[str, ...]] = [HEADER]
    rows: list[dict[str, object]] = []
    for data in DATA_SETS:
        mean_bytes = data.mean_bytes()
        count = math.ceil(options.replicated_mb * MB / mean_bytes)
        title = f"{data}, {count:,} of {mean_bytes:.0f} bytes"
        in_snapshot = list(pipelines(data, range(count)))
        in_stream = list(pipelines(data, range(count, 2 * count)))
        costs = {setting: measure(template, in_snapshot, in_stream) for setting, template in by_setting.items()}
        for part, plain in costs["no"].items():
            for setting, of in costs.items():
                cost = of[part]
                sizes = (f"{cost.link_mb:,.1f}", f"{cost.link_mb / plain.link_mb:.1%}")
                lines.append((title, setting, part, *sizes, f"{cost.primary_cpu_s:.2f}", f"{cost.replica_cpu_s:.2f}"))
                names = {"values": data.title, "compression": setting, "part": part}
                rows.append({"test": "replication-compression", **names, "keys": count, **cost._asdict()})
    return lines, rows

"""All that copies, loads, moves or frees a key. A new event is one row of EVENTS."""

import dataclasses
import pathlib
import threading
from collections.abc import Callable

from lib.large_keys.cell import COUNT_KEY, Cell
from lib.large_keys.originals import KEY
from lib.large_keys.probes import Probe
from lib.large_keys.processes import WatchedNode
from lib.large_keys.values import Words
from lib.sweep import operations
from lib.sweep.nodes import MIB, WAIT_LIMIT_S, expect, wait_until

CLUSTER = "--cluster-enabled yes"

Run = Callable[[Cell], None]


@dataclasses.dataclass(frozen=True)
class Event:
    run: Run
    # The variants in the source that the event reaches. tests/structure looks for them.
    purposes: tuple[str, ...] = ()
    # The process that loads the value without old data, and may need little more memory than that.
    loader: str | None = None
    # Whether the primary takes a snapshot while it serves the writer.
    has_snapshot: bool = False
    runs_on_peer: bool = True


def call_patiently(node: WatchedNode, *words: object) -> None:
    with node.explained(), node.connect(WAIT_LIMIT_S) as connection:
        connection.call(*words)


def saving(save: Callable[[WatchedNode], None]) -> Run:
    def run(cell: Cell) -> None:
        primary = cell.full_node()
        with cell.peaks(primary), cell.clients(primary):
            save(primary)
        primary.start_again()
        cell.expect_earlier_value(primary)

    return run


def shutdown(cell: Cell) -> None:
    """A node that shuts down answers nobody, so there are no waits."""
    primary = cell.full_node()
    cell.send_writes(primary, range(100))
    digest = primary.digest(KEY)
    with cell.peaks(primary):
        operations.shut_down(primary, "SAVE")
    primary.start_again()
    cell.expect_digest(primary, digest)


def append_only_node(cell: Cell) -> WatchedNode:
    node = cell.full_node()
    node.call("CONFIG", "SET", "appendonly", "yes")
    node.words += ["--appendonly", "yes"]
    operations.wait_for_file(node, "the first rewrite", operations.REWRITE_FIELDS, "aof_last_bgrewrite_status")
    node.snapshot.unlink()
    return node


def rewrite(cell: Cell) -> None:
    primary = append_only_node(cell)
    with cell.peaks(primary), cell.clients(primary):
        operations.rewrite(primary)
    digest = primary.digest(KEY)
    operations.shut_down(primary)
    primary.start_again()
    cell.expect_digest(primary, digest)


def watch_start(cell: Cell, node: WatchedNode) -> None:
    node.forget_peak()
    node.launch()
    with cell.pings(node):
        node.wait_for_files()
    cell.figures.peaks_bytes[node.name] = node.last_peak_bytes()


def start(cell: Cell) -> None:
    node = cell.empty_node("primary")
    node.end()
    node.put(cell.original.snapshot)
    watch_start(cell, node)
    cell.expect_digest(node, cell.original.digest)


def start_append_only(cell: Cell) -> None:
    node = append_only_node(cell)
    cell.send_writes(node, range(1000))
    digest = node.digest(KEY)
    operations.shut_down(node)
    watch_start(cell, node)
    cell.expect_digest(node, digest)


def reload(cell: Cell) -> None:
    node = cell.full_node()
    with cell.peaks(node), cell.pings(node):
        call_patiently(node, "DEBUG", "RELOAD")
    cell.expect_digest(node, cell.original.digest)


def synchronising(primary_options: str, replica_options: str = "", has_old_data: bool = False) -> Run:
    def run(cell: Cell) -> None:
        primary = cell.full_node("primary", primary_options)
        # The histories of the two nodes must differ, although they start from one file.
        primary.call("DEBUG", "CHANGE-REPL-ID")
        replica = (cell.full_node if has_old_data else cell.empty_node)("replica", replica_options)
        with cell.peaks(primary, replica), cell.clients(primary), cell.pings(replica):
            replica.call("REPLICAOF", "127.0.0.1", primary.port)
            operations.wait_for_link(primary, replica)
        operations.wait_for_replica(primary, replica)
        count = primary.field("stats", "sync_full")
        expect(count == "1", f"the replica has needed {count} full synchronisations")
        wait_until(lambda: replica.call("GET", COUNT_KEY) == b"%d" % cell.writes_count, "the replica lacks writes")
        cell.expect_digest(replica, primary.digest(KEY))

    return run


def slot_move(cell: Cell) -> None:
    source = cell.empty_node("primary", CLUSTER)
    target = cell.empty_node("target", CLUSTER)
    source.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    source.call("CLUSTER", "SAVECONFIG")
    source.start_from(cell.original.snapshot)
    operations.join(source, target)
    operations.wait_for_cluster(source)
    slot = source.call("CLUSTER", "KEYSLOT", KEY)
    with cell.peaks(source, target), cell.clients(source, target):
        if "valkey_version" in source.info_section("server") and cell.original.program.is_peer:
            source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.call("CLUSTER", "MYID"))
        else:
            operations.move_slots(source, target, slot, slot)
        wait_until(lambda: target.ask("EXISTS", KEY) == b":1\r\n", "the target does not serve the key")
        wait_until(lambda: source.call("CLUSTER", "COUNTKEYSINSLOT", slot) == 0, "the source keeps the key")
    cell.expect_last_value(target)


def check_rdb(cell: Cell) -> None:
    cell.run_tool("check-rdb", cell.original.snapshot)


def backup(cell: Cell) -> None:
    primary = cell.full_node()
    folder = pathlib.Path(primary.dir, "backup")
    with cell.peaks(primary), cell.clients(primary):
        cell.run_tool("cluster", "backup", primary.address, folder)
    [snapshot] = folder.glob("*.rdb")
    primary.start_from(snapshot)
    cell.expect_earlier_value(primary)


def restore(cell: Cell) -> None:
    target = cell.empty_node("target")
    with cell.peaks(target), cell.bystander(target):
        cell.run_tool("cluster", "restore", target.address, cell.original.snapshot)
    cell.expect_digest(target, cell.original.digest)


def import_keys(cell: Cell) -> None:
    primary = cell.full_node()
    target = cell.empty_node("target")
    with cell.peaks(primary, target), cell.clients(primary), cell.pings(target):
        cell.run_tool("cluster", "import", target.address, "--cluster-from", primary.address)
    cell.expect_earlier_value(target)


def freeing(*removal: object) -> Run:
    """A write would create the key again. So the writer sends the removal, and then writes to the key's slot."""

    def run(cell: Cell) -> None:
        primary = cell.full_node()
        is_due = threading.Event()

        def rounds(number: int) -> list[Words]:
            if not is_due.is_set():
                return [("SET", COUNT_KEY, number)]
            is_due.clear()
            return [removal]

        def is_freed() -> bool:
            is_gone = primary.call("EXISTS", KEY) == 0
            return is_gone and primary.info("used_memory") < cell.original.data_bytes // 10 + 4 * MIB

        with cell.peaks(primary), cell.bystander(primary), cell.probing("writer", Probe([primary], rounds)):
            is_due.set()
            wait_until(is_freed, "the value is not freed")

    return run


EVENTS = {
    "bgsave": Event(saving(operations.save), ("SaveFor::Background",), has_snapshot=True),
    "save": Event(saving(lambda node: call_patiently(node, "SAVE")), ("SaveFor::Foreground",), has_snapshot=True),
    "shutdown": Event(shutdown, ("SaveFor::Shutdown",)),
    "bgrewriteaof": Event(rewrite, ("SaveFor::Rewrite",), has_snapshot=True),
    "start": Event(start, ("LoadFor::Start",), loader="primary"),
    "start-aof": Event(start_append_only, ("LoadFor::Start",), loader="primary"),
    "reload": Event(reload, ("SaveFor::Reload", "LoadFor::Command")),
    "replica": Event(
        synchronising("--repl-diskless-sync no"),
        ("SaveFor::ReplicasFile", "LoadFor::Primary"),
        loader="replica",
        has_snapshot=True,
    ),
    "diskless-replica": Event(
        synchronising("--repl-diskless-sync yes", "--repl-diskless-load on-empty-db"),
        ("SaveFor::Replicas", "LoadFor::Primary"),
        loader="replica",
        has_snapshot=True,
    ),
    "old-replica": Event(
        synchronising("--repl-diskless-sync yes", has_old_data=True),
        ("SaveFor::Replicas", "LoadFor::Primary"),
        has_snapshot=True,
    ),
    "slot-move": Event(slot_move),
    "check-rdb": Event(check_rdb, runs_on_peer=False),
    "backup": Event(backup, ("SaveFor::Replicas",), has_snapshot=True),
    "restore": Event(restore),
    "import": Event(import_keys, ("SaveFor::Replicas",), has_snapshot=True),
    "unlink": Event(freeing("UNLINK", KEY)),
    "expiry": Event(freeing("PEXPIRE", KEY, 1)),
    "flushall": Event(freeing("FLUSHALL", "ASYNC")),
}

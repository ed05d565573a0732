"""What happens to the node during the load. A new event is one row of EVENTS."""

import contextlib
import dataclasses
from collections.abc import Callable

from benchmark.resp import request

from lib.sweep import documents
from lib.sweep.nodes import WAIT_LIMIT_S, Node, expect, wait_until
from lib.sweep.stage import Stage

LATE_FAMILY = "late"
# Three quarters of the slots move. They include that of the hash tag 000000, which most loads use.
MOVED_SLOTS = (4096, 16383)

Step = Callable[[Stage], None]


def nothing(_: Stage) -> None:
    pass


@dataclasses.dataclass(frozen=True)
class Event:
    # Runs during the load, and returns when the event is over.
    run: Step
    # Writes data that count towards the node's share.
    prepare: Step = nothing
    # Runs on the full node, before the load.
    before: Step = nothing
    # Runs after the load.
    after: Step = nothing
    is_cluster: bool = False
    # Commands that a peer may lack.
    needs: tuple[str, ...] = ()


def write_file(node: Node, command: str, busy_fields: tuple[str, ...], status_field: str) -> None:
    def has_begun() -> bool:
        reply = node.ask(command)
        # The node may be rewriting its append-only file on its own.
        is_busy = b"in progress" in reply or b"child process" in reply
        expect(is_busy or reply.startswith(b"+"), f"{command} gets {reply!r}")
        return reply.startswith(b"+")

    def has_ended() -> bool:
        fields = node.info_section("persistence")
        return all(fields[name] == "0" for name in busy_fields)

    wait_until(has_begun, f"{command} has not begun")
    wait_until(has_ended, f"{command} has not ended")
    expect(node.field("persistence", status_field) == "ok", f"{command} has failed")


def snapshot(stage: Stage) -> None:
    write_file(stage.primary, "BGSAVE", ("rdb_bgsave_in_progress",), "rdb_last_bgsave_status")


def rewrite(stage: Stage) -> None:
    busy_fields = ("aof_rewrite_in_progress", "aof_rewrite_scheduled")
    write_file(stage.primary, "BGREWRITEAOF", busy_fields, "aof_last_bgrewrite_status")


def add_replica(stage: Stage) -> None:
    replica = stage.add_node("replica", f"--replicaof 127.0.0.1 {stage.primary.port}")

    def is_linked() -> bool:
        expect(stage.primary.process.poll() is None, "the primary has ended")
        return replica.field("replication", "master_link_status") == "up"

    wait_until(is_linked, "the replica has no link")


def wait_for_replica(stage: Stage) -> None:
    primary, replica = stage.nodes
    offset = int(primary.field("replication", "master_repl_offset"))

    def has_caught_up() -> bool:
        expect(primary.process.poll() is None, "the primary has ended")
        fields = replica.info_section("replication")
        return fields["master_link_status"] == "up" and int(fields["master_repl_offset"]) >= offset

    wait_until(has_caught_up, "the replica is behind")


def add_target(stage: Stage) -> None:
    target = stage.add_node("target")
    target.call("CLUSTER", "MEET", "127.0.0.1", stage.primary.port)
    target_id = target.call("CLUSTER", "MYID")
    wait_until(lambda: target_id in stage.primary.call("CLUSTER", "NODES"), "the primary does not know the target")
    wait_until(lambda: b"cluster_state:ok" in target.call("CLUSTER", "INFO"), "the target has not joined")


def move_slots(stage: Stage) -> None:
    source, target = stage.nodes
    task_id = target.call("CLUSTER", "MIGRATION", "IMPORT", *MOVED_SLOTS)

    def has_moved() -> bool:
        expect(source.process.poll() is None, "the primary has ended")
        [words] = target.call("CLUSTER", "MIGRATION", "STATUS", "ID", task_id)
        task = dict(zip(words[::2], words[1::2], strict=True))
        expect(task[b"state"] not in (b"failed", b"canceled"), f"the move has failed: {task[b'last_error']!r}")
        return bool(task[b"state"] == b"completed")

    wait_until(has_moved, "the slots have not moved")


def add_documents(stage: Stage) -> None:
    # The indexes exist while the node is filled, so the data have room for them.
    documents.add_family(stage, LATE_FAMILY, stage.draw.container_bytes // 8)


def drop_indexes(stage: Stage) -> None:
    documents.drop_indexes(stage, LATE_FAMILY)


def create_indexes(stage: Stage) -> None:
    documents.create_indexes(stage, LATE_FAMILY)
    stage.primary.wait_for_indexes()


def count_keys(stage: Stage) -> None:
    # Only eviction lets a load change the number of keys.
    if not stage.draw.has_maxmemory:
        stage.saved_keys_count = stage.primary.call("DBSIZE")


def save_keys(stage: Stage) -> None:
    if stage.draw.is_append_only:
        stage.send(request("SET", "saved", 1) + request("WAITAOF", 1, 0, 0))
    else:
        snapshot(stage)
    count_keys(stage)


def shut_down(stage: Stage) -> None:
    node = stage.primary
    stage.is_restarting = True
    with contextlib.suppress(ConnectionError), node.connect(WAIT_LIMIT_S) as connection:
        connection.call("SHUTDOWN", *([] if stage.draw.is_append_only else ["SAVE"]))
    wait_until(lambda: node.process.poll() is not None, "the primary has not shut down")
    expect(node.process.returncode == 0, f"the primary has shut down with status {node.process.returncode}")


def kill(stage: Stage) -> None:
    expect(stage.primary.process.poll() is None, "the primary has ended")
    stage.is_restarting = True
    stage.primary.end()


def start_again(stage: Stage) -> None:
    node = stage.primary
    node.again()
    node.wait_for_files()
    node.wait_for_indexes()
    keys_count = node.call("DBSIZE")
    expect(keys_count > 0, "the restart has lost all keys")
    expect(stage.saved_keys_count in (None, keys_count), f"{keys_count} of {stage.saved_keys_count} keys are back")


EVENTS = {
    "none": Event(nothing),
    "bgsave": Event(snapshot),
    "bgrewriteaof": Event(rewrite),
    "replica": Event(add_replica, after=wait_for_replica),
    "slot-move": Event(move_slots, before=add_target, is_cluster=True),
    "indexes": Event(create_indexes, prepare=add_documents, before=drop_indexes, needs=("FT.CREATE",)),
    "shutdown": Event(shut_down, before=count_keys, after=start_again),
    "kill": Event(kill, before=save_keys, after=start_again),
}

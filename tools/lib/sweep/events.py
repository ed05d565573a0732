"""What happens to the node during the load. A new event is one row of EVENTS."""

import dataclasses
from collections.abc import Callable

from benchmark.resp import request

from lib.sweep import documents, operations
from lib.sweep.nodes import expect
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


def snapshot(stage: Stage) -> None:
    operations.save(stage.primary)


def rewrite(stage: Stage) -> None:
    operations.rewrite(stage.primary)


def add_replica(stage: Stage) -> None:
    operations.wait_for_link(stage.primary, stage.add_node("replica", f"--replicaof 127.0.0.1 {stage.primary.port}"))


def wait_for_replica(stage: Stage) -> None:
    operations.wait_for_replica(*stage.nodes)


def add_target(stage: Stage) -> None:
    operations.join(stage.primary, stage.add_node("target"))


def move_slots(stage: Stage) -> None:
    source, target = stage.nodes
    operations.move_slots(source, target, *MOVED_SLOTS)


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
    stage.is_restarting = True
    operations.shut_down(stage.primary, *([] if stage.draw.is_append_only else ["SAVE"]))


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

"""What an operator does to nodes. Each function returns when its work is over, and raises Failure if that fails."""

import contextlib

from lib.sweep.nodes import WAIT_LIMIT_S, Node, expect, wait_until

REWRITE_FIELDS = ("aof_rewrite_in_progress", "aof_rewrite_scheduled")


def write_file(node: Node, command: str, busy_fields: tuple[str, ...], status_field: str) -> None:
    def has_begun() -> bool:
        reply = node.ask(command)
        # The node may be rewriting its append-only file on its own.
        is_busy = b"in progress" in reply or b"child process" in reply
        expect(is_busy or reply.startswith(b"+"), f"{command} gets {reply!r}")
        return reply.startswith(b"+")

    wait_until(has_begun, f"{command} has not begun")
    wait_for_file(node, command, busy_fields, status_field)


def wait_for_file(node: Node, work: str, busy_fields: tuple[str, ...], status_field: str) -> None:
    def has_ended() -> bool:
        fields = node.info_section("persistence")
        return all(fields[name] == "0" for name in busy_fields)

    wait_until(has_ended, f"{work} has not ended")
    expect(node.field("persistence", status_field) == "ok", f"{work} has failed")


def save(node: Node) -> None:
    write_file(node, "BGSAVE", ("rdb_bgsave_in_progress",), "rdb_last_bgsave_status")


def rewrite(node: Node) -> None:
    write_file(node, "BGREWRITEAOF", REWRITE_FIELDS, "aof_last_bgrewrite_status")


def wait_for_link(primary: Node, replica: Node) -> None:
    def is_linked() -> bool:
        expect(primary.process.poll() is None, "the primary has ended")
        return replica.field("replication", "master_link_status") == "up"

    wait_until(is_linked, "the replica has no link")


def wait_for_replica(primary: Node, replica: Node) -> None:
    offset = int(primary.field("replication", "master_repl_offset"))

    def has_caught_up() -> bool:
        expect(primary.process.poll() is None, "the primary has ended")
        fields = replica.info_section("replication")
        return fields["master_link_status"] == "up" and int(fields["master_repl_offset"]) >= offset

    wait_until(has_caught_up, "the replica is behind")


def take_all_slots(node: Node) -> None:
    node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    wait_for_cluster(node)


def wait_for_cluster(node: Node) -> None:
    wait_until(lambda: b"cluster_state:ok" in node.call("CLUSTER", "INFO"), f"the {node.name} finds the cluster down")


def join(primary: Node, target: Node) -> None:
    target.call("CLUSTER", "MEET", "127.0.0.1", primary.port)
    target_id = target.call("CLUSTER", "MYID")
    wait_until(lambda: target_id in primary.call("CLUSTER", "NODES"), "the primary does not know the target")
    wait_for_cluster(target)


def move_slots(source: Node, target: Node, first: int, last: int) -> None:
    task_id = target.call("CLUSTER", "MIGRATION", "IMPORT", first, last)

    def has_moved() -> bool:
        expect(source.process.poll() is None, "the primary has ended")
        [words] = target.call("CLUSTER", "MIGRATION", "STATUS", "ID", task_id)
        task = dict(zip(words[::2], words[1::2], strict=True))
        expect(task[b"state"] not in (b"failed", b"canceled"), f"the move has failed: {task[b'last_error']!r}")
        return bool(task[b"state"] == b"completed")

    wait_until(has_moved, "the slots have not moved")


def shut_down(node: Node, *options: str) -> None:
    with contextlib.suppress(ConnectionError), node.connect(WAIT_LIMIT_S) as connection:
        connection.call("SHUTDOWN", *options)
    wait_until(lambda: node.process.poll() is not None, "the primary has not shut down")
    expect(node.process.returncode == 0, f"the primary has shut down with status {node.process.returncode}")

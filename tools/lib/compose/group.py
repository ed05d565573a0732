"""conf/compose/group.yml: each published port leads to the primary, also after that has been killed."""

import pathlib
from collections.abc import Iterator

from settings import VARIABLES, must_be_in_force
from workload import FAILURES

from cluster import connect, must, must_use
from engine import Compose, Missing, address_of, docker, must_have_profile, wait_for

PASSWORD = "group password"
SERVICES = ("node-1", "node-2", "node-3")
SETTLE_MAX_S = 30


def project_of(root: str, name: str, variables: dict[str, str], ports: list[int]) -> Compose:
    settings = {f"SLOTCORE_PORT_{number}": str(port) for number, port in enumerate(ports, 1)}
    settings |= {"SLOTCORE_PASSWORD": PASSWORD, "SLOTCORE_CLUSTER_NODE_TIMEOUT": "2000"}
    settings |= {"SLOTCORE_REPLICATION_MODE": "sync"} | VARIABLES
    return Compose(name, ["group.yml"], pathlib.Path(root) / "conf/compose", variables | settings)


def wait_for_primary(port: int, members_count: int) -> str:
    """Waits until the port leads to a primary with so many members in its in-sync set. Returns that one's address."""

    def look() -> str:
        try:
            with connect(("127.0.0.1", port), PASSWORD) as client:
                info = client.info()
        except FAILURES as error:
            return Missing(str(error))
        is_whole = info.get("sync_set_size") == members_count
        return str(info["member0"]["ip"]) if is_whole else Missing(f"the set has {info.get('sync_set_size')} members")

    return str(wait_for(SETTLE_MAX_S, f"port {port} leads to no settled primary", look))


def count(port: int) -> object:
    with connect(("127.0.0.1", port), PASSWORD, timeout_s=10) as client:
        return client.incr("count")


def check(compose: Compose, ports: list[int]) -> Iterator[str]:
    """Yields a line for each step that has passed."""
    compose.up("--no-build")
    [primary] = {wait_for_primary(port, 3) for port in ports}
    must([count(port) for port in ports] == [1, 2, 3], "the ports do not lead to one node")
    must_use("io_uring", [("127.0.0.1", ports[0])], PASSWORD)
    must_be_in_force(ports[0], PASSWORD)
    must_have_profile(compose.container(SERVICES[0]), True)
    yield "three members have formed a group, and each port leads to the primary"

    victim = [address_of(compose.container(service)) for service in SERVICES].index(primary)
    docker("kill", compose.container(SERVICES[victim]))
    other = ports[victim - 1]
    must(wait_for_primary(other, 2) != primary and count(other) == 4, "no replica has taken over with all writes")
    compose("start", SERVICES[victim])
    wait_for_primary(ports[victim], 3)
    must(count(ports[victim]) == 5, "the former primary does not lead to the new one")
    yield "a replica has taken over from the primary that was killed, and that has rejoined"

"""What is done to a release while the client writes, and what the client may notice."""

import dataclasses
import random
import secrets
import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

from .release import NAME, Failure, Release, run, wait_until

DASHBOARD = f"{NAME}-dashboard"
DNS_OUTAGE_S = 60


@dataclasses.dataclass(frozen=True)
class Trial:
    """No trial may lose an acknowledged write, unless `may_lose_last_writes` is set."""

    name: str
    action: Callable[[Release], None]
    # The client may get no error, and no pause above the limit.
    is_seamless: bool = False
    # Replication is asynchronous, so a primary that is killed may take each writer's last write with it.
    may_lose_last_writes: bool = False
    has_writers: bool = True
    # It concerns the whole Kubernetes cluster, and runs only with --stop-dns.
    stops_dns: bool = False


@dataclasses.dataclass(frozen=True)
class Suite:
    """Trials that follow each other on one release."""

    mode: str
    has_tls: bool
    values: dict[str, Any]
    trials: list[Trial]


def expect(is_true: object, fact: str) -> None:
    if not is_true:
        raise Failure(f"expected that {fact}")


def pod_ids(release: Release) -> set[str]:
    return {pod["metadata"]["uid"] for pod in release.pods().values()}


def restart(release: Release) -> None:
    release.kubectl("rollout", "restart", f"statefulset/{NAME}")


def change_configuration(release: Release) -> None:
    before = pod_ids(release)
    release.upgrade(extraConfig="maxmemory-policy volatile-ttl")
    release.settle()
    expect(not before & pod_ids(release), "a change of the configuration replaces all pods")
    expect("volatile-ttl" in release.call(f"{NAME}-0", "config", "get", "maxmemory-policy"), "the directive applies")


def delete_primary(release: Release) -> None:
    release.kubectl("delete", "pod", release.primaries()[0])


def resize(**values: int) -> Callable[[Release], None]:
    def action(release: Release) -> None:
        before = pod_ids(release)
        release.upgrade(**values)
        release.settle()
        after = pod_ids(release)
        expect(before <= after or after <= before, "a change of size restarts no node")

    return action


def crash_primary(release: Release) -> None:
    """Kubernetes restarts the container at once, before anyone has noticed the failure."""
    pod = release.primaries()[0]

    def restarts_count() -> Any:
        return release.pods()[pod]["status"]["containerStatuses"][0]["restartCount"]

    before = restarts_count()
    release.signal(pod, "KILL")
    wait_until("the container is restarted", lambda: restarts_count() > before)
    wait_until("the node is ready", lambda: release.kubectl("exec", pod, "--", "slotcore", "health"))


def freeze_primary(release: Release) -> tuple[str, int]:
    """Stops a primary's process until a replica has taken over, as if its host were lost. Returns its pod and id."""
    primaries = release.primaries()
    replicas = [pod for pod in release.pods() if pod not in primaries]
    pid = release.signal(primaries[0], "STOP")
    wait_until("a replica takes over", lambda: any(release.call(pod, "role").startswith("master") for pod in replicas))
    return primaries[0], pid


def lose_primary(release: Release) -> None:
    pod, pid = freeze_primary(release)
    release.shell(pod, f"kill -KILL {pid}")
    release.kubectl("delete", "pod", pod)


def return_stale_primary(release: Release) -> None:
    """The old primary goes on in its old role until it is corrected. Writes to it would be lost."""
    pod, pid = freeze_primary(release)
    time.sleep(3)
    release.shell(pod, f"kill -CONT {pid}")
    wait_until("the old primary is a replica", lambda: release.call(pod, "role").startswith("slave"))


def empty_primary(release: Release) -> None:
    """The primary comes back at once without its files. No replica may copy it."""
    release.shell(release.primaries()[0], "rm -r /data/*")
    crash_primary(release)


def stop_all(release: Release) -> None:
    before = {pod["status"]["podIP"] for pod in release.pods().values()}
    selector = ("pods", "-l", f"app.kubernetes.io/instance={NAME}")

    def ids() -> set[str]:
        return set(release.kubectl("get", *selector, "-o", "jsonpath={.items[*].metadata.uid}").split())

    old_ids = ids()
    # kubectl's own wait may miss that a pod is gone when a new one has its name, and then never ends.
    release.kubectl("delete", *selector, "--wait=false")
    wait_until("all pods are replaced", lambda: len(now := ids()) >= len(old_ids) and not now & old_ids)
    release.settle()
    expect({pod["status"]["podIP"] for pod in release.pods().values()} != before, "the pods have new addresses")


def stop_dns(release: Release) -> None:
    """DNS is silent for a minute, and meanwhile the primary is lost."""
    stop, start = release.options.stop_dns
    began = time.monotonic()
    run("sh", "-c", stop)
    try:
        lookup = f"timeout 2 getent hosts {NAME}-nodes || echo silent"
        wait_until("DNS is silent", lambda: "silent" in release.shell(f"{NAME}-0", lookup))
        time.sleep(DNS_OUTAGE_S / 3)
        lose_primary(release)
        time.sleep(max(0, began + DNS_OUTAGE_S - time.monotonic()))
        expect("silent" in release.shell(f"{NAME}-0", lookup), "DNS has stayed silent")
    finally:
        run("sh", "-c", start)


def shrink_in_vain(release: Release) -> None:
    """The nodes may not move slots, so the pods that leave take theirs with them. Scaling up brings them back."""
    resize(shards=4)(release)
    for pod in release.pods():
        release.call(pod, "acl", "setuser", "default", "-cluster|migrateslots", "-migrate")
    release.upgrade(shards=3)
    wait_until("two pods are gone", lambda: len(release.pods()) == 6)
    events = release.kubectl("get", "events", "--field-selector", "reason=FailedPreStopHook", "-o", "name")
    expect(events, "an event reports the failed hook")
    release.upgrade(shards=4)
    for ordinal in range(6):
        release.call(f"{NAME}-{ordinal}", "acl", "setuser", "default", "+@all")


def remove_primary(release: Release) -> None:
    """Makes the last of three nodes the primary, then scales to two."""
    for ordinal in (0, 1):
        release.call(f"{NAME}-{ordinal}", "config", "set", "replica-priority", "200")
    # The Sentinels read the priorities every ten seconds.
    time.sleep(11)
    delete_primary(release)
    release.settle()
    expect(release.primaries() == [f"{NAME}-2"], "the last pod is the primary")
    resize(replicasPerShard=1)(release)


def back_up_and_restore(release: Release) -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    release.create("PersistentVolumeClaim", "backups", spec=claim)
    release.upgrade(backup={"enabled": True, "existingClaim": "backups", "keep": 2})
    logs = [release.run_job("backup") for _ in range(3)]
    expect(len(logs[-1].rpartition("Backups:")[2].split()) == 2, "two backups are kept")
    for pod in release.primaries():
        expect(release.call(pod, "flushall") == "OK", "the keys are deleted")
    release.run_job("restore")


def announce_node_ports(release: Release) -> None:
    """From now on, the client reaches the nodes through the ports of their hosts."""
    hosts = release.kubectl("get", "nodes", "-o", "jsonpath={.items[*].metadata.name}").split()
    port = random.randrange(30100, 32700)
    release.upgrade(external={"enabled": True, "firstPort": port}, zones={"ofHosts": dict.fromkeys(hosts, "east")})
    release.settle()
    pod = f"{NAME}-0"
    address = f"{release.pods()[pod]['status']['hostIP']}:{port}@"
    expect(address in release.call(pod, "cluster", "nodes"), f"clients are told {address}")
    expect(release.call(pod, "config", "get", "availability-zone").split()[1:], "the node knows its zone")


def ask_dashboard(release: Release, host: str = DASHBOARD) -> Any:
    return release.ask_client(f"dashboard {host}")


def wait_for_nodes_in_dashboard(release: Release) -> None:
    expected = {"status": HTTPStatus.OK, "up": len(release.pods())}
    wait_until("the dashboard shows all nodes", lambda: ask_dashboard(release) == expected)


def dashboard_restarts(release: Release) -> dict[str, int]:
    """The number of restarts of each pod of the dashboard."""
    pods = release.pods("dashboard").items()
    return {name: pod["status"]["containerStatuses"][0]["restartCount"] for name, pod in pods}


def open_dashboard(release: Release) -> None:
    release.upgrade(dashboard={"enabled": True, "allowData": True})
    release.settle()
    wait_for_nodes_in_dashboard(release)
    for domain in ("", ".svc", ".svc.cluster.local"):
        host = f"{DASHBOARD}.{release.namespace}{domain}"
        expect(ask_dashboard(release, host)["status"] == HTTPStatus.OK, f"the dashboard answers as {host}")
    status = ask_dashboard(release, f"{DASHBOARD}.example")["status"]
    expect(status == HTTPStatus.MISDIRECTED_REQUEST, "the dashboard refuses other names")


def start_dashboard_first(release: Release) -> None:
    release.upgrade(dashboard={"enabled": True})
    release.settle()
    count = len(release.pods())
    release.kubectl("scale", f"statefulset/{NAME}", "--replicas", "0")
    wait_until("all nodes are gone", lambda: not release.pods())
    release.kubectl("delete", "pods", "-l", "app.kubernetes.io/component=dashboard")
    wait_until("the dashboard answers", lambda: ask_dashboard(release) == {"status": HTTPStatus.OK, "up": 0})
    release.kubectl("scale", f"statefulset/{NAME}", "--replicas", str(count))
    release.settle()
    wait_for_nodes_in_dashboard(release)
    expect(list(dashboard_restarts(release).values()) == [0], "the dashboard has waited for the nodes")


def add_password(release: Release, password: str) -> None:
    """Lets all nodes accept a second password."""
    accept = ["acl", "setuser", "default", f">{password}"]
    if release.mode == "group":
        expect(release.call(f"{NAME}-0", *accept) == "OK", "the group takes the new password")
        return
    for words in (accept, ["config", "set", "masterauth", password]):
        release.kubectl("exec", f"{NAME}-0", "--", "slotcore", "cluster", "call", "127.0.0.1:6379", *words)


def roll_out_password(release: Release, password: str) -> None:
    release.upgrade(auth={"password": password})
    release.ask_client(f"password {password}")
    restart(release)


def change_secret(release: Release) -> None:
    roll_out_password(release, secrets.token_hex(8))


def change_secret_after_command(release: Release) -> None:
    password = secrets.token_hex(8)
    add_password(release, password)
    roll_out_password(release, password)


def change_secret_before_command(release: Release) -> None:
    """Without volumes, the first new member of a group is refused, and the rollout waits for the command."""
    password, last = secrets.token_hex(8), max(release.pods())
    roll_out_password(release, password)
    wait_until("the new pod is refused", lambda: "cause=no-password" in release.call(last, "info", "group"))
    expect(not release.is_rolled_out(), "the rollout waits")
    add_password(release, password)


def change_password(release: Release) -> None:
    """Follows docs/guides/kubernetes.md. The dashboard takes the new password for logins and nodes, without restart."""
    release.upgrade(dashboard={"enabled": True})
    release.settle()
    wait_for_nodes_in_dashboard(release)
    before, password = dashboard_restarts(release), secrets.token_hex(8)
    add_password(release, password)
    release.upgrade(auth={"password": password})
    # A change of the pod makes the kubelet update the Secret's file now, and not within the next minute.
    release.kubectl("annotate", "pods", *before, "slotcore-test/password=changed")
    wait_until("the old password is refused", lambda: ask_dashboard(release)["status"] == HTTPStatus.UNAUTHORIZED)
    release.ask_client(f"password {password}")
    restart(release)
    release.settle()
    wait_for_nodes_in_dashboard(release)
    expect(dashboard_restarts(release) == before, "the dashboard has not restarted")


KILLED = Trial("a primary is killed, and restarts at once", crash_primary, may_lose_last_writes=True)
LOST = Trial("a primary is killed, and stays away", lose_primary, may_lose_last_writes=True)
ALL_STOPPED = Trial("all pods start at new addresses", stop_all)
BACKUP = Trial("backup, FLUSHALL, restore", back_up_and_restore, has_writers=False)
# Quotes, blanks and the signs of shells, HAProxy and YAML.
AWKWARD_PASSWORD = {"password": "a \"b\" 'c' \\n $HOME %[d] #e: ü"}

SUITES = {
    "cluster": Suite(
        "cluster",
        has_tls=False,
        values={},
        trials=[
            Trial("rolling restart", restart, is_seamless=True),
            Trial("a primary's pod is deleted", delete_primary, is_seamless=True),
            Trial("scale from 6 to 8", resize(shards=4), is_seamless=True),
            Trial("scale from 8 to 6", resize(shards=3), is_seamless=True),
            KILLED,
            LOST,
            ALL_STOPPED,
        ],
    ),
    "cluster-tls": Suite(
        "cluster",
        has_tls=True,
        values={"auth": AWKWARD_PASSWORD, "leaveTimeoutSeconds": 15},
        trials=[
            Trial("change of configuration", change_configuration, is_seamless=True),
            Trial("the dashboard and its names", open_dashboard, is_seamless=True),
            Trial("the dashboard starts before the nodes", start_dashboard_first, has_writers=False),
            Trial("the dashboard follows a new password", change_password, is_seamless=True),
            Trial("node ports and zones", announce_node_ports, is_seamless=True),
            BACKUP,
            Trial("a scale-down fails, and is undone", shrink_in_vain),
        ],
    ),
    "group": Suite(
        "group",
        has_tls=False,
        values={"replicationMode": "sync"},
        trials=[
            Trial("rolling restart", restart),
            Trial("a primary's pod is deleted", delete_primary),
            Trial("a primary is killed, and restarts at once", crash_primary),
            Trial("a primary is killed, and stays away", lose_primary),
            Trial("a replaced primary returns", return_stale_primary),
            Trial("a primary restarts without its files", empty_primary),
            Trial("DNS stops, and a primary is lost", stop_dns, stops_dns=True),
            ALL_STOPPED,
            Trial("scale from 3 to 5", resize(replicasPerShard=4), is_seamless=True),
            Trial("scale from 5 to 3", resize(replicasPerShard=2)),
            Trial("a new Secret", change_secret, has_writers=False),
        ],
    ),
    "cluster-without-volumes": Suite(
        "cluster",
        has_tls=False,
        values={"persistence": {"enabled": False}},
        trials=[Trial("rolling restart", restart), Trial("a new Secret after a command", change_secret_after_command)],
    ),
    "group-without-volumes": Suite(
        "group",
        has_tls=False,
        values={"persistence": {"enabled": False}},
        trials=[
            Trial("rolling restart", restart),
            Trial("a new Secret after a command", change_secret_after_command),
            Trial("a new Secret before a command", change_secret_before_command, has_writers=False),
        ],
    ),
    "group-tls": Suite(
        "group",
        has_tls=True,
        values={"auth": AWKWARD_PASSWORD},
        trials=[
            Trial("change of configuration", change_configuration),
            Trial("the dashboard and its names", open_dashboard, is_seamless=True),
            KILLED,
            BACKUP,
        ],
    ),
    "sentinel": Suite(
        "sentinel",
        has_tls=False,
        values={"replicasPerShard": 2},
        trials=[
            KILLED,
            LOST,
            Trial("a replaced primary returns", return_stale_primary, may_lose_last_writes=True),
            Trial("a primary restarts without its files", empty_primary, may_lose_last_writes=True),
            Trial("rolling restart", restart),
            Trial("a primary's pod is deleted", delete_primary),
            ALL_STOPPED,
        ],
    ),
    "sentinel-tls": Suite(
        "sentinel",
        has_tls=True,
        values={"auth": AWKWARD_PASSWORD},
        trials=[
            Trial("change of configuration", change_configuration),
            Trial("the dashboard and its names", open_dashboard),
            Trial("scale from 2 to 3", resize(replicasPerShard=2)),
            Trial("the primary's pod is scaled away", remove_primary),
            KILLED,
            BACKUP,
        ],
    ),
}

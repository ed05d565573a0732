"""Real clients against nodes with TLS, client certificates and the users of conf/users.acl: `secured.py [SERVER...]`.

The arguments are the command line of the server; without them it is `SLOTCORE_BIN`. The script starts the nodes itself. The sentinel is
`SLOTCORE_PEER` or redis-server. Asserts, and prints "all passed" at the end. What this machine cannot run is named after SKIPPED.
"""

import itertools
import os
import select
import shutil
import signal
import subprocess
import sys
import time
import traceback

sys.dont_write_bytecode = True
from redis.crc import key_slot

import secured_rights
import secured_sentinel
from secured_nodes import HOST, PATIENCE_S, ROOT, Node, Site, pairs, wait_for

# Where tools/test installs ioredis.
NODE_MODULES = ROOT / "target/ioredis/node_modules"
# The node timeout is short only while the test waits for a failover: no other begins, however busy the machine is.
CALM_MS, NODE_TIMEOUT_MS = 60_000, 1000
# The first primary begins with slot 0, and `reshard` takes its lowest slots. The last two slots are of the other primaries.
RESHARDED_SLOTS, OPEN_SLOT, ATOMIC_SLOT = range(4), 4, 5
SLOTS = [*RESHARDED_SLOTS, OPEN_SLOT, ATOMIC_SLOT, 8000, 16000]
TAGS = {slot: next(str(number) for number in itertools.count() if key_slot(b"%d" % number) == slot) for slot in SLOTS}
KEYS_PER_SLOT = 300


def keys(slot):
    """The keys that are set once, each to its own name."""
    return [f"app:{{{TAGS[slot]}}}:{number}" for number in range(KEYS_PER_SLOT)]


class Cluster:
    """Six nodes. `nodes` are those that run."""

    def __init__(self, site):
        directives = ["cluster-enabled yes", "tls-cluster yes", f"cluster-node-timeout {CALM_MS}"]
        directives += ["cluster-replica-validity-factor 0", "cluster-allow-replica-migration no"]
        # `fix` leaves its slot without an owner for a moment.
        directives.append("cluster-require-full-coverage no")
        self.site = site
        self.nodes = [Node(site, f"node-{number}", *directives, f"cluster-port {site.port()}") for number in range(6)]
        self.by_id = {node.ask("CLUSTER", "MYID"): node for node in self.nodes}
        self.ids = {node: name for name, node in self.by_id.items()}

    def redis_cli(self, action, *words, nodes=None):
        addresses = [f"{HOST}:{node.port}" for node in nodes or self.nodes[:1]]
        command = ["redis-cli", *self.site.client.flags(), "--user", "administrator"]
        # MIGRATE gets its AUTH2 from here.
        environment = os.environ | {"REDISCLI_AUTH": self.site.passwords["administrator"]}
        command += ["--cluster", action, *addresses, *map(str, words), "--cluster-yes"]
        done = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE_S)
        assert done.returncode == 0, f"redis-cli --cluster {action}:\n{done.stdout}{done.stderr}"

    def view(self, node):
        """{node: (its primary or None, its ranges of slots)} for the nodes that run, as `node` sees them. Open slots count as ranges."""
        rows = [line.split() for line in node.ask("CLUSTER", "NODES").splitlines()]
        return {self.by_id[row[0]]: (self.by_id.get(row[3]), row[8:]) for row in rows if self.by_id.get(row[0]) in self.nodes}

    def settle(self):
        """Waits until all nodes agree, all slots are served, and each node is a primary with slots or a replica that is up to date."""

        def is_settled():
            first, *others = map(self.view, self.nodes)
            return (
                all(view == first for view in others)
                and all(node.fields("CLUSTER", "INFO")["cluster_state"] == "ok" for node in self.nodes)
                and all(node.follows(primary) if primary else slots for node, (primary, slots) in first.items())
            )

        wait_for("the cluster settles", is_settled)

    def owner(self, slot):
        ranges = self.nodes[0].ask("CLUSTER", "SLOTS")
        return next(self.by_id[primary[2]] for first, last, primary, *_ in ranges if first <= slot <= last)

    def set_timeout(self, timeout_ms, nodes):
        for node in nodes:
            node.ask("CONFIG", "SET", "cluster-node-timeout", timeout_ms)

    def assert_all_keys(self):
        for slot in SLOTS:
            assert self.owner(slot).ask("MGET", *keys(slot), user="application") == keys(slot), f"slot {slot} has lost keys"


class Application:
    """A client library in a process of its own; secured_redis_py.py says what it is told."""

    def __init__(self, cluster, program, script):
        site, self.name = cluster.site, script
        # `fix` closes a slot before all its keys are back: a client would miss them.
        tags = ",".join(tag for slot, tag in TAGS.items() if slot != OPEN_SLOT)
        words = [program, ROOT / "tests/clients" / script, *site.client, tags]
        words += [str(node.port) for node in cluster.nodes]
        environment = {"APPLICATION_PASSWORD": site.passwords["application"], "NODE_PATH": str(NODE_MODULES)}
        self.process = site.spawn(words, environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def tell(self, line):
        assert self.process.poll() is None, f"{self.name} has failed"
        self.process.stdin.write(f"{line}\n".encode())
        assert select.select([self.process.stdout], [], [], PATIENCE_S)[0], f"{self.name} does not answer {line}"
        assert self.process.stdout.readline() == b"ok\n", f"{self.name} has failed"


def start_applications(cluster):
    applications = [Application(cluster, sys.executable, "secured_redis_py.py")]
    if shutil.which("node") and (NODE_MODULES / "ioredis").exists():
        applications.append(Application(cluster, "node", "secured_ioredis.js"))
    else:
        print("SKIPPED ioredis with TLS and users: it needs node and npm; tools/test installs ioredis then")
    return applications


def create(cluster):
    cluster.redis_cli("create", "--cluster-replicas", 1, nodes=cluster.nodes)
    cluster.settle()
    for slot in SLOTS:
        cluster.owner(slot).ask_all("application", [["SET", key, key] for key in keys(slot)])


def reshard(cluster):
    source, target = cluster.owner(0), cluster.owner(SLOTS[-1])
    words = ["--cluster-from", cluster.ids[source], "--cluster-to", cluster.ids[target], "--cluster-slots", len(RESHARDED_SLOTS)]
    cluster.redis_cli("reshard", *words)
    cluster.settle()
    assert all(cluster.owner(slot) is target for slot in RESHARDED_SLOTS)


def fix(cluster):
    """A slot is left open, with keys on both nodes. `fix` brings them together."""
    source, target = cluster.owner(OPEN_SLOT), cluster.owner(SLOTS[-1])
    target.ask("CLUSTER", "SETSLOT", OPEN_SLOT, "IMPORTING", cluster.ids[source])
    source.ask("CLUSTER", "SETSLOT", OPEN_SLOT, "MIGRATING", cluster.ids[target])
    login = ["AUTH2", "administrator", cluster.site.passwords["administrator"]]
    assert source.ask("MIGRATE", HOST, target.port, "", 0, PATIENCE_S * 1000, *login, "KEYS", *keys(OPEN_SLOT)[::2]) == "OK"
    cluster.redis_cli("fix")
    cluster.settle()
    cluster.redis_cli("check")


def move_atomically(cluster):
    """The source logs in at the target as `masteruser`."""
    source, target = cluster.owner(ATOMIC_SLOT), cluster.owner(SLOTS[-1])
    source.ask("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", ATOMIC_SLOT, ATOMIC_SLOT, "NODE", cluster.ids[target])

    def has_moved():
        job = pairs(source.ask("CLUSTER", "GETSLOTMIGRATIONS")[0])
        assert job["state"] != "failed", f"{job}; the target has refused {target.refusals()}"
        return job["state"] == "success"

    wait_for("the slot moves", has_moved)
    cluster.settle()
    assert cluster.owner(ATOMIC_SLOT) is target


def fail_over(cluster):
    """Kills the primary that has got the slots."""
    victim = cluster.owner(0)
    replicas = {primary: node for node, (primary, _) in cluster.view(victim).items() if primary}
    heir = replicas.pop(victim)
    for other in replicas.values():
        other.ask("CONFIG", "SET", "cluster-replica-no-failover", "yes")
    victim.assert_no_refusals()
    victim.kill()
    cluster.nodes.remove(victim)
    cluster.set_timeout(NODE_TIMEOUT_MS, cluster.nodes)
    wait_for("the replica takes over", lambda: heir.fields("INFO", "replication")["role"] == "master")
    cluster.settle()
    cluster.set_timeout(CALM_MS, cluster.nodes)
    cluster.settle()
    assert cluster.owner(0) is heir


def check_rights(cluster):
    first, *others = cluster.nodes
    for node in cluster.nodes:
        secured_rights.scrape(node)
        node.assert_no_refusals()
    if first.site.is_slotcore:
        secured_rights.application_has_json_and_filters(first)
    assert first.ask("ACL", "LOAD") == "OK"
    secured_rights.strangers_get_no_reply(first)
    provoked = secured_rights.provoke(first)
    assert first.refusals() == provoked, f"ACL LOG differs in {first.refusals() ^ provoked}"
    for node in others:
        node.assert_no_refusals()


def run(site):
    begun = time.monotonic()

    def passed(step):
        print(f"{time.monotonic() - begun:5.1f} s  {step}", flush=True)

    def tell(line):
        for application in applications:
            application.tell(line)

    cluster = Cluster(site)
    create(cluster)
    applications = start_applications(cluster)
    tell("progress")
    passed("create")
    for step in [reshard, fix, *([] if site.is_redis_7_0 else [move_atomically]), fail_over]:
        if step is fail_over:
            tell("failover")
        step(cluster)
        tell("progress")
        cluster.assert_all_keys()
        passed(step.__name__)
    for application in applications:
        application.process.stdin.close()
        assert application.process.wait(PATIENCE_S) == 0, f"{application.name} has failed"
    check_rights(cluster)
    passed("rights")
    secured_sentinel.fail_over(site)
    passed("sentinel")
    for node in site.nodes:
        assert "=== BUG: " not in node.log(), f"{node.name} has panicked"


def main():
    program = sys.argv[1:] or os.environ.get("SLOTCORE_BIN", "").split()
    if not program:
        sys.exit(__doc__)
    # The nodes end with this script.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with Site(program) as site:
        try:
            run(site)
        except Exception:
            # Before the long logs, so that an excerpt of the output has the cause.
            traceback.print_exc(limit=-3)
            for node in site.nodes:
                print(f"== {node.name}, port {node.port}\n{node.log()[-1500:]}", file=sys.stderr)
            raise
    print("all passed")


if __name__ == "__main__":
    main()

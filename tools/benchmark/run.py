"""The state of one run of tools/bench: its options and its servers."""

import argparse
import functools
from typing import NamedTuple

from benchmark import programs
from benchmark.cores import projection
from benchmark.server import Server, cpu_list
from benchmark.speed.tls_and_users import Access

Figures = dict[str, float]


class Contestant(NamedTuple):
    name: str
    # A command line with {port} and {dir}.
    template: str
    # A cluster of one node with all slots.
    cluster: bool = False


def contestants(options: argparse.Namespace, peers: dict[str, str], slotcore: str) -> list[Contestant]:
    """The peers, slotcore with each of `--cores`, and the servers of `--server`. The baseline is the first."""
    servers = [Contestant(name, template) for name, template in peers.items()]
    for count in options.cores:
        name = "slotcore" if count == 1 else f"slotcore-{count}"
        template = f"{slotcore} --cores {count}"
        # A number above one: a one-node cluster, where keys and connections can spread over the cores.
        cluster = count not in (1, "auto")
        servers.append(Contestant(name, template, cluster))
        if options.epoll:
            servers.append(Contestant(f"{name}+epoll", f"{template} --io-backend epoll", cluster))
    others = programs.other_servers(options, [server.name for server in servers])
    return servers + [Contestant(name, template) for name, template in others.items()]


class Run:
    """What a measurement gets from tools/bench."""

    def __init__(self, options: argparse.Namespace, uses_peers: bool) -> None:
        self.options = options
        self.rounds: int = options.rounds
        # Command lines. `redis` is the redis-server on PATH.
        self.redis = programs.system_redis(options)
        self.peers = programs.peers(options) if uses_peers else {programs.BASELINE: self.redis}
        # It comes last, so that a missing peer is reported before a long build.
        self.slotcore = programs.slotcore(options)
        self.servers = contestants(options, {programs.BASELINE: self.redis}, self.slotcore)

    def standalone(self) -> list[Contestant]:
        return [server for server in self.servers if not server.cluster]

    def all_cores_active(self) -> list[Contestant]:
        """`servers` for the measurements that choose the core of a slot or of a connection themselves."""
        return [
            server._replace(template=programs.with_all_cores_active(server.template))
            if server.name.startswith("slotcore")
            else server
            for server in self.servers
        ]

    @functools.cached_property
    def projection_costs(self) -> dict[str, float]:
        """All projections of a run share one measurement of the costs."""
        return projection.measure_costs(self.options)

    def cpus_of(self, name: str) -> str | None:
        """The CPUs that `--pin` gives to a server."""
        has_threads = name.startswith("slotcore-") or name.endswith(programs.WITH_IO_THREADS)
        return cpu_list(programs.CPUS if has_threads else programs.CPUS[:1]) if self.options.pin else None

    def client_cpu(self) -> str | None:
        """The CPU that `--pin` gives to the client."""
        return str(programs.CPUS[-1]) if self.options.pin else None

    def start(self, name: str, template: str, cluster: bool = False, access: Access | None = None) -> Server:
        """Starts a server as `--pin`, `--tls` and `--acl` ask."""
        return Server(name, template, cluster, self.cpus_of(name), access or self.options.access)

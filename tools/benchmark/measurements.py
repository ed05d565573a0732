"""The table of all measurements. A new measurement is one more row."""

import dataclasses
import enum
from collections.abc import Callable

from benchmark import overview
from benchmark.cluster import failover, full_load, reshard, six_nodes, slot_migration, slow_disks
from benchmark.cores import active_cores, core_ports, curve, projection, scaling, slot_handover, slots_rebalance, steps
from benchmark.costs import complexity, pauses
from benchmark.files import backup, cost, everysec, persistence
from benchmark.memory import (
    compressed_cache,
    compression,
    container,
    hit_rates,
    policy_model,
    resident,
    shapes,
    sweep,
)
from benchmark.replicas import compressed_link, group_port, new_replica, replication, stream, sync_mode
from benchmark.rounds import Report
from benchmark.run import Run
from benchmark.search import parts as search
from benchmark.speed import (
    background,
    defaults,
    floor,
    metrics,
    modules,
    paired,
    redis_benchmark,
    snapshot_latency,
)

# What a measurement compares with. REDIS is the redis-server on PATH: some need the commands and formats of Redis 7.
Beside = enum.Enum("Beside", ["PEERS", "REDIS", "NOTHING"])
PEERS, REDIS, NOTHING = Beside.PEERS, Beside.REDIS, Beside.NOTHING


@dataclasses.dataclass(frozen=True)
class Measurement:
    name: str
    help: str
    beside: Beside
    function: Callable[[Run], Report]
    # `--page` writes its table below the line `<!-- NAME -->` with this name.
    page: str | None = None
    # The part of the table that the page shows.
    excerpt: Callable[[Report], list[tuple[str, ...]]] = lambda report: report[0]
    # Draws the page's chart as SVG.
    chart: Callable[[Report], str] | None = None


# The rows run in this order. The formatter would give each field a line.
# fmt: off
TABLE = (
    Measurement("complexity", "how every command grows with its data", REDIS,
                lambda run: complexity.complexity(run.start, run.standalone(), run.options.command)),
    Measurement("growth", "what grows faster than in redis-server: three sizes, small and large elements", REDIS,
                lambda run: complexity.growth(run.start, run.standalone(), run.options.command)),
    Measurement("stalls", "GETs beside long commands", REDIS,
                lambda run: complexity.stalls(run.start, run.standalone())),
    Measurement("pauses", "the known pauses of docs/reference/costs.md (use --cores 1)", REDIS,
                lambda run: pauses.pauses(run.start, run.standalone(), run.rounds, run.options.command)),
    Measurement("everysec", "CPU per SET with appendfsync everysec, and the longest GET beside a busy disk", REDIS,
                lambda run: everysec.measure(run.start, run.servers, run.rounds)),
    Measurement("save", "BGSAVE and BGREWRITEAOF under writes (full size: --save-keys 5000000)", REDIS,
                lambda run: persistence.save(run.start, run.servers, run.rounds, run.options.save_keys)),
    Measurement("load", "the start with data (full size: --save-keys 5000000)", REDIS,
                lambda run: persistence.load(run.start, run.servers, run.rounds, run.options.save_keys)),
    Measurement("sync", "a full synchronisation under writes (full size: --save-keys 5000000)", REDIS,
                lambda run: replication.sync(run.start, run.servers, run.rounds, run.options.save_keys)),
    Measurement("failover", "six nodes: kill -9 of a primary (full size: --rounds 20)", REDIS,
                lambda run: failover.failover(run.start, run.servers, run.rounds)),
    Measurement("handover", "six nodes: CLUSTER FAILOVER under writes (full size: --rounds 20)", REDIS,
                lambda run: failover.handover(run.start, run.servers, run.rounds)),
    Measurement("idle", "six nodes: CPU time and memory at rest", REDIS,
                lambda run: failover.idle(run.start, run.servers)),
    Measurement("reshard", "the reshard commands under load (full size: --save-keys 2000000)", REDIS,
                lambda run: reshard.reshard(run.start, run.servers, run.rounds, run.options.save_keys)),
    Measurement("core-ports", "CPU per request with a port for each core", REDIS,
                lambda run: core_ports.core_ports(run.start, run.servers, run.rounds)),
    Measurement("migrate-slots", "slots that move under load (full size: SLOTS_KEYS=2000000 SLOTS_BIG=20)", REDIS,
                lambda run: slot_migration.migrate_slots(run.start, run.servers)),
    Measurement("slot-handover", "slots that change their core (HANDOVER_KEYS=1000000)", REDIS,
                lambda run: slot_handover.slot_handover(run.start, run.all_cores_active())),
    Measurement("slots-rebalance", "slots that change their core by themselves (REBALANCE_SECONDS=10)", REDIS,
                lambda run: slots_rebalance.slots_rebalance(run.start, run.all_cores_active())),
    Measurement("overview", "the README's table: the main loads, memory, snapshots and failover", PEERS,
                lambda run: overview.table(run.options, run.slotcore, run.peers), page="overview", chart=overview.draw),
    Measurement("paired", "requests a second and CPU time on one CPU, also with files and a replica", PEERS,
                lambda run: paired.headline_table(run.options, run.slotcore, run.peers), page="paired",
                excerpt=overview.other_loads),
    Measurement("redis-benchmark", "few clients and large values, with append-only files and their rewrites", PEERS,
                lambda run: redis_benchmark.table(run.options, run.slotcore, run.peers)),
    Measurement("file-cost", "SET with append-only files and without, from 1 to 50 clients", PEERS,
                lambda run: cost.table(run.options, run.slotcore, run.peers)),
    Measurement("six-nodes", "SET on three primaries and three replicas with append-only files", PEERS,
                lambda run: six_nodes.table(run.options, run.slotcore, run.peers)),
    Measurement("shards", "a cluster node with append-only files and a replica", PEERS,
                lambda run: paired.shards_table(run.options, run.slotcore, run.peers)),
    Measurement("snapshot-latency", "latency at a fixed --rate, during snapshots of --save-keys", PEERS,
                snapshot_latency.table),
    Measurement("mixes", "throughput of what applications send, without files and replicas", PEERS,
                lambda run: paired.mixes_table(run.options, run.slotcore, run.peers)),
    Measurement("commands", "CPU time of every command family (--command 'ZADD|INFO')", PEERS,
                lambda run: paired.commands_table(run.options, run.slotcore, run.peers), page="commands",
                excerpt=paired.commands_behind),
    Measurement("hit-rates", "full caches with the same resident size (--cache-mib)", PEERS,
                lambda run: hit_rates.table(run.options, run.slotcore, run.peers)),
    Measurement("shapes", "memory per key of small hashes, sets, sorted sets and lists (--record-keys)", PEERS,
                lambda run: shapes.table(run.options, run.slotcore, run.peers), page="shapes"),
    Measurement("sweep-memory", "resident size of each type, with few to many and short to long elements", PEERS,
                lambda run: sweep.memory_table(run.options, run.slotcore, run.peers)),
    Measurement("sweep-times", "CPU time of a read and an update of the same shapes", PEERS,
                lambda run: sweep.times_table(run.options, run.slotcore, run.peers)),
    Measurement("compression", "memory per key with value-compression (--records, --record-keys)", PEERS,
                lambda run: compression.sizes_table(run.options, run.slotcore, run.peers), page="compression"),
    Measurement("compressed-cache", "misses and CPU time of full caches of records (--record-cache-mib)", PEERS,
                lambda run: compressed_cache.table(run.options, run.slotcore, run.peers), page="compressed-cache"),
    Measurement("compression-latency", "latency at a fixed --rate while a node compresses its data", NOTHING,
                lambda run: compression.latency_table(run.options, run.slotcore), page="compression-latency"),
    Measurement("projection", "projected throughput of a shard on 1 to 64 cores, with projection-costs", PEERS,
                lambda run: projection.curves_table(run.options, run.projection_costs, projection.SHARDS)),
    Measurement("bare-projection", "the same without files and replica", PEERS,
                lambda run: projection.curves_table(run.options, run.projection_costs, projection.BARE_NODES)),
    Measurement("projection-error", "the error of the projection against real nodes", PEERS,
                lambda run: projection.errors_table(run.options, run.projection_costs, run.slotcore)),
    Measurement("projection-costs", "the costs that the projection uses", NOTHING,
                lambda run: projection.costs_table(run.projection_costs)),
    Measurement("floor", "CPU per GET without a pipeline, beside a bare io_uring echo server (--floor)", PEERS,
                floor.table),
    Measurement("modules", "JSON documents and Bloom filters, beside the peers that have them", PEERS,
                lambda run: modules.table(run.options, run.slotcore, run.peers)),
    Measurement("search", "indexes of documents and vectors, and GETs beside them (--search-reference)", NOTHING,
                search.tables),
    Measurement("scaling", "what more cores cost and gain (--rows, --before OLDER_BUILD)", PEERS,
                lambda run: scaling.table(run.options, run.slotcore, run.peers)),
    Measurement("active-cores", "active-cores auto beside 1, in bursts, with the generator on the same CPUs", NOTHING,
                lambda run: active_cores.table(run.options, run.slotcore), page="active-cores"),
    Measurement("curve", "throughput on 1, 2, 4, ... CPUs (--chart FILE.svg); short for scaling --rows curve", PEERS,
                lambda run: curve.table(run.options, run.slotcore, run.peers)),
    Measurement("defaults", "redis-benchmark's default list with default settings", PEERS,
                lambda run: defaults.table(run.options, run.slotcore, run.peers)),
    Measurement("resident", "resident size after deletes, of caches and of collections", PEERS,
                lambda run: resident.table(run.options, run.slotcore, run.peers)),
    Measurement("container", "peak resident size of a full cache under large reads (--container-seconds)", NOTHING,
                lambda run: container.table(run.options, run.slotcore)),
    Measurement("background", "9,000 clients beside a snapshot, expiry, defragmentation and a slot move", PEERS,
                background.table),
    Measurement("policy-model", "LRU, LFU, S3-FIFO and TinyLFU on the same traces, in a model", NOTHING,
                lambda _: policy_model.table()),
    Measurement("steps", "from idle to saturation and back, with append-only files and a replica", NOTHING,
                lambda run: steps.table(run.options, run.slotcore)),
    Measurement("full-load", "the README's cluster under redis-benchmark: lag, and what a failover loses", PEERS,
                lambda run: full_load.table(run.options, run.slotcore, run.peers)),
    Measurement("slow-disks", "six nodes: failovers with fsyncs of 1 ms to 2 s", PEERS,
                lambda run: slow_disks.table(run.options, run.slotcore, run.peers)),
    Measurement("group-port", "a member of a failover group that passes bytes on, beside HAProxy", NOTHING,
                lambda run: group_port.table(run.options, run.slotcore)),
    Measurement("sync-mode", "replication-mode sync beside async and Redis, each with a replica", PEERS,
                lambda run: sync_mode.table(run.options, run.slotcore, run.peers)),
    Measurement("stream", "how many cores a saturated replica can fill", NOTHING,
                lambda run: stream.table(run.options, run.slotcore)),
    Measurement("new-replica", "a new replica behind a slow link, under writes (minutes a row; --replica-mb)", PEERS,
                lambda run: new_replica.table(run.options, run.slotcore, run.peers)),
    Measurement("replication-compression", "bytes on the link and CPU time with repl-compression", NOTHING,
                lambda run: compressed_link.table(run.options, run.slotcore)),
    Measurement("metrics", "what a scrape each second costs, with 10,000 clients", NOTHING,
                lambda run: metrics.table(run.options, run.slotcore)),
    Measurement("backup", "backup, restore and import of two million keys (--backup-keys)", REDIS,
                lambda run: backup.table(run.options, run.slotcore, run.redis)),
)
# fmt: on

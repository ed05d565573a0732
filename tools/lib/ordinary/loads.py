"""The loads of tools/ordinary-life. Each uses its library as that library's manual does, and checks the results.

A load is a generator. Up to its `yield` it stores its data and fills the memory, which are bulk writes. The rest
is the load itself. Sizes follow from `maxmemory`.
"""

# The linters run without the libraries.
# mypy: disable-error-code="import-not-found"

import contextlib
import os
import random
import shutil
import signal
import socket
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import cachelib
import django.conf
import django.contrib.sessions.backends.cache
import django.core.cache
import django.test
import redis
import rq
from redis.cache import CacheConfig
from redis.commands.search.aggregation import AggregateRequest
from redis.commands.search.field import NumericField, TagField, TextField
from redis.commands.search.index_definition import IndexDefinition
from redis.commands.search.query import Query

from lib.ordinary.guards import Occasion
from lib.ordinary.servers import (
    HOST,
    KEYS_PER_BATCH,
    WAIT_LIMIT_S,
    Server,
    Shard,
    Skipped,
    expect,
    new_folder,
    spawn,
    wait_until,
)

MIB = 1 << 20
CACHE_TTL_S = 3600
UPLOAD_BYTES = 10 * MIB
UPLOAD_PARTS_COUNT = 20
WORDS_PER_ARTICLE = 100
VOCABULARY = [f"word{number}" for number in range(5000)]

Steps = Callable[[Shard, contextlib.ExitStack], Iterator[None]]


@dataclass(frozen=True)
class Load:
    steps: Steps
    policy: str
    occasions: tuple[Occasion, ...]
    filling: tuple[Occasion, ...]

    @property
    def summary(self) -> str:
        return (self.steps.__doc__ or "").partition("\n")[0]

    def run_on(self, shard: Shard) -> None:
        with contextlib.ExitStack() as cleanup:
            steps = self.steps(shard, cleanup)
            with shard.watching_guards("the filling", self.filling):
                shard.reset(self.policy)
                next(steps)
            with shard.watching_guards("the load", self.occasions):
                next(steps, None)
            shard.compare_data()


LOADS: dict[str, Load] = {}


def load(
    policy: str, *occasions: Occasion, filling: tuple[Occasion, ...] = (Occasion.BULK_WRITES,)
) -> Callable[[Steps], Steps]:
    """Declares a load with its `maxmemory-policy`. Only guards that one of `occasions` calls for may act.

    `filling` has the occasions of the steps before the `yield`.
    """

    def declare(steps: Steps) -> Steps:
        LOADS[steps.__name__] = Load(steps, policy, occasions, filling)
        return steps

    return declare


@load("volatile-ttl")
def cache(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """django-redis reads, writes and counts, and then clears the cache."""
    pages = django_cache(shard, cleanup)
    shard.fill_the_rest()
    yield
    # The other application's keys expire sooner, so they are the ones that go.
    ttl_s = 10 * CACHE_TTL_S
    pages.set("visits", 0, ttl_s)
    numbers = range(10 * shard.maxmemory_bytes // MIB)
    for number in numbers:
        page = f"<p>{number}</p>" * 500
        expect(pages.get_or_set(f"page:{number}", page, ttl_s) == page, f"page {number} is wrong")
        expect(pages.incr("visits") == number + 1, "the counter is wrong")
    expect(len(pages.get_many([f"page:{number}" for number in numbers])) == len(numbers), "pages are missing")
    pages.clear()
    expect(shard.primary.admin.dbsize() == 0, "keys are left")


@load("allkeys-lru", Occasion.LARGE_VALUES)
def clear_by_keys(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """cachelib, as under Flask-Caching, clears a full cache with KEYS and one DEL."""
    prices = cachelib.RedisCache(cleanup.enter_context(shard.primary.client()), key_prefix="prices:")
    shard.fill(lambda numbers: prices.set_many(prices_by_url(numbers), CACHE_TTL_S))
    yield
    expect(prices.clear(), "nothing was deleted")
    expect(shard.primary.admin.dbsize() == 0, "keys are left")


@load("allkeys-lru", Occasion.LARGE_VALUES)
def clear_by_transaction(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """django-redis clears a full cache with SCAN and one transaction of DELs."""
    prices = django_cache(shard, cleanup)
    shard.fill(lambda numbers: prices.set_many(prices_by_url(numbers), CACHE_TTL_S))
    yield
    expect(prices.delete_pattern("/products/*", itersize=1000) > 0, "nothing was deleted")
    expect(shard.primary.admin.dbsize() == 0, "keys are left")


@load("volatile-ttl")
def sessions(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """Django's sessions begin, change, get a new key at the login, and end."""
    django_cache(shard, cleanup)
    store = django.contrib.sessions.backends.cache.SessionStore
    shard.fill_the_rest()
    yield
    keys = []
    for user in range(5 * shard.maxmemory_bytes // MIB):
        session = store()
        session["cart"] = [user] * 100
        session.save()
        keys.append(session.session_key)
    for user, key in enumerate(keys):
        session = store(key)
        session.cycle_key()
        session["user"] = user
        session.save()
        expect(not session.exists(key), "a session's old key is still valid")
        stored = dict(store(session.session_key).items())
        expect(stored == {"cart": [user] * 100, "user": user}, f"the session of user {user} is wrong")
        if user % 2 == 0:
            session.flush()
    left_count = len(shard.primary.admin.keys("*django.contrib.sessions*"))
    expect(left_count == len(keys) // 2, f"{left_count} of {len(keys)} sessions are left, and not half")


finished_jobs: list[tuple[int, bytes]] = []


def finish_job(number: int, attachment: bytes) -> None:
    """RQ's worker calls this, in the same process."""
    finished_jobs.append((number, attachment))


@load("volatile-lru")
def queue(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """A worker of RQ works off a backlog of half of the memory."""
    jobs = rq.Queue(connection=cleanup.enter_context(shard.primary.client()))
    # RQ compresses its jobs, which does not shrink random bytes.
    attachment_bytes = 64_000
    draw = random.Random(1)
    backlog = [
        (number, draw.randbytes(attachment_bytes)) for number in range(shard.maxmemory_bytes // 2 // attachment_bytes)
    ]
    for arguments in backlog:
        jobs.enqueue(finish_job, *arguments, result_ttl=0, description="mail")
    shard.fill_the_rest()
    yield
    finished_jobs.clear()
    # The worker takes over the signals that end a process.
    with signals_restored():
        rq.SimpleWorker([jobs], connection=jobs.connection).work(burst=True, logging_level="WARNING")
    expect(finished_jobs == backlog, f"{len(finished_jobs)} of {len(backlog)} jobs have run, or not in their order")
    expect(jobs.count == 0 and jobs.failed_job_registry.count == 0, "jobs are left, or have failed")


@load("volatile-lru", Occasion.LARGE_VALUES, filling=(Occasion.BULK_WRITES, Occasion.LARGE_VALUES))
def drain_by_transaction(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """redis-py takes a list of 60 % of the memory with MULTI, LRANGE, DEL and EXEC."""
    client = cleanup.enter_context(shard.primary.client())
    events = store_events(shard)
    yield
    expect(client.pipeline().lrange("events", 0, -1).delete("events").execute() == [events, 1], "the events are wrong")


@load("volatile-lru", Occasion.LARGE_VALUES, filling=(Occasion.BULK_WRITES, Occasion.LARGE_VALUES))
def drain_by_script(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """A script takes such a list."""
    client = cleanup.enter_context(shard.primary.client())
    events = store_events(shard)
    yield
    drain = client.register_script(
        "local all = redis.call('LRANGE', KEYS[1], 0, -1); redis.call('DEL', KEYS[1]); return all"
    )
    expect(drain(keys=["events"]) == events, "the events are wrong")
    expect(not client.exists("events"), "the list is left")


@load("volatile-lru", Occasion.LARGE_VALUES)
def slow_upload(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """One client uploads 10 MiB in parts. After each part, another one's scripts, scans and writes are answered."""
    other = cleanup.enter_context(shard.primary.client())
    other.hset("catalog", mapping={number: f"{number:0100}" for number in range(2000)})
    look_up = other.register_script("return redis.call('HGET', KEYS[1], ARGV[1])")
    shard.fill_the_rest()
    yield
    archive = random.Random(1).randbytes(UPLOAD_BYTES)
    # A library cannot stop within a request, so a plain socket stands for the slow link.
    link = cleanup.enter_context(socket.create_connection((HOST, shard.primary.port), WAIT_LIMIT_S))
    link.sendall(b"*3\r\n$3\r\nSET\r\n$7\r\narchive\r\n$%d\r\n" % len(archive))
    part_bytes = UPLOAD_BYTES // UPLOAD_PARTS_COUNT
    for part in range(UPLOAD_PARTS_COUNT):
        link.sendall(archive[part * part_bytes : (part + 1) * part_bytes])
        expect(look_up(keys=["catalog"], args=[part]) == b"%0100d" % part, "the script's answer is wrong")
        expect(other.scan(count=1000)[1], "the scan has found no key")
        expect(other.keys("catalo?") == [b"catalog"], "KEYS has not found its key")
        page = bytes([part]) * 300_000
        expect(other.set("page", page) and other.get("page") == page, "the page is wrong")
    link.sendall(b"\r\n")
    with link.makefile("rb") as replies:
        reply = replies.readline()
    expect(reply == b"+OK\r\n", f"the upload's reply is {reply!r}")
    expect(other.get("archive") == archive, "the upload is damaged")


@load("volatile-lru")
def client_side_caching(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """redis-py keeps many keys in its own memory, and loses only the one that changes."""
    writer = shard.primary.admin
    pages = [[f"user:{number}" for number in numbers] for numbers in batches(3000 * shard.maxmemory_bytes // MIB, 100)]
    for keys in pages:
        writer.mset({key: key for key in keys})
    shard.fill_the_rest()
    yield
    config = CacheConfig(max_size=len(pages))
    reader = cleanup.enter_context(shard.primary.client(protocol=3, cache_config=config, decode_responses=True))
    for _ in range(2):
        expect(all(reader.mget(keys) == keys for keys in pages), "values are wrong")
    writer.set(pages[0][0], "changed")
    # Earlier invalidations arrive before this one.
    wait_until(lambda: reader.mget(pages[0])[0] == "changed", "a changed key is not invalidated")
    expect(all(reader.mget(keys) == keys for keys in pages[1:]), "values are wrong")
    repeated_count = shard.primary.info("commandstats", "cmdstat_mget")["calls"] - len(pages) - 1
    expect(repeated_count == 0, f"{repeated_count} reads of unchanged keys have gone to the server again")


@load("volatile-lru", Occasion.IMPORT, Occasion.BULK_WRITES)
def import_with_search(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """redis-py imports articles into an index with pipelines, and finds each batch at once."""
    client = cleanup.enter_context(shard.primary.client())
    index = create_index(client)
    shard.fill_the_rest()
    yield
    matches_count = 0
    for numbers in batches(articles_count(shard), KEYS_PER_BATCH):
        texts = store_articles(client, numbers)
        matches_count += sum(VOCABULARY[0] in text.split() for text in texts)
        expect(count_hits(index, "*") == numbers.stop, "articles are missing")
        expect(count_hits(index, VOCABULARY[0]) == matches_count, "a word has the wrong number of hits")
    shard.wait_for_replicas()
    copy = shard.replicas[0].admin.ft("articles")
    expect(count_hits(copy, VOCABULARY[0]) == matches_count, "the replica has the wrong number of hits")


@load("volatile-lru", Occasion.BULK_WRITES, filling=(Occasion.IMPORT, Occasion.BULK_WRITES))
def cursor_with_updates(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """A job reads all articles through a cursor of FT.AGGREGATE, and updates each one that it gets."""
    client = cleanup.enter_context(shard.primary.client(decode_responses=True))
    index = create_index(client)
    count = articles_count(shard)
    for numbers in batches(count, KEYS_PER_BATCH):
        store_articles(client, numbers)
    expect(count_hits(index, "*") == count, "articles are missing")
    shard.fill_the_rest()
    yield
    request = AggregateRequest("@state:{new}").load("@number").cursor(count=100)
    seen: list[int] = []
    # Each page but the last has a row.
    for _ in range(count + 1):
        page = index.aggregate(request)
        numbers_read = [int(row[1]) for row in page.rows]
        pipeline = client.pipeline(transaction=False)
        for number in numbers_read:
            pipeline.hset(f"article:{number}", "state", "done")
        pipeline.execute()
        seen += numbers_read
        request = page.cursor
        if request.cid == 0:
            break
    expect(sorted(seen) == list(range(count)), f"the cursor has given {len(seen)} rows for {count} articles")
    expect(count_hits(index, "@state:{done}") == count, "updates are missing")


@load("volatile-lru", Occasion.BACKUP)
def backup(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """`redis-cli --rdb` makes a backup beside an application, and another server loads it."""
    shop = Shop(shard, cleanup)
    shard.fill_the_rest()
    yield
    folder = new_folder(cleanup)
    # An installation of Redis has its redis-cli beside the server.
    path = os.pathsep.join([os.path.dirname(shard.program[0]), *os.get_exec_path()])
    command = [shutil.which("redis-cli", path=path) or "redis-cli", "-h", HOST, "-p", str(shard.primary.port)]
    shop.take_order()
    process = spawn(cleanup, [*command, "--rdb", str(folder / "dump.rdb")], folder / "cli.log")
    wait_until(lambda: process.poll() is not None, "redis-cli has not ended", shop.take_order)
    expect(process.returncode == 0, f"redis-cli has failed: {(folder / 'cli.log').read_text()}")
    shop.check_copy(Server(cleanup, "restored server", shard.program, folder))


@load("volatile-lru", Occasion.NEW_REPLICA)
def new_replica(shard: Shard, cleanup: contextlib.ExitStack) -> Iterator[None]:
    """A second replica joins beside an application, with one full synchronisation."""
    shop = Shop(shard, cleanup)
    shard.fill_the_rest()
    yield
    shard.add_replica(cleanup, "new replica", shop.take_order)
    shop.take_order()
    shard.wait_for_replicas()
    shop.check_copy(shard.replicas[-1])
    syncs_count = shard.primary.info("stats", "sync_full")
    expect(syncs_count == 1, f"there were {syncs_count} full synchronisations")


class Shop:
    """An application that goes on beside a backup or a synchronisation. Each order is one transaction."""

    def __init__(self, shard: Shard, cleanup: contextlib.ExitStack) -> None:
        self.client = cleanup.enter_context(shard.primary.client())
        self.products = {f"product:{number}": b"%0500d" % number for number in range(5000)}
        self.orders_count = 0
        self.client.mset(self.products)

    def take_order(self) -> None:
        self.orders_count += 1
        order = self.client.pipeline()
        order.incr("orders:count").rpush("orders", self.orders_count).get("product:1")
        order.set(f"receipt:{self.orders_count}", b"r" * 4000, ex=CACHE_TTL_S)
        replies = [self.orders_count, self.orders_count, self.products["product:1"], True]
        expect(order.execute() == replies, "an order has the wrong replies")

    def check_copy(self, copy: Server) -> None:
        """Fails unless the server has all products, and the orders up to some moment."""
        expect(copy.admin.mget(list(self.products)) == list(self.products.values()), f"the {copy.name} lacks products")
        count = int(copy.admin.get("orders:count") or 0)
        orders = [int(order) for order in copy.admin.lrange("orders", 0, -1)]
        expect(count > 0 and orders == list(range(1, count + 1)), f"the {copy.name} has the wrong orders")


def batches(count: int, size: int) -> Iterable[range]:
    return (range(first, min(first + size, count)) for first in range(0, count, size))


@contextlib.contextmanager
def signals_restored() -> Iterator[None]:
    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


def django_cache(shard: Shard, cleanup: contextlib.ExitStack) -> Any:
    """Makes the primary Django's default cache until `cleanup` ends."""
    if not django.conf.settings.configured:
        django.conf.settings.configure(SECRET_KEY="ordinary-life")
    default = {
        "BACKEND": "django_redis.cache.RedisCache",
        "LOCATION": f"redis://{HOST}:{shard.primary.port}/0",
        "OPTIONS": {"SOCKET_TIMEOUT": WAIT_LIMIT_S},
    }
    cleanup.enter_context(django.test.override_settings(CACHES={"default": default}))
    return django.core.cache.caches["default"]


def prices_by_url(numbers: range) -> dict[str, int]:
    """The names take most of the memory, as in a cache of small results whose keys are the arguments."""
    # With this length, memory is full well before the number of keys reaches a power of two. Just above one, Redis 8.8
    # sometimes refuses a write although it could evict.
    filters = "&".join(f"attribute{number}=any" for number in range(32))
    return {f"/products/{number}/price?{filters}": number for number in numbers}


def store_events(shard: Shard) -> list[bytes]:
    """Stores the list `events` with 60 % of `maxmemory`, fills the rest, and returns the list."""
    event_bytes = 1000
    events = [b"%0*d" % (event_bytes, number) for number in range(shard.maxmemory_bytes * 6 // 10 // event_bytes)]
    for numbers in batches(len(events), 100):
        shard.primary.admin.rpush("events", *events[numbers.start : numbers.stop])
    shard.fill_the_rest()
    return events


def create_index(client: Any) -> Any:
    index = client.ft("articles")
    fields = [TextField("text"), TagField("state"), NumericField("number")]
    try:
        index.create_index(fields, definition=IndexDefinition(prefix=["article:"]))
    except redis.ResponseError as error:
        if "unknown command" in str(error) and "slotcore_version" not in client.info("server"):
            raise Skipped("the server has no search module") from error
        raise
    return index


def articles_count(shard: Shard) -> int:
    return 300 * shard.maxmemory_bytes // MIB


def store_articles(client: Any, numbers: range) -> list[str]:
    """Returns their texts."""
    draw = random.Random(numbers.start)
    texts = [" ".join(draw.choices(VOCABULARY, k=WORDS_PER_ARTICLE)) for _ in numbers]
    pipeline = client.pipeline(transaction=False)
    for number, text in zip(numbers, texts, strict=True):
        pipeline.hset(f"article:{number}", mapping={"text": text, "state": "new", "number": number})
    pipeline.execute()
    return texts


def count_hits(index: Any, query: str) -> int:
    return int(index.search(Query(query).paging(0, 0)).total)

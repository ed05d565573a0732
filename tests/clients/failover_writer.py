"""failover_writer.py HOST...: redis-py's writer for tools/group-failovers, which ends it. The hosts are Sentinels."""

import itertools
import sys
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

# The library's own retries would add seconds to each pause.
OPTIONS = {"socket_timeout": 2, "retry": Retry(NoBackoff(), 0)}

sentinel = redis.Sentinel([(host, 26379) for host in sys.argv[1:]], sentinel_kwargs=OPTIONS)
primary = sentinel.master_for("mymaster", **OPTIONS)
for number in itertools.count():
    try:
        primary.sadd("redis-py", number)
        print(time.time(), number, flush=True)
    except redis.RedisError:
        pass
    time.sleep(0.02)

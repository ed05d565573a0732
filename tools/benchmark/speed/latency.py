"""Latency at a fixed rate of requests: `tools/bench --only latency`."""

import argparse
import collections
import gc
import os
import select
import socket
import time

from benchmark.resp import receive, request
from benchmark.run import Figures, Run
from benchmark.server import VALUE, Failure, Server, key


def paced(server: Server, rate: int, seconds: float, options: argparse.Namespace) -> Figures:
    """Half GET, half SET at `rate` requests per second; latencies in ms, from the moment a request is written.

    A request whose turn comes while every connection waits for a reply counts from its turn, so that a server that
    stalls cannot hide it.
    """
    epoll = select.epoll()
    connections: dict[int, socket.socket] = {}
    free: collections.deque[socket.socket] = collections.deque()
    sent_at: dict[int, float] = {}
    for _ in range(options.clients):
        connection = server.connect().socket
        connection.setblocking(False)
        epoll.register(connection, select.EPOLLIN)
        connections[connection.fileno()] = connection
        free.append(connection)
    payloads = []
    for number in range(2000):
        name = key(number * 7919 % options.keyspace)
        payloads.append(request("GET", name) if number % 2 else request("SET", name, VALUE))
    latencies: list[float] = []
    total = int(rate * seconds)
    gc.collect()
    gc.disable()
    cpu_before = server.cpu_ns()
    start = time.perf_counter()
    number = 0
    # The last span of time in which no connection was free.
    busy_from, busy_until = start, start
    deadline = start + seconds + 30
    while len(latencies) < total:
        now, turn = time.perf_counter(), start + number / rate
        if now > deadline:
            raise Failure(f"{server.name} answered {len(latencies)} of {total} paced requests")
        # One request at a time, so that no reply waits behind a burst of sends.
        if number < total and free and turn <= now:
            connection = free.popleft()
            is_held_up = turn < busy_until
            sent_at[connection.fileno()] = max(turn, busy_from) if is_held_up else now
            connection.send(payloads[number % 2000])
            number, turn = number + 1, turn + 1 / rate
            if not free and not is_held_up:
                busy_from = now
        # epoll sleeps for whole milliseconds.
        is_due_soon = number < total and free and turn - now <= 0.001
        events = epoll.poll(0 if is_due_soon else 0.001)
        if not events:
            os.sched_yield()  # the server may wait for this CPU
        for descriptor, _ in events:
            if not free:
                busy_until = time.perf_counter()
            connection = connections[descriptor]
            reply = receive(connection)
            if reply[:1] == b"-":
                raise Failure(f"{server.name} answered {reply[:100]!r}")
            latencies.append((time.perf_counter() - sent_at[descriptor]) * 1000)
            free.append(connection)
    used = server.cpu_ns() - cpu_before
    gc.enable()
    for connection in connections.values():
        connection.close()
    epoll.close()
    latencies.sort()
    return {
        "throughput": total / (time.perf_counter() - start),
        "p50": latencies[len(latencies) // 2],
        "p99": latencies[len(latencies) * 99 // 100],
        "p99.9": latencies[len(latencies) * 999 // 1000],
        "cpu": used / total / 1000,
    }


def measure(run: Run) -> None:
    options = run.options
    for contestant in run.in_turn():
        with run.start(*contestant) as server, server.explained():
            server.load(options.keyspace)
            figures = paced(server, options.rate, 2 if options.quick else 5, options)
            run.record(server.name, ("paced", options.rate), figures)

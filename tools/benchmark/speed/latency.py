"""Measures latency at a fixed rate of requests."""

import argparse
import collections
import gc
import itertools
import os
import select
import socket
import time
from collections.abc import Iterator
from typing import Self

from benchmark.resp import receive, request
from benchmark.run import Figures
from benchmark.server import VALUE, Failure, Server, key


class Pacer:
    """Connections that send requests at a fixed rate. Python collects no garbage until the end of the `with` block."""

    def __init__(self, server: Server, clients_count: int) -> None:
        self.name, self.epoll = server.name, select.epoll()
        self.connections: dict[int, socket.socket] = {}
        for _ in range(clients_count):
            connection = server.connect().socket
            connection.setblocking(False)
            self.epoll.register(connection, select.EPOLLIN)
            self.connections[connection.fileno()] = connection

    def send(self, payloads: Iterator[bytes], total: int, rate: int) -> list[float]:
        """Sends `total` requests, `rate` in a second. Returns latencies in ms, from the moment a request is written.

        A request whose turn comes while every connection waits for a reply counts from its turn, so that a server that
        stalls cannot hide it. A reply must arrive in one piece.
        """
        free = collections.deque(self.connections.values())
        sent_at: dict[int, float] = {}
        latencies: list[float] = []
        start = time.perf_counter()
        number = 0
        # The last span of time in which no connection was free.
        busy_from, busy_until = start, start
        deadline = start + total / rate + 30
        while len(latencies) < total:
            now, turn = time.perf_counter(), start + number / rate
            if now > deadline:
                raise Failure(f"{self.name} answered {len(latencies)} of {total} paced requests")
            # One request at a time, so that no reply waits behind a burst of sends.
            if number < total and free and turn <= now:
                connection = free.popleft()
                is_held_up = turn < busy_until
                sent_at[connection.fileno()] = max(turn, busy_from) if is_held_up else now
                connection.send(next(payloads))
                number, turn = number + 1, turn + 1 / rate
                if not free and not is_held_up:
                    busy_from = now
            # epoll sleeps for whole milliseconds.
            is_due_soon = number < total and free and turn - now <= 0.001
            events = self.epoll.poll(0 if is_due_soon else 0.001)
            if not events:
                os.sched_yield()  # the server may wait for this CPU
            for descriptor, _ in events:
                if not free:
                    busy_until = time.perf_counter()
                connection = self.connections[descriptor]
                reply = receive(connection)
                if reply[:1] == b"-":
                    raise Failure(f"{self.name} answered {reply[:100]!r}")
                latencies.append((time.perf_counter() - sent_at[descriptor]) * 1000)
                free.append(connection)
        return latencies

    def __enter__(self) -> Self:
        gc.collect()
        gc.disable()
        return self

    def __exit__(self, *_: object) -> None:
        gc.enable()
        for connection in self.connections.values():
            connection.close()
        self.epoll.close()


def percentiles(latencies: list[float]) -> Figures:
    ordered = sorted(latencies)
    return {name: ordered[len(ordered) * rank // 1000] for name, rank in (("p50", 500), ("p99", 990), ("p99.9", 999))}


def paced(server: Server, rate: int, seconds: float, options: argparse.Namespace) -> Figures:
    """Half GET, half SET at `rate` requests per second; latencies in ms."""
    payloads = []
    for number in range(2000):
        name = key(number * 7919 % options.keyspace)
        payloads.append(request("GET", name) if number % 2 else request("SET", name, VALUE))
    total = int(rate * seconds)
    with Pacer(server, options.clients) as pacer:
        cpu_before, start = server.cpu_ns(), time.perf_counter()
        latencies = pacer.send(itertools.cycle(payloads), total, rate)
        throughput, used = total / (time.perf_counter() - start), server.cpu_ns() - cpu_before
    return {"throughput": throughput, **percentiles(latencies), "cpu": used / total / 1000}

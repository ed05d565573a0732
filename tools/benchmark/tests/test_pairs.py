"""The intervals, the order of the turns and the tables, on made-up figures."""

import argparse
import contextlib
import math
import random
import signal
import threading
import unittest
from collections.abc import Iterator

from benchmark.pairs.intervals import Interval, interval, median_of_side, ratio_of_round, ratio_of_sides
from benchmark.pairs.table import CPU, MEAN, RATE, Comparison, rate_and_cpu, ratios_to_best
from benchmark.pairs.turns import Figures, Round, Schedule, Sides

RUNS_COUNT = 400


def schedule(seed: int = 1) -> Schedule:
    return Schedule("test", argparse.Namespace(seed=seed, asked_rounds=None, quick=False), 10)


class Machine:
    """Its speed drifts, some turns are disturbed, and each process is a little faster or slower for all its life."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.schedule = schedule(seed)
        self.drift = 0.0

    def turn(self, speed: float) -> Figures:
        self.drift = 0.95 * self.drift + self.random.gauss(0, 0.03)
        disturbance = 0.5 if self.random.random() < 0.03 else 1
        rate = speed * disturbance * math.exp(self.drift + self.random.gauss(0, 0.02))
        return Figures(rate, 1 / rate)

    def round(self, speeds: dict[str, float]) -> Round:
        processes = {name: speed * math.exp(self.random.gauss(0, 0.015)) for name, speed in speeds.items()}
        return self.schedule.take_turns(processes, self.turn, 10)


def intervals_of_runs(true_ratio: float, rounds_count: int) -> Iterator[Interval]:
    machine = Machine(rounds_count)
    for _ in range(RUNS_COUNT):
        rounds = [machine.round({"a": true_ratio, "b": 1}) for _ in range(rounds_count)]
        yield interval(ratios_to_best(rounds, RATE, "a", ["b"]))


def steady(**rates: float) -> Round:
    return {name: [Figures(rate, 1e9 / rate)] for name, rate in rates.items()}


class Intervals(unittest.TestCase):
    def test_bounds_are_those_of_students_t(self) -> None:
        # The logarithms 1, 2 and 3 have the mean 2 and the deviation 1.
        value, bounds = interval([math.exp(1), math.exp(2), math.exp(3)])
        assert bounds
        self.assertEqual([round(math.log(one), 3) for one in (value, *bounds)], [2, -0.484, 4.484])

    def test_one_round_has_no_bounds_and_no_mark(self) -> None:
        self.assertEqual(interval([2]).marked_text(is_higher_better=True), "2.000")

    def test_any_number_of_rounds_has_bounds(self) -> None:
        self.assertTrue(all(interval([1.0] * count).bounds == (1, 1) for count in range(2, 100)))

    def test_a_disturbed_turn_leaves_its_round_as_it_is(self) -> None:
        self.assertAlmostEqual(ratio_of_round([2, 4, 0.1, 8, 6], [1, 2, 3, 4, 3]), 2)

    def test_rounds_that_agree_have_narrow_bounds_however_their_passes_differ(self) -> None:
        rounds = [{"a": [1, 8], "b": [1, 2]}, {"a": [40, 10], "b": [10, 10]}]
        self.assertEqual(ratio_of_sides(rounds, "a", "b").text(), "2.00 (2.00 to 2.00)")
        self.assertEqual(median_of_side(rounds, "a"), 9)

    def test_exchanged_sides_give_the_inverse(self) -> None:
        ours, theirs = [3, 1, 4, 1, 5, 9], [2, 7, 1, 8, 2, 8]
        self.assertAlmostEqual(ratio_of_round(ours, theirs) * ratio_of_round(theirs, ours), 1)

    def test_equal_programs_are_marked_in_one_run_of_twenty(self) -> None:
        for rounds_count in (3, 10):
            marked_count = sum(bool(one.mark(True)) for one in intervals_of_runs(1, rounds_count))
            self.assertAlmostEqual(marked_count / RUNS_COUNT, 0.05, delta=0.03)

    def test_a_loss_of_a_twentieth_is_nearly_always_marked(self) -> None:
        marked_count = sum(one.mark(True) == "worse" for one in intervals_of_runs(0.95, 10))
        self.assertGreater(marked_count / RUNS_COUNT, 0.9)


class Schedules(unittest.TestCase):
    def order(self, seed: int) -> str:
        names: list[str] = []

        def turn(name: str) -> Figures:
            names.append(name)
            return Figures(1, 1)

        schedule(seed).take_turns({name: name for name in "abc"}, turn, 50)
        return "".join(names)

    def test_the_seed_decides_on_the_order(self) -> None:
        self.assertEqual(self.order(1), self.order(1))
        self.assertNotEqual(self.order(1), self.order(2))

    def test_each_pass_has_each_side_once_in_any_order(self) -> None:
        order = self.order(1)
        passes = {order[start : start + 3] for start in range(0, len(order), 3)}
        self.assertEqual(passes, {"abc", "acb", "bac", "bca", "cab", "cba"})

    def test_a_failed_start_stops_the_other_sides(self) -> None:
        stopped = set()

        @contextlib.contextmanager
        def start(name: str, template: str) -> Iterator[None]:
            if not template:
                raise OSError(name)
            try:
                yield
            finally:
                stopped.add(name)

        with self.assertRaises(OSError), schedule().started({"a": "a", "b": "", "c": "c"}, start):
            pass
        self.assertEqual(stopped, {"a", "c"})

    def test_a_signal_waits_until_all_sides_have_started_and_then_stops_them(self) -> None:
        events = []

        def leave(*_: object) -> None:
            events.append("signal")
            raise SystemExit

        @contextlib.contextmanager
        def start(name: str, template: str) -> Iterator[None]:
            signal.pthread_kill(main_thread, signal.SIGTERM)
            events.append("start")
            try:
                yield
            finally:
                events.append("stop")

        main_thread = threading.get_ident()
        self.addCleanup(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, leave))
        with self.assertRaises(SystemExit), schedule().started({"a": "a", "b": "b"}, start):
            events.append("turns")
        self.assertEqual(events, ["start", "start", "signal", "stop", "stop"])


class Tables(unittest.TestCase):
    def comparison(self) -> Comparison:
        sides = Sides({"slotcore": "", "before": ""}, {"redis": "", "valkey": ""}, {})
        results = {
            "gain": [steady(slotcore=8000, before=4000, redis=1000, valkey=2000)] * 2,
            "loss": [steady(slotcore=1000, before=2000, redis=1000, valkey=500)] * 2,
            "noise": [steady(slotcore=2000, before=rate, redis=1000, valkey=1000) for rate in (1900, 2200)],
        }
        return Comparison(schedule(), sides, results, has_mean=True)

    def test_each_row_has_its_own_better_peer(self) -> None:
        lines = self.comparison().beside_peers(rate_and_cpu, [RATE, CPU])
        ratios = {line[0]: tuple(cell.split()[0] for cell in line[-2:]) for line in lines[1:]}
        wanted = {"gain": ("4.00", "0.25"), "loss": ("1.00", "1.00"), "noise": ("2.00", "0.50")}
        self.assertEqual(ratios, wanted | {MEAN: ("2.00", "0.50")})

    def test_a_single_reference_is_named(self) -> None:
        sides = Sides({"slotcore": ""}, {"redis": ""}, {})
        comparison = Comparison(schedule(), sides, {"load": [steady(slotcore=2, redis=1)]})
        self.assertEqual(comparison.beside_peers(rate_and_cpu, [RATE])[0][-1], "Requests, to redis")

    def test_the_better_peer_is_the_same_in_all_rounds(self) -> None:
        rounds = [steady(a=2, b=1, c=4), steady(a=2, b=2, c=1)]
        self.assertEqual([round(ratio, 6) for ratio in ratios_to_best(rounds, RATE, "a", "bc")], [0.5, 2])

    def test_more_requests_and_less_cpu_time_are_better(self) -> None:
        lines = self.comparison().beside_rival("before", rate_and_cpu)
        marks = [[cell.split(")")[1].strip() for cell in line[-2:]] for line in lines[1:4]]
        self.assertEqual(marks, [["better", "better"], ["worse", "worse"], ["", ""]])

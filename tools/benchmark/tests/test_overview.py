"""The README's table and chart, and the parts of other tables that the manual shows."""

import argparse
import unittest
from xml.etree import ElementTree

from benchmark import chart, overview, page
from benchmark.pairs.intervals import Interval
from benchmark.pairs.table import CPU, Comparison, cpu_alone
from benchmark.pairs.turns import Figures, Schedule, Sides
from benchmark.speed import paired

TITLES = {"slotcore": "slotcore", "redis": "Redis 8", "valkey": "Valkey 9"}
SIDES = Sides({"slotcore": ""}, {"redis": "", "valkey": ""}, {})


def compared(cpu_ns: dict[str, float], has_mean: bool = False) -> Comparison:
    """Two equal rounds of each load. slotcore takes `cpu_ns`, and the better peer 2 µs."""
    schedule = Schedule("test", argparse.Namespace(seed=1, asked_rounds=2), 2)
    results = {
        title: [{name: [Figures(1e9 / ns, ns)] for name, ns in zip(TITLES, (own_ns, 4000, 2000), strict=True)}] * 2
        for title, own_ns in cpu_ns.items()
    }
    return Comparison(schedule, SIDES, results, has_mean)


class Table(unittest.TestCase):
    def test_a_load_has_both_ratios_to_the_better_peer(self) -> None:
        lines, _ = overview.report(overview.load_rows(compared({"GET": 1000})), TITLES)
        self.assertEqual(lines[1][:4], ("GET", "1000 (1.0)", "250 (4.0)", "500 (2.0)"))
        self.assertEqual(lines[1][4:], ("2.00 ±0.00", "0.50 ±0.00"))

    def test_a_short_interval_encloses_both_bounds(self) -> None:
        self.assertEqual(Interval(2, (1.6, 2.5)).short_text(), "2.00 ±0.50")
        self.assertEqual(Interval(0.28, (0.11, 0.73)).short_text(), "0.28 (0.11 to 0.73)")

    def test_each_load_fits_a_line_of_the_readme(self) -> None:
        cpu_ns = {load.name: 600.0 for group in overview.GROUPS for load in group.workloads}
        lines, _ = overview.report(overview.load_rows(compared(cpu_ns)), TITLES)
        self.assertLessEqual(max(map(len, page.markdown(lines).splitlines())), 100)

    def test_a_cost_is_compared_with_the_cheaper_peer(self) -> None:
        row = overview.cost_row("Wait", "{:.0f} ms", [{"slotcore": [2], "redis": [4], "valkey": [8]}], SIDES.peers)
        self.assertEqual(overview.report([row], TITLES)[0][1], ("Wait", "2 ms", "4 ms", "8 ms", "", "0.50"))


class Chart(unittest.TestCase):
    def test_the_colour_shows_who_is_ahead(self) -> None:
        for cpu_ns, mark in ((1000, "better"), (3000, "worse"), (2000, "")):
            drawn = overview.draw(overview.report(overview.load_rows(compared({"<GET>": cpu_ns})), TITLES))
            bars = [one.get("stroke") for one in ElementTree.fromstring(drawn) if one.get("opacity")]
            self.assertEqual(bars, [chart.MARK_COLOURS[mark]] * 2)

    def test_a_wide_interval_ends_with_the_axis(self) -> None:
        parts = chart.ratio_panel(0, "", [Interval(1, (0.1, 1000))], is_higher_better=True)
        self.assertIn(f"m0 -4H{chart.BARS_WIDTH}.0m", "".join(parts))


class Excerpts(unittest.TestCase):
    def test_the_manual_does_not_repeat_a_load_of_the_readme(self) -> None:
        lines = overview.other_loads(compared({"GET, 1 client": 1000, "Other": 1000}).report())
        self.assertEqual([line[0] for line in lines], ["Load", "Other"])

    def test_the_mean_of_commands_counts_the_rows_that_are_left_out(self) -> None:
        lines = paired.commands_behind(compared({"GET": 125, "INFO": 8000}, has_mean=True).report(cpu_alone, [CPU]))
        self.assertEqual([line[0] for line in lines], ["Load", "Geometric mean of all 2 loads", "INFO"])
        self.assertEqual(lines[1][-1], "0.50 (0.50 to 0.50)")

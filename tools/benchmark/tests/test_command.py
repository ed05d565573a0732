"""The command line, the programs that it names, and the pages that it rewrites."""

import argparse
import contextlib
import io
import pathlib
import subprocess
import tempfile
import unittest
from unittest import mock

from benchmark import arguments, page, programs
from benchmark.cluster import six_nodes
from benchmark.cores import scaling
from benchmark.rounds import Report
from benchmark.run import contestants
from benchmark.server import Failure
from benchmark.speed import comparison, redis_benchmark

PAGE = "<!-- paired -->\n\nText\n\n<!-- mixes -->\n\n| old |\n|---|\n| 1 |\n\nEnd\n"


def parse(*words: object) -> argparse.Namespace:
    with mock.patch("sys.argv", ["bench", *map(str, words)]), contextlib.redirect_stderr(io.StringIO()):
        return arguments.parse()


class Pages(unittest.TestCase):
    def setUp(self) -> None:
        self.page = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "page.md"
        self.page.write_text(PAGE)

    def test_one_table_is_written_and_the_others_stay(self) -> None:
        self.assertEqual(parse("--page", self.page, "--only", "paired").only, {"paired"})
        for cell in ("first", "second"):
            page.rewrite(self.page, "paired", ([("new",), (cell,)], []), [])
            self.assertEqual(self.page.read_text(), PAGE.replace("Text", f"| new |\n|---|\n| {cell} |\n\nText"))

    def test_a_part_of_the_rows_cannot_replace_a_table(self) -> None:
        with self.assertRaises(SystemExit):
            parse("--page", self.page, "--only", "paired", "--command", "GET")

    def test_a_whole_page_goes_with_before(self) -> None:
        self.assertLessEqual({"paired", "mixes"}, parse("--page", self.page, "--before", "HEAD").only)

    def test_the_chart_has_only_the_servers_of_its_table(self) -> None:
        rates = {"slotcore": 3000, "before": 2000, "redis": 1000}
        report: Report = [("Load", "slotcore", "redis")], [{"parameter": "Cache", "requests_per_s": rates}]
        page.rewrite(self.page, "mixes", report, [])
        chart = self.page.with_name("mixes.svg").read_text()
        self.assertEqual([name for name in rates if name in chart], ["slotcore", "redis"])


class Rows(unittest.TestCase):
    def test_the_printed_title_chooses_a_row_of_redis_benchmark(self) -> None:
        loads = comparison.chosen(redis_benchmark.LOADS, parse("--command", "-c 1`, no files|always"))
        self.assertEqual([load.fsync for load in loads], [None, "always"])

    def test_one_row_of_six_nodes_can_be_chosen(self) -> None:
        self.assertEqual(comparison.chosen(list(six_nodes.LOADS), parse("--command", "6 clients")), ["6 clients"])

    def test_several_words_choose_rows_of_scaling(self) -> None:
        rows = scaling.chosen_rows(parse("--only", "scaling", "--rows", "two-cores", "--command", "GET|SET"), [])
        self.assertEqual({row.load.kind for row in rows}, {"GET", "SET"})


class Programs(unittest.TestCase):
    def test_another_server_cannot_take_the_place_of_a_peer(self) -> None:
        options = parse("--server", "valkey=other")
        self.assertEqual(contestants(options, {"redis": ""}, "")[-1].name, "valkey")
        with self.assertRaises(Failure):
            contestants(options, {"redis": "", "valkey": ""}, "")

    def test_an_interrupted_copy_of_a_commit_is_not_kept(self) -> None:
        def build(source: pathlib.Path, target: pathlib.Path) -> pathlib.Path:
            target.mkdir(exist_ok=True)
            (target / "built").write_text("whole")
            return target / "built"

        def copy_a_part(source: pathlib.Path, destination: pathlib.Path) -> None:
            destination.write_text("part")
            raise SystemExit

        target = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.multiple(programs, TARGET=target, build_local=build))
        self.enterContext(mock.patch("subprocess.run", return_value=subprocess.CompletedProcess([], 0, "1234abcd")))
        with mock.patch("shutil.copy", copy_a_part), self.assertRaises(SystemExit):
            programs.build_commit("HEAD")
        self.assertEqual(programs.build_commit("HEAD").read_text(), "whole")

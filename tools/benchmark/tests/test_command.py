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
from benchmark.run import Run, contestants
from benchmark.server import Failure
from benchmark.speed import comparison, redis_benchmark

PAGE = "<!-- paired -->\n\nText\n\n<!-- commands -->\n\n| old |\n|---|\n| 1 |\n\nEnd\n"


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
            page.rewrite(self.page, "paired", [("new",), (cell,)])
            self.assertEqual(self.page.read_text(), PAGE.replace("Text", f"| new |\n|---|\n| {cell} |\n\nText"))

    def test_a_part_of_the_rows_cannot_replace_a_table(self) -> None:
        with self.assertRaises(SystemExit):
            parse("--page", self.page, "--only", "paired", "--command", "GET")

    def test_a_whole_page_goes_with_before(self) -> None:
        self.assertLessEqual({"paired", "commands"}, parse("--page", self.page, "--before", "HEAD").only)

    def test_a_chart_is_written_only_where_the_page_shows_it(self) -> None:
        page.rewrite(self.page, "paired", [("new",)], "<svg/>")
        self.assertEqual(list(self.page.parent.iterdir()), [self.page])
        self.page.write_text(f"![Ratios](docs/paired.svg)\n\n{PAGE}")
        page.rewrite(self.page, "paired", [("new",)], "<svg/>")
        self.assertEqual((self.page.parent / "docs/paired.svg").read_text(), "<svg/>")

    def test_the_readme_has_a_place_for_the_overview_and_its_chart(self) -> None:
        readme = programs.ROOT / "README.md"
        self.assertEqual(parse("--page", readme).only, {"page", "overview"})
        self.assertEqual(page.chart_path(readme, "overview"), programs.ROOT / "docs/reference/overview.svg")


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
    def test_a_missing_peer_is_reported_before_the_build(self) -> None:
        options = parse("--redis", "other", "--peers", "redis,valkey", "--valkey9", "")
        self.enterContext(mock.patch("shutil.which", return_value=None))
        with mock.patch.object(programs, "build_local") as build, self.assertRaisesRegex(Failure, "micromamba create"):
            Run(options, uses_peers=True)
        build.assert_not_called()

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

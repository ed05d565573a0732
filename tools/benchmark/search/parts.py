"""The options of `tools/bench --only search`, and the order of its parts."""

import argparse
import pathlib

from benchmark import programs
from benchmark.rounds import Report, print_table
from benchmark.run import Run
from benchmark.search import cores, documents, images, imports, vectors, waits
from benchmark.search.servers import REFERENCE, templates
from benchmark.server import Failure

PARTS = {
    "documents": documents.table,
    "vectors": vectors.table,
    "cores": cores.table,
    "imports": imports.table,
    "waits": waits.table,
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("--only search")
    group.add_argument(
        "--search-parts", type=part_names, default=list(PARTS), help=f"of {', '.join(PARTS)} (default: all)"
    )
    group.add_argument(
        "--search-reference",
        metavar="COMMAND",
        help="starts a Redis with the search module, with {port} and {dir} (default: slotcore runs alone)",
    )
    group.add_argument("--search-cores", type=int, default=1, help="cores of slotcore, all active (default 1)")
    group.add_argument("--search-documents", type=int, default=100_000, help="of the part documents (default 100,000)")
    group.add_argument(
        "--search-vectors", type=int, default=20_000, help="of the part vectors (default 20,000, at most 60,000)"
    )
    group.add_argument(
        "--search-sizes", type=sizes, default=[10_000, 100_000], help="of the part cores (default 10000,100000)"
    )
    group.add_argument(
        "--search-wait-documents", type=int, default=1_000_000, help="of the part waits (default 1,000,000)"
    )
    group.add_argument(
        "--search-images",
        metavar="FOLDER",
        type=pathlib.Path,
        default=images.DEBIAN_FOLDER,
        help="the files of Fashion-MNIST (default: those of Debian's dataset-fashion-mnist)",
    )


def part_names(text: str) -> list[str]:
    names = text.split(",")
    if unknown := set(names) - set(PARTS):
        raise argparse.ArgumentTypeError(f"{', '.join(sorted(unknown))} is not one of {', '.join(PARTS)}")
    return names


def sizes(text: str) -> list[int]:
    counts = [int(word) for word in text.split(",")]
    if min(counts) < vectors.NEAREST_COUNT:
        raise argparse.ArgumentTypeError(f"each size must be at least {vectors.NEAREST_COUNT}")
    return counts


def tables(run: Run) -> Report:
    """Prints the table of each part at once, so a later failure cannot lose it."""
    if "vectors" in run.options.search_parts:
        images.check(run.options.search_images, run.options.search_vectors, vectors.NEAREST_COUNT)
    programs.print_versions({name: template for name, template in templates(run).items() if name == REFERENCE})
    rows: list[dict[str, object]] = []
    for name in run.options.search_parts:
        lines, its_rows = PARTS[name](run)
        print_table(lines)
        print(flush=True)
        rows += its_rows
    if different := [str(row["parameter"]) for row in rows if row.get("same_totals") is False]:
        raise Failure(f"the servers return different totals for: {', '.join(different)}")
    return [], rows

"""Prints the last lines of tools/test: the skipped tests by reason, and how many tests passed and failed.

Its argument is the folder with the output of each job. The file `retried` there has that of tools/retry.
"""

import re
import sys
from collections import defaultdict
from pathlib import Path

RESULT = re.compile(r"^test result: \w+\. (\d+) passed;", re.MULTILINE)
# A test writes this past the capture of its output, so it can stand in the middle of a line.
SKIPPED = re.compile(r"SKIPPED (.+?): (.+)")


def summary(outputs: str, retried: str) -> list[str]:
    """The lines for these outputs of the test programs and of tools/retry."""
    skipped: defaultdict[str, set[str]] = defaultdict(set)
    for test, reason in SKIPPED.findall(outputs):
        skipped[reason].add(test)
    lines = [f"{len(tests)} skipped, wholly or in part: {reason}" for reason, tests in sorted(skipped.items())]
    flaky = sum(line.startswith("FLAKY ") for line in retried.splitlines())
    if flaky:
        lines.append(f"{flaky} passed only when run again: see FLAKY above")
    passed = sum(int(count) for count in RESULT.findall(outputs)) + flaky
    # A program that hangs or does not build has no result, but tools/retry names it.
    failed = sum(line.startswith("FAILED ") for line in retried.splitlines())
    return [*lines, f"{passed} passed, {failed} failed"]


def main() -> None:
    texts = {path.name: path.read_text(errors="replace") for path in Path(sys.argv[1]).iterdir()}
    retried = texts.pop("retried", "")
    print("\n".join(summary("\n".join(texts.values()), retried)))


if __name__ == "__main__":
    main()

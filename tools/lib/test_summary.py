"""Prints the last lines of tools/test: the skipped tests by reason, and how many tests passed and failed.

Its argument is the folder with the output of each job. The file `retried` there has that of tools/retry.
"""

import re
import sys
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

RESULT = re.compile(r"^test result: \w+\. (\d+) passed;", re.MULTILINE)
# A test writes this past the capture of its output, so it can stand in the middle of a line.
SKIPPED = re.compile(r"SKIPPED (\S+) \(.*?\): (.+)")


def summary(outputs: Iterable[str], retried: str) -> list[str]:
    """The lines for the outputs of the jobs and of tools/retry. A test that has left out anything has not passed."""
    reasons: Counter[str] = Counter()
    passed = skipped = 0
    for output in outputs:
        # Each result ends the run of one program. Another run may have the same tests.
        parts = RESULT.split(output)
        for run, count in zip(parts[::2], parts[1::2], strict=False):
            # The program lists the tests that have failed, and counts all others as passed.
            skips = {(test, reason) for test, reason in SKIPPED.findall(run) if f"\n    {test}\n" not in run}
            reasons.update(reason for _, reason in skips)
            skipped_here = len({test for test, _ in skips})
            skipped += skipped_here
            passed += int(count) - skipped_here
    lines = [f"{count} skipped, wholly or in part: {reason}" for reason, count in sorted(reasons.items())]
    flaky = sum(line.startswith("FLAKY ") for line in retried.splitlines())
    if flaky:
        lines.append(f"{flaky} passed only when run again: see FLAKY above")
    # A program that hangs or does not build has no result, but tools/retry names it.
    failed = sum(line.startswith("FAILED ") for line in retried.splitlines())
    return [*lines, f"{passed + flaky} passed, {failed} failed, {skipped} skipped"]


def main() -> None:
    texts = {path.name: path.read_text(errors="replace") for path in Path(sys.argv[1]).iterdir()}
    retried = texts.pop("retried", "")
    print("\n".join(summary(texts.values(), retried)))


if __name__ == "__main__":
    main()

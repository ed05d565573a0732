"""The statistics of a comparison. It has no input or output.

Turns of one round are not independent. A slow moment of the machine lasts for many of them, and a process keeps its
memory layout and its hash seeds. So a round gives only one value, and the interval comes from how the rounds differ.
All sums are of logarithms, so that the ratio of A to B is the inverse of that of B to A.
"""

import math
import statistics
from collections.abc import Mapping, Sequence
from typing import NamedTuple

# A round leaves out this part of its highest ratios, and of its lowest. In such pairs, one turn was disturbed.
TRIMMED_SHARE = 0.2
# Up to this multiple of its estimate, the upper bound of an interval is about as far away as the lower one.
SHORT_BOUND_MAX = 1.25
# The 97.5th percentile of Student's t, by degrees of freedom. Those in between take the next larger percentile.
STUDENT_T = {1: 12.706, 2: 4.303, 3: 3.182, 4: 2.776, 5: 2.571, 6: 2.447, 7: 2.365, 8: 2.306, 9: 2.262, 10: 2.228}
STUDENT_T |= {11: 2.201, 12: 2.179, 14: 2.145, 16: 2.120, 19: 2.093, 24: 2.064, 29: 2.045, 39: 2.023, 59: 2.001}

# One figure for each pass, by side and round.
Rounds = Sequence[Mapping[str, Sequence[float]]]


class Interval(NamedTuple):
    """An estimate, and the bounds that enclose the true value in 95 % of all runs. One round gives no bounds."""

    value: float
    bounds: tuple[float, float] | None

    def text(self, digits: int = 2) -> str:
        if self.bounds is None:
            return f"{self.value:.{digits}f}"
        return f"{self.value:.{digits}f} ({self.bounds[0]:.{digits}f} to {self.bounds[1]:.{digits}f})"

    def short_text(self) -> str:
        """With the distance to the upper bound, which is the farther one. A wide interval is too lopsided for that."""
        if self.bounds is None or self.bounds[1] > self.value * SHORT_BOUND_MAX:
            return self.text()
        return f"{self.value:.2f} ±{self.bounds[1] - self.value:.2f}"

    def mark(self, is_higher_better: bool) -> str:
        """The word "better" or "worse" if 1 is outside of the bounds, or else nothing."""
        if self.bounds is None or self.bounds[0] <= 1 <= self.bounds[1]:
            return ""
        return "better" if (self.value > 1) == is_higher_better else "worse"

    def marked_text(self, is_higher_better: bool) -> str:
        """It has three digits, because a bound near 1 decides on the mark."""
        return f"{self.text(3)} {self.mark(is_higher_better)}".rstrip()


def ratio_of_round(values: Sequence[float], references: Sequence[float]) -> float:
    """The trimmed geometric mean of the ratios of the pairs. Both sequences have one figure for each pass."""
    ratios = sorted(value / reference for value, reference in zip(values, references, strict=True))
    trimmed_count = int(TRIMMED_SHARE * len(ratios))
    return statistics.geometric_mean(ratios[trimmed_count : len(ratios) - trimmed_count])


def interval(ratios: Sequence[float]) -> Interval:
    """The geometric mean of one ratio for each round. Each round must have had new processes on both sides."""
    logarithms = [math.log(ratio) for ratio in ratios]
    mean = statistics.fmean(logarithms)
    if len(ratios) < 2:
        return Interval(math.exp(mean), None)
    factor = STUDENT_T[max(freedom for freedom in STUDENT_T if freedom < len(ratios))]
    reach = factor * statistics.stdev(logarithms) / math.sqrt(len(ratios))
    return Interval(math.exp(mean), (math.exp(mean - reach), math.exp(mean + reach)))


def ratio_of_sides(rounds: Rounds, name: str, reference: str) -> Interval:
    return interval([ratio_of_round(one[name], one[reference]) for one in rounds])


def median_of_side(rounds: Rounds, name: str) -> float:
    return statistics.median(figure for one in rounds for figure in one[name])

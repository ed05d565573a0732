"""Compares servers in pairs, and gives each ratio a 95 % interval.

A *side* is one program under comparison. In a *turn*, one side gets the load while the others rest. In a *pass*, each
side has one turn, in a random order. Two turns of one pass are a *pair*. A *round* is some passes on new processes.

    turns.py       the sides, the order of their turns, and the figures that these give
    generated.py   rounds whose load comes from load.rs
    intervals.py   pairs to one ratio for each round, and these to an interval
    table.py       the printed tables, and the rows for `--json`
"""

"""The code of tools/bench. measurements.py lists all measurements. They are in the sub-packages, by topic."""

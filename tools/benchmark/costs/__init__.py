"""Measurements of how commands grow with their data, and of the pauses that they cause."""

"""Measurements of a node with several cores."""

"""Measurements of memory and of hit rates."""

"""Measurements of clusters with several nodes."""

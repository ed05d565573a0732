"""Measurements of throughput, latency and CPU time per request."""

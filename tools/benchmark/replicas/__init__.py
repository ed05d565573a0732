"""Measurements of replication and of failover groups."""

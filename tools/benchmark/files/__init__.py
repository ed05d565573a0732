"""Measurements of snapshots, append-only files and backups."""

"""Helpers that several tools share. They are not commands."""

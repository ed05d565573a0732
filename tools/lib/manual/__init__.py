"""The parts of tools/manual-test."""

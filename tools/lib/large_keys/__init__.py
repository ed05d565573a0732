"""The parts of tools/large-keys."""

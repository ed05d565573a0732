"""The parts of tools/ordinary-life."""

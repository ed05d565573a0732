"""The parts of tools/ordinary-matrix."""

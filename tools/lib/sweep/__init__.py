"""The parts of tools/container-sweep."""

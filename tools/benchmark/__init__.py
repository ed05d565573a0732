"""The parts of tools/bench: servers, peers, the load generator, and the measurements of several cores."""

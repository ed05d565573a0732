"""Unit tests of tools/bench. They start no server. tools/check runs them."""

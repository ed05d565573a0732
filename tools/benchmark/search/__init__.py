"""Measurements of search indexes: documents, vectors, and the wait of other clients."""

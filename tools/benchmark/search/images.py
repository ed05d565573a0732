"""Reads the images of Fashion-MNIST as vectors of 32-bit floats, little-endian."""

import gzip
import pathlib
import struct

from benchmark.server import Failure

DEBIAN_FOLDER = pathlib.Path("/usr/share/datasets/fashion-mnist")
TRAINING_FILE = "train-images-idx3-ubyte.gz"
TEST_FILE = "t10k-images-idx3-ubyte.gz"
TRAINING_COUNT = 60_000
DIMENSIONS = 28 * 28
# A file has a header, and then one byte for each pixel.
HEADER_BYTES = 16


def check(folder: pathlib.Path, count: int, count_min: int) -> None:
    """Raises Failure unless the folder can give so many training images."""
    if not count_min <= count <= TRAINING_COUNT:
        raise Failure(f"--search-vectors needs a number from {count_min} to {TRAINING_COUNT:,}")
    for name in (TRAINING_FILE, TEST_FILE):
        if not (folder / name).is_file():
            raise Failure(f"{folder / name} is missing; install dataset-fashion-mnist, or use --search-images")


def read(path: pathlib.Path, count: int) -> list[bytes]:
    """The first images of a file."""
    vector = struct.Struct(f"<{DIMENSIONS}f")
    try:
        with gzip.open(path) as file:
            file.read(HEADER_BYTES)
            return [vector.pack(*file.read(DIMENSIONS)) for _ in range(count)]
    except (OSError, EOFError, struct.error) as error:
        raise Failure(f"{path} does not have {count:,} images: {error}") from error

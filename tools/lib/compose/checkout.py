"""A checkout with the defaults of Git for Windows: CRLF line ends, and files in the place of links."""

import os
import pathlib
import subprocess
import tempfile

from cluster import must
from engine import Compose, run

SCRIPTS = ("tools/docker/entrypoint", "tools/docker/valkey-cli", "tools/guided-build")
FILES = (*SCRIPTS, "conf/compose", "conf/seccomp-io_uring.json")


def check(root: str) -> str:
    """Checks out the files of git's index. Returns a line for the report."""
    listed = subprocess.run(["git", "-C", root, "ls-files", "--", *FILES], capture_output=True, text=True)
    if listed.returncode != 0 or not listed.stdout:
        return "Windows: not checked, since this is no repository"
    settings = pathlib.Path(root, "conf/compose/.env")
    must(os.path.realpath(settings) == os.path.realpath(f"{root}/.env"), f"{settings} does not lead to .env")
    with tempfile.TemporaryDirectory() as folder:
        git = ("git", "-C", root, "-c", "core.autocrlf=true", "-c", "core.symlinks=false")
        run(*git, "checkout-index", f"--prefix={folder}/", "--stdin", told=listed.stdout)
        for script in SCRIPTS:
            must(b"\r" not in pathlib.Path(folder, script).read_bytes(), f"{script} gets CRLF line ends")
        place = pathlib.Path(folder, "conf/compose")
        must("=" in (place / ".env").read_text(), "conf/compose/.env becomes a line that compose refuses")
        nat = Compose("windows", ["nat.yml"], place, {"SLOTCORE_PASSWORD": "word"})
        said = nat("config", may_fail=True)
        must("--env-file" in said, f"nat.yml opens ports although it has not read .env: {said[:300]}")
    return "Windows: scripts keep their line ends, compose reads its files, and nat.yml asks for --env-file"

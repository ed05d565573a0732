"""A reader's machine: a folder, a shell, and local nodes that stand for the addresses of the manual."""

import contextlib
import os
import pathlib
import re
import shlex
import signal
import subprocess
import tempfile
import time

from lib.manual import ports
from lib.manual.pages import Failure

ROOT = pathlib.Path(__file__).resolve().parents[3]
PASSWORD = "my-secret"
PATIENCE_S = 90
# The README's nodes, and the same as the guides show them on six machines. Each has its distance from the first port.
CLUSTER = {f"127.0.0.1:{7000 + number}": number for number in range(ports.ROW)}
CLUSTER |= {f"10.0.0.{number + 1}:7000": number for number in range(6)}
ADDRESS = re.compile(
    r"(?<= )(?:(?:-h (?P<option>\S+) )?-p |(?P<host>[a-z0-9.-]+(?=:)|\d+(?:\.\d+){3})(?P<separator>[: ]))"
    r"(?P<port>\d{4,5})\b"
)
# Variables outlast a command, as in one terminal. With FAKETTY, redis-cli prints what it prints there.
SHELL = """
set -aeo pipefail
source "$HOME/variables"
trap 'export -p >"$HOME/variables"' EXIT
login=(${1:+--user "$1"})
redis-cli() {
    if [ $BASH_SUBSHELL = 0 ]; then local -x FAKETTY=1; fi
    command redis-cli -e "${login[@]}" "$@"
}
slotcore() {
    if [[ $1 == check-* ]]; then command slotcore "$@"; else command slotcore "$@" "${login[@]}"; fi
}
"""


class Site:
    """Nodes start when a command first names them. They end with `stack`, which also removes their files."""

    def __init__(self, stack: contextlib.ExitStack, program: pathlib.Path, has_users: bool) -> None:
        self.stack = stack
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="slotcore-manual-")))
        self.first_port = self.new_port()
        self.other_ports: dict[str, int] = {}
        for name, target in (("tools", ROOT / "tools"), ("conf", ROOT / "conf"), ("slotcore", program)):
            (self.folder / name).symlink_to(target)
        (self.folder / "variables").touch()
        (self.folder / "backups").mkdir()
        self.environment = {
            "PATH": f"{self.folder}:{os.environ['PATH']}",
            "HOME": str(self.folder),
            "SLOTCORE_BIN": str(program),
            "CLUSTER_DIR": str(self.folder / "cluster"),
            "CLUSTER_PORT_BASE": str(self.first_port),
        }
        if has_users:
            self.turn_users_on()
        stack.callback(self.run, "tools/cluster stop")

    def turn_users_on(self) -> None:
        """`default` gets all rights, for tools/cluster and for examples that are the job of no shipped user."""
        users = (ROOT / "conf/users.acl").read_text().replace(" off ", f" on >{PASSWORD} ")
        file = self.folder / "users.acl"
        file.write_text(re.sub(r"(?m)^user default .*", r"\g<0> ~* &* +@all", users))
        self.environment |= {"SLOTCORE_ACLFILE": str(file), "SLOTCORE_MASTERUSER": "replica"}
        self.environment |= {"SLOTCORE_MASTERAUTH": PASSWORD, "REDISCLI_AUTH": PASSWORD}

    def new_port(self) -> int:
        return self.stack.enter_context(ports.lease())

    def run(self, command: str, user: str = "") -> str:
        """Returns the output of a command with real addresses. Raises `Failure` if it fails, or prints an error."""
        with subprocess.Popen(
            ["bash", "-c", SHELL + command, "bash", user],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
            start_new_session=True,
        ) as shell:
            try:
                output, _ = shell.communicate("yes\n", PATIENCE_S)
            except subprocess.TimeoutExpired:
                os.killpg(shell.pid, signal.SIGKILL)
                raise Failure(f"'{command}' does not end") from None
        if shell.returncode != 0 or re.search(r"\(error\)|^(ERR|NOPERM|NOAUTH|AUTH failed)", output, re.MULTILINE):
            raise Failure(f"'{command}' ends with {shell.returncode}, and prints\n{output}")
        return output

    def wait_for(self, command: str, user: str = "") -> str:
        """Repeats `run` until it succeeds."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            with contextlib.suppress(Failure):
                return self.run(command, user)
            time.sleep(0.1)
        return self.run(command, user)

    def serve(self, command: str, port: int) -> None:
        """Starts a server in a folder of its own, and waits until it listens."""
        folder = self.folder / str(port)
        folder.mkdir()
        with (folder / "log").open("w") as log:
            server = subprocess.Popen(shlex.split(command), cwd=folder, env=self.environment, stdout=log, stderr=log)
        self.stack.callback(server.wait)
        self.stack.callback(server.kill)
        self.wait_for(f": </dev/tcp/127.0.0.1/{port} || ! test -e /proc/{server.pid}/cwd")
        if server.poll() is not None:
            raise Failure(f"'{command}' ends, and prints\n{(folder / 'log').read_text()}")

    def start_node(self, shown: str, options: str) -> None:
        port = self.other_ports[shown] = self.new_port()
        self.serve(f"slotcore {options} --port {port} --bind 127.0.0.1 --repl-diskless-sync-delay 0", port)
        self.wait_for(f"redis-cli -p {port} ping")

    def port_of(self, shown: str) -> int:
        """Outside of the cluster, a port from 7000 on stands for an empty cluster node, and others for a single one."""
        if shown in CLUSTER:
            if not (self.folder / "cluster").exists():
                self.run("tools/cluster start")
                self.wait_for_cluster()
            return self.first_port + CLUSTER[shown]
        if shown not in self.other_ports:
            self.start_node(shown, "--cluster-enabled yes" if int(shown.split(":")[1]) >= 7000 else "")
        return self.other_ports[shown]

    def cluster_ports(self) -> list[int]:
        return [int(file.parent.name) for file in self.folder.glob("cluster/*/node.pid")]

    def wait_for_cluster(self) -> None:
        for port in self.cluster_ports():
            self.wait_for(f"slotcore health --ready 127.0.0.1:{port}")

    def localise(self, command: str) -> str:
        """Replaces the manual's addresses and absolute paths. Raises `Failure` if a client has no address."""

        def replace(found: re.Match[str]) -> str:
            port = self.port_of(f"{found['host'] or found['option'] or '127.0.0.1'}:{found['port']}")
            return f"127.0.0.1{found['separator']}{port}" if found["host"] else f"-p {port}"

        local, count = ADDRESS.subn(replace, command)
        if count < len(re.findall(r"\b(?:redis-cli |slotcore (?!check-))", command)) or " -h " in local:
            raise Failure(f"'{command}' needs an address, or it would reach a server outside of the test")
        return local if local.startswith("redis-cli") else local.replace(" /", " ./")

    def check_nodes(self) -> None:
        """Raises `Failure` if a node has ended, or has denied a request. Tools go on without some replies."""
        for port in [*self.cluster_ports(), *self.other_ports.values()]:
            denied = self.run(f"redis-cli -p {port} acl log")
            if denied != "(empty array)\n":
                raise Failure(f"a user lacks a right:\n{denied}")

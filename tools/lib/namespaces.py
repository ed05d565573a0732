"""Hosts for tools/lost-writes and tools/group-failovers: network namespaces with one router, and no way out."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence

IS_INSIDE = "SLOTCORE_IS_IN_NAMESPACE"


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


def become_router() -> None:
    """Starts this program again in namespaces of its own. Only that second run returns."""
    if IS_INSIDE not in os.environ:
        os.environ[IS_INSIDE] = "1"
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", "--mount", sys.executable, *sys.argv])
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    ip("link set lo up")
    with open("/proc/sys/net/ipv4/ip_forward", "w") as switch:
        switch.write("1")


class Host:
    """A namespace with an address, and a folder in `parent`."""

    def __init__(self, number: int, parent: str) -> None:
        self.name, self.address = f"node{number}", f"10.99.{number}.2"
        self.folder = os.path.join(parent, self.name)
        os.mkdir(self.folder)
        ip(f"netns add {self.name}")
        ip(f"link add {self.name} up type veth peer name eth0 netns {self.name}")
        ip(f"address add 10.99.{number}.1/24 dev {self.name}")
        for words in (f"address add {self.address}/24 dev eth0", "link set eth0 up", "link set lo up"):
            ip(f"-n {self.name} {words}")
        ip(f"-n {self.name} route add default via 10.99.{number}.1")

    def spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        """Starts a process here. Its output goes to the file `log` in the folder."""
        with open(os.path.join(self.folder, "log"), "ab") as log:
            return subprocess.Popen(["ip", "netns", "exec", self.name, *command], stdout=log, stderr=log)


@contextlib.contextmanager
def dropping(pairs: Sequence[tuple[Host, Host]]) -> Iterator[None]:
    """Drops the packets from the first to the second host of each pair. The router still reaches all."""
    rules = [f"iif {sender.name} to {receiver.address} blackhole" for sender, receiver in pairs]
    for rule in rules:
        ip(f"rule add {rule}")
    yield
    for rule in rules:
        ip(f"rule delete {rule}")

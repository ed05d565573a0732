"""Each compose file gives the directives of an env file to all of its nodes, and to no other service."""

import os
import pathlib
import tempfile

from cluster import connect, must
from engine import run

VARIABLES = {
    "SLOTCORE_MAXMEMORY": "123mb",
    "SLOTCORE_OPTIONS": "--maxmemory-policy allkeys-lfu --save '900 7'",
}
DIRECTIVES = {"maxmemory": str(123 << 20), "maxmemory-policy": "allkeys-lfu", "save": "900 7"}
NODE_SERVICES = {
    "docker-compose.yml": 6,
    "conf/compose/group.yml": 3,
    "conf/compose/scale.yml": 1,
    "conf/compose/nat.yml": 1,
}


def check(root: str) -> str:
    """Needs no engine. Returns a line for the report."""
    environment = {name: value for name, value in os.environ.items() if name not in VARIABLES}
    text = pathlib.Path(root, ".env.example").read_text()
    for name, value in VARIABLES.items():
        text = text.replace(f"\n{name}=\n", f"\n{name}={value}\n")
    environment.pop("SLOTCORE_CLUSTER_SECRET", None)
    text = text.replace("\nSLOTCORE_CLUSTER_SECRET=\n", "\nSLOTCORE_CLUSTER_SECRET=new-secret old-secret\n")
    environment.pop("SLOTCORE_PASSWORD", None)
    must_need_password(root, environment)
    text = text.replace("\nSLOTCORE_PASSWORD=\n", "\nSLOTCORE_PASSWORD=word\n")
    with tempfile.NamedTemporaryFile("w") as settings:
        print(text, file=settings, flush=True)
        for name, count in NODE_SERVICES.items():
            file = pathlib.Path(root, name)
            command = (*os.environ["COMPOSE"].split(), "--env-file", settings.name, "-f", file.name, "config")
            services = run(*command, cwd=file.parent, env=environment).split("\nx-")[0]
            for words in ("SLOTCORE_MAXMEMORY: 123mb", "allkeys-lfu"):
                must(services.count(words) == count, f"{name} gives '{words}' to {services.count(words)} services")
            given = services.count("SLOTCORE_CLUSTER_SECRET: new-secret old-secret")
            must(given == (0 if file.name == "group.yml" else count), f"{name} gives the secret to {given} services")
    return ".env: all nodes get further directives, and those of a cluster the secret; nat.yml needs a password"


def must_need_password(root: str, environment: dict[str, str]) -> None:
    """nat.yml opens ports to other machines, so the settings of .env.example must not be enough for it."""
    command = (*os.environ["COMPOSE"].split(), "--env-file", f"{root}/.env.example", "-f", "nat.yml", "config")
    said = run(*command, cwd=f"{root}/conf/compose", env=environment, may_fail=True)
    must("other machines reach these ports" in said, f"nat.yml starts without a password: {said[:300]}")


def must_be_in_force(port: int, password: str) -> None:
    """Checks a node that compose has started with `VARIABLES`."""
    with connect(("127.0.0.1", port), password) as client:
        found = client.config_get(*DIRECTIVES)
    must(found == DIRECTIVES, f"the node has the directives {found}")

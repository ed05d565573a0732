"""Checks the commands that the guides name in their text: some user of conf/users.acl must have the right to each."""

import json
import re

from lib.manual.pages import BLOCK, Failure
from lib.manual.site import ROOT, Site

USERS = re.findall(r"(?m)^user (?!default)(\S+)", (ROOT / "conf/users.acl").read_text())
# The guides describe these, but no shipped user is meant to run them.
NOBODYS_JOB = (
    *("acl|deluser", "acl|save", "acl|setuser", "client|pause", "debug", "monitor", "shutdown"),
    *("flushall", "flushdb", "swapdb", "keys", "move"),
    # The dashboard's readers have these through the rules that its guide names.
    *("client|no-touch", "client|reply"),
)


def check_named_commands(site: Site, page: str) -> None:
    """Raises `Failure` if the text of the page, outside of its blocks, names a command that no shipped user may run."""
    cli = site.localise("redis-cli -p 6379")
    known = set(site.run(f"{cli} --raw command list").split())
    names = set()
    for first, second in re.findall(r"`([A-Z][A-Z._]+)(?: ([A-Z-]+))?[ `]", BLOCK.sub("", page)):
        name = f"{first}|{second}".lower()
        names.add(name if name in known else first.lower())
    containers = {name.split("|")[0] for name in known if "|" in name}
    named = sorted(names & known - containers - set(NOBODYS_JOB))
    if lacking := [name for name in named if not is_allowed(site, cli, name)]:
        raise Failure(f"no shipped user may run {', '.join(lacking)}")


def is_allowed(site: Site, cli: str, name: str) -> bool:
    arity = abs(json.loads(site.run(f"{cli} -2 --json command info '{name}'"))[0][1])
    words = name.split("|")
    request = " ".join(words + ["app:key"] * (arity - len(words)))
    replies = site.run("; ".join(f"{cli} --raw acl dryrun {user} {request}" for user in USERS))
    # `Site.run` fails at any other error. If only the made-up key is refused, the command itself is allowed.
    return replies.count("no permissions to run") < len(USERS)

"""Runs the blocks of one page in their order."""

import contextlib
import functools
import http.client
import pathlib
import re

from lib.manual.pages import Block, Failure, blocks_of
from lib.manual.rights import check_named_commands
from lib.manual.site import PATIENCE_S, Site


def run_page(page: str, program: pathlib.Path, has_users: bool = True) -> tuple[int, int]:
    """Returns how many blocks have run, and how many are marked as not run. Raises `Failure` at the first wrong one."""
    blocks = list(blocks_of(page))
    chosen = [block for block in blocks if "not run" not in block.marks]
    with contextlib.ExitStack() as stack:
        site_with = functools.cache(lambda users: Site(stack, program, users))
        for block in chosen:
            logs_in = has_users and block.marks.get("user") != "none"
            try:
                run_block(site_with(logs_in), block, logs_in)
                if logs_in:
                    site_with(logs_in).check_nodes()
            except Failure as failure:
                raise Failure(f"line {block.line_number}: {failure}") from None
    return len(chosen), len(blocks) - len(chosen)


def check_rights(page: str, program: pathlib.Path) -> None:
    """Raises `Failure` if the text of a guide names a command that no shipped user may run."""
    with contextlib.ExitStack() as stack:
        check_named_commands(Site(stack, program, True), page)


def run_block(site: Site, block: Block, logs_in: bool) -> None:
    if not block.language:
        check_directives(site, block.lines)
        return
    if "after" in block.marks:
        site.wait_for(site.localise(block.marks["after"]))
    for command in block.commands():
        text = command.text
        if "id" in block.marks and "<id" in text:
            node_id = site.run(f"redis-cli --raw -p {site.port_of(block.marks['id'])} cluster myid")
            text = re.sub(r"<id[^>]*>", node_id.strip(), text)
        user = block.marks.get("user", "application" if text.startswith("redis-cli -c ") else "administrator")
        output = run_command(site, text, user if logs_in else "")
        printed = [line for line in output.splitlines() if not line.startswith("-> Redirected")]
        if command.output and printed != command.output:
            raise Failure(f"'{text}' prints\n{output}but the page shows\n" + "\n".join(command.output))


def run_command(site: Site, text: str, user: str) -> str:
    if node := re.fullmatch(r"slotcore --port (\d+)(.*)", text):
        site.start_node(f"127.0.0.1:{node[1]}", node[2])
        return ""
    text = site.localise(text)
    if text.startswith("slotcore dashboard "):
        open_dashboard(site, text)
        return ""
    if delayed := re.fullmatch(r"sleep \d+; (.*)", text):
        return site.wait_for(delayed[1], user)
    output = site.run(text, user)
    if text.startswith(("tools/cluster start", "tools/cluster restart")):
        site.wait_for_cluster()
    return output


def open_dashboard(site: Site, command: str) -> None:
    port = site.new_port()
    site.serve(f"{command} --listen 127.0.0.1:{port}", port)
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as browser:
        browser.request("GET", "/")
        if (status := browser.getresponse().status) != 200:
            raise Failure(f"the dashboard answers with status {status}")


def check_directives(site: Site, lines: list[str]) -> None:
    """Checks only the names, because the values name the reader's own hosts and files."""
    for name in (line.split()[0] for line in lines if line):
        if name not in site.run(site.localise(f"redis-cli -p 6379 config get '{name}'")):
            raise Failure(f"'{name}' is no directive")

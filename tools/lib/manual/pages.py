"""Reads the blocks of a Markdown page, with their marks and commands. tools/manual-test lists the marks."""

import re
import shlex
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass, field

MARKS = ("not run", "user", "id", "after")
BLOCK = re.compile(
    r"^(?P<marks>(?: *<!-- [a-z ]+:.*-->\n)*)"
    r"(?: *(?P<fence>`{3,})(?P<language>\w*)\n(?P<fenced>(?:.*\n)*?) *(?P=fence)$"
    r"|(?:(?<=\n\n)|(?<=>\n))(?P<indented>(?: {4}.*\n)+))",
    re.MULTILINE,
)


class Failure(Exception):
    """An example is malformed, or does not do what its page says."""


@dataclass
class Command:
    text: str
    output: list[str] = field(default_factory=list)
    """The lines that the page shows. If there are none, any output but an error is right."""

    def is_complete(self) -> bool:
        try:
            shlex.split(self.text, comments=True)
        except ValueError:
            return False
        return not self.text.endswith(("|", "&&"))


@dataclass
class Block:
    line_number: int
    language: str
    """Empty for directives. An indented block counts as `sh`."""
    lines: list[str]
    marks: dict[str, str]

    def commands(self) -> list[Command]:
        """Raises `Failure` unless the block consists of commands for a shell."""
        if self.language not in ("sh", "console"):
            raise Failure(f"a block of '{self.language}' needs the mark 'not run'")
        prompt = "$ " if self.language == "console" else ""
        commands: list[Command] = []
        for line in self.lines:
            if commands and not commands[-1].is_complete():
                commands[-1].text += "\n" + line
            elif line.startswith(prompt):
                commands.append(Command(line.removeprefix(prompt)))
            elif commands:
                commands[-1].output.append(line)
            else:
                raise Failure("the block does not begin with '$ '")
        return commands


def blocks_of(page: str) -> Iterator[Block]:
    """Raises `Failure` at a mark that is unknown or has no value, and if `BLOCK` would miss a block."""
    is_nested = any("```" in (found["fenced"] or "") for found in BLOCK.finditer(page))
    if is_nested or re.search(r"```|~~~|^(?: {4}|\t)", BLOCK.sub("", page), re.MULTILINE):
        raise Failure("a block is malformed: use plain fences of backticks, or indent it after an empty line")
    for found in BLOCK.finditer(page):
        line_number = page.count("\n", 0, found.end("marks")) + 1
        marks = dict(re.findall(r"<!-- ([a-z ]+): *(.*?) *-->", found["marks"]))
        for name, value in marks.items():
            if name not in MARKS or not value:
                raise Failure(f"the mark '{name}' above line {line_number} is unknown or empty")
        language, text = (found["language"], found["fenced"]) if found["fence"] else ("sh", found["indented"])
        yield Block(line_number, language, textwrap.dedent(text).splitlines(), marks)

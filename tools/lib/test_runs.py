"""What `cargo test` has printed: the tests that failed, each with what it said and the seeds that repeat it."""
import contextlib
import os
import re
import signal
import subprocess
import tempfile
from dataclasses import dataclass

# A test that hangs ends after so many seconds.
LIMIT_S = 600

PROGRAM = re.compile(r"^\s+Running (?:unittests )?(\S+) \((\S+)\)$")
SEED = re.compile(r"\b(SLOTCORE_\w*SEED)=(\d+)")
# The tests show the end of what their servers have printed between such a line and one with three dashes.
SERVER = re.compile(r"^--- (?:output of|node) .* ---$")
# Lines of a failed assertion, and of each server's output, that are shown again at the end of a run.
ASSERTION_LINES, SERVER_LINES, SERVERS = 8, 5, 4
LINE_LENGTH = 400
# How the harness begins the message of a failure that a busy machine can cause: tests/blackbox/support/retry.rs.
MARKS = ("TIMEOUT: ", "PORT TAKEN: ")
# The message of a thread that only passes on the panic of another one.
PASSED_ON = re.compile(r".*: Any \{ \.\. \}|a scoped thread panicked")
NODE_PANIC = "=== BUG:"


@dataclass
class Failure:
    cores: str
    source: str
    program: str
    name: str
    seeds: dict
    said: list

    def settings(self):
        cores, _, variant = self.cores.partition(":")
        named = {"": {}, "saturated": {"SLOTCORE_TEST_SATURATED": "1"}, "compressed": {"SLOTCORE_TEST_COMPRESSED": "1"}}
        others = named.get(variant, {"SLOTCORE_TEST_IO_BACKEND": variant})
        return {"SLOTCORE_TEST_CORES": cores, **others, **self.seeds}

    def __str__(self):
        settings = " ".join(f"{key}={value}" for key, value in self.settings().items())
        return f"{self.name} {settings} ({self.source})"

    def explained(self):
        """Its name and seeds, how to see it again, and what went wrong."""
        kind = "--lib" if self.source.startswith("src/") else f"--test {self.source.split('/')[1].removesuffix('.rs')}"
        settings = " ".join(f"{key}={value}" for key, value in self.settings().items())
        profile = " --profile local" if os.environ.get("SLOTCORE_TEST_PROFILE") == "local" else ""
        again = f"again: {settings} cargo test{profile} {kind} -- --exact {self.name}"
        return "\n    ".join([str(self), again, *(line[:LINE_LENGTH] for line in [*self.assertion(), *self.servers()])])

    def assertion(self):
        at = next((at for at, line in enumerate(self.said) if " panicked at " in line), None)
        if at is None:
            return self.said[-ASSERTION_LINES:]
        lines = self.said[at : at + ASSERTION_LINES]
        end = next((at for at, line in enumerate(lines) if line.startswith(("stack backtrace:", "note: run with"))), len(lines))
        return lines[:end]

    def servers(self):
        shown = []
        for start in [at for at, line in enumerate(self.said) if SERVER.match(line)][:SERVERS]:
            end = next((at for at in range(start, len(self.said)) if self.said[at] == "---"), len(self.said))
            shown += [self.said[start], *self.said[max(start + 1, end - SERVER_LINES) : end]]
        return shown

    def may_be_repeated(self):
        """Whether the harness has marked every panic of the test as a timeout or a taken port, and no node has panicked."""
        messages = [message for line, message in zip(self.said, [*self.said[1:], ""]) if " panicked at " in line]
        causes = [message for message in messages if not PASSED_ON.fullmatch(message)]
        return bool(causes) and all(cause.startswith(MARKS) for cause in causes) and not any(NODE_PANIC in line for line in self.said)

    def passes(self):
        passed, output = run_tests([self.program, "--exact", self.name], self.settings(), LIMIT_S)
        if not passed:
            print("\n".join(output.splitlines()[-60:]), flush=True)
        # A name that the program does not know would pass, too.
        return passed and "\ntest result: ok. 1 passed" in output


def run_tests(command, settings, limit_s):
    """Runs a test program; whether it has passed, and its output. If it hangs, it is killed with the servers that it has started."""
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        process = subprocess.Popen(command, env={**os.environ, **settings}, stdout=output, stderr=subprocess.STDOUT, start_new_session=True)
        try:
            passed, end = process.wait(limit_s) == 0, ""
        except subprocess.TimeoutExpired:
            passed, end = False, f"\nno end within {limit_s} s\n"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        output.seek(0)
        return passed, output.read() + end


def output_of(lines, name):
    """What a failed test has printed."""
    said, inside = [], False
    for line in lines:
        if line.startswith("---- ") and line.endswith(" ----"):
            inside = line == f"---- {name} stdout ----"
        elif line == "failures:":
            inside = False
        elif inside:
            said.append(line)
    return said


def seeds_of(said):
    """The seeds in it; of several with one name the first, from which the others follow."""
    seeds = {}
    for key, value in SEED.findall("\n".join(said)):
        seeds.setdefault(key, value)
    return seeds


def read(cores, path):
    """The tests that have failed, and what else has gone wrong."""
    lines = open(path, errors="replace").read().splitlines()
    starts = [at for at, line in enumerate(lines) if PROGRAM.match(line) or line.startswith("   Doc-tests ")]
    failures, faults = [], []
    if not starts:
        faults.append(f"{path}: no test was run")
    for start, end in zip(starts, starts[1:] + [len(lines)]):
        part = lines[start:end]
        results = [at for at, line in enumerate(part) if line.startswith("test result: ")]
        program = PROGRAM.match(part[0])
        if not results:
            slow = [line.split()[1] for line in part if " has been running for over " in line]
            hanging = [name for name in slow if not any(line.startswith(f"test {name} ... ") for line in part)]
            faults.append("\n    ".join([f"{part[0].strip()}: has not come to its end", *(f"hangs: {name}" for name in hanging)]))
        elif part[results[-1]].startswith("test result: FAILED"):
            last = max((at for at in range(results[-1]) if part[at] == "failures:"), default=results[-1])
            names = [line.strip() for line in part[last + 1 : results[-1]] if line.startswith("    ")]
            if program and names:
                outputs = [(name, output_of(part, name)) for name in names]
                failures += [Failure(cores, program[1], program[2], name, seeds_of(said), said) for name, said in outputs]
            else:
                faults.append(f"{part[0].strip()}: {part[results[-1]]}")
    return failures, faults

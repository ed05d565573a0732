"""How SIGINT, SIGTERM and SIGHUP end tools/bench without leaving a server behind. Only for the main thread."""

import contextlib
import signal
import sys
from collections.abc import Iterator


def ending_signals() -> list[signal.Signals]:
    """Without those that are ignored, as under nohup."""
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    return [number for number in numbers if signal.getsignal(number) != signal.SIG_IGN]


def exit_on_signals() -> None:
    """Makes the signals unwind the stack, which stops the servers and removes their folders."""

    def leave(received: int, _: object) -> None:
        for number in ending_signals():
            signal.signal(number, signal.SIG_IGN)  # a second signal must not interrupt the cleanup
        sys.exit(128 + received)

    for number in ending_signals():
        signal.signal(number, leave)


@contextlib.contextmanager
def signals_held() -> Iterator[None]:
    """Puts the signals off until the end of the block. A signal mask would do that, but servers inherit it."""
    received: list[int] = []
    handlers = {number: signal.signal(number, lambda one, _: received.append(one)) for number in ending_signals()}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])

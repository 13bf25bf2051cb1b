"""The worker's own log, and the log lines of tasks."""

from __future__ import annotations

import contextlib
import logging
import sys
from collections.abc import Generator, Mapping
from typing import Any

from .. import _scope
from .._redaction import Redactor
from .._scope import Level


class _Careful(logging.LoggerAdapter[logging.Logger]):
    """A logger that raises nothing, so that a broken handler or filter cannot stop the worker."""

    def log(self, level: int, msg: object, *args: object, **options: Any) -> None:
        with contextlib.suppress(Exception):
            self.logger.log(level, msg, *args, stacklevel=3, **options)


logger = _Careful(logging.getLogger("vectord"))


class _Collector(logging.Handler):
    """Gives each record to the task whose function has emitted it."""

    def handle(self, record: logging.LogRecord) -> bool:
        # This skips the lock of handlers, which an interrupted function could leave locked.
        scope = _scope.current.get()
        if scope is not None and record.name != logger.name and self is _first():
            with contextlib.suppress(Exception):  # the other handlers report a wrong format
                scope.journal.log(self._text_of(record), _level(record.levelno))

        last = logging.lastResort
        if last is not None and record.levelno >= last.level and self is _first() and not is_configured(record.name):
            last.handle(record)  # as Python does for a program without handlers
        return True

    def _text_of(self, record: logging.LogRecord) -> str:
        """Returns a record as text, without the objects in the errors that it may quote."""
        arguments = record.args.values() if isinstance(record.args, Mapping) else record.args or ()
        attached = record.exc_info[1] if record.exc_info else None
        return Redactor(sys.exception(), attached, record.msg, *arguments).redact(self.format(record))


def _first() -> logging.Handler | None:
    """Returns the collector that is in charge. Each worker of a process adds one."""
    return next((handler for handler in logging.root.handlers if isinstance(handler, _Collector)), None)


def is_configured(name: str) -> bool:
    """Reports whether the program has a handler for the records of a logger."""
    one: logging.Logger | None = logging.getLogger(name)
    while one is not None:
        if any(not isinstance(handler, _Collector) for handler in one.handlers):
            return True
        one = one.parent
    return False


def _level(number: int) -> Level:
    if number >= logging.WARNING:
        return "error" if number >= logging.ERROR else "warning"
    return "info" if number >= logging.INFO else "debug"


@contextlib.contextmanager
def collecting() -> Generator[None]:
    """Makes the records that functions emit the log lines of their tasks."""
    collector = _Collector()
    logging.root.addHandler(collector)
    try:
        yield
    finally:
        logging.root.removeHandler(collector)

"""The package's own threads. Under gevent they are greenlets."""

from __future__ import annotations

import os
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, TypeVar

_T = TypeVar("_T")


def create_thread(name: str, target: Callable[[], None]) -> threading.Thread:
    pid = os.getpid()

    def run() -> None:
        target()
        if os.getpid() != pid:
            # A greenlet survives a fork. `threading` has forgotten it, and would print a traceback if it ended.
            threading.Event().wait()

    return threading.Thread(target=run, name=name, daemon=True)


def create_future() -> Future[Any]:
    """A future that cannot be cancelled, so one waiter that gives up does not affect the others."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


class PoolFull(Exception):
    """The pool takes no more jobs at the moment."""


class ThreadPool:
    """Starts threads on demand. Unlike `ThreadPoolExecutor`, it has a bounded queue and does not delay the exit."""

    def __init__(self, name: str, max_threads: int, max_waiting: int) -> None:
        self._name = name
        self._max_threads = max_threads
        self._max_waiting = max_waiting
        self._pid = os.getpid()
        self._condition = threading.Condition(threading.Lock())
        self._jobs: deque[tuple[Callable[[], Any], Future[Any]]] = deque()
        self._threads = 0
        self._idle_threads = 0
        self._is_closed = False

    def submit(self, job: Callable[[], _T]) -> Future[_T]:
        """Raises `PoolFull` if too many jobs are waiting."""
        future = create_future()
        with self._condition:
            if len(self._jobs) >= self._max_waiting:
                raise PoolFull
            if len(self._jobs) >= self._idle_threads and self._threads < self._max_threads:
                self._add_thread()
            self._jobs.append((job, future))
            self._condition.notify()
        return future

    def is_idle(self) -> bool:
        with self._condition:
            return not self._jobs and self._idle_threads == self._threads

    def close(self) -> None:
        """Lets the threads end once no job is waiting."""
        with self._condition:
            self._is_closed = True
            self._condition.notify_all()

    def _add_thread(self) -> None:
        try:
            create_thread(self._name, self._work).start()
        except RuntimeError:
            # The system has no thread to spare.
            if not self._threads:
                raise PoolFull from None
        else:
            self._threads += 1

    def _work(self) -> None:
        while os.getpid() == self._pid and self._run_next():
            pass

    def _run_next(self) -> bool:
        """A method of its own, so that an idle thread keeps no reference to the last job and its token."""
        with self._condition:
            self._idle_threads += 1
            self._condition.wait_for(lambda: self._jobs or self._is_closed)
            self._idle_threads -= 1
            if not self._jobs:
                self._threads -= 1
                return False
            job, future = self._jobs.popleft()
        try:
            result = job()
        except BaseException as error:  # The waiter raises it, and would otherwise wait forever.
            future.set_exception(error)
        else:
            future.set_result(result)
        return True

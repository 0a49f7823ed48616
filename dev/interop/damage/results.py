"""Failures that are a verdict on the brokers, and so are never retried."""

import os
from collections.abc import Callable

from launcher import wait_until
from launcher.programs import WaitTimeoutError

TIMEOUT_S = float(os.environ.get("DAMAGE_TIMEOUT_S", "120"))


class WrongResultError(Exception):
    """The cluster has broken a promise of the manual."""


def require(condition: object, description: str) -> None:
    if not condition:
        raise WrongResultError(description)


def expect(what: str, holds: Callable[[], object], pause_s: float = 0.1) -> None:
    try:
        wait_until(what, holds, TIMEOUT_S, pause_s)
    except WaitTimeoutError as error:
        raise WrongResultError(str(error)) from None


def expect_none(what: str, remaining: Callable[[], list[str]]) -> None:
    """Waits until no topic remains. The timeout begins again whenever their number falls."""
    while count := len(remaining()):
        try:
            wait_until(what, lambda: len(remaining()) < count, TIMEOUT_S, 0.1)
        except WaitTimeoutError:
            raise WrongResultError(f"{what}: {', '.join(remaining())}") from None

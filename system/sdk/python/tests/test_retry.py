"""The pace of retries, on a virtual clock."""

import asyncio
from types import SimpleNamespace

import pytest

from forebay import _masters
from forebay._errors import make_error


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=1.0)

    async def sleep(seconds):
        clock.now += seconds

    monkeypatch.setattr(_masters, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monkeypatch.setattr(_masters, "asyncio", SimpleNamespace(sleep=sleep))
    return clock


def pause(clock, retry, **fields):
    """Returns how long retry waits after an error with the given fields."""
    error = make_error("UNAVAILABLE", "no master", None)
    vars(error).update(fields)
    before = clock.now
    asyncio.run(retry.wait(error))
    return clock.now - before


def test_backoff_grows_to_seconds_with_jitter(clock):
    retry = _masters.Retry(1000)
    pauses = [pause(clock, retry) for _ in range(30)]
    assert pauses[0] <= 0.01
    assert all(1.5 <= p <= 3 for p in pauses[10:])
    assert max(pauses[10:]) - min(pauses[10:]) > 0.1


def test_server_sets_the_pause_up_to_a_limit(clock):
    assert 2 <= pause(clock, _masters.Retry(1000), retry_after=2) <= 4
    assert pause(clock, _masters.Retry(1000), retry_after=3600) <= 20


def test_a_cycle_of_redirects_ends(clock):
    retry = _masters.Retry(30)
    assert pause(clock, retry, leader="other") == 0
    with pytest.raises(ConnectionError, match="no master"):
        for _ in range(100):
            pause(clock, retry, leader="other")


def test_operations_share_a_budget_during_an_outage(clock):
    budget = _masters.RetryBudget()

    def seconds_for_100_retries(served):
        total = 0
        for _ in range(100):
            budget.record(served)
            total += pause(clock, _masters.Retry(30, budget))
        return total

    assert seconds_for_100_retries(served=False) > 80
    assert seconds_for_100_retries(served=True) <= 1

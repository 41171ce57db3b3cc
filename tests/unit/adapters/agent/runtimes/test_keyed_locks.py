"""Tests per-key locks: requests for the same key are serialized, and those for different keys run concurrently."""

import asyncio

from adapters.agent.runtimes.keyed_locks import KeyedLocks


def test_same_key_is_serialized_and_different_keys_run_concurrently() -> None:
    async def test() -> list[str]:
        locks, log, release = KeyedLocks(), list[str](), asyncio.Event()

        async def work(key: str, number: int) -> None:
            async with locks.at("web", key):
                log.append(f"{key}{number} begins")
                await release.wait()
                log.append(f"{key}{number} ends")

        tasks = [asyncio.ensure_future(work(key, number)) for number in (1, 2, 3) for key in "ab"]
        await asyncio.sleep(0)
        assert log == ["a1 begins", "b1 begins"]
        # A cancelled waiter must not block the waiters behind it.
        tasks[2].cancel()
        release.set()
        await asyncio.wait(tasks)
        assert not locks._turns, "unused locks are discarded"
        return [text for text in log if text.startswith("a")]

    assert asyncio.run(test()) == ["a1 begins", "a1 ends", "a3 begins", "a3 ends"]

"""Tests per-key locks: requests for the same key are serialized, and those for different keys run concurrently."""

from __future__ import annotations

import asyncio

from adapters.agent.runtimes.keyed_locks import KeyedLocks


def test_same_key_is_serialized_and_different_keys_run_concurrently() -> None:
    async def test() -> list[str]:
        turns, said, is_over = KeyedLocks(), list[str](), asyncio.Event()

        async def work(thing: str, number: int) -> None:
            async with turns.at("web", thing):
                said.append(f"{thing}{number} begins")
                await is_over.wait()
                said.append(f"{thing}{number} ends")

        tasks = [asyncio.ensure_future(work(thing, number)) for number in (1, 2, 3) for thing in "ab"]
        await asyncio.sleep(0)
        assert said == ["a1 begins", "b1 begins"]
        # A cancelled waiter must not block the waiters behind it.
        tasks[2].cancel()
        is_over.set()
        await asyncio.wait(tasks)
        assert not turns._turns, "nothing is remembered"
        return [text for text in said if text.startswith("a")]

    assert asyncio.run(test()) == ["a1 begins", "a1 ends", "a3 begins", "a3 ends"]

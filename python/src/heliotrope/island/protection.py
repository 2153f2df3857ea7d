"""Applies secure aggregation and the site's privacy rules to everything that a session sends."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from heliotrope.island.calls import Options
from heliotrope.island.clocks import inner_steps_at
from heliotrope.island.disclosure import Disclosure
from heliotrope.island.naming import key_file
from heliotrope.island.secure_aggregation import Hiding, SecureAggregation, mask_context
from heliotrope.island.state import Contribute, IslandState, Message
from heliotrope.privacy.accountant import NoisySteps
from heliotrope.protocol.identity import Identity


class Protection:
    def __init__(self, options: Options, identity: Identity, say: Callable[[str], None]) -> None:
        self._secure = SecureAggregation(options.name, identity, key_file(options.state).parent)
        self.disclosure = Disclosure(options, identity.public_key, say)
        self.is_secure = False
        # Content hashes of the transfers that the masks depend on.
        self.hashes = {"preparation": "", "base": ""}
        self._job: Message = {}
        # The number of training examples that the host was told.
        self._examples: int | None = None

    def challenged(self, challenge: Message) -> None:
        self.is_secure = challenge.get("secure", False)
        self.disclosure.challenged(challenge["run"], self.is_secure)

    def welcomed(self, welcome: Message) -> None:
        self._secure.welcomed(welcome)
        self.disclosure.welcomed(welcome)
        self._job = welcome["job"]

    def counted(self, examples: int | None) -> None:
        self._examples = self.disclosure.reported_examples(self._job["outer"], examples)

    def hello_fields(self, run: str) -> Message:
        masking = {"masking": self._secure.masking_key(run)} if self.is_secure else {}
        return {**masking, **({"evaluates": False} if self.disclosure.is_capped else {})}

    def ready_fields(self) -> Message:
        other_rounds = self.disclosure.other_key_rounds if "sampling" in self._job["outer"] else 0
        counts = {"examples": self._examples, "otherKeyRounds": other_rounds}
        return {name: count for name, count in counts.items() if count}

    def renewed_key(self, run: str) -> Message:
        return {"kind": "masking", **self._secure.renew_masking_key(run)}

    def redacted(self, report: Message) -> Message:
        """A progress report without what DP-SGD does not protect."""
        if not self.disclosure.is_noisy:
            return report
        # A loop's own schedule may follow its loss.
        kept = {key: value for key, value in report.items() if key != "learningRate"}
        return {**kept, "loss": 0, "gradNorm": 0, "skippedSteps": 0}

    async def release(
        self,
        asked: Contribute,
        state: IslandState,
        hash_of: Callable[[int], Awaitable[str]],
        noisy_steps: Callable[[], Awaitable[list[NoisySteps] | None]],
    ) -> Hiding | None:
        """Derive the update's masks, and record it in the privacy ledger before it is encoded."""
        hiding, fragment = None, asked.fragment
        if asked.pull is not None:
            run_step, parameters = state.newest[fragment].run_step, await hash_of(fragment)
            model = mask_context(
                self._job, run_step, self.hashes["preparation"], self.hashes["base"], parameters
            )
            inner_steps = _inner_steps(state, fragment)
            hiding = self._secure.hiding(asked, asked.pull, model, inner_steps, self._examples)
        await asyncio.to_thread(self.disclosure.release, asked.round, await noisy_steps())
        return hiding

    def unmask(self, request: Message, state: IslandState) -> Iterable[Message]:
        # An island that has just restarted holds no shares.
        if request["fragment"] >= len(state.newest):
            return ()
        return self._secure.answer(request, _inner_steps(state, request["fragment"]))


def _inner_steps(state: IslandState, fragment: int) -> int:
    assert state.outer is not None
    return inner_steps_at(state.outer, state.newest[fragment].run_step)

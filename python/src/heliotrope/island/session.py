"""Executes the state machine's effects against the trainer process and the connection until the run ends.

All decisions are made in `state_machine.py`; read that first. Each rank's `slice_owner.py` holds a
share of the exchange state. `uploader.py` directs the owners' updates, `downloader.py` their downloads, and
`global_model.py` their versions. `model_offer.py` uploads a run's first model. `secure_aggregation.py` masks
updates, and `disclosure.py` keeps the privacy ledger.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any, Literal, TypeVar, cast

import numpy as np

from heliotrope.assignment import Assignment
from heliotrope.connection import (
    Connected,
    CoordinatorConnection,
    Download,
    InboundMessage,
    Incoming,
    Lost,
    Received,
)
from heliotrope.errors import HelioError
from heliotrope.island import state as sm
from heliotrope.island.background import Background
from heliotrope.island.calls import Options
from heliotrope.island.clocks import inner_steps_at
from heliotrope.island.disclosure import Disclosure
from heliotrope.island.downloader import Arrived, Downloader
from heliotrope.island.global_model import GlobalModel
from heliotrope.island.governor import EnergyGovernor
from heliotrope.island.hello import hello_of
from heliotrope.island.model_offer import ModelOffer
from heliotrope.island.naming import key_file
from heliotrope.island.outbox import Outgoing
from heliotrope.island.partition import partition_of
from heliotrope.island.progress import Progress
from heliotrope.island.receipts import ReceiptFile
from heliotrope.island.rounds import is_newer_version
from heliotrope.island.secure_aggregation import Hiding, SecureAggregation, mask_context
from heliotrope.island.shared_memory import SharedCounters
from heliotrope.island.state import Effect, Event, IslandState, Message
from heliotrope.island.state_machine import activity, announced, outer_of, steps_until_poll, transition
from heliotrope.island.trainer_port import TrainerPort
from heliotrope.island.uploader import Uploader
from heliotrope.protocol.frames import Contribution
from heliotrope.protocol.identity import Identity
from heliotrope.protocol.invitation import InvitationLink
from heliotrope.protocol.manifest import Fragment, fragments_in, manifest_error
from heliotrope.protocol.messages import MODEL_AWAITED, IslandMessage

T = TypeVar("T")

# Maximum single wait. Heartbeats and progress reports continue meanwhile.
_IDLE_S = 1.0
# Messages that are handled while the trainer computes, so that no reconnect or sum waits for a step.
_URGENT = ("challenge", "admitted", "standing", "alive", "witness", "unmask")
# These precede a download, which must start during a step too.
_BOOKKEEPING = ("place", "receipt")


class Session:
    """One island's participation in a run."""

    def __init__(
        self,
        options: Options,
        identity: Identity,
        link: InvitationLink,
        connection: CoordinatorConnection,
        trainer: TrainerPort,
        board: SharedCounters,
        rules: EnergyGovernor,
        say: Callable[[str], None],
    ) -> None:
        self._options = options
        self._identity = identity
        self._link = link
        self._connection = connection
        self._trainer = trainer
        self._board = board
        self._rules = rules
        self._say = say
        self._state = IslandState(adds_noise=options.adds_noise)
        self._progress = Progress(board)
        self._receipts = ReceiptFile()
        self._background = Background(self._wake)
        self._uploader = Uploader(trainer, identity, self._background, self._upload, self._release, say)
        self._secure = SecureAggregation(options.name, identity, key_file(options.state).parent)
        self._disclosure = Disclosure(options, identity.public_key, say)
        self._is_secure = False
        self._job: Message = {}
        # The number of training examples that the host was told.
        self._examples: int | None = None
        # Content hashes of the transfers that the masks depend on.
        self._hashes = {"preparation": "", "base": ""}
        self._layout: tuple[Fragment, ...] = ()
        self._model = GlobalModel(trainer.array)
        self._downloader: Downloader | None = None
        self._offer = ModelOffer(
            options, link.invitation, connection, trainer, say, self._disclosure.is_protected
        )
        self._preparation = ""
        self._base: Path | None = None
        self._host_key = ""
        self._has_reviewed = False
        # An item that arrived while the trainer was busy and is handled next. None: the connection closed.
        self._deferred: list[Incoming | Arrived | None] = []
        self._ending: str | None = None

    async def run(self) -> str:
        """Run until the island's part ends. Returns `finished`, `interrupted` or `failed`.

        :raises HelioError: if the coordinator refuses the island or is unreachable, or local work fails
        """
        # The trainer polls first, then executes calls until the first `Go`.
        await self._trainer.asked()
        while True:
            # An idle session makes no trainer calls, so check explicitly that the trainer is still alive.
            self._trainer.require_there()
            await self._apply_policy()
            self._background.check()
            if self._ending is not None:
                return await self._finish(self._ending)
            wait_s = self._wait_s()
            started_s = time.monotonic()
            item = self._deferred.pop() if self._deferred else await self._next(wait_s)
            if self._state.training and self._state.rest is None and wait_s > 0:
                self._progress.waited(time.monotonic() - started_s)
            if item is None:
                return "interrupted"
            if item != "timeout":
                await self._handle(item)
            elif wait_s == 0:
                await self._train()

    async def leave(self, reason: str) -> None:
        """Tell the coordinator that the island is leaving, and close the connection."""
        await self._rules.settle(None, self._send_if_joined)
        self._send({"kind": "leaving", "reason": reason})
        self._connection.close()

    @property
    def summary(self) -> list[str]:
        """Final log lines: the work done and the location of its receipts."""
        count, file = self._receipts.count, self._receipts.file
        signed = f"the host signed {count:,} receipt{'' if count == 1 else 's'} for this work: {file}"
        trained = [self._progress.summary] if self._progress.summary else []
        return [*trained, *self._disclosure.summary, *([signed] if file else [])]

    async def close(self) -> None:
        self._background.close()
        self._model.close()

    # Training.

    async def _train(self) -> None:
        steps, clock = steps_until_poll(self._state), self._state.clocks[0]
        if clock.lease is not None:
            await self._trainer.call("follow_lease", clock.lease, clock.steps, self._state.place)
        self._board.asks = self._background.has_failed
        asks = await self._await_trainer(self._with_step_timeout(self._trainer.go(steps, self._state.place)))
        work = self._progress.trained()
        if work is not None:
            self._rules.trained(work.tokens, work.compute_s)
            # In a secure sum, steps without tokens count as empty, and the sum would never be opened.
            tokens = max(self._progress.counted(work, self._say), work.steps if self._is_secure else 0)
            await self._dispatch(sm.Stepped(work.steps, tokens, work.compute_s / work.steps))
        self._report_if_due()
        if asks.saves:
            await self._save(None, self._state.clocks)

    async def _await_trainer(self, work: Awaitable[T]) -> T:
        """Await a trainer call that may take minutes.

        Handshakes, unmasking and downloads go on meanwhile. Other messages make the trainer poll after its
        step.
        """
        task = asyncio.ensure_future(work)
        task.add_done_callback(lambda _: self._connection.wake())
        while not task.done() and not self._deferred:
            item = await self._next(_IDLE_S)
            if item == "timeout":
                self._report_if_due()
            elif item is not None and self._is_urgent(item):
                await self._handle(item)
            else:
                self._deferred.append(item)
                self._board.asks = True
        return await task

    async def _with_step_timeout(self, training: Awaitable[T]) -> T:
        """Await training, and fail if it stalls, because other islands wait for this one."""
        task, timeout_s = asyncio.ensure_future(training), self._options.step_timeout_s
        while True:
            steps = self._board.steps
            done, _ = await asyncio.wait([task], timeout=timeout_s)
            if done:
                return task.result()
            if self._board.steps == steps:
                raise HelioError(
                    "HELIO-5001",
                    f"The training loop has taken no step for {timeout_s:,.0f} s.",
                    "Check what is blocking it. If a step really takes this long, pass a larger "
                    "step_timeout_s.",
                )

    def _wake(self) -> None:
        """Request a poll after the current step."""
        self._board.asks = True
        self._connection.wake()

    def _wait_s(self) -> float:
        """How long to wait for the next message; 0 if the island can train."""
        now_s = time.monotonic()
        self._state, next_ = activity(self._state, now_s)
        if next_.hold_until_s is None:
            return 0.0
        return max(0.001, min(_IDLE_S, next_.hold_until_s - now_s))

    async def _apply_policy(self) -> None:
        if self._rules.is_news(self._state):
            rest = self._rules.rest
            self._report()
            if rest is not None:
                await self._rules.settle(rest, self._send_if_joined)
            await self._dispatch(sm.PolicyChanged(rest))
        self._board.duty_share = self._rules.duty_share
        self._rules.keep_to(self._state, self._connection)
        forecast = self._rules.forecast(self._state, self._progress.tokens_per_s)
        if forecast is not None:
            self._send_if_joined({"kind": "forecast", "forecast": forecast})

    # Incoming messages.

    async def _next(self, wait_s: float) -> Incoming | Arrived | Literal["timeout"] | None:
        """The next item. Those behind a transfer wait until it is decoded."""
        downloader = self._downloader
        if downloader is not None and downloader.is_busy:
            await self._connection.idle(wait_s)
            return downloader.take() or "timeout"
        return (downloader and downloader.take()) or await self._connection.next(wait_s)

    def _is_urgent(self, item: Incoming | Arrived) -> bool:
        if isinstance(item, InboundMessage):
            return item.message["kind"] in _URGENT + _BOOKKEEPING
        if isinstance(item, Received | Download):
            return self._state.prepared and item.content["kind"] not in self._hashes
        return not isinstance(item, Arrived)

    async def _handle(self, item: Incoming | Arrived) -> None:
        match item:
            case Connected():
                await self._dispatch(sm.Connected())
            case Lost():
                self._uploader.disconnected()
                await self._dispatch(sm.Lost())
            case InboundMessage(message):
                if message["kind"] == "challenge" and "run" in message:
                    self._is_secure = message.get("secure", False)
                    self._disclosure.challenged(message["run"], self._is_secure)
                if message["kind"] == "refused" and message["code"] == MODEL_AWAITED:
                    if not await self._offer.offer_description():
                        await self._offer.upload()
                    return
                is_external = message["kind"] == "challenge" and message.get("model") == "external"
                if is_external and await self._offer.offer_description():
                    return
                if message["kind"] == "admitted" and "preview" in message and not self._has_reviewed:
                    # The host sends the model only after `resume`, the reply to this message.
                    self._has_reviewed = True
                    await self._trainer.call("review", message["preview"]["job"])
                if message["kind"] == "welcome":
                    await self._welcomed(message)
                with self._uploader.answering(message) if message["kind"] == "pull" else nullcontext():
                    await self._dispatch(sm.InboundMessage(message))
            case Received(content, payload) if content["kind"] in self._hashes:
                self._hashes[content["kind"]] = item.hash
                if isinstance(payload, Path):
                    self._base = payload
                else:
                    self._preparation = bytes(payload).decode()
                await self._dispatch(sm.Received(content))
            case Received() | Download():
                self._receive(item)
            case Arrived(content):
                await self._arrived(content)

    def _receive(self, item: Received | Download) -> None:
        version = announced(self._state, item.content)
        if version is not None:
            assert self._downloader is not None
            self._downloader.start(item, version, self._begin_version)
        elif isinstance(item, Download):
            self._connection.end_download(item)

    async def _begin_version(self, content: sm.Global) -> None:
        await self._uploader.encoded(content.fragment)
        await self._model.begin_version(content)

    async def _arrived(self, content: Message) -> None:
        if content["kind"] == "merged" and self._is_secure and self._state.run is not None:
            self._send({"kind": "masking", **self._secure.renew_masking_key(self._state.run)})
        if not self._state.prepared:
            version = announced(self._state, content)
            assert version is not None
            await self._model.store_whole(version, resets=True)
        self._uploader.forget_interrupted(content["fragment"])
        await self._dispatch(sm.Received(content))

    async def _welcomed(self, welcome: Message) -> None:
        manifest = welcome["manifest"]
        fault = manifest_error(manifest, outer_of(welcome["job"]).fragments)
        if fault is not None:
            raise HelioError(
                "HELIO-4004", f"The run's manifest is invalid: {fault}.", "Report it to the host of the run."
            )
        layout, slice_elements = fragments_in(manifest), manifest.get("sliceElements")
        if self._model.has_begun and (
            layout != self._layout
            or slice_elements not in (None, self._model.owners.partition.slice_elements)
        ):
            raise HelioError(
                "HELIO-4006", "The run's tensors have changed since this island joined.", "Join again."
            )
        self._secure.welcomed(welcome)
        self._disclosure.welcomed(welcome)
        self._job = welcome["job"]
        self._offer.may_describe = False
        self._has_reviewed = True
        self._layout = layout
        if not self._model.has_begun:
            await self._begin_exchange(welcome)
        self._uploader.welcomed(welcome)
        self._host_key = welcome["hostKey"]
        if self._state.prepared:
            await self._trainer.call("renew", self._connection.base_url, welcome["data"])

    async def _begin_exchange(self, welcome: Message) -> None:
        """Assign the slices for as long as this island is in the run."""
        outer = outer_of(welcome["job"])
        partition = partition_of(
            self._layout, outer, welcome["manifest"].get("sliceElements"), self._options.ranks
        )
        await self._model.begin(self._layout, outer, partition, self._trainer.call_owner)
        owners = self._model.owners
        self._uploader.begin(welcome["run"], self._layout, owners, outer.carry_over, self._connection)
        self._downloader = Downloader(self._connection, owners, self._background)

    async def _store_merged(self, content: sm.Global) -> None:
        is_newest = is_newer_version(self._state, content.fragment, content.version)
        await self._model.decode(content, is_newest)
        if is_newest:
            self._uploader.outbox.merged(content.fragment)
        await self._dispatch(sm.Decoded(content))

    # Effects.

    async def _dispatch(self, event: Event) -> None:
        before = self._state
        self._state, effects = transition(self._state, event)
        if self._state.training and not before.training:
            self._say(f"training from step {self._state.place}")
        for effect in effects:
            await self._perform(effect)

    async def _perform(self, effect: Effect) -> None:
        match effect:
            case sm.Hello(nonce, run):
                self._hello(nonce, run)
            case sm.Resume():
                await self._resume(effect)
            case sm.KeepReceipt(message):
                self._keep_receipt(message)
            case sm.Planned(plan):
                self._rules.planned(plan)
            case sm.Log(sentence):
                self._say(sentence)
            case sm.Send(message):
                # Send the throughput first: the coordinator uses it to schedule the merge.
                if message["kind"] == "due":
                    self._report()
                    self._rules.news(self._send_if_joined)
                self._send({**message, **self._counts()} if message["kind"] == "ready" else message)
                if message["kind"] == "ready":
                    self._rules.connected(self._send_if_joined)
            case sm.Prepare(welcome):
                await self._prepare(welcome)
            case sm.Decode(content):
                await self._store_merged(content)
            case sm.ApplyGlobal():
                await self._take(effect)
            case sm.StoreGlobal(content):
                await self._model.store_whole(content, resets=False)
            case sm.Reset(content):
                await self._model.store_whole(content, resets=True)
            case sm.Rebase(fragment, version):
                await self._model.rebase(fragment, version)
            case sm.Snapshot(fragment):
                await self._read(fragment)
            case sm.Contribute():
                await self._contribute(effect)
            case sm.Unmask(message):
                self._unmask(message)
            case sm.Evaluate(message):
                await self._evaluate(message)
            case sm.Save(checkpoint, clocks):
                await self._save(checkpoint, clocks)
                self._send_if_joined({"kind": "saved", "checkpoint": checkpoint})
            case sm.End(reason):
                await self._rules.settle(None, self._send_if_joined)
                self._ending = reason

    def _hello(self, nonce: str, run: str) -> None:
        # Owners of whole fragments cannot switch to slices.
        slices = not self._model.has_begun or self._model.owners.partition.slice_elements is not None
        slices &= self._connection.passes_slices
        hello = dict(hello_of(self._options, self._identity, self._link.invitation, nonce, run, slices))
        if self._is_secure:
            hello["masking"] = self._secure.masking_key(run)
        if self._disclosure.is_capped:
            hello["evaluates"] = False
        self._send(hello)

    def _counts(self) -> Message:
        """The optional fields of `ready`."""
        is_sampled = "sampling" in self._job["outer"]
        other_rounds = self._disclosure.other_key_rounds if is_sampled else 0
        counts = {"examples": self._examples, "otherKeyRounds": other_rounds}
        return {name: count for name, count in counts.items() if count}

    async def _resume(self, resume: sm.Resume) -> None:
        holds = []
        for fragment, held in enumerate(resume.holds):
            hash_ = await self._model.hash_of(fragment)
            holds.append({"version": held.version, "newest": held.newest, "round": held.round, "hash": hash_})
        self._send(
            {"kind": "resume", "run": resume.run, "holds": holds, "beginnings": self._connection.beginnings}
        )

    def _folder_of(self, run: str) -> Path:
        """The folder for this island's state in a run."""
        return self._options.state / "islands" / f"{run}-{self._options.name}"

    def _keep_receipt(self, message: Message) -> None:
        public_key = self._identity.public_key
        folder = self._folder_of(message["receipt"]["run"])
        if not self._receipts.keep(folder, message, self._options.name, public_key, self._host_key):
            self._say("the coordinator sent a receipt without a valid host signature")

    async def _prepare(self, welcome: Message) -> None:
        self._progress.begin(welcome["job"])
        self._rules.begin(welcome["run"], self._options.name, welcome["job"])
        assignment = Assignment(
            run=welcome["run"],
            island=self._options.name,
            job=welcome["job"],
            fragments=self._layout,
            shard_index=welcome["shard"]["index"],
            shard_count=welcome["shard"]["count"],
            preparation=self._preparation,
            data_offer=welcome["data"],
            base_url=self._connection.base_url,
            fingerprint=self._link.fingerprint,
            base=self._base,
            evaluates=self._options.evaluates,
            state=self._folder_of(welcome["run"]),
        )
        await self._await_trainer(self._trainer.call("prepare", assignment))
        examples = await self._trainer.call("count_examples")
        self._examples = self._disclosure.reported_examples(welcome["job"]["outer"], examples)
        await self._trainer.call("assign_slices", self._model.owners.partition)
        clocks = await self._restore(welcome["restore"])
        if clocks is None:
            await self._take_newest()
        place = await self._trainer.call("go_to", self._state.place, self._state.newest[0].data_lead)
        restored = None if clocks is None else (welcome["restore"] or "latest")
        await self._dispatch(sm.Prepared(restored, clocks, place))

    async def _restore(self, checkpoint: str | None) -> tuple[Any, ...] | None:
        """Load the local checkpoint and codec state.

        Returns None if there is none or the run has moved on.
        """
        kept = self._model.codec_state()
        versions = tuple(clock.version for clock in self._state.clocks)
        clocks: tuple[Any, ...] | None = await self._await_trainer(
            self._trainer.call("restore", checkpoint, versions, kept)
        )
        self._model.load_codec_state(kept)
        return clocks

    async def _take(self, take: sm.ApplyGlobal) -> None:
        fragment, keep = take.fragment, take.keep
        # The local parameters stay. The global version is only used for evaluation.
        if keep.share == 1:
            return
        started_s = time.monotonic()
        moved_from = None
        if keep.moved_from == "handing-in":
            moved_from = self._model.owners.first.snapshots[fragment]
        elif keep.moved_from == "receipt":
            moved_from = self._model.arrays.received[fragment]
        newest = self._model.arrays.newest[fragment]
        await self._trainer.call(
            "take", fragment, newest, keep.share, moved_from, keep.moved_from or "receipt"
        )
        await self._trainer.call("go_to", take.place, self._state.newest[0].data_lead)
        await self._model.applied(fragment)
        self._progress.exchanged(time.monotonic() - started_s)

    async def _take_newest(self) -> None:
        for fragment, newest in enumerate(self._model.arrays.newest):
            await self._trainer.call("take", fragment, newest, 0.0, None)

    async def _read(self, fragment: int) -> None:
        started_s = time.monotonic()
        await self._uploader.read(fragment)
        self._progress.exchanged(time.monotonic() - started_s)

    async def _contribute(self, asked: sm.Contribute) -> None:
        """Snapshot at this step boundary. Encoding and uploading continue in the background."""
        started_s = time.monotonic()
        await self._uploader.contribute(asked, self._state.place)
        self._progress.exchanged(time.monotonic() - started_s)
        self._report()

    async def _release(self, asked: sm.Contribute) -> Hiding | None:
        """Derive the update's masks, and record it in the privacy ledger before it is encoded."""
        hiding, fragment = None, asked.fragment
        if asked.pull is not None:
            run_step, parameters = self._state.newest[fragment].run_step, await self._model.hash_of(fragment)
            model = mask_context(
                self._job, run_step, self._hashes["preparation"], self._hashes["base"], parameters
            )
            hiding = self._secure.hiding(
                asked, asked.pull, model, self._inner_steps(fragment), self._examples
            )
        history = None
        if self._options.adds_noise:
            history = await self._trainer.call("noisy_steps") if self._board.steps > 0 else []
        await asyncio.to_thread(self._disclosure.release, asked.round, history)
        return hiding

    def _unmask(self, request: Message) -> None:
        # An island that has just restarted holds no shares.
        if request["fragment"] < len(self._state.newest):
            for reply in self._secure.answer(request, self._inner_steps(request["fragment"])):
                self._send(reply)

    def _inner_steps(self, fragment: int) -> int:
        assert self._state.outer is not None
        return inner_steps_at(self._state.outer, self._state.newest[fragment].run_step)

    async def _upload(self, outgoing: Outgoing, from_bytes: int) -> None:
        # If the connection was lost, the coordinator requests the update again after the reconnect.
        if self._state.link == "joined":
            if outgoing.shares is not None and from_bytes == 0:
                self._send(outgoing.shares)
            await self._connection.transfer(
                cast(Contribution, outgoing.content), outgoing.payload, outgoing.hash, from_bytes
            )

    async def _evaluate(self, message: Message) -> None:
        if self._disclosure.is_capped:
            return
        started_s = time.monotonic()
        for part in message["parts"]:
            newest = tuple(self._model.arrays.newest)
            measured = await self._await_trainer(self._trainer.call("evaluate", newest, part, message["of"]))
            # JSON has no NaN or infinity, so a diverged model reports the largest finite loss.
            loss_sum = (
                measured.loss_sum if np.isfinite(measured.loss_sum) else float(np.finfo(np.float64).max)
            )
            right = {} if measured.correct is None else {"correct": measured.correct}
            self._send_if_joined(
                {
                    "kind": "evaluated",
                    "evaluation": message["evaluation"],
                    "part": part,
                    "lossSum": loss_sum,
                    "tokens": measured.tokens,
                    **right,
                    **({} if measured.base is None else {"base": measured.base}),
                }
            )
        self._progress.evaluated(time.monotonic() - started_s)

    async def _save(self, checkpoint: str | None, clocks: tuple[Any, ...]) -> None:
        async with self._model.residuals_lock:
            await self._await_trainer(
                self._trainer.call("save", checkpoint, clocks, self._model.codec_state())
            )

    async def _finish(self, reason: str) -> str:
        """Leave the user's model with the run's final parameters."""
        if reason == "finished" and self._state.prepared:
            await self._take_newest()
        return reason

    # Outgoing messages.

    def _send(self, message: Message) -> None:
        self._connection.send(cast(IslandMessage, message))

    def _send_if_joined(self, message: Message) -> None:
        """Send a message if the island is joined; otherwise drop it."""
        if self._state.link == "joined":
            self._send(message)

    def _report(self) -> None:
        report = self._progress.report(self._state.place)
        if self._disclosure.is_noisy:
            report.update(loss=0, gradNorm=0, skippedSteps=0)
            # A loop's own schedule may follow its loss.
            report.pop("learningRate", None)
        self._send_if_joined({"kind": "progress", **report})
        line = self._progress.news_for_owner(self._state.place) if self._state.training else None
        if line is not None:
            self._say(line)

    def _report_if_due(self) -> None:
        if self._state.training and self._progress.is_report_due:
            self._report()

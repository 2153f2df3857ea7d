"""Executes the state machine's effects against the trainer process and the connection until the run ends.

All decisions are made in `state_machine.py`; read that first. Each rank's `slice_owner.py` holds a
share of the exchange state. `uploader.py` directs the owners' updates, `downloader.py` their downloads, and
`global_model.py` their versions. `local_model.py` calls the trainer's model, and `model_offer.py` uploads a
run's first model. `protection.py` masks updates and keeps the privacy ledger.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Literal, TypeVar, cast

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
from heliotrope.island.downloader import Arrived, Downloader
from heliotrope.island.global_model import GlobalModel
from heliotrope.island.governor import EnergyGovernor
from heliotrope.island.hello import hello_of
from heliotrope.island.local_model import LocalModel
from heliotrope.island.model_offer import ModelOffer
from heliotrope.island.outbox import Outgoing
from heliotrope.island.partition import partition_of
from heliotrope.island.progress import Progress
from heliotrope.island.protection import Protection
from heliotrope.island.receipts import ReceiptFile
from heliotrope.island.rounds import is_newer_version
from heliotrope.island.secure_aggregation import Hiding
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
        self._counters = board
        self._governor = rules
        self._say = say
        self._state = IslandState(adds_noise=options.adds_noise)
        self._progress = Progress(board)
        self._receipts = ReceiptFile()
        self._background = Background(self._wake)
        self._uploader = Uploader(trainer, identity, self._background, self._upload, self._release, say)
        self._protection = Protection(options, identity, say)
        self._disclosure = self._protection.disclosure
        self._layout: tuple[Fragment, ...] = ()
        self._model = GlobalModel(trainer.array)
        self._local = LocalModel(options, trainer, board, self._model, self._progress, self._await_trainer)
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
        await self._governor.settle(None, self._send_if_joined)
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
            await self._trainer.call("follow_ranges", clock.lease, clock.steps, self._state.place)
        self._counters.asks = self._background.has_failed
        asks = await self._await_trainer(self._local.train(steps, self._state.place))
        work = self._progress.trained()
        if work is not None:
            self._governor.trained(work.tokens, work.compute_s)
            # In a secure sum, steps without tokens count as empty, and the sum would never be opened.
            tokens = max(
                self._progress.counted(work, self._say), work.steps if self._protection.is_secure else 0
            )
            await self._dispatch(sm.Stepped(work.steps, tokens, work.compute_s / work.steps))
        self._report_if_due()
        if asks.saves:
            await self._local.save(None, self._state.clocks)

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
                self._counters.asks = True
        return await task

    def _wake(self) -> None:
        """Request a poll after the current step."""
        self._counters.asks = True
        self._connection.wake()

    def _wait_s(self) -> float:
        """How long to wait for the next message; 0 if the island can train."""
        now_s = time.monotonic()
        self._state, next_ = activity(self._state, now_s)
        if next_.hold_until_s is None:
            return 0.0
        return max(0.001, min(_IDLE_S, next_.hold_until_s - now_s))

    async def _apply_policy(self) -> None:
        if self._governor.is_news(self._state):
            rest = self._governor.rest
            self._report()
            if rest is not None:
                await self._governor.settle(rest, self._send_if_joined)
            await self._dispatch(sm.PolicyChanged(rest))
        self._counters.duty_share = self._governor.duty_share
        self._governor.keep_to(self._state, self._connection)
        forecast = self._governor.forecast(self._state, self._progress.tokens_per_s)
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
            return self._state.prepared and item.content["kind"] not in self._protection.hashes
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
                    self._protection.challenged(message)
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
            case Received(content, payload) if content["kind"] in self._protection.hashes:
                self._protection.hashes[content["kind"]] = item.hash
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
        if content["kind"] == "merged" and self._protection.is_secure and self._state.run is not None:
            self._send(self._protection.renewed_key(self._state.run))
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
        self._protection.welcomed(welcome)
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
                self._governor.planned(plan)
            case sm.Log(sentence):
                self._say(sentence)
            case sm.Send(message):
                # Send the throughput first: the coordinator uses it to schedule the merge.
                if message["kind"] == "due":
                    self._report()
                    self._governor.news(self._send_if_joined)
                is_ready = message["kind"] == "ready"
                self._send({**message, **self._protection.ready_fields()} if is_ready else message)
                if is_ready:
                    self._governor.connected(self._send_if_joined)
            case sm.Prepare(welcome):
                await self._prepare(welcome)
            case sm.Decode(content):
                await self._store_merged(content)
            case sm.ApplyGlobal():
                await self._local.take(effect, self._state.newest[0].data_lead)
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
                for reply in self._protection.unmask(message, self._state):
                    self._send(reply)
            case sm.Evaluate(message) if not self._disclosure.is_capped:
                async for evaluated in self._local.evaluate(message):
                    self._send_if_joined(evaluated)
            case sm.Save(checkpoint, clocks):
                await self._local.save(checkpoint, clocks)
                self._send_if_joined({"kind": "saved", "checkpoint": checkpoint})
            case sm.End(reason):
                await self._governor.settle(None, self._send_if_joined)
                self._ending = reason

    def _hello(self, nonce: str, run: str) -> None:
        # Owners of whole fragments cannot switch to slices.
        slices = not self._model.has_begun or self._model.owners.partition.slice_elements is not None
        slices &= self._connection.passes_slices
        hello = hello_of(self._options, self._identity, self._link.invitation, nonce, run, slices)
        self._send({**hello, **self._protection.hello_fields(run)})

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
        self._governor.begin(welcome["run"], self._options.name, welcome["job"])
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
        self._protection.counted(await self._trainer.call("count_examples"))
        await self._trainer.call("assign_slices", self._model.owners.partition)
        clocks = await self._local.restore(welcome["restore"], self._state)
        if clocks is None:
            await self._local.take_newest()
        place = await self._trainer.call("go_to", self._state.place, self._state.newest[0].data_lead)
        restored = None if clocks is None else (welcome["restore"] or "latest")
        await self._dispatch(sm.Prepared(restored, clocks, place))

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
        return await self._protection.release(
            asked, self._state, self._model.hash_of, self._local.noisy_steps
        )

    async def _upload(self, outgoing: Outgoing, from_bytes: int) -> None:
        # If the connection was lost, the coordinator requests the update again after the reconnect.
        if self._state.link == "joined":
            if outgoing.shares is not None and from_bytes == 0:
                self._send(outgoing.shares)
            await self._connection.transfer(
                cast(Contribution, outgoing.content), outgoing.payload, outgoing.hash, from_bytes
            )

    async def _finish(self, reason: str) -> str:
        """Leave the user's model with the run's final parameters."""
        if reason == "finished" and self._state.prepared:
            await self._local.take_newest()
        return reason

    # Outgoing messages.

    def _send(self, message: Message) -> None:
        self._connection.send(cast(IslandMessage, message))

    def _send_if_joined(self, message: Message) -> None:
        """Send a message if the island is joined; otherwise drop it."""
        if self._state.link == "joined":
            self._send(message)

    def _report(self) -> None:
        report = self._protection.redacted(self._progress.report(self._state.place))
        self._send_if_joined({"kind": "progress", **report})
        line = self._progress.news_for_owner(self._state.place) if self._state.training else None
        if line is not None:
            self._say(line)

    def _report_if_due(self) -> None:
        if self._state.training and self._progress.is_report_due:
            self._report()

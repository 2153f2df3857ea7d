"""Does what the island's machine decides, with a trainer in another process and a real connection, until the
run is over. Read `machine.py` first: here is only how it is done."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, TypeVar, cast

import numpy as np

from heliotrope.assignment import Assignment
from heliotrope.connection import Connected, CoordinatorConnection, Incoming, Lost, Received, Route, Told
from heliotrope.errors import HelioError, explain_os_error
from heliotrope.exchange import EncodedFragment, ExchangeState, FragmentExchange
from heliotrope.island import state as decided
from heliotrope.island.background import Background
from heliotrope.island.calls import HostWeights, Options
from heliotrope.island.first_model import TAKEN, Answer, give_model, send_description
from heliotrope.island.globals import GlobalArrays
from heliotrope.island.handing_in import HandingIn
from heliotrope.island.hello import hello_of
from heliotrope.island.machine import activity, is_wanted, outer_of, quiet_steps, react
from heliotrope.island.outbox import Outgoing
from heliotrope.island.progress import Progress
from heliotrope.island.receipts import ReceiptFile
from heliotrope.island.rounds import is_news
from heliotrope.island.rule_keeper import RuleKeeper
from heliotrope.island.shared import Board, Floats
from heliotrope.island.state import Effect, Event, IslandState, Message
from heliotrope.island.trainer_port import TrainerPort
from heliotrope.protocol.frames import Contribution
from heliotrope.protocol.hashes import content_hash
from heliotrope.protocol.identity import Identity
from heliotrope.protocol.invitation import InvitationLink
from heliotrope.protocol.manifest import Fragment, fault_of, fragments_in
from heliotrope.protocol.messages import MODEL_AWAITED, IslandMessage

T = TypeVar("T")

# Longest single wait: signs of life and reports go on beside it.
_IDLE_S = 1.0
_MAX_FAILED_OFFERS = 5
# The handshake of a connection that broke and was opened again is answered while the trainer computes.
_HANDSHAKE = ("challenge", "admitted", "standing", "alive")


class Session:
    """One island's part in a run."""

    def __init__(
        self,
        options: Options,
        identity: Identity,
        link: InvitationLink,
        connection: CoordinatorConnection,
        trainer: TrainerPort,
        board: Board,
        rules: RuleKeeper,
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
        self._state = IslandState()
        self._progress = Progress(board)
        self._receipts = ReceiptFile()
        self._background = Background(self._wake)
        self._handing_in = HandingIn(trainer, identity, self._background, self._upload)
        self._exchange: FragmentExchange | None = None
        self._layout: tuple[Fragment, ...] = ()
        self._globals: GlobalArrays | None = None
        # Payloads of merged fragments that the machine is to be asked about.
        self._payloads: dict[tuple[int, int], bytes | memoryview] = {}
        # Merged fragments that are open and wait for the end of the step.
        self._opened: list[tuple[decided.Global, Floats]] = []
        self._whole: dict[int, Floats] = {}
        self._kept: tuple[Floats, ...] | None = None
        self._preparation = ""
        self._base: Path | None = None
        # Whether the run may still take a description of its model, and how often asking has failed.
        self._may_describe = options.describes and link.invitation is not None
        self._failed_offers = 0
        self._host_key = ""
        # A message that came during work, and is handled after it. None: the connection is closed.
        self._left: list[Incoming | None] = []
        self._ending: str | None = None

    async def run(self) -> str:
        """:returns: how the run ended for this island: `finished`, `interrupted` or `failed`
        :raises HelioError: when the coordinator refuses the island or stays away, or its own part cannot be
            done"""
        # Its trainer stands still, and does what it is told, until it is first let go.
        await self._trainer.asked()
        while True:
            # Its end is not heard of while it has nothing to do, as without a host.
            self._trainer.require_there()
            await self._keep_to_rules()
            await self._take_opened()
            if self._ending is not None:
                return await self._finish(self._ending)
            wait_s = self._wait_s()
            started_s = time.monotonic()
            item = self._left.pop() if self._left else await self._connection.next(wait_s)
            if self._state.training and self._state.rest is None and wait_s > 0:
                self._progress.waited(time.monotonic() - started_s)
            if item is None:
                return "interrupted"
            if item != "timeout":
                await self._handle(item)
            elif wait_s == 0:
                await self._train()

    async def leave(self, reason: str) -> None:
        """Says goodbye, whatever it is doing, and ends the connection."""
        await self._rules.settle(None, self._tell)
        self._send({"kind": "leaving", "reason": reason})
        self._connection.close()

    @property
    def summary(self) -> list[str]:
        """What it did, for its owner, and where his account is."""
        count, file = self._receipts.count, self._receipts.file
        signed = f"the host has signed {count:,} receipt{'' if count == 1 else 's'} for it: {file}"
        return [*([self._progress.summary] if self._progress.summary else []), *([signed] if file else [])]

    async def close(self) -> None:
        self._background.close()

    # The trainer computes.

    async def _train(self) -> None:
        steps = quiet_steps(self._state)
        self._board.asks = bool(self._opened) or self._background.has_failed
        asks = await self._meanwhile(self._stepping(self._trainer.go(steps, self._state.place)))
        work = self._progress.trained()
        if work is not None:
            self._rules.trained(work.tokens, work.compute_s)
            tokens = self._progress.counted(work, self._say)
            await self._dispatch(decided.Stepped(work.steps, tokens, work.compute_s / work.steps))
        self._report_if_due()
        if asks.saves:
            await self._save(None, self._state.clocks)

    async def _meanwhile(self, work: Awaitable[T]) -> T:
        """Work of the trainer that may take minutes: the handshake of a new connection is answered during it,
        and whatever else comes has it ask after its step."""
        task = asyncio.ensure_future(work)
        task.add_done_callback(lambda _: self._connection.wake())
        while not task.done() and not self._left:
            item = await self._connection.next(_IDLE_S)
            if item == "timeout":
                self._report_if_due()
            elif item is not None and _is_handshake(item):
                await self._handle(item)
            else:
                self._left.append(item)
                self._board.asks = True
        return await task

    async def _stepping(self, training: Awaitable[T]) -> T:
        """Others wait for an island that trains: one whose loop has stopped leaves."""
        task, most_s = asyncio.ensure_future(training), self._options.step_timeout_s
        while True:
            steps = self._board.steps
            done, _ = await asyncio.wait([task], timeout=most_s)
            if done:
                return task.result()
            if self._board.steps == steps:
                raise HelioError(
                    "HELIO-5001",
                    f"The training loop has taken no step for {most_s:,.0f} s.",
                    "See what it waits for. If a step takes so long: join with a longer step_timeout_s.",
                )

    def _wake(self) -> None:
        """Something is to be done between two steps."""
        self._board.asks = True
        self._connection.wake()

    def _wait_s(self) -> float:
        """0 when there is a step to take; otherwise how long to wait for the next message."""
        now_s = time.monotonic()
        self._state, next_ = activity(self._state, now_s)
        if next_.hold_until_s is None:
            return 0.0
        return max(0.001, min(_IDLE_S, next_.hold_until_s - now_s))

    async def _keep_to_rules(self) -> None:
        if self._rules.is_news(self._state):
            rest = self._rules.rest
            self._report()
            if rest is not None:
                await self._rules.settle(rest, self._tell)
            await self._dispatch(decided.Ruled(rest))
        self._board.duty_share = self._rules.duty_share
        self._rules.keep_to(self._state, self._connection)
        forecast = self._rules.forecast(self._state, self._progress.tokens_per_s)
        if forecast is not None:
            self._tell({"kind": "forecast", "forecast": forecast})

    # What comes.

    async def _handle(self, item: Incoming) -> None:
        match item:
            case Connected():
                await self._dispatch(decided.Connected())
            case Lost():
                await self._dispatch(decided.Lost())
            case Told(message):
                if message["kind"] == "refused" and message["code"] == MODEL_AWAITED:
                    if not await self._offer_description():
                        await self._give_model()
                    return
                is_external = message["kind"] == "challenge" and message.get("model") == "external"
                if is_external and await self._offer_description():
                    return
                if message["kind"] == "welcome":
                    await self._welcomed(message)
                await self._dispatch(decided.Told(message))
            case Received(content, payload):
                await self._received(content, payload)

    async def _received(self, content: Message, payload: bytes | memoryview | Path) -> None:
        match content["kind"]:
            case "preparation":
                assert not isinstance(payload, Path)
                self._preparation = bytes(payload).decode()
            case "base":
                assert isinstance(payload, Path)
                self._base = payload
            case "global":
                assert not isinstance(payload, Path)
                if is_wanted(self._state, content):
                    self._whole[content["fragment"]] = np.frombuffer(payload, "<f4")
            case "merged":
                assert not isinstance(payload, Path)
                self._payloads[content["fragment"], content["version"]] = payload
        await self._dispatch(decided.Received(content))

    async def _offer_description(self) -> bool:
        """Describes its model, if it is the run's first island.

        :returns: whether it connects anew; otherwise it goes on with this connection"""
        if not self._may_describe:
            return False
        answer = await asyncio.to_thread(
            send_description, self._connection.route, self._link.invitation, None
        )
        self._failed_offers = self._failed_offers + 1 if answer.state == "unreachable" else 0
        # A proxy may pass on WebSockets alone.
        if answer.state in ("settled", "unsupported") or self._failed_offers >= _MAX_FAILED_OFFERS:
            self._may_describe = False
            return False
        route = self._connection.route
        self._connection.sleep()
        if answer.state == "open":
            answer = await self._describe(route, answer.weights)
        if answer.state == "taken":
            self._say(TAKEN)
        elif answer.state != "settled":
            await asyncio.sleep(_IDLE_S)
        self._connection.awaken()
        return True

    async def _describe(self, route: Route, weights: HostWeights) -> Answer:
        """First the description alone, then with the tensors that the host lacks."""
        file = self._options.state / "islands" / f"{self._options.name}.safetensors"
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            await self._trainer.call("write_description", file, weights, ())
            answer = await asyncio.to_thread(send_description, route, self._link.invitation, file)
            if answer.state != "incomplete":
                return answer
            self._say(f"the run lacks {len(answer.missing):,} tensors of this model: they are uploaded")
            await self._trainer.call("write_description", file, weights, answer.missing)
            answer = await asyncio.to_thread(send_description, route, self._link.invitation, file)
            if answer.state == "unreachable":
                self._say("the model did not arrive: it is sent again")
            return answer
        except OSError as error:
            raise explain_os_error(error, f"write {file}") from None
        finally:
            file.unlink(missing_ok=True)

    async def _give_model(self) -> None:
        """The run has no model yet, and begins with this island's."""
        route = self._connection.route
        self._connection.sleep()
        file = self._options.state / "islands" / f"{self._options.name}.safetensors"
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            self._say("the run has no model yet: it is given this one")
            if self._options.describes:
                self._say("its host takes no description of a model: it saves the trained parameters alone")
            await self._trainer.call("write_model", file)
            self._say(await asyncio.to_thread(give_model, route, self._link.invitation, file))
        except OSError as error:
            raise explain_os_error(error, f"write {file}") from None
        finally:
            file.unlink(missing_ok=True)
        self._connection.awaken()

    async def _welcomed(self, welcome: Message) -> None:
        manifest = welcome["manifest"]
        fault = fault_of(manifest, outer_of(welcome["job"]).fragments)
        if fault is not None:
            raise HelioError(
                "HELIO-4004", f"The run's manifest is wrong: {fault}.", "Report it to the host of the run."
            )
        if self._state.prepared and fragments_in(manifest) != self._layout:
            raise HelioError(
                "HELIO-4006", "The run exchanges other tensors than when this island joined.", "Join again."
            )
        self._may_describe = False
        self._layout = fragments_in(manifest)
        self._handing_in.outbox.welcomed(welcome["beginnings"])
        self._host_key = welcome["hostKey"]
        if self._state.prepared:
            await self._trainer.call("renew", self._connection.base_url, welcome["data"])

    async def _take_opened(self) -> None:
        while self._opened:
            content, parameters = self._opened.pop(0)
            assert self._globals is not None
            if is_news(self._state, content.fragment, content.version):
                self._globals.set_newest(content.fragment, parameters)
                self._handing_in.outbox.merged(content.fragment)
            else:
                self._globals.drop(content.fragment, parameters)
            await self._dispatch(decided.Opened(content))
        self._background.check()

    # What is decided.

    async def _dispatch(self, event: Event) -> None:
        before = self._state
        self._state, effects = react(self._state, event)
        if self._state.training and not before.training:
            self._say(f"training from step {self._state.place}")
        for effect in effects:
            await self._perform(effect)

    async def _perform(self, effect: Effect) -> None:
        match effect:
            case decided.Hello(nonce, run):
                self._send(hello_of(self._options, self._identity, self._link.invitation, nonce, run))
            case decided.Resume():
                await self._resume(effect)
            case decided.KeepReceipt(message):
                self._keep_receipt(message)
            case decided.Planned(plan):
                self._rules.planned(plan)
            case decided.Say(sentence):
                self._say(sentence)
            case decided.Send(message):
                # Whoever hears that it is due also knows how fast it is.
                if message["kind"] == "due":
                    self._report()
                    self._rules.news(self._tell)
                self._send(message)
                if message["kind"] == "ready":
                    self._rules.connected(self._tell)
            case decided.Prepare(welcome):
                await self._prepare(welcome)
            case decided.Open(content):
                self._open(content)
            case decided.Take():
                await self._take(effect)
            case decided.Show(content):
                await self._take_whole(content, shown=True)
            case decided.Reset(content):
                await self._take_whole(content, shown=False)
            case decided.Rebase(fragment, version):
                # The trainer stands still, and need not wait until another fragment is packed: whatever comes
                # after in that thread finds it done.
                self._background.in_codecs(self._of_run.rebase, fragment, version)
            case decided.Read(fragment):
                await self._read(fragment)
            case decided.Contribute():
                await self._contribute(effect)
            case decided.Evaluate(message):
                await self._evaluate(message)
            case decided.Save(checkpoint, clocks):
                await self._save(checkpoint, clocks)
                self._tell({"kind": "saved", "checkpoint": checkpoint})
            case decided.End(reason):
                await self._rules.settle(None, self._tell)
                self._ending = reason

    @property
    def _of_run(self) -> FragmentExchange:
        assert self._exchange is not None
        return self._exchange

    async def _resume(self, resume: decided.Resume) -> None:
        holds = []
        for fragment, held in enumerate(resume.holds):
            assert self._globals is not None
            hash_ = await self._background.in_codecs(content_hash, _bytes_of(self._globals.newest[fragment]))
            holds.append({"version": held.version, "newest": held.newest, "round": held.round, "hash": hash_})
        self._send(
            {"kind": "resume", "run": resume.run, "holds": holds, "beginnings": self._connection.beginnings}
        )

    def _folder_of(self, run: str) -> Path:
        """What the island keeps of a run."""
        return self._options.state / "islands" / f"{run}-{self._options.name}"

    def _keep_receipt(self, message: Message) -> None:
        public_key = self._identity.public_key
        folder = self._folder_of(message["receipt"]["run"])
        if not self._receipts.keep(folder, message, self._options.name, public_key, self._host_key):
            self._say("the coordinator sent a receipt that its host has not signed")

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
        await self._meanwhile(self._trainer.call("prepare", assignment))
        self._handing_in.own = [self._trainer.array(fragment.elements) for fragment in self._layout]
        arrays = GlobalArrays(
            [fragment.elements for fragment in self._layout],
            self._trainer.array,
            lambda fragment: self._of_run.needed(fragment) if self._exchange is not None else (),
        )
        arrays.begin([self._whole.pop(fragment) for fragment in range(len(self._layout))])
        self._globals = arrays
        outer = self._state.outer
        assert outer is not None
        self._exchange = FragmentExchange(
            self._layout, outer.up_codec, outer.max_staleness, arrays.newest, outer.error_feedback
        )
        self._handing_in.begin(welcome["run"], self._layout, self._exchange, outer.carry_over)
        clocks = await self._restore(welcome["restore"])
        if clocks is None:
            for fragment in range(len(self._layout)):
                await self._trainer.call("take", fragment, arrays.newest[fragment], 0.0, None)
        place = await self._trainer.call("go_to", self._state.place)
        restored = None if clocks is None else (welcome["restore"] or "latest")
        await self._dispatch(decided.Prepared(restored, clocks, place))

    async def _restore(self, checkpoint: str | None) -> tuple[Any, ...] | None:
        """Its own checkpoint, with what the exchange keeps; None where the run has moved on since, or there
        is none."""
        kept = await self._exchange_arrays()
        versions = tuple(clock.version for clock in self._state.clocks)
        clocks: tuple[Any, ...] | None = await self._meanwhile(
            self._trainer.call("restore", checkpoint, versions, kept)
        )
        half = len(kept) // 2
        self._of_run.load(ExchangeState(kept[:half], kept[half:]))
        return clocks

    async def _exchange_arrays(self) -> tuple[Floats, ...]:
        """What the exchange keeps between rounds, copied to where the trainer sees it: residuals, then
        memories."""
        state = self._of_run.save()
        arrays = (*state.residuals, *state.memories)
        if self._kept is None:
            self._kept = tuple(self._trainer.array(each.size) for each in arrays)
        for shared, array in zip(self._kept, arrays, strict=True):
            await self._background.in_codecs(np.copyto, shared, array)
        return self._kept

    def _open(self, content: decided.Global) -> None:
        """Opens a merged fragment in the background; it is taken at the end of the step that is then under
        way."""
        assert self._globals is not None
        fragment, version = content.fragment, content.version
        encoded = EncodedFragment(content.form, content.codec, self._payloads.pop((fragment, version)))
        into = self._globals.free(fragment)

        async def opened() -> None:
            parameters = await self._background.in_codecs(
                self._of_run.receive, fragment, version, encoded, content.round, into
            )
            self._opened.append((content, parameters))
            self._wake()

        self._background.start(opened())

    async def _take(self, take: decided.Take) -> None:
        assert self._globals is not None
        fragment, keep = take.fragment, take.keep
        # It trains on from where it is: what is global is only measured.
        if keep.share == 1:
            return
        started_s = time.monotonic()
        moved_from = None
        if keep.moved_from == "handing-in":
            moved_from = self._handing_in.own[fragment]
        elif keep.moved_from == "receipt":
            moved_from = self._globals.received[fragment]
        newest = self._globals.newest[fragment]
        await self._trainer.call("take", fragment, newest, keep.share, moved_from)
        await self._trainer.call("go_to", take.place)
        self._globals.set_received(fragment)
        self._progress.exchanged(time.monotonic() - started_s)

    async def _take_whole(self, content: decided.Global, *, shown: bool) -> None:
        assert self._globals is not None
        fragment = content.fragment
        parameters = self._globals.free(fragment)
        np.copyto(parameters, self._whole.pop(fragment))
        self._globals.set_newest(fragment, parameters)
        exchange, in_codecs = self._of_run, self._background.in_codecs
        if shown:
            await in_codecs(exchange.show, fragment, content.version, parameters, content.round)
        else:
            await in_codecs(exchange.reset, fragment, parameters, content.round)

    async def _read(self, fragment: int) -> None:
        started_s = time.monotonic()
        await self._handing_in.read(fragment)
        self._progress.exchanged(time.monotonic() - started_s)

    async def _contribute(self, asked: decided.Contribute) -> None:
        """A copy at this step's boundary; packing and sending go on in the background."""
        started_s = time.monotonic()
        await self._handing_in.contribute(asked, self._state.place)
        self._progress.exchanged(time.monotonic() - started_s)
        self._report()

    async def _upload(self, outgoing: Outgoing, from_bytes: int) -> None:
        # Asked for on a connection that is gone, it is asked for again on the next.
        if self._state.link == "joined":
            await self._connection.transfer(
                cast(Contribution, outgoing.content), outgoing.payload, outgoing.hash, from_bytes
            )

    async def _evaluate(self, message: Message) -> None:
        assert self._globals is not None
        started_s = time.monotonic()
        for part in message["parts"]:
            newest = tuple(self._globals.newest)
            measured = await self._meanwhile(self._trainer.call("evaluate", newest, part, message["of"]))
            # A model that has diverged has no loss that is a number: so large a one is believed by nobody.
            loss_sum = (
                measured.loss_sum if np.isfinite(measured.loss_sum) else float(np.finfo(np.float64).max)
            )
            right = {} if measured.correct is None else {"correct": measured.correct}
            self._tell(
                {
                    "kind": "evaluated",
                    "evaluation": message["evaluation"],
                    "part": part,
                    "lossSum": loss_sum,
                    "tokens": measured.tokens,
                    **right,
                }
            )
        self._progress.evaluated(time.monotonic() - started_s)

    async def _save(self, checkpoint: str | None, clocks: tuple[Any, ...]) -> None:
        kept = await self._exchange_arrays() if self._exchange is not None else ()
        await self._meanwhile(self._trainer.call("save", checkpoint, clocks, kept))

    async def _finish(self, reason: str) -> str:
        """The model that its user is left with is the run's."""
        if reason == "finished" and self._globals is not None:
            for fragment, newest in enumerate(self._globals.newest):
                await self._trainer.call("take", fragment, newest, 0.0, None)
        return reason

    # What is told.

    def _send(self, message: Message) -> None:
        self._connection.send(cast(IslandMessage, message))

    def _tell(self, message: Message) -> None:
        """Messages without a connection, or before the island has joined again, are dropped."""
        if self._state.link == "joined":
            self._send(message)

    def _report(self) -> None:
        self._tell({"kind": "progress", **self._progress.report(self._state.place)})
        news = self._progress.news_for_owner(self._state.place) if self._state.training else None
        if news is not None:
            self._say(news)

    def _report_if_due(self) -> None:
        if self._state.training and self._progress.is_report_due:
            self._report()


def _is_handshake(item: Incoming) -> bool:
    return isinstance(item, Connected | Lost) or (
        isinstance(item, Told) and item.message["kind"] in _HANDSHAKE
    )


def _bytes_of(parameters: Floats) -> memoryview:
    return parameters.data.cast("B")

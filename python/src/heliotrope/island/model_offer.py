"""Gives a run without a model this island's own: its description, or its parameters.

The uploads use HTTP (`model_upload.py`), and the WebSocket is closed meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

from heliotrope import _platform
from heliotrope.connection import CoordinatorConnection, Route
from heliotrope.errors import explain_os_error
from heliotrope.island.calls import HostWeights, Options
from heliotrope.island.model_upload import MODEL_ACCEPTED, Answer, send_description, upload_model
from heliotrope.island.trainer_port import TrainerPort

_RETRY_S = 1.0
_MAX_FAILED_OFFERS = 5


class ModelOffer:
    def __init__(
        self,
        options: Options,
        invitation: str | None,
        connection: CoordinatorConnection,
        trainer: TrainerPort,
        say: Callable[[str], None],
        is_protected: Callable[[bool], bool] = lambda _: False,
    ) -> None:
        """:param is_protected: see `Disclosure.is_protected`"""
        self._is_protected = is_protected
        self._options = options
        self._invitation = invitation
        self._connection = connection
        self._trainer = trainer
        self._say = say
        # Whether the run may still accept a model description.
        self.may_describe = options.describes and invitation is not None
        self._failed_offers = 0

    async def offer_description(self) -> bool:
        """Send the model description if this is the run's first island.

        :returns: True if the island reconnects, False if it continues on this connection
        """
        if not self.may_describe:
            return False
        answer = await asyncio.to_thread(send_description, self._connection.route, self._invitation, None)
        self._failed_offers = self._failed_offers + 1 if answer.state == "unreachable" else 0
        # A proxy may forward WebSockets but block these HTTP requests.
        if answer.state in ("settled", "unsupported") or self._failed_offers >= _MAX_FAILED_OFFERS:
            self.may_describe = False
            return False
        route = self._connection.route
        self._connection.sleep()
        if answer.state == "open":
            weights = replace(answer.weights, is_protected=self._is_protected(answer.is_secure))
            answer = await self._describe(route, weights)
        if answer.state == "taken":
            self._say(MODEL_ACCEPTED)
        elif answer.state != "settled":
            await asyncio.sleep(_RETRY_S)
        self._connection.awaken()
        return True

    async def _describe(self, route: Route, weights: HostWeights) -> Answer:
        """Send the description, then again with the tensors that the host is missing."""
        file = self._options.state / "islands" / f"{self._options.name}.safetensors"
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            await self._trainer.call("write_description", file, weights, ())
            answer = await asyncio.to_thread(send_description, route, self._invitation, file)
            if answer.state != "incomplete":
                return answer
            self._say(f"uploading {len(answer.missing):,} tensors of this model that the run does not have")
            await self._trainer.call("write_description", file, weights, answer.missing)
            if weights.is_protected:
                self._say(
                    "initial weights are sent without masks or noise, so they must not depend on your data"
                )
            answer = await asyncio.to_thread(send_description, route, self._invitation, file)
            if answer.state == "unreachable":
                self._say("the model upload failed; retrying")
            return answer
        except OSError as error:
            raise explain_os_error(error, f"write {file}") from None
        finally:
            _platform.delete_file(file)

    async def upload(self) -> None:
        """Upload this island's parameters as the initial model of a run that has none."""
        # Raises if this site requires masks: a host without model descriptions does not announce any.
        self._is_protected(False)
        route = self._connection.route
        self._connection.sleep()
        file = self._options.state / "islands" / f"{self._options.name}.safetensors"
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            self._say("the run has no model yet: uploading this one")
            if self._options.describes:
                self._say(
                    "the host does not accept model descriptions: it will save only the trained parameters"
                )
            await self._trainer.call("write_model", file)
            self._say(await asyncio.to_thread(upload_model, route, self._invitation, file))
        except OSError as error:
            raise explain_os_error(error, f"write {file}") from None
        finally:
            _platform.delete_file(file)
        self._connection.awaken()

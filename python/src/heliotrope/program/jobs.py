"""`heliotrope.submit`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.program.arguments import Options, PathName, Settings, call_of, option_words, runs_folder
from heliotrope.program.keywords import translate
from heliotrope.program.process import run
from heliotrope.program.progress import Progress
from heliotrope.program.result import Result

# The last states of a community server's job, and of another host's run.
_FINAL_STATES = ("succeeded", "stopped", "cancelled", "failed", "finished", "interrupted")
# Each poll starts the program, so the interval grows with the time waited.
_MIN_POLL_S, _MAX_POLL_S = 1, 60
_UNREACHABLE = 3
_EARLIER_MODEL = "earlier-model"


class Job:
    """A submitted run, which outlives this process."""

    def __init__(
        self, id: str, *, host: str | None = None, runs: PathName | None = None, local: bool = False
    ) -> None:
        """Pass an earlier job's `id` to follow it again."""
        self.id = id
        # Set for a run on a host that is not a community server: the link with which islands join.
        self.invitation: str | None = None
        self._runs = runs_folder(runs)
        self._host = host
        self._where = [f"--runs={self._runs}", *option_words({"host": host})]
        self._target = [*self._where, *option_words({"local": local})]
        self._given = {"host": host, "runs": runs and str(self._runs), "local": local}

    def status(self) -> Mapping[str, Any]:
        """As `heliotrope runs status`."""
        return self._status(None)

    def wait(self, out: PathName | None = None) -> Result:
        """Wait, then download the model. An interrupt leaves the job running."""
        progress = Progress()
        try:
            status = self._follow(progress)
        except KeyboardInterrupt as interrupt:
            interrupt.add_note(f"The job continues. To follow it again: heliotrope.{self!r}.wait()")
            raise
        finally:
            progress.finish()
        if error := status.get("error"):
            if status["state"] == "failed" or not status["hasModel"]:
                raise HelioError(error["code"], error["what"], error["remedy"])
            progress.say(f"warning: {error['what']} {error['remedy']}")
        is_run = "runStep" in status
        if is_run and status["state"] != "finished":
            raise HelioError(
                "HELIO-5003",
                f"The run {self.id} has ended as {status['state']}.",
                f"To continue it: heliotrope runs resume {self.id}",
            )
        if is_run and self._host is None and out is None:
            return Result(self._runs / self.id, status)
        if is_run and self._host is None:
            folder = Result(self._runs / self.id, status).export("transformers", out)
            earlier = self._runs / self.id / _EARLIER_MODEL
            if any(earlier.glob("model.safetensors*")):
                copy = Result(earlier, status).export("transformers", folder / _EARLIER_MODEL)
                progress.say(f"An earlier model is in {copy}")
            return Result(folder, status)
        # An extended job has another model, and a cell that is run again needs no second download.
        default = self._runs / ".downloads" / f"{self.id}-{status.get('endedAtS') or 0:.0f}"
        if out is None and default.exists():
            return Result(default, status)
        words = ["runs", "download", self.id, *self._where, *option_words({"out": out or default})]
        return Result(Path(run(words, progress=progress)["out"]), status)

    def cancel(self) -> None:
        """End the job, keeping its model."""
        run(["runs", "stop", self.id, *self._target])

    def __repr__(self) -> str:
        keywords = "".join(f", {name}={value!r}" for name, value in self._given.items() if value)
        return f"Job({self.id!r}{keywords})"

    def _status(self, progress: Progress | None) -> Mapping[str, Any]:
        status: Mapping[str, Any] = run(["runs", "status", self.id, *self._target], progress=progress)
        return status

    def _follow(self, progress: Progress) -> Mapping[str, Any]:
        """Poll until the job has ended, through any outage after the first answer."""
        started_s, said = time.monotonic(), None
        status = self._status(progress)
        while True:
            fraction, state, text = _progress_of(status)
            if (news := (state, int(10 * (fraction or 0)))) != said:
                said = news
                progress.say(f"{self.id}: {text}")
            progress.show(fraction, text)
            if state in _FINAL_STATES:
                return status
            time.sleep(min(_MAX_POLL_S, max(_MIN_POLL_S, (time.monotonic() - started_s) / 10)))
            try:
                status = self._status(progress)
            except HelioError as error:
                if error.exit_status != _UNREACHABLE:
                    raise
                progress.say(f"{error.what} Trying again.")


def _progress_of(status: Mapping[str, Any]) -> tuple[float | None, str, str]:
    """The completed fraction, the state and a description of a job, a sweep or a run."""
    if "trials" in status:
        ended, trials = (
            sum(each["state"] in _FINAL_STATES for each in status["trials"]),
            len(status["trials"]),
        )
        state = "running" if status["endedAtS"] is None else "finished"
        return ended / trials, state, f"{ended} of {trials} trials have ended"
    step, steps, loss = status.get("step", status.get("runStep")), status["steps"], status["validationLoss"]
    upcoming = status.get("status", status.get("standing"))["next"]
    parts = (
        status["state"],
        steps and f"step {step} of {steps}",
        loss is not None and f"validation loss {loss:.4f}",
        upcoming and upcoming["what"],
    )
    return step / steps if steps else None, status["state"], " · ".join(part for part in parts if part)


def submit(
    settings: Settings | None = None,
    *,
    budget: float | str | None = None,
    deadline: str | None = None,
    host: str | None = None,
    runs: PathName | None = None,
    options: Options | None = None,
    **keys: Any,
) -> Job:
    """Run `heliotrope runs submit`, with arguments as for `train`.

    Each call uploads the data and accepts the quote, whose budget is the default.
    """
    given = translate("submit", settings, keys)
    named: Options = {**given.flags, "budget": budget, "deadline": deadline, "host": host, "yes": True}
    call = call_of(["runs", "submit"], settings, given.keys, runs_folder(runs), named, options)
    submitted = run(call.arguments, call.settings)
    job = Job(submitted["run"], host=host, runs=runs, local="--local" in call.arguments)
    job.invitation = submitted.get("invitation")
    return job

"""Renders conversations with `transformers`, in every chat template of the installed TRL and in those given.

Reads a JSON request from standard input. Each conversation is JSON text, so that Python parses its numbers.
"""

import datetime
import gc
import importlib.util
import json
import sys
from pathlib import Path

from transformers.utils import chat_template_utils


class FixedClock(datetime.datetime):
    @classmethod
    def now(cls, tz=None):
        return cls(2024, 7, 26)


def render(template, chat, prompts):
    """The text and the spans that it marks as the assistant's; None if the template rejects the conversation."""
    try:
        texts, spans = chat_template_utils.render_jinja_template(
            [chat["messages"]],
            tools=chat.get("tools"),
            chat_template=template,
            add_generation_prompt=prompts,
            return_assistant_tokens_mask="endgeneration" in template,
            **request["tokens"],
            **chat.get("chat_template_kwargs", {}),
        )
    except Exception:
        return None
    return {"text": texts[0], "marked": [texts[0][a:b] for a, b in (spans[0] if spans else []) if b > a]}


# Compiling a template makes many objects, which would all be scanned again and again.
gc.disable()
chat_template_utils.datetime = FixedClock
request = json.load(sys.stdin)
folder = Path(importlib.util.find_spec("trl").origin).parent / "chat_templates"
templates = {file.stem: file.read_bytes().decode() for file in sorted(folder.glob("*.jinja"))}
chats = [json.loads(chat) for chat in request["chats"]]
answer = [
    {
        "name": name,
        "template": template,
        "results": [render(template, chat, chat["messages"][-1]["role"] != "assistant") for chat in chats],
    }
    for name, template in (templates | request["templates"]).items()
]
json.dump(answer, sys.stdout)

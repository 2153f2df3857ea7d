"""Answers a JSON request on stdin with the results of transformers, TRL or math-verify."""

import json
import sys
from importlib.resources import files

# Heliotrope renders with a fixed date.
CLOCK = (
    "{% macro strftime_now(spec) %}{{ spec | replace('%Y', '2024') | replace('%m', '07') | replace('%d', '26')"
    " | replace('%b', 'Jul') | replace('%B', 'July') }}{% endmacro %}\n"
)


def templates(request):
    """Renders each chat, and its generation prompt, with every model template that TRL ships."""
    from transformers.utils.chat_template_utils import render_jinja_template

    def render(source, chat, is_prompt):
        try:
            return render_jinja_template(
                [chat["messages"][:-1] if is_prompt else chat["messages"]],
                tools=chat.get("tools"),
                chat_template=CLOCK + source,
                add_generation_prompt=is_prompt,
                bos_token="<s>",
                eos_token="</s>",
            )[0][0]
        except Exception:
            return None

    sources = {
        file.name.removesuffix(".jinja"): file.read_text(encoding="utf-8")
        for file in (files("trl") / "chat_templates").iterdir()
        if file.name.endswith(".jinja") and "_training" not in file.name
    }
    return {
        name: {
            "source": source,
            "texts": [render(source, chat, False) for chat in request],
            "prompts": [render(source, chat, True) for chat in request],
        }
        for name, source in sorted(sources.items())
    }


def pairs(request):
    from trl.data_utils import extract_prompt

    return [extract_prompt(pair) for pair in request]


def rewards(request):
    from math_verify import parse, verify

    # math-verify reads LaTeX only between delimiters.
    def gold(answer):
        return parse(answer if "boxed" in answer or "####" in answer else f"${answer}$", parsing_timeout=600)

    return [
        int(verify(gold(answer), parse(completion, parsing_timeout=600), timeout_seconds=600))
        for completion, answer in request
    ]


json.dump({"templates": templates, "pairs": pairs, "rewards": rewards}[sys.argv[1]](json.load(sys.stdin)), sys.stdout)

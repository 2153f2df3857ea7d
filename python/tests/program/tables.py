"""Random tables of questions and answers."""

import random
from collections.abc import Sequence
from typing import Any

WORDS = ["sun", "Grüße", "屋根", 'a "roof"', "1,5", "two\nlines", "42.0", "NaN-free"]


def random_table(seed: int, kinds: Sequence[str] = ("whole", "fraction", "text")) -> list[dict[str, Any]]:
    """The answers are of one kind, with gaps. Numbers have few enough digits for single precision."""
    choose = random.Random(seed)
    kind = kinds[seed % len(kinds)]

    def answer() -> Any:
        if kind == "text":
            return choose.choice(WORDS)
        whole = choose.randint(-9_999, 9_999)
        return whole if kind == "whole" or whole % 5 == 0 else whole / choose.choice([10, 100])

    return [
        {
            "question": " ".join(choose.choices(WORDS, k=4)),
            "answer": answer() if i < 2 or choose.random() < 0.8 else None,
        }
        for i in range(choose.randint(3, 12))
    ]

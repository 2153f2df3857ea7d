"""Writes the conversations of `npm run bench flagship` from the public data in data/.

Three kinds take turns: dialogue from Jane Austen's novels, WordNet categories, and GeoNames towns as JSON. No source
item is used twice. Arguments: the settings as JSON, and the output folder.
"""

import gzip
import itertools
import json
import random
import sys
from collections.abc import Iterator
from pathlib import Path

import transformers

DATA = Path(__file__).parents[2] / "data"
MIN_TOKENS, MAX_TOKENS = 100, 1_000
GOLDEN_RATIO = (5**0.5 - 1) / 2

Exchanges = Iterator[tuple[str, str]]


def dialogue(rng: random.Random) -> Exchanges:
    scenes = []
    for novel in sorted(DATA.glob("austen/*.txt")):
        paragraphs = (" ".join(each.split()) for each in novel.read_text("utf-8").split("\n\n"))
        for is_speech, scene in itertools.groupby(paragraphs, is_short_speech):
            lines = [line.strip('"') for line in scene]
            if is_speech and len(lines) >= 4:
                scenes.append(lines)
    rng.shuffle(scenes)
    for lines in scenes:
        yield from zip(lines[::2], lines[1::2], strict=False)


def is_short_speech(paragraph: str) -> bool:
    return paragraph.count('"') == 2 and paragraph[0] == paragraph[-1] == '"' and len(paragraph) < 500


def categories(rng: random.Random) -> Exchanges:
    rows = [json.loads(line) for line in (DATA / "wordnet/train.jsonl").read_text("utf-8").splitlines()]
    rng.shuffle(rows)
    for row in rows:
        definition = row["prompt"].removesuffix(". Category:")
        yield f"Classify: {definition}", f'"{definition}" belongs to the category{row["completion"]}.'


def towns(rng: random.Random) -> Exchanges:
    rows = gzip.decompress((DATA / "places/towns.tsv.gz").read_bytes()).decode().splitlines()[:2_000]
    rng.shuffle(rows)
    for row in rows:
        name, country, _, _, _, zone = row.split("\t")[:6]
        yield (
            f"Where is {name}?",
            json.dumps({"town": name, "country": country, "zone": zone}, ensure_ascii=False),
        )


def conversations(
    tokenizer: transformers.PreTrainedTokenizerBase,
) -> Iterator[tuple[list[dict[str, str]], int]]:
    """Yields messages and their length in tokens. As in chat data sets, most are short and a few are long."""
    rng = random.Random(1)
    kinds = [
        ("Reply as a character in a novel.", dialogue(rng)),
        ("You classify definitions.", categories(rng)),
        ("You are a gazetteer.", towns(rng)),
    ]
    for index, (system, exchanges) in enumerate(itertools.cycle(kinds)):
        target = MIN_TOKENS * (MAX_TOKENS / MIN_TOKENS) ** ((index * GOLDEN_RATIO % 1) ** 3)
        messages, length = [{"role": "system", "content": system}], 0
        for question, answer in exchanges:
            longer = [
                *messages,
                {"role": "user", "content": question},
                {"role": "assistant", "content": answer},
            ]
            tokens = len(tokenizer.apply_chat_template(longer)["input_ids"])
            if tokens > target and length >= MIN_TOKENS:
                break
            messages, length = longer, tokens
        assert MIN_TOKENS <= length <= MAX_TOKENS
        yield messages, length


settings, folder = json.loads(sys.argv[1]), Path(sys.argv[2])
source = conversations(transformers.AutoTokenizer.from_pretrained(settings["base"]))
source = (each for each in source if each[1] <= settings["maxTokens"])
lengths = {}
for split in ("train", "validation", "test"):
    records, lengths[split] = zip(*itertools.islice(source, settings[split]), strict=True)
    (folder / f"{split}.jsonl").write_text(
        "".join(json.dumps({"messages": each}) + "\n" for each in records), "utf-8"
    )
print(json.dumps(lengths))

"""`python data.py FOLDER REUTERS FASHION DATA`: writes the labelled data of `bench classifiers`.

Reported: the headlines of Reuters-21578, Distribution 1.0 (Reuters Ltd. and Carnegie Group, for research), and
Fashion-MNIST (Zalando, MIT). For tuning: WordNet definitions and the digits in `data/`.
"""

import csv
import gzip
import json
import sys
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

import numpy as np
from PIL import Image

Row = tuple[str, str]
TRAINING_TEXTS, TEST_TEXTS, CLASSES, SITES, CONCENTRATION = 2_000, 1_500, 8, 5, 0.1
# A site needs held-out examples of its own.
MIN_SITE_ROWS = 50
CLOTHES = ("top", "trouser", "pullover", "dress", "coat", "sandal", "shirt", "sneaker", "bag", "boot")

folder, reuters, fashion, data = map(Path, sys.argv[1:])


def write_table(file: Path, rows: Iterable[Row]) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("w", encoding="utf-8", newline="") as output:
        csv.writer(output).writerows([("text", "label"), *rows])


def write_texts(name: str, rows: Sequence[Row]) -> None:
    """Keeps the most frequent classes, and deals each class to the sites by a Dirichlet distribution."""
    random = np.random.default_rng(1)
    classes = [label for label, _ in Counter(label for _, label in rows).most_common(CLASSES)]
    kept = [row for row in dict(rows).items() if row[1] in classes]
    kept = [kept[i] for i in random.permutation(len(kept))]
    training = kept[:TRAINING_TEXTS]
    write_table(folder / name / "train.csv", training)
    write_table(folder / name / "test.csv", kept[TRAINING_TEXTS:][:TEST_TEXTS])
    write_table(folder / name / "examples.csv", [(f"An example of {label}.", label) for label in classes])
    while True:
        shares = dict(zip(classes, random.dirichlet([CONCENTRATION] * SITES, CLASSES), strict=True))
        owners = [random.choice(SITES, p=shares[label]) for _, label in training]
        if np.bincount(owners, minlength=SITES).min() >= MIN_SITE_ROWS:
            break
    for site in range(SITES):
        own = [row for row, owner in zip(training, owners, strict=True) if owner == site]
        write_table(folder / name / f"site-{site + 1}.csv", own)


def write_images(place: Path, label: str, images: Iterable[np.ndarray]) -> None:
    (place / label).mkdir(parents=True)
    for number, pixels in enumerate(images):
        Image.fromarray(pixels.astype(np.uint8)).save(place / label / f"{number}.png")


stories = [
    each for file in sorted(reuters.glob("data/full/*.json")) for each in json.loads(file.read_bytes())
]
titled = [each for each in stories if each.get("title") and len(each.get("topics", ())) == 1]
write_texts("reuters", [(" ".join(each["title"].split()), each["topics"][0]) for each in titled])

lines = [
    line for name in ("train", "test") for line in (data / f"wordnet/{name}.jsonl").open(encoding="utf-8")
]
definitions = [json.loads(line) for line in lines]
write_texts(
    "wordnet", [(d["prompt"].removesuffix(" Category:"), d["completion"].strip()) for d in definitions]
)

for number, label in enumerate(CLOTHES):
    rows = json.loads((fashion / f"src/clothes/{number}.json").read_bytes())["data"]
    clothes = np.array([row for row in rows[:700] if len(row) == 28 * 28]).reshape(-1, 28, 28)
    for name, part in {"train": slice(40), "ten-times": slice(400), "test": slice(400, 500)}.items():
        write_images(folder / "fashion" / name, label, clothes[part])

images, labels = (
    gzip.decompress((data / f"digits/{name}.idx.gz").read_bytes()) for name in ("images", "labels")
)
digits, values = (
    np.frombuffer(images, np.uint8, offset=16).reshape(-1, 8, 8),
    np.frombuffer(labels, np.uint8, offset=8),
)
for digit in range(10):
    for name, part in {"train": slice(40), "test": slice(40, 100)}.items():
        write_images(folder / "digits" / name, str(digit), digits[values == digit][part])

"""`python classifier_checkpoints.py FOLDER`: writes tiny random checkpoints, and data that they can learn."""

import csv
import random
import sys
from pathlib import Path

import numpy as np
import torch
import transformers as hf
from PIL import Image
from tokenizers import Tokenizer, models, normalizers, pre_tokenizers, processors

WORDS = {"bad": ["awful", "poor"], "good": ["great", "fine"], "mixed": ["okay", "average"]}
FILLERS = ["the", "film", "was", "book", "is", "very"]
COLORS = {"blue": (40, 40, 200), "green": (40, 200, 40), "red": (200, 40, 40)}
SPECIAL = {"pad_token": "[PAD]", "unk_token": "[UNK]", "cls_token": "[CLS]", "sep_token": "[SEP]"}
VOCABULARY = [*SPECIAL.values(), "[MASK]", *FILLERS, *(word for words in WORDS.values() for word in words)]
SIZES = {"hidden_size": 32, "intermediate_size": 64, "num_hidden_layers": 1, "num_attention_heads": 2}


def write_text_models(folder):
    sizes = {**SIZES, "vocab_size": len(VOCABULARY), "max_position_embeddings": 32, "initializer_range": 0.2}
    tokenizer = Tokenizer(models.WordPiece({word: i for i, word in enumerate(VOCABULARY)}, unk_token="[UNK]"))
    tokenizer.normalizer, tokenizer.pre_tokenizer = (
        normalizers.BertNormalizer(),
        pre_tokenizers.BertPreTokenizer(),
    )
    # Like most decoders, it has no padding token.
    plain = hf.PreTrainedTokenizerFast(tokenizer_object=tokenizer, eos_token="[SEP]", model_max_length=32)
    plain.save_pretrained(folder / "llama")
    hf.LlamaForCausalLM(hf.LlamaConfig(**sizes, eos_token_id=3)).save_pretrained(folder / "llama")
    tokenizer.post_processor = processors.BertProcessing(("[SEP]", 3), ("[CLS]", 2))
    hf.BertTokenizer(vocab=tokenizer.get_vocab(), model_max_length=32).save_pretrained(folder / "bert")
    hf.BertForMaskedLM(hf.BertConfig(**sizes)).save_pretrained(folder / "bert")


def write_image_models(folder):
    sizes = {"embedding_size": 8, "hidden_sizes": [8, 16], "depths": [1, 1], "layer_type": "basic"}
    resnet = hf.ResNetForImageClassification(hf.ResNetConfig(**sizes, num_labels=7))
    # Gives batch normalization statistics other than the initial ones.
    resnet.train()(torch.randn(8, 3, 32, 32))
    resnet.save_pretrained(folder / "resnet")
    hf.ConvNextImageProcessor(size={"shortest_edge": 32}).save_pretrained(folder / "resnet")
    vit = hf.ViTModel(hf.ViTConfig(**SIZES, image_size=16, patch_size=8, initializer_range=0.2))
    vit.save_pretrained(folder / "vit")
    hf.ViTImageProcessor(size={"height": 16, "width": 16}).save_pretrained(folder / "vit")


def write_data(folder):
    choose, noise = random.Random(1), np.random.default_rng(1)
    rows = [("text", "label")]
    for label in list(WORDS) * 50:
        rows.append(
            (" ".join([*choose.choices(FILLERS, k=choose.randint(1, 4)), choose.choice(WORDS[label])]), label)
        )
    with (folder / "reviews.csv").open("w", newline="") as output:
        csv.writer(output).writerows(rows)
    for name, color in COLORS.items():
        (folder / "photos" / name).mkdir(parents=True)
        for i in range(24):
            pixels = noise.normal(color, 30, (30 + i, 60 - i, 3)).clip(0, 255).astype(np.uint8)
            Image.fromarray(pixels).save(folder / "photos" / name / f"{i}.png")
    Image.new("RGBA", (40, 30), (*COLORS["red"], 0)).save(folder / "transparent.png")


torch.manual_seed(1)
for write in (write_text_models, write_image_models, write_data):
    write(Path(sys.argv[1]))

"""Writes tiny random checkpoints to the folder in argv, with the results of transformers and PEFT for them."""

import json
import sys
from pathlib import Path

import peft
import torch
import transformers
from tokenizers import Tokenizer, models, pre_tokenizers

sys.path[:0] = [str(Path(__file__).parents[2] / each) for each in ("python", "python/src")]
from tests.builtin.tiny_bases import VOCABULARY, tiny_model  # noqa: E402

OUT = Path(sys.argv[1])
WORDS = ["<pad>", "<s>", "</s>", "user", "assistant", *(f"w{i}" for i in range(5, VOCABULARY))]
backend = Tokenizer(models.WordPiece({word: i for i, word in enumerate(WORDS)}, unk_token="<pad>"))
backend.pre_tokenizer = pre_tokenizers.WhitespaceSplit()
tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=backend, eos_token="</s>")
tokenizer.chat_template = (
    "{% for m in messages %}{{ m.role }} {{ m.content }}</s>{% endfor %}"
    "{% if add_generation_prompt %}assistant {% endif %}"
)


def words(count):
    return " ".join(WORDS[i] for i in torch.randint(5, VOCABULARY, (count,)))


def turn(role, content):
    return [{"role": role, "content": content}]


def write(name, records):
    (OUT / name).write_text("".join(json.dumps(record) + "\n" for record in records))


def chat_ids(messages, **options):
    return tokenizer.apply_chat_template(messages, return_dict=False, **options)


def log_likelihood(model, ids, prompt):
    labels = torch.tensor([[-100] * prompt + ids[prompt:]])
    return -model(torch.tensor([ids]), labels=labels).loss.item() * (len(ids) - prompt)


def answers(model, key):
    starts = [len(chat_ids(pair["prompt"], add_generation_prompt=True)) for pair in PAIRS]
    return [
        log_likelihood(model, chat_ids(p["prompt"] + p[key]), n) for p, n in zip(PAIRS, starts, strict=True)
    ]


def results(model):
    prompt = torch.tensor([chat_ids(turn("user", PROMPT), add_generation_prompt=True)])
    generated = model.generate(input_ids=prompt, do_sample=False, max_new_tokens=12, eos_token_id=2)
    return {
        "chosen": answers(model, "chosen"),
        "rejected": answers(model, "rejected"),
        "choices": [log_likelihood(model, tokenizer.encode(f"{PROMPT} {each}"), 70) for each in CHOICES],
        "text": tokenizer.decode(generated[0, prompt.shape[1] :], skip_special_tokens=True),
    }


def multimodal(text):
    sizes = {"hidden_size": 8, "intermediate_size": 8, "num_hidden_layers": 1, "num_attention_heads": 1}
    # No published Gemma 3 caps its logits, and the multimodal class would ignore the cap.
    config = transformers.Gemma3Config(
        text_config=text.config.to_dict() | {"final_logit_softcapping": None},
        vision_config=sizes | {"image_size": 8, "patch_size": 4},
        mm_tokens_per_image=4,
    )
    model = transformers.Gemma3ForConditionalGeneration(config).eval()
    model.model.language_model.load_state_dict(text.model.state_dict())
    return model


torch.set_grad_enabled(False)
torch.manual_seed(0)
LENGTHS = [(3, 5), (3, 5), (40, 9), (7, 90), (600, 530), (1, 1), (12, 20)]
PAIRS = [
    {"prompt": turn("user", words(n)), **{key: turn("assistant", words(m)) for key in ("chosen", "rejected")}}
    for n, m in LENGTHS
]
PROMPT, CHOICES = words(70), ["w7", "w8", "w7 w9 w10"]
write("pairs.jsonl", PAIRS)
write("chats.jsonl", [{"messages": pair["prompt"] + pair["chosen"]} for pair in PAIRS])
write("quiz.jsonl", [{"prompt": PROMPT, "choices": CHOICES, "answer": 0}])
built = {name: tiny_model(name) for name in ("llama", "mistral", "gemma3_text", "qwen3_5_text")}
built["gemma3"] = multimodal(built["gemma3_text"])
lora = peft.LoraConfig(r=2, lora_alpha=1, target_modules="all-linear", init_lora_weights=False)
built["adapter"] = peft.get_peft_model(tiny_model("qwen3_5_text"), lora).eval()
lora.base_model_name_or_path = str(OUT / "qwen3_5_text")
for name, each in built.items():
    each.save_pretrained(OUT / name)
    tokenizer.save_pretrained(OUT / name)
expected = {name: results(each) for name, each in built.items()}
for parameter in built["llama"].parameters():
    if parameter.ndim > 1:
        parameter.copy_(parameter.bfloat16())
expected["llama in bfloat16"] = results(built["llama"])
write("expected.json", [{"prompt": PROMPT, "targets": sum(m + 1 for _, m in LENGTHS), "models": expected}])

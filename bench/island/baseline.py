"""The baseline of `npm run bench island`: a plain transformers and PEFT training loop.

The argument is `Settings` of baseline.ts as JSON. Prints one line of JSON after the warm-up and after each timed round.
"""

import json
import sys
import time

import peft
import torch
import transformers

settings = json.loads(sys.argv[1])
inner, lora, precision = settings["inner"], settings.get("lora"), settings["precision"]
torch.set_num_threads(settings["threads"])
torch.manual_seed(1)
transformers.logging.set_verbosity_error()
transformers.logging.disable_progress_bar()

# A frozen base is held in bfloat16, which saves a cast per pass. Trained weights stay in float32, under autocast.
dtype = torch.bfloat16 if precision == "bfloat16" and lora is not None else torch.float32
model = transformers.AutoModelForCausalLM.from_pretrained(settings["base"], dtype=dtype)
if lora is not None:
    targets = lora.get("targets", "all-linear")
    model = peft.get_peft_model(model, peft.LoraConfig(r=lora["rank"], lora_alpha=lora["alpha"], target_modules=targets))
model.train()
trained = [p for p in model.parameters() if p.requires_grad]
if inner["optimizer"] == "muon":
    optimizer = torch.optim.Muon(trained, lr=inner["rate"], momentum=inner["muonMomentum"], ns_steps=3)
else:
    optimizer = torch.optim.AdamW(trained, lr=inner["rate"], betas=tuple(inner["betas"]), fused=True)

with open(settings["text"], encoding="utf-8") as file:
    tokens = torch.tensor(transformers.AutoTokenizer.from_pretrained(settings["base"])(file.read()).input_ids)
batch, context = settings["batch"], settings["context"]
sequences = tokens[: len(tokens) // context * context].view(-1, context)


def train(steps: int) -> None:
    start = time.perf_counter()
    for _ in range(steps):
        ids = sequences[torch.randint(len(sequences), (batch,))]
        with torch.autocast("cpu", torch.bfloat16, enabled=precision == "bfloat16"):
            loss = model(input_ids=ids, labels=ids, use_cache=False).loss
        loss.backward()
        torch.nn.utils.clip_grad_norm_(trained, inner["clipNorm"])
        optimizer.step()
        optimizer.zero_grad()
    if not loss.isfinite():
        sys.exit("The baseline's loss is not finite.")
    result = {
        "tokensPerS": steps * batch * context / (time.perf_counter() - start),
        "peakMemoryBytes": peak_memory_bytes(),
        "trained": sum(p.numel() for p in trained),
        "versions": f"PyTorch {torch.__version__}, transformers {transformers.__version__}",
    }
    print(json.dumps(result), flush=True)


def peak_memory_bytes() -> int:
    if sys.platform == "win32":
        import psutil  # A dependency of PEFT.

        return psutil.Process().memory_info().peak_wset
    import resource

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


for _ in range(1 + settings["rounds"]):
    train(settings["steps"])

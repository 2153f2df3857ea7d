# yaml-language-server: $schema=../schema/run.schema.json
# Fine-tunes a chat model with LoRA on 64 conversations, in a few minutes on a CPU. The conversations are made from
# WordNet 3.1, Copyright 2011 by Princeton University; see data/wordnet/LICENSE.
model: HuggingFaceTB/SmolLM2-135M-Instruct
data: chats.jsonl

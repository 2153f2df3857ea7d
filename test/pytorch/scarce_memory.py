"""For streamed-base.test.ts.

Usage: scarce_memory.py base FOLDER    writes a tiny base with six layers
       scarce_memory.py engine RANKS   runs the engine as if only half of that base's NF4 form fitted
"""

import sys
from unittest.mock import patch

FREE_BYTES = 500_000

if sys.argv.pop(1) == "base":
    import torch
    import transformers

    config = transformers.Gemma3TextConfig(
        **{"vocab_size": 264, "hidden_size": 128, "intermediate_size": 256, "num_hidden_layers": 6},
        **{"num_attention_heads": 4, "num_key_value_heads": 4, "head_dim": 32, "sliding_window": 6},
        **{"bos_token_id": 256, "eos_token_id": 256, "pad_token_id": 256},
    )
    torch.manual_seed(3)
    transformers.AutoModelForCausalLM.from_config(config).save_pretrained(sys.argv[1])
else:
    from heliotrope.engine.__main__ import main

    with (
        patch("heliotrope.builtin.devices.free_bytes", lambda _: FREE_BYTES),
        # These two make a tiny base count as a large one.
        patch("heliotrope.builtin.plan._QUANTIZED_BASE_PARAMETERS", 0),
        patch("heliotrope.builtin.learner._MAX_VERIFIER_BASE_BYTES", 0),
        # The resident engines check the same config on a tiny copy, which takes a second at each start.
        patch("heliotrope.builtin.models.type_check._check", lambda _: (True, True, True)),
    ):
        main()

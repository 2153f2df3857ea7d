"""Tiny `transformers` models with no more layers than their architecture needs, for cheaper steps."""

from unittest.mock import patch

from tests.builtin.tiny_bases import SETTINGS, tiny_model

# The layers of these types are all alike, or alternate between two kinds.
_REPEAT_AFTER_TWO_LAYERS = {
    *("gemma", "gemma2", "gpt_neox", "gpt_oss", "granite", "llama", "ministral3", "mistral", "mixtral"),
    *("olmo2", "phi", "phi3", "qwen2", "qwen3", "qwen3_moe"),
}


def shallow_model(model_type):
    """Like `tiny_model`, with two layers if further ones would only repeat them."""
    with patch.dict(SETTINGS, {"num_hidden_layers": 2} if model_type in _REPEAT_AFTER_TWO_LAYERS else {}):
        return tiny_model(model_type)

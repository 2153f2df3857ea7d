"""Reads a base model's `config.json`, which the run file carries as `model.config`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from heliotrope.errors import HelioError


class BaseConfig:
    """Every key must be consumed or known to be harmless, because an unknown key could change the outputs."""

    def __init__(self, values: Mapping[str, Any], name: str = "model.config") -> None:
        self._left = dict(values)
        self._name = name

    def take(self, key: str, otherwise: Any = None) -> Any:
        """Consume a key. Returns `otherwise` if it is missing or null."""
        value = self._left.pop(key, None)
        return otherwise if value is None else value

    def expect(self, key: str, *allowed: object) -> None:
        """Require one of the allowed values. A missing key passes, because `transformers` omits defaults."""
        value = self.take(key)
        if value is not None and value not in allowed:
            raise self.foreign(key, value)

    def done(self, harmless: Sequence[str] = ()) -> None:
        """Reject any key that was not consumed and is not known to be harmless."""
        for key, value in self._left.items():
            if value is not None and not key.startswith("_") and key not in _HARMLESS and key not in harmless:
                raise self.foreign(key, value)

    def foreign(self, key: str, value: object) -> HelioError:
        return HelioError(
            "HELIO-4006",
            f"{self._name} has {key}: {str(value)[:80]}, which this version does not support.",
            "Install the version of Heliotrope that the host has.",
        )


# Metadata, special tokens, generation settings and PyTorch runtime options. Same list as in
# `src/ml/models/config-reader.ts`.
_HARMLESS = frozenset(
    (
        *(
            "architectures",
            "transformers_version",
            "torch_dtype",
            "dtype",
            "auto_map",
            "transformers.js_config",
        ),
        *("unsloth_fixed", "unsloth_version", "is_llama_config", "tokenizer_class", "prefix", "is_decoder"),
        *("task_specific_params", "bos_token_id", "eos_token_id", "pad_token_id", "sep_token_id", "id2label"),
        *("decoder_start_token_id", "label2id", "num_labels", "problem_type", "finetuning_task", "use_cache"),
        *("initializer_range", "output_attentions", "output_hidden_states", "output_scores", "output_past"),
        *("return_dict", "return_dict_in_generate", "torchscript", "use_bfloat16", "tf_legacy_loss"),
        *("tie_encoder_decoder", "gradient_checkpointing", "chunk_size_feed_forward", "pretraining_tp"),
        *("max_length", "min_length", "do_sample", "early_stopping", "num_beams", "num_beam_groups"),
        *("diversity_penalty", "temperature", "top_k", "top_p", "typical_p", "repetition_penalty"),
        *("length_penalty", "no_repeat_ngram_size", "encoder_no_repeat_ngram_size", "bad_words_ids"),
        *("num_return_sequences", "forced_bos_token_id", "forced_eos_token_id", "remove_invalid_values"),
        *(
            "exponential_decay_length_penalty",
            "suppress_tokens",
            "begin_suppress_tokens",
            "attn_implementation",
        ),
    )
)

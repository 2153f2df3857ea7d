"""A causal language model whose architecture comes from `transformers`, and its adapters from PEFT.

Linear layers and embeddings are replaced with those of `layers.py`, which compute the same but can hold a
frozen weight in its stored precision, int8 or NF4. Parameter names are those of the model's `state_dict`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils.checkpoint import checkpoint

from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.layers import Dense, Dropout, Embedding, drop
from heliotrope.builtin.models.libraries import load_library
from heliotrope.builtin.models.safe_config import cannot_build, safe_config
from heliotrope.errors import HelioError

# The modules that PEFT puts around a layer and its adapter.
_PEFT_WRAPPER = re.compile(r"\.base_layer$|(?<=\.lora_[AB])\.default$")
# In `model.tensors`, `layers.{0,1}.weight` stands for a tensor in each of two layers.
_LAYERS = re.compile(r"\{([\d,]+)\}")


class TransformersModel(LanguageModel):
    """Built on the meta device: `weights.materialize` allocates the parameters.

    :param model: the job's `model`, with `config`, `tensors` and any LoRA targets
    :raises HelioError: HELIO-4006 if the model cannot be built, or does not have the listed tensors
    """

    compiles = False

    def __init__(self, model: Mapping[str, Any], context: int) -> None:
        super().__init__()
        values, lora = model["config"], model.get("lora")
        built = _build(values)
        _require_tensors(built, model["tensors"])
        # Not named `config`: PEFT would then redirect the targets of some model types to their experts.
        self.settings = built.config
        self._prefix: str = built.base_model_prefix
        self.add_module(self._prefix, built.base_model)
        embedding, head = built.get_input_embeddings(), built.get_output_embeddings()
        if head.bias is not None:
            raise cannot_build(values["model_type"], ValueError("its output layer has a bias"))
        self.saved_per_token = max(_saved_floats(layer, built.config, context) for layer in self._layers)
        self.fused_heads = (
            0 if built.config._attn_implementation == "eager" else built.config.num_attention_heads
        )
        with torch.device("meta"):
            self.lm_head = None if head.weight is embedding.weight else Embedding(*head.weight.shape)
            if lora is not None:
                self._add_adapters(lora)
            _replace_layers(self)
        self.head.logit_cap = _declared(built.config, "final_logit_softcapping")
        self._logit_divisor: float = _declared(built.config, "logits_scaling") or 1
        # Layers differ inside, so dropout applies to all that a layer adds to the residual stream.
        self.dropout_widths = [self.head.width] * self.layer_count
        self._dropout: Dropout | None = None
        self._checkpointed = 0
        for number, layer in enumerate(self._layers):
            layer.forward = partial(self._run_layer, number, layer.forward)
        # Turns off the dropout of config.json, as in the other families.
        self.eval()

    @property
    def head(self) -> Embedding:
        head: Embedding = self.lm_head or self._body.get_input_embeddings()
        return head

    @property
    def layer_count(self) -> int:
        return len(self._layers)

    def configure(self, checkpointed: int, *, compiled: bool) -> None:
        self._checkpointed = checkpointed

    def hidden(self, tokens: Tensor, dropout: Dropout | None = None, cache: Any = None) -> Tensor:
        """As in `LanguageModel`, but `cache` comes from `new_cache`."""
        self._dropout = dropout
        x: Tensor = self._body(input_ids=tokens, cache=cache, use_cache=cache is not None).last_hidden_state
        return x if self._logit_divisor == 1 else x / self._logit_divisor

    def new_cache(self) -> Any:
        """An empty `transformers` cache, for sequences of equal length."""
        return load_library("transformers", "generation").DynamicCache(config=self.settings)

    def named_modules(self, *args: Any, **kwargs: Any) -> Iterator[tuple[str, nn.Module]]:
        """Leaves PEFT's wrappers out of the names, and thereby out of `named_parameters`."""
        for name, module in super().named_modules(*args, **kwargs):
            yield _PEFT_WRAPPER.sub("", name), module

    @property
    def _body(self) -> Any:
        return getattr(self, self._prefix)

    @property
    def _layers(self) -> Sequence[nn.Module]:
        layers: Sequence[nn.Module] = self._body.layers
        return layers

    def _add_adapters(self, lora: Mapping[str, Any]) -> None:
        peft = load_library("peft", "LoRA on this base model")
        root = nn.ModuleDict({self._prefix: self._body})
        names = [
            re.escape(name)
            for name, module in root.named_modules()
            if isinstance(module, nn.Linear) and name.rpartition(".")[2] in lora["targets"]
        ]
        self.requires_grad_(False)
        if names:
            config = peft.LoraConfig(r=lora["rank"], lora_alpha=lora["alpha"], target_modules="|".join(names))
            peft.inject_adapter_in_model(config, root)

    def _run_layer(
        self, number: int, forward: Callable[..., Tensor], x: Tensor, *args: Any, **kwargs: Any
    ) -> Tensor:
        def run(x: Tensor, dropout: Dropout | None) -> Tensor:
            y = forward(x, *args, **kwargs)
            return y if dropout is None else x + drop(y - x, dropout, number)

        if torch.is_grad_enabled() and number < self._checkpointed:
            y: Tensor = checkpoint(run, x, self._dropout, use_reentrant=False, preserve_rng_state=False)
            return y
        return run(x, self._dropout)


def _build(values: Mapping[str, Any]) -> Any:
    """The model with meta parameters, and with its computed buffers on the CPU."""
    config = safe_config(values)
    auto = load_library("transformers", "this base model").AutoModelForCausalLM
    try:
        with torch.device("meta"):
            # The eager experts read one matrix at a time, which `FrozenExperts` relies on.
            built = auto.from_config(
                config, dtype=torch.float32, experts_implementation="eager", trust_remote_code=False
            )
        with torch.device("cpu"):
            for module in built.modules():
                _initialize_buffers(built, module)
    except Exception as error:
        raise cannot_build(values["model_type"], error) from error
    return built


def _require_tensors(built: nn.Module, patterns: Mapping[str, list[int]]) -> None:
    """A host without PyTorch cannot tell whether the checkpoint fits its config."""
    stored = {
        _LAYERS.sub(layer, pattern): shape
        for pattern, shape in patterns.items()
        for layer in "".join(_LAYERS.findall(pattern)).split(",")
    }
    needed = {name: list(parameter.shape) for name, parameter in built.named_parameters()}
    problems = [
        *(f"{name} is missing" for name in needed if name not in stored),
        *(f"{name} is unexpected" for name in stored if name not in needed),
        *(
            f"{name} is {stored[name]} instead of {shape}"
            for name, shape in needed.items()
            if stored.get(name, shape) != shape
        ),
    ]
    if problems:
        more = f"; and {len(problems) - 5} more" if len(problems) > 5 else ""
        raise HelioError(
            "HELIO-4006",
            f"The base model's weights do not fit its config.json: {'; '.join(problems[:5])}{more}.",
            "The run's host must download the base model again, or save it again with transformers.",
        )


def _initialize_buffers(built: Any, module: nn.Module) -> None:
    """Compute buffers as `from_pretrained` does. Those in a checkpoint become frozen parameters."""
    buffers = dict(module.named_buffers(recurse=False))
    for name, buffer in buffers.items():
        if name in module._non_persistent_buffers_set:
            setattr(module, name, torch.zeros_like(buffer, device="cpu"))
        else:
            delattr(module, name)
            setattr(module, name, nn.Parameter(buffer, requires_grad=False))
    if buffers:
        built._init_weights(module)


def _replace_layers(parent: nn.Module) -> None:
    for name, old in list(parent.named_children()):
        new: nn.Module
        if type(old) is nn.Linear:
            new = Dense(old.in_features, old.out_features, bias=old.bias is not None)
        elif isinstance(old, nn.Embedding):
            new = Embedding(old.num_embeddings, old.embedding_dim, float(getattr(old, "embed_scale", 1)))
        else:
            _replace_layers(old)
            continue
        setattr(parent, name, new.requires_grad_(old.weight.requires_grad))


def _declared(config: Any, key: str) -> Any:
    """A setting's value. `transformers` keeps but ignores keys that a model type does not declare."""
    return getattr(config, key) if hasattr(type(config), key) else None


def _saved_floats(layer: nn.Module, config: Any, context: int) -> int:
    """About the floats per token that a layer keeps for the backward pass."""
    active = getattr(config, "num_experts_per_tok", None) or getattr(config, "top_k_experts", None) or 1
    products = sum(
        sum(p.shape[-2:]) * (active if p.ndim == 3 else 1) for p in layer.parameters() if p.ndim > 1
    )
    # Norms and activation functions keep about half as much as the products' inputs and outputs. The chunks
    # of linear attention keep more.
    factor = 3 if hasattr(layer, "linear_attn") else 1.5
    scores = 3 * config.num_attention_heads * context if config._attn_implementation == "eager" else 0
    return int(factor * products) + scores

"""A causal language model whose architecture comes from `transformers`.

The library's own forward pass runs up to the output layer, with the layers of `replaced_layers.py`. Parameter
names are those of the model's `state_dict`, except that the output layer is always `lm_head`. Nothing here is
specific to a model type: `type_check.py` finds out whether the result is right.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils.checkpoint import checkpoint

from heliotrope.builtin.models.attention import packed_arguments
from heliotrope.builtin.models.compiled import compiled_block
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.layers import Dropout, Embedding, add_lora, drop, residual_stream
from heliotrope.builtin.models.libraries import load_library
from heliotrope.builtin.models.packed import Packed
from heliotrope.builtin.models.replaced_layers import BiasedHead, replace_layers
from heliotrope.builtin.models.router_loss import RouterLoss
from heliotrope.builtin.models.safe_config import cannot_build, safe_config, size_of
from heliotrope.errors import HelioError

# In `model.tensors`, `layers.{0,1}.weight` stands for a tensor in each of two layers.
_LAYERS = re.compile(r"\{([\d,]+)\}")
# Logits that are far below and far above any soft cap.
_SMALL_LOGIT, _LARGE_LOGIT = 2.0**-16, 2.0**40


class TransformersModel(LanguageModel):
    """Built on the meta device: `weights.materialize` allocates the parameters.

    :param model: the job's `model`, with `config`, `tensors` and any LoRA targets
    :raises HelioError: HELIO-4006 if the model cannot be built, or does not have the listed tensors
    """

    # `type_check.py` finds out what the model type supports.
    compiles = packs = has_half_stream = False
    # False if the library's cache gives wrong results. Decoding then repeats the whole sequence.
    caches = True

    def __init__(self, model: Mapping[str, Any], context: int) -> None:
        super().__init__()
        self._probe = _HeadProbe()
        try:
            config = safe_config(model["config"])
            with torch.device("meta"):
                built = library_model(config)
                initialize_buffers(built)
                self._take_layers(built)
            self.router_loss = RouterLoss.of(built)
            built.config.output_router_logits = False
            self._logit_scale, self.head.logit_cap = _scale_and_cap(built.eval())
        except HelioError:
            raise
        except Exception as error:
            raise cannot_build(model["config"]["model_type"], error) from error
        if "tensors" in model:
            _require_tensors(self, model["tensors"])
        self.settings = config = built.config
        # A bound method is not registered as a submodule.
        self._run: Callable[..., Any] = built.forward
        self._layers = _layers_of(self)
        self.saved_per_token = max(_saved_floats(layer, config, context) for layer in self._layers)
        self.fused_heads = (
            0 if config._attn_implementation == "eager" else size_of(config, "num_attention_heads")
        )
        heads = size_of(config, "num_attention_heads") or 1
        head_width = size_of(config, "head_dim") or self.head.width // heads
        self.attention_shape = (heads, size_of(config, "num_key_value_heads") or heads, head_width)
        # Layers differ inside, so dropout applies to all that a layer adds to the residual stream.
        self.dropout_widths = [size_of(config, "hidden_size") or self.head.width] * self.layer_count
        self._dropout: Dropout | None = None
        self._checkpointed, self._is_compiled = 0, False
        for number, layer in enumerate(self._layers):
            layer.forward = partial(self._run_layer, number, layer.forward)
        if (lora := model.get("lora")) is not None:
            with torch.device("meta"):
                add_lora(self, lora["targets"], lora["rank"], lora["alpha"])
        # Turns off the dropout of config.json, as in the other families.
        self.eval()

    @property
    def head(self) -> Embedding:
        head: Any = self.lm_head or self.get_submodule(self._embedding_path)
        return head  # type: ignore[no-any-return]

    @property
    def layer_count(self) -> int:
        return len(self._layers)

    def configure(self, checkpointed: int, *, compiled: bool) -> None:
        self._checkpointed, self._is_compiled = checkpointed, compiled

    def hidden(self, tokens: Tensor, dropout: Dropout | None = None, cache: Any = None) -> Tensor:
        """As in `LanguageModel`, but a `cache` that is not `Packed` comes from `new_cache`."""
        self._dropout, length = dropout, tokens.shape[1]
        router = self.router_loss if torch.is_grad_enabled() else None
        options: dict[str, Any] = {"output_router_logits": True} if router else {}
        if isinstance(cache, Packed):
            outputs = self._run(input_ids=tokens, use_cache=False, **options, **packed_arguments(cache))
        elif cache is not None and self.caches:
            outputs = self._run(input_ids=tokens, cache=cache.state, use_cache=True)
            cache.state = outputs.cache
        else:
            if cache is not None:
                tokens = cache.state = tokens if cache.state is None else torch.cat([cache.state, tokens], 1)
            outputs = self._run(input_ids=tokens, use_cache=False, **options)
        if router:
            router.record(outputs.router_logits)
        x = self._probe.inputs.pop()[:, -length:]
        return x if self._logit_scale == 1 else x * self._logit_scale

    def new_cache(self) -> Cache:
        return Cache()

    def _take_layers(self, built: Any) -> None:
        """Adopt everything below the output layer, and put the probe in that layer's place."""
        paths = {module: path for path, module in built.named_modules()}
        embedding, head = built.get_input_embeddings(), built.get_output_embeddings()
        if type(head) is not nn.Linear:
            raise ValueError("its output layer is not a linear layer")
        self._embedding_path: str = paths[embedding]
        root = self._embedding_path.partition(".")[0]
        built.set_submodule(paths[head], self._probe)
        if outside := [name for name, _ in built.named_parameters() if not name.startswith(f"{root}.")]:
            raise ValueError(f"{outside[0]} lies between its decoder and its output layer")
        self.add_module(root, built.get_submodule(root))
        replace_layers(self)
        self.lm_head: Embedding | None = None
        if head.weight is not embedding.weight:
            self.lm_head = (Embedding if head.bias is None else BiasedHead)(*head.weight.shape)
        elif head.bias is not None or not isinstance(self.head, Embedding):
            raise ValueError("its output layer shares only a part of the embedding layer")

    def _run_layer(self, number: int, forward: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        # `run` must not refer to the input, or an offloaded checkpoint would stay on the GPU too.
        first, *others = args or (kwargs.pop("hidden_states"),)
        first = residual_stream(first) if self.has_half_stream else first
        if self._is_compiled and torch.is_grad_enabled():
            forward = partial(compiled_block, self._layers[number])

        def run(x: Tensor, dropout: Dropout | None) -> Any:
            result = forward(x, *others, **kwargs)
            if dropout is None:
                return result
            y = result if isinstance(result, Tensor) else result[0]
            y = x + drop(y - x, dropout, number)
            return y if isinstance(result, Tensor) else (y, *result[1:])

        if torch.is_grad_enabled() and number < self._checkpointed:
            return checkpoint(run, first, self._dropout, use_reentrant=False, preserve_rng_state=False)
        return run(first, self._dropout)


class Cache:
    """The decoding state of sequences of equal length: the library's cache, or else their tokens."""

    state: Any = None

    def reorder_cache(self, rows: Tensor) -> None:
        if isinstance(self.state, Tensor):
            self.state = self.state[rows]
        else:
            self.state.reorder_cache(rows)


class _HeadProbe(nn.Module):
    """Receives the output layer's input. Its two logits show what the model does after that layer."""

    def __init__(self) -> None:
        super().__init__()
        self.inputs: list[Tensor] = []
        # Some models convert the input to the type of `weight`.
        self.weight = torch.empty(0, device="cpu")
        logits = torch.tensor([[[_SMALL_LOGIT, _LARGE_LOGIT]]], device="cpu")
        self.register_buffer("logits", logits, persistent=False)

    def forward(self, x: Tensor) -> Any:
        self.inputs = [x]
        return self.get_buffer("logits").clone()


class _NoOutputs:
    """Stands for a decoder's outputs: one hidden state, and nothing else."""

    def __init__(self, *_args: Any, **_kwargs: Any) -> None:
        self.last_hidden_state = torch.zeros(1, 1, 1)

    def __getitem__(self, _index: int) -> Tensor:
        return self.last_hidden_state

    def __getattr__(self, _name: str) -> None:
        return None


def _scale_and_cap(built: Any) -> tuple[float, float | None]:
    """The constants of cap · tanh(scale · logit / cap), or of scale · logit. The decoder is not run."""
    decoders = [each for each in built.modules() if each is not built and hasattr(each, "_init_weights")]
    for decoder in decoders:
        vars(decoder)["forward"] = _NoOutputs
    with torch.device("cpu"):
        outputs = built(input_ids=torch.tensor([[3]]), use_cache=False)
    for decoder in decoders:
        del vars(decoder)["forward"]
    small, large = outputs.logits.flatten().tolist()
    if large / _LARGE_LOGIT > 0.5 * small / _SMALL_LOGIT:
        return large / _LARGE_LOGIT, None
    return float(f"{small / _SMALL_LOGIT:.6g}"), large


def library_model(config: Any) -> Any:
    """The unchanged float32 model, on the default device."""
    auto = load_library("transformers", "this base model").AutoModelForCausalLM
    # The eager experts read one matrix at a time, which `FrozenExperts` relies on.
    return auto.from_config(
        config, dtype=torch.float32, experts_implementation="eager", trust_remote_code=False
    )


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


def initialize_buffers(module: nn.Module, model: Any = None) -> None:
    """Compute buffers on the CPU as `from_pretrained` does. Those in a checkpoint become frozen parameters.

    :param model: the innermost `PreTrainedModel` around `module`
    """
    model = module if hasattr(module, "_init_weights") else model
    for child in module.children():
        initialize_buffers(child, model)
    buffers = dict(module.named_buffers(recurse=False))
    for name, buffer in buffers.items():
        if name in module._non_persistent_buffers_set:
            setattr(module, name, torch.zeros_like(buffer, device="cpu"))
        else:
            delattr(module, name)
            setattr(module, name, nn.Parameter(buffer, requires_grad=False))
    # A model may fill the buffers of its layers.
    if buffers or (module is model and any(True for _ in module.buffers())):
        with torch.device("cpu"):
            model._init_weights(module)
    # Hosts send a scalar as a vector of one element.
    for name, scalar in list(module.named_parameters(recurse=False)):
        if scalar.ndim == 0:
            setattr(module, name, nn.Parameter(scalar[None], scalar.requires_grad))


def _layers_of(model: nn.Module) -> list[nn.Module]:
    """The blocks: the members of the outermost list with the most parameters."""
    lists = [module for module in model.modules() if isinstance(module, nn.ModuleList)]
    return list(max(lists, key=lambda blocks: len(list(blocks.parameters()))))


def _saved_floats(layer: nn.Module, config: Any, context: int) -> int:
    """About the floats per token that a layer keeps for the backward pass."""
    active = size_of(config, "num_experts_per_tok") or size_of(config, "top_k_experts") or 1
    products = sum(
        sum(p.shape[-2:]) * (active if p.ndim == 3 else 1) for p in layer.parameters() if p.ndim > 1
    )
    # Norms and activation functions keep about half as much as the products' inputs and outputs. The chunks
    # of linear attention and of state-space layers keep more.
    factor = 3 if any(name.endswith("A_log") for name, _ in layer.named_parameters()) else 1.5
    scores = (
        3 * size_of(config, "num_attention_heads") * context if config._attn_implementation == "eager" else 0
    )
    return int(factor * products) + scores

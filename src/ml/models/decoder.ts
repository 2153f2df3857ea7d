import { HelioError } from '../../util/errors.ts';
import { ModelSettingError } from '../../util/setting-error.ts';
import { rmsNorm, rotary, swiglu } from '../engine/ir/functions.ts';
import type { Value } from '../engine/ir/ir.ts';
import type { ParameterSpec } from '../tensor/parameters.ts';
import { type ConfigReader, IGNORED_CONFIG_KEYS } from './config-reader.ts';
import { float32, type GgufLayout, type LanguageFamily, type LanguageSizes, positionsOf, uint32 } from './family.ts';
import type { ForwardPass } from './forward-pass.ts';
import { type Rope, readRope, ropeGguf, ropeHuggingFaceConfig, rotaryTables } from './rope.ts';

/**
 * The decoder shared by Llama (Touvron et al., arXiv 2302.13971) and related models: RMSNorm, RoPE, SwiGLU and
 * grouped-query attention, with the layout and names of `LlamaForCausalLM`. Each family's file sets the options.
 */
export interface DecoderConfig extends LanguageSizes, Rope {
  /** Key and value heads, each shared by several query heads (grouped-query attention). */
  readonly keyValueHeads: number;
  /** Head dimension, if it is not width / heads. */
  readonly headWidth?: number;
  /** Intermediate size of the SwiGLU MLP. */
  readonly hiddenWidth: number;
  /** Whether the output layer shares its weights with the embedding. */
  readonly tied: boolean;
  readonly normEpsilon: number;
  /** Attention projections that have a bias: `inputs` for q, k and v, or `all`. Default none. */
  readonly attentionBias?: 'inputs' | 'all';
  readonly mlpBias?: boolean;
  /** Whether q and k get per-head RMSNorm. */
  readonly queryKeyNorm?: boolean;
  /** Sliding-window size. The context is limited to it, so the window never has to be applied. */
  readonly slidingWindow?: number;
}

export const headWidthOf = ({ headWidth, width, heads }: DecoderConfig): number => headWidth ?? width / heads;

/** @throws HelioError HELIO-1002 if the sizes are inconsistent */
function checkDecoder(config: DecoderConfig): void {
  const { width, heads, keyValueHeads, slidingWindow, contextLength } = config;
  const headWidth = headWidthOf(config);
  if (!Number.isInteger(headWidth) || headWidth % 2 !== 0) {
    const near = [1, 2, 4, 8, 16].filter((h) => width % (2 * h) === 0).join(', ');
    throw new ModelSettingError(
      ['model.heads', 'model.hiddenSize'],
      `model.hiddenSize ${width} divided by model.heads ${heads} must be an even integer for rotary position embeddings.`,
      near === '' ? 'Choose an even model.hiddenSize.' : `Choose heads such as ${near}.`,
    );
  }
  if (heads % keyValueHeads !== 0) {
    throw new ModelSettingError(
      ['model.keyValueHeads', 'model.heads'],
      `model.heads ${heads} is not a multiple of model.keyValueHeads ${keyValueHeads}.`,
      'Choose keyValueHeads that divide heads.',
    );
  }
  if (slidingWindow !== undefined && contextLength > slidingWindow) {
    throw new ModelSettingError(
      ['sequenceLength'],
      `sequenceLength ${contextLength} is longer than the model's attention window of ${slidingWindow} tokens, and sliding-window attention is not supported.`,
      `Set sequenceLength to ${slidingWindow} or less.`,
    );
  }
}

function decoderParameters(config: DecoderConfig): readonly ParameterSpec[] {
  const { width, layers, heads, keyValueHeads, hiddenWidth, vocabularySize, attentionBias, mlpBias = false } = config;
  const normal = { normal: 0.02 };
  // Residual projections get a smaller initialization (GPT-2 paper, section 2.3).
  const residual = { normal: 0.02 / Math.sqrt(2 * layers) };
  const headWidth = headWidthOf(config);
  const [queryWidth, keyWidth] = [headWidth * heads, headWidth * keyValueHeads];
  const norm = (name: string, size = width): ParameterSpec => ({
    name: `${name}.weight`,
    shape: [size],
    initial: 'ones',
    role: 'vector',
  });
  const dense = (name: string, from: number, to: number, initial: ParameterSpec['initial'], bias: boolean) => [
    { name: `${name}.weight`, shape: [to, from], initial, role: 'matrix', layout: 'out-in' } as const,
    ...(bias ? [{ name: `${name}.bias`, shape: [to], initial: 'zeros', role: 'vector' } as const] : []),
  ];
  const [inputs, all] = [attentionBias !== undefined, attentionBias === 'all'];
  const norms = (block: string) => ['q_norm', 'k_norm'].map((name) => norm(`${block}.self_attn.${name}`, headWidth));
  return [
    { name: 'model.embed_tokens.weight', shape: [vocabularySize, width], initial: normal, role: 'embedding' },
    ...Array.from({ length: layers }, (_, i) => `model.layers.${i}`).flatMap((block) => [
      norm(`${block}.input_layernorm`),
      ...dense(`${block}.self_attn.q_proj`, width, queryWidth, normal, inputs),
      ...dense(`${block}.self_attn.k_proj`, width, keyWidth, normal, inputs),
      ...dense(`${block}.self_attn.v_proj`, width, keyWidth, normal, inputs),
      ...dense(`${block}.self_attn.o_proj`, queryWidth, width, residual, all),
      ...(config.queryKeyNorm === true ? norms(block) : []),
      norm(`${block}.post_attention_layernorm`),
      ...dense(`${block}.mlp.gate_proj`, width, hiddenWidth, normal, mlpBias),
      ...dense(`${block}.mlp.up_proj`, width, hiddenWidth, normal, mlpBias),
      ...dense(`${block}.mlp.down_proj`, hiddenWidth, width, residual, mlpBias),
    ]),
    norm('model.norm'),
    ...(config.tied
      ? []
      : [
          {
            name: 'lm_head.weight',
            shape: [vocabularySize, width],
            initial: normal,
            role: 'embedding',
            layout: 'out-in',
          } as const,
        ]),
  ];
}

/** Maps int64 `tokens` [batch, sequence] to float32 logits [batch · sequence, vocabularySize]. */
function decoderLogits(pass: ForwardPass, config: DecoderConfig, tokens: Value): Value {
  const { g, parameter } = pass;
  const [batch, sequence] = tokens.shape as readonly [number, number];
  const { width, layers, heads, keyValueHeads, normEpsilon, contextLength } = config;
  const headWidth = headWidthOf(config);
  const [cos, sin] = rotaryTables(g, config, headWidth, contextLength, (table) => pass.atPositions(table));
  const norm = (x: Value, name: string) => rmsNorm(g, x, parameter(`${name}.weight`), normEpsilon);
  const byHead = (x: Value, count: number): Value =>
    g.one('Reshape', [x], { shape: [batch, sequence, count, headWidth] });
  /** Splits q or k into heads, applies the optional norm, then RoPE. */
  const withRope = (x: Value, count: number, name: string): Value => {
    if (config.queryKeyNorm !== true) return rotary(g, byHead(x, count), cos, sin);
    const rows = g.one('Reshape', [x], { shape: [batch * sequence * count, headWidth] });
    return rotary(g, byHead(norm(rows, name), count), cos, sin);
  };

  const attend = (x: Value, name: string): Value => {
    const [queries, keys, values] = pass.denseEach(x, [`${name}.q_proj`, `${name}.k_proj`, `${name}.v_proj`]);
    const q = withRope(queries!, heads, `${name}.q_norm`);
    const k = withRope(keys!, keyValueHeads, `${name}.k_norm`);
    const v = byHead(values!, keyValueHeads);
    return pass.dropout(pass.dense(pass.attend(q, k, v), `${name}.o_proj`));
  };
  const transform = (x: Value, name: string): Value => {
    const [gate, up] = pass.denseEach(x, [`${name}.gate_proj`, `${name}.up_proj`]);
    return pass.dropout(pass.dense(swiglu(g, gate!, up!), `${name}.down_proj`));
  };

  const embedded = pass.embed('model.embed_tokens.weight', tokens);
  let x = pass.dropout(g.one('Reshape', [embedded], { shape: [batch * sequence, width] }));
  for (let i = 0; i < layers; i++) {
    const block = `model.layers.${i}`;
    x = g.segment('block', [x], ([input]) => {
      const middle = g.one('Add', [input!, attend(norm(input!, `${block}.input_layernorm`), `${block}.self_attn`)]);
      return g.one('Add', [middle, transform(norm(middle, `${block}.post_attention_layernorm`), `${block}.mlp`)]);
    });
  }
  const table = config.tied ? 'model.embed_tokens.weight' : 'lm_head.weight';
  return pass.head(norm(x, 'model.norm'), table);
}

/** The implementation shared by Llama-like model families. Each family's file extends it. */
export const decoder = {
  kind: 'language',
  // By default, LoRA adapts every attention and MLP matrix.
  loraTargets: ['q_proj', 'k_proj', 'v_proj', 'o_proj', 'gate_proj', 'up_proj', 'down_proj'],
  check: checkDecoder,
  parameters: decoderParameters,
  outputs: decoderLogits,
  keyValueWidth: (config) => headWidthOf(config) * config.keyValueHeads,
} as const satisfies Partial<LanguageFamily<DecoderConfig>>;

export function decoderHuggingFaceConfig(config: DecoderConfig): Readonly<Record<string, unknown>> {
  return {
    hidden_act: 'silu',
    vocab_size: config.vocabularySize,
    max_position_embeddings: positionsOf(config),
    hidden_size: config.width,
    intermediate_size: config.hiddenWidth,
    num_hidden_layers: config.layers,
    num_attention_heads: config.heads,
    num_key_value_heads: config.keyValueHeads,
    head_dim: headWidthOf(config),
    rms_norm_eps: config.normEpsilon,
    ...ropeHuggingFaceConfig(config),
    attention_dropout: 0,
    initializer_range: 0.02,
    tie_word_embeddings: config.tied,
  };
}

/** Decoder config keys that do not affect the logits. */
export const IGNORED_DECODER_KEYS = [...IGNORED_CONFIG_KEYS, 'attention_dropout'];

/** Reads the keys common to all decoder families. @param defaults the family's values for missing keys */
export function readDecoder(config: ConfigReader, defaults: { headWidth?: number; keyValueHeads?: number } = {}) {
  const [width, heads] = [
    config.size('hidden_size', MAX_MODEL_WIDTH),
    config.size('num_attention_heads', MAX_MODEL_HEADS),
  ];
  const positions = config.size('max_position_embeddings');
  config.expect('hidden_act', ['silu', 'swish']);
  for (const key of ['is_encoder_decoder', 'add_cross_attention']) config.expect(key, [false, null]);
  config.expect('cross_attention_hidden_size', [null]);
  const headWidth = config.sizeOr('head_dim', defaults.headWidth ?? width / heads, MAX_MODEL_WIDTH);
  return {
    vocabularySize: config.size('vocab_size', MAX_MODEL_VOCABULARY),
    contextLength: positions,
    width,
    layers: config.size('num_hidden_layers', MAX_MODEL_LAYERS),
    heads,
    keyValueHeads: config.sizeOr('num_key_value_heads', defaults.keyValueHeads ?? heads, MAX_MODEL_HEADS),
    ...(headWidth === width / heads ? {} : { headWidth }),
    hiddenWidth: config.size('intermediate_size', MAX_MODEL_WIDTH),
    tied: config.flag('tie_word_embeddings', false),
    ...readRope(config, positions),
    normEpsilon: config.number('rms_norm_eps', 1e-6),
  };
}

/** Size limits. A config is untrusted input and determines how much memory is allocated. */
export const MAX_MODEL_WIDTH = 2 ** 20;
export const MAX_MODEL_HEADS = 2 ** 12;
export const MAX_MODEL_LAYERS = 2 ** 10;
export const MAX_MODEL_VOCABULARY = 2 ** 24;

/** Limits the context to the sliding window, if that is smaller than the model's maximum positions. */
export function windowed(window: number | undefined, positions: number) {
  if (window === undefined || window >= positions) return {};
  return { slidingWindow: window, contextLength: window, positions };
}

/**
 * @param pairs how the llama.cpp architecture pairs elements for RoPE: half a head `apart`, as we do, or `neighbours`
 * @throws HelioError HELIO-1006 if llama.cpp cannot run the model
 */
export function decoderGguf(config: DecoderConfig, architecture: string, pairs: 'apart' | 'neighbours'): GgufLayout {
  const headWidth = headWidthOf(config);
  const rope = ropeGguf(config, headWidth);
  const factors = rope?.factors;
  // Only the `llama` architecture reads the `rope_freqs` tensor.
  if (rope === undefined || (factors !== undefined && architecture !== 'llama'))
    throw noGguf(`RoPE scaling ${config.ropeScaling?.kind} with these settings`);
  return {
    architecture,
    metadata: [
      ['context_length', uint32(Math.min(positionsOf(config), config.slidingWindow ?? positionsOf(config)))],
      ['feed_forward_length', uint32(config.hiddenWidth)],
      ['attention.head_count_kv', uint32(config.keyValueHeads)],
      ['attention.key_length', uint32(headWidth)],
      ['attention.value_length', uint32(headWidth)],
      ['attention.layer_norm_rms_epsilon', float32(config.normEpsilon)],
      ...rope.metadata,
    ],
    names: NAMES,
    ...(factors === undefined ? {} : { computed: [{ name: 'rope_freqs.weight', data: factors }] }),
    arrange: (name, data) =>
      pairs === 'neighbours' && /\.[qk]_proj\./.test(name)
        ? neighbours(data, headWidth, columnsOf(name, config))
        : data,
  };
}

export const noGguf = (what: string): HelioError =>
  new HelioError('HELIO-1006', `A GGUF file cannot represent ${what}.`, 'Export to transformers or onnx.');

const columnsOf = (name: string, { width }: DecoderConfig): number => (name.endsWith('.bias') ? 1 : width);

const NAMES: GgufLayout['names'] = [
  [/^model\.embed_tokens\./, 'token_embd.'],
  [/^model\.norm\./, 'output_norm.'],
  [/^lm_head\./, 'output.'],
  [/^model\.layers\.(\d+)\./, 'blk.$1.'],
  [/\.input_layernorm\./, '.attn_norm.'],
  [/\.post_attention_layernorm\./, '.ffn_norm.'],
  [/\.self_attn\.([qkv])_proj\./, '.attn_$1.'],
  [/\.self_attn\.([qk])_norm\./, '.attn_$1_norm.'],
  [/\.self_attn\.o_proj\./, '.attn_output.'],
  [/\.mlp\.(gate|up|down)_proj\./, '.ffn_$1.'],
];

/** Permutes the rows of q or k from half-split to interleaved RoPE pairs. */
function neighbours(data: Float32Array, headWidth: number, columns: number): Float32Array {
  const half = headWidth / 2;
  const permuted = new Float32Array(data.length);
  for (let row = 0; row < data.length / columns; row++) {
    const start = row - (row % headWidth);
    const [part, i] = [Math.floor((row % headWidth) / half), row % half];
    permuted.set(data.subarray(row * columns, (row + 1) * columns), (start + 2 * i + part) * columns);
  }
  return permuted;
}

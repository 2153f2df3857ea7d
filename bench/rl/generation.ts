import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { findModel } from '../../src/coordinator/run-folder/find-model.ts';
import { questionOf } from '../../src/data/chat/encode-chat.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { openWeights } from '../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, loraTargetsOf, parametersOf, withContext } from '../../src/ml/models/model.ts';
import type { Quantization } from '../../src/ml/models/quantization.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { EmbeddedDecoder } from '../../src/ml/rl/embedded-decoder.ts';
import { type BatchDecoder, sampleGroups } from '../../src/ml/rl/group-generator.ts';
import { initializeParameters, trainable } from '../../src/ml/tensor/parameters.ts';
import { joinArrays } from '../../src/ml/tensor/tensor-source.ts';
import { type Figure, median } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { ask } from '../memory/command.ts';

/**
 * The generation section of `npm run bench rl`: a rollout island's decoder beside `transformers.generate`, in turn, by
 * CPU time with one thread each. Both sample the same number of tokens for the same prompts in one batch, without stop
 * tokens. Only our side applies LoRA adapters and records log-probabilities.
 */

const BASE = 'HuggingFaceTB/SmolLM2-135M-Instruct';
const QUESTIONS = [
  'What is 47 + 38?',
  'Reverse the word "planet".',
  'Name a fruit and say why you like it.',
  'What is 12 times 9? Answer with a number.',
];
const LORA = { rank: 16, alpha: 32 };
const TARGET_RATIO = 1.5;

interface Workload {
  readonly folder: string;
  readonly prompts: readonly (readonly number[])[];
  readonly groupSize: number;
  readonly maxTokens: number;
}

interface Timing {
  readonly tokens: number;
  readonly totalS: number;
  /** The time after every sequence has its first token. */
  readonly decodeS: number;
  readonly versions?: string;
}

export async function measureGeneration(short: boolean): Promise<readonly Figure[]> {
  const python = findPyTorch();
  if (python === undefined)
    throw new Error('The baseline needs PyTorch and transformers: run `npm run pytorch`, or set HELIOTROPE_PYTHON.');
  const speed = await speedFigures(python, short);
  return short ? speed : [...speed, await memoryFigure('int8'), await memoryFigure('none')];
}

/** The peak memory of a whole rollout island in a short run. Longer completions would fill more of its KV cache. */
async function memoryFigure(quantization: Quantization): Promise<Figure> {
  console.error(`generation: a whole island with quantization ${quantization} …`);
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-rollout-'));
  try {
    const stories = Array.from({ length: 64 }, (_, i) => ({ prompt: `Tell a long story about ${i}.`, answer: 'sun' }));
    writeFileSync(path.join(folder, 'prompts.jsonl'), stories.map((row) => `${JSON.stringify(row)}\n`).join(''));
    const run = {
      ...{ data: 'prompts.jsonl', model: { base: BASE, lora: LORA, quantization }, context: 128, islands: 2 },
      // Small steps keep the learner's work short. The staleness still lets the island take four groups at once.
      ...{ batch: 8, stop: { steps: 2 }, rl: { reward: 'regex', maxTokens: 64, maxStaleness: 3, heldOutPrompts: 2 } },
    };
    writeFileSync(path.join(folder, 'run.yaml'), JSON.stringify(run));
    const { result } = await ask<Summary>(['train', 'run.yaml', '--engine', 'embedded', '--device', 'cpu'], folder);
    const { peakMemoryBytes, tokens } = result.islandDetails.find(({ role }) => role === 'rollout')!;
    const [name, base] = quantization === 'int8' ? ['memory', 'int8, the default'] : ['float32.memory', 'float32'];
    return {
      ...figure(name, peakMemoryBytes / 1e9, 'GB', `peak of a rollout island over ${tokens} tokens; base in ${base}`),
      ...{ target: '< 1', met: peakMemoryBytes < 1e9 },
    };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

async function speedFigures(python: string, short: boolean): Promise<readonly Figure[]> {
  const folder = await findModel('.', BASE);
  const { tokenizer } = loadFolderTokenizer(folder);
  const prompts = QUESTIONS.map((question) => questionOf(tokenizer, question));
  const workload: Workload = { folder, prompts, groupSize: 8, maxTokens: short ? 8 : 32 };
  const decoders = { float32: await openDecoder(folder, 'none'), int8: await openDecoder(folder, 'int8') };
  const baseline = startBaseline(python, workload);
  const rounds: Record<'float32' | 'int8' | 'transformers', Timing>[] = [];
  try {
    while (rounds.length < (short ? 1 : 3)) {
      console.error(`generation: round ${rounds.length + 1} …`);
      const transformers = await baseline.time();
      const [float32, int8] = [await time(decoders.float32, workload), await time(decoders.int8, workload)];
      if (float32.tokens !== transformers.tokens)
        throw new Error(`transformers generated ${transformers.tokens} tokens, but the decoder ${float32.tokens}.`);
      rounds.push({ transformers, float32, int8 });
    }
  } finally {
    baseline.stop();
    await Promise.all(Object.values(decoders).map((decoder) => decoder.release()));
  }

  type Side = keyof (typeof rounds)[number];
  const speed = (side: Side): number => median(rounds.map((round) => round[side].tokens / round[side].totalS));
  const ratio = (side: Side, part: 'totalS' | 'decodeS'): number =>
    median(rounds.map((round) => round.transformers[part] / round[side][part]));
  const lengths = prompts.map(({ length }) => length);
  const setting = `${prompts.length} prompts of ${Math.min(...lengths)}–${Math.max(...lengths)} tokens × ${workload.groupSize} completions of ${workload.maxTokens}, one thread`;
  const whole = ratio('float32', 'totalS');
  return [
    figure('tokens-per-s', speed('float32'), 'tokens/s', `${BASE} in float32; ${setting}`),
    figure('transformers.tokens-per-s', speed('transformers'), 'tokens/s', rounds[0]!.transformers.versions!),
    {
      ...figure('ratio-to-transformers', whole, '×', 'both in float32, including prefill'),
      ...{ target: `≥ ${TARGET_RATIO}`, met: whole >= TARGET_RATIO },
    },
    figure('decode-ratio-to-transformers', ratio('float32', 'decodeS'), '×', 'without prefill, which a group shares'),
    figure('int8.ratio-to-transformers', ratio('int8', 'totalS'), '×', 'not like for like: transformers is in float32'),
  ];
}

const figure = (name: string, value: number, unit: string, note: string): Figure => ({
  ...{ id: `rl.generation.${name}`, value, unit, target: null, met: null, note },
});

async function openDecoder(folder: string, quantization: Quantization): Promise<BatchDecoder> {
  const { model: base, parameters, close } = openWeights(folder);
  const language = withContext(base as LanguageConfig, 128);
  const model = { ...language, lora: { ...LORA, targets: loraTargetsOf(language) } };
  const all = joinArrays(parameters, initializeParameters(trainable(parametersOf(model)), 1));
  return EmbeddedDecoder.create({ runtime: nodeRuntime(), model, threads: 1, quantization }, all).finally(close);
}

function cpuS(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1e6;
}

async function time(decoder: BatchDecoder, { prompts, groupSize, maxTokens }: Workload): Promise<Timing> {
  const groups = prompts.map((ids, seed) => ({ ids, count: groupSize, seed }));
  const startS = cpuS();
  let [tokens, prefilledS] = [0, startS];
  for await (const progress of sampleGroups(decoder, { prompts: groups, maxTokens, temperature: 1, stopIds: [] })) {
    tokens += progress.tokens;
    if (tokens === prompts.length * groupSize) prefilledS = cpuS();
  }
  return { tokens, totalS: cpuS() - startS, decodeS: cpuS() - prefilledS };
}

function startBaseline(python: string, workload: Workload): { time(): Promise<Timing>; stop(): void } {
  const child = spawn(python, [path.join(import.meta.dirname, 'generate_baseline.py'), JSON.stringify(workload)], {
    env: { ...process.env, OMP_NUM_THREADS: '1' },
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  // If Python has ended, `time` reports it.
  child.stdin.on('error', () => {});
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return {
    async time() {
      child.stdin.write('\n');
      const { value, done } = await lines.next();
      if (done === true) throw new Error('the transformers baseline failed; see its error above');
      return JSON.parse(value) as Timing;
    },
    stop: () => void child.kill(),
  };
}

import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { fetchFloats, intTensor } from '../../src/ml/engine/session.ts';
import { runInStages } from '../../src/ml/inference/staged-forward.ts';
import { openWeights } from '../../src/ml/models/hugging-face.ts';
import { isLanguage, withContext } from '../../src/ml/models/model.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { LazyArrays, type TensorSource } from '../../src/ml/tensor/tensor-source.ts';
import { outputsGraph } from '../../src/ml/training/training-graph.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';

/** Maximum difference between another tool's next-token log-probabilities and ours. */
export interface Reading {
  readonly reader: string;
  readonly furthest: number;
  readonly most: number;
  readonly note: string;
}

const TEXT = 'It is a truth universally acknowledged, that 12345 naïve readers …';
const LLAMA = path.join(PACKAGE_FOLDER, '.heliotrope/llama-cpp/node_modules/node-llama-cpp');
const PYTHON = path.join(PACKAGE_FOLDER, '.heliotrope/python/bin/python');

/** Loads the exports in llama.cpp and transformers, if installed (`npm run llama-cpp`, `npm run pytorch`). */
export async function readByOthers(run: string, gguf: string, transformers: string): Promise<readonly Reading[]> {
  const { tokens, logarithms } = await ownLogProbabilities(run);
  const compare = (
    program: string,
    args: readonly string[],
    logarithms: Float64Array,
  ): { readonly ids: boolean; readonly furthest: number } => {
    const input = JSON.stringify({ text: TEXT, tokens });
    const output = execFileSync(program, args, {
      input,
      encoding: 'utf8',
      maxBuffer: 2 ** 28,
      stdio: ['pipe', 'pipe', 'ignore'],
    });
    const theirs = JSON.parse(output.trim().split('\n').at(-1)!) as {
      readonly ids: number[];
      readonly logarithms: (number | null)[];
    };
    let furthest = 0;
    for (const [id, other] of theirs.logarithms.entries())
      if (other !== null) furthest = Math.max(furthest, Math.abs(other - logarithms[id]!));
    return { ids: JSON.stringify(theirs.ids) === JSON.stringify(tokens), furthest };
  };
  const note = (ids: boolean): string => (ids ? 'identical tokenization' : 'DIFFERENT tokenization');
  const readings: Reading[] = [];
  if (existsSync(LLAMA)) {
    // The GGUF file stores float16, so round our float32 weights the same way.
    const half = await ownLogProbabilities(run, (numbers) => new Float32Array(new Float16Array(numbers)));
    const reader = path.join(import.meta.dirname, 'read-gguf.mjs');
    const { ids, furthest } = compare(process.execPath, [reader, LLAMA, gguf], half.logarithms);
    readings.push({
      reader: 'llama-cpp',
      furthest: ids ? furthest : Number.NaN,
      most: 0.05,
      note: `vs. our engine with float16 weights; ${note(ids)}`,
    });
  } else console.error('llama.cpp is not installed: npm run llama-cpp');
  if (existsSync(PYTHON)) {
    const reader = path.join(import.meta.dirname, 'read_transformers.py');
    const { ids, furthest } = compare(PYTHON, [reader, transformers], logarithms);
    readings.push({ reader: 'transformers', furthest: ids ? furthest : Number.NaN, most: 1e-3, note: note(ids) });
  } else console.error('transformers is not installed: npm run pytorch');
  return readings;
}

/** Our engine's next-token log-probabilities for `TEXT`, after applying `rounded` to the weight matrices. */
async function ownLogProbabilities(
  run: string,
  rounded: (numbers: Float32Array) => Float32Array = (numbers) => numbers,
): Promise<{ readonly tokens: readonly number[]; readonly logarithms: Float64Array }> {
  const { tokenizer } = loadFolderTokenizer(run);
  const tokens = tokenizer.encode(TEXT);
  const { model, parameters, close } = openWeights(run);
  if (!isLanguage(model)) throw new TypeError('the run is not a language model');
  const used = withContext(model, tokens.length);
  const weights = [...parameters.sources].map(([name, { shape, read }]): [string, TensorSource] => [
    name,
    { shape, read: shape.length > 1 ? (begin, end) => rounded(read(begin, end)) : read },
  ]);
  const input = intTensor(BigInt64Array.from(tokens, BigInt), [1, tokens.length]);
  const options = { runtime: nodeRuntime(), threads: 2 };
  const { value: results } = await runInStages(
    outputsGraph(used, 1),
    new LazyArrays(new Map(weights)),
    [{ input }],
    options,
  ).next();
  const logits = (await fetchFloats(results!.outputs!)).slice(-used.vocabularySize);
  close();
  const maxLogit = logits.reduce((a, b) => Math.max(a, b));
  const sum = logits.reduce((total, x) => total + Math.exp(x - maxLogit), 0);
  return { tokens, logarithms: Float64Array.from(logits, (x) => x - maxLogit - Math.log(sum)) };
}

import { createHash } from 'node:crypto';
import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { tensorOffsets } from '../../src/coordinator/aggregation/state-pieces.ts';
import {
  type Checkpointed,
  openCheckpoint,
  saveCheckpoint,
} from '../../src/coordinator/run/checkpoints/run-checkpoint.ts';
import { hashOf } from '../../src/coordinator/store/blobs.ts';
import { FileBlobs } from '../../src/coordinator/store/file-blobs.ts';
import { trainBpe } from '../../src/data/bpe-training.ts';
import { loadTokenizer } from '../../src/data/tokenizer.ts';
import { cutIntoFragments, type Fragment } from '../../src/exchange/outer/fragments/fragments.ts';
import { encodeFrames, FrameAssembler, joined, type Packed, type Transfer } from '../../src/exchange/protocol/frame.ts';
import { contentHash } from '../../src/exchange/protocol/hash.ts';
import { BaseFiles } from '../../src/island/node/storage/base-file.ts';
import { checkpointFolder } from '../../src/island/node/trainer/platform.ts';
import { openIslandCheckpoint, saveIslandCheckpoint } from '../../src/island/trainer/checkpoint.ts';
import { maxDownloadBytes } from '../../src/island/transport/download-limits.ts';
import { encodeGguf } from '../../src/ml/gguf/gguf.ts';
import { openWeights, saveWeights } from '../../src/ml/models/hugging-face.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { saveOnnx } from '../../src/ml/models/onnx-file.ts';
import { elementsOf } from '../../src/ml/tensor/parameters.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { layOutSafetensors } from '../../src/ml/tensor/safetensors-layout.ts';
import { LazyArrays } from '../../src/ml/tensor/tensor-source.ts';
import { outputsGraph } from '../../src/ml/training/training-graph.ts';
import { writePiecesAtomic } from '../../src/util/files.ts';
import { largeModel, makeSparse, requireMark, requireMarks } from './sparse-model.ts';

/**
 * `node walk.ts LAYERS PATH…` passes a large model through the code paths that store or transfer it, in a separate
 * process, and verifies it after each. Prints one JSON line: the parameter count, the seconds per path, and peak
 * memory.
 */

/** The smallest buffer size that a single system call or OpenSSL call rejects. */
const WALL_BYTES = 2 ** 31;

const [layers, ...wanted] = process.argv.slice(2);
const MODEL = largeModel(Number(layers));
const SPECS = parametersOf(MODEL);
const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-large-'));
const place = (name: string): string => path.join(folder, name);

/** Each path writes only to a file or folder of its own name, which is removed afterwards. */
const paths: Readonly<Record<string, (base: LazyArrays) => Promise<void> | void>> = {
  hash,
  travel,
  shards,
  checkpoint,
  island,
  blob,
  wall,
  onnx,
  gguf,
};

/** Hashes a base model as the coordinator and islands do: from its file, 1 MiB at a time. */
async function hash(base: LazyArrays): Promise<void> {
  const layout = layOutSafetensors(base.sources);
  if (layout.length < WALL_BYTES) throw new Error('the model is too small');
  const name = await contentHash(layout);
  if (!/^[0-9a-f]{64}$/.test(name)) throw new Error(name);
}

/** Sends a base model to an island: splits its file into frames and reassembles them into another file. */
async function travel(base: LazyArrays): Promise<void> {
  const payload = layOutSafetensors(base.sources);
  const packed: Packed = { content: { kind: 'base' }, payload, hash: await contentHash(payload) };
  const bases = new BaseFiles();
  const assembler = new FrameAssembler({
    most: (content) => maxDownloadBytes(content, undefined),
    sink: (_, bytes) => bases.make(bytes),
  });
  try {
    let transfer: Promise<Transfer> | undefined;
    let frames = 0;
    for (const frame of encodeFrames(packed)) {
      transfer = assembler.accept(joined(frame));
      // Yield, so that hashing overlaps with the arrival of frames, as over a network.
      if (++frames % 8 === 0) await sleep(5);
    }
    const { sink } = await transfer!;
    const opened = openSafetensors(sink!.file!);
    requireMarks(MODEL, new LazyArrays(opened.tensors));
    opened.close();
  } finally {
    bases.close();
  }
}

/** Saves the model as at the end of a run, and loads it again. */
function shards(base: LazyArrays): void {
  saveWeights(place('shards'), { model: MODEL, parameters: base }, undefined, 1e9);
  const files = readdirSync(place('shards')).filter((name) => name.endsWith('.safetensors'));
  if (files.length < 3 || files.some((name) => statSync(path.join(place('shards'), name)).size > 1.1e9))
    throw new Error(`${files.length} files`);
  const opened = openWeights(place('shards'));
  requireMarks(MODEL, opened.parameters);
  opened.close();
}

const fragments: readonly Fragment[] = cutIntoFragments(
  SPECS.map((spec) => ({
    name: spec.name,
    shape: spec.shape,
    elements: elementsOf(spec),
    role: spec.role === 'embedding' ? 'embedding' : 'other',
  })),
  8,
  'balanced',
);

/** Writes and reads a run checkpoint whose parameters are those of the base model. */
async function checkpoint(base: LazyArrays): Promise<void> {
  const places = [...tensorOffsets(fragments)];
  const aggregation: Checkpointed = {
    fragments,
    elements: async (part, fragment) => (part === 'parameters' ? fragments[fragment]!.elements : 0),
    steps: async () => fragments.map(() => 7),
    async read(_, fragment, begin, end) {
      const [name, { offset }] = places.find(
        ([, p]) => p.fragment === fragment && p.offset <= begin && end <= p.offset + p.elements,
      )!;
      return base.sources.get(name)!.read(begin - offset, end - offset);
    },
  };
  const blobs = new FileBlobs(place('checkpoint'));
  const named = await saveCheckpoint(blobs, aggregation);
  for (const name of await blobs.list())
    if (statSync(path.join(place('checkpoint'), name)).size > 2 ** 27 + 2 ** 16) throw new Error('a blob is too large');
  let elements = 0;
  const begins = new Map(places.map(([name, p]) => [`${p.fragment}:${p.offset}`, name]));
  const ends = new Map(places.map(([name, p]) => [`${p.fragment}:${p.offset + p.elements}`, name]));
  const { steps, pieces } = await openCheckpoint(blobs, named, fragments);
  if (steps.join() !== fragments.map(() => 7).join()) throw new Error(steps.join());
  for await (const { fragment, offset, data } of pieces) {
    elements += data.length;
    look(begins.get(`${fragment}:${offset}`), data[0]);
    look(ends.get(`${fragment}:${offset + data.length}`), data.at(-1));
  }
  if (elements !== SPECS.reduce((sum, spec) => sum + elementsOf(spec), 0)) throw new Error(`${elements} elements`);
}

function look(name: string | undefined, number: number | undefined): void {
  const index = SPECS.findIndex((spec) => spec.name === name);
  if (name !== undefined) requireMark(index, name, number);
}

/** Writes and reads an island checkpoint. */
async function island(base: LazyArrays): Promise<void> {
  const trainer = { step: 1, age: 1, lossScale: 1, goodSteps: 0, parameters: base, moments: new Map() };
  const exchange = { residuals: [], memories: [] };
  const folder = checkpointFolder(place('island'));
  await saveIslandCheckpoint(folder, { run: 'a', checkpoint: '1', trainer, clocks: [], exchange });
  const opened = (await openIslandCheckpoint(folder, 'a', null))!;
  requireMarks(MODEL, opened.trainer.parameters);
  opened.close();
}

/** Stores a blob larger than the limit of a single call. */
async function blob(base: LazyArrays): Promise<void> {
  const layout = layOutSafetensors(base.sources);
  const sum = createHash('sha256');
  for (const piece of layout.pieces()) sum.update(piece);
  const name = sum.digest('hex');
  const blobs = new FileBlobs(place('blob'));
  await blobs.putPieces(name, layout.length, layout.pieces());
  let bytes = 0;
  for await (const piece of blobs.getPieces(name)) bytes += piece.length;
  if (bytes !== layout.length) throw new Error(`${bytes} bytes`);
}

/**
 * Hashes an array too large for one OpenSSL call, such as the averaged pseudo-gradient of a 500M-parameter fragment.
 */
function wall(): void {
  const bytes = new Uint8Array(WALL_BYTES + 5);
  const sum = createHash('sha256');
  for (let at = 0; at < bytes.length; at += 2 ** 26) sum.update(new Uint8Array(Math.min(2 ** 26, bytes.length - at)));
  if (hashOf(bytes) !== sum.digest('hex')) throw new Error('another hash');
}

/** Exports the model. */
function onnx(base: LazyArrays): void {
  const graph = outputsGraph(MODEL, 1, { input: 'input_ids', outputs: 'logits' });
  writeIn('onnx', (file) => saveOnnx(file, graph, 'large', base));
}
function gguf(base: LazyArrays): void {
  const tokenizerJson = JSON.stringify(trainBpe(['to be or not to be'], 258));
  const tokenizer = { tokenizer: loadTokenizer(tokenizerJson, 'large'), tokenizerJson, beside: {} };
  writeIn('gguf', (file) => writePiecesAtomic(file, encodeGguf(MODEL, base, tokenizer, 'large', 'f32')));
}
function writeIn(name: string, write: (file: string) => void): void {
  write(path.join(place(name), 'large'));
  const bytes = readdirSync(place(name)).reduce((sum, file) => sum + statSync(path.join(place(name), file)).size, 0);
  if (bytes < SPECS.reduce((sum, spec) => sum + 4 * elementsOf(spec), 0)) throw new Error(`${bytes} bytes`);
}

try {
  makeSparse(place('base'), MODEL);
  const { parameters, close } = openWeights(place('base'));
  const seconds: Record<string, number> = {};
  for (const name of wanted) {
    const startMs = performance.now();
    await paths[name]!(parameters);
    seconds[name] = (performance.now() - startMs) / 1000;
    rmSync(place(name), { recursive: true, force: true });
  }
  close();
  const peakBytes = process.resourceUsage().maxRSS * 1024;
  console.log(
    JSON.stringify({ parameters: SPECS.reduce((sum, spec) => sum + elementsOf(spec), 0), seconds, peakBytes }),
  );
} finally {
  rmSync(folder, { recursive: true, force: true });
}

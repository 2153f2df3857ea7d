/** An island on its host's machine reads the base from the host's model file. */
import { copyFileSync, existsSync, mkdtempSync, renameSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { offerBases } from '../../src/coordinator/run/prepare/base-offer.ts';
import { prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { resumeOffset, withCacheTag } from '../../src/exchange/protocol/cached-base.ts';
import { encodeFrames, FrameAssembler, joined } from '../../src/exchange/protocol/frame.ts';
import { contentHash } from '../../src/exchange/protocol/hash.ts';
import { BaseCache } from '../../src/island/node/storage/base-cache.ts';
import { BaseFiles } from '../../src/island/node/storage/base-file.ts';
import { fetchBase } from '../../src/island/node/storage/fetch-base.ts';
import { localBaseOf, openLocalBase } from '../../src/island/node/storage/local-base.ts';
import { loadWeights, saveWeights } from '../../src/ml/models/hugging-face.ts';
import type { LanguageConfig } from '../../src/ml/models/model.ts';
import { openShards } from '../../src/ml/models/shards.ts';
import { openSafetensors, writeSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { inMemory } from '../../src/ml/tensor/tensor-source.ts';
import { writeTinyBase } from '../ml/models/tiny-base.ts';

const { signal } = new AbortController();
/** A smaller base is always sent. */
const LARGE_ELEMENTS = 2 ** 22;

function scratch(): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-local-base-'));
  onTestFinished(() => {
    vi.unstubAllEnvs();
    rmSync(folder, { recursive: true });
  });
  return folder;
}

it.each([
  ['model.safetensors', 'model.safetensors', undefined],
  ['model.safetensors.index.json', 'model-00002-of-00002.safetensors', 6 * LARGE_ELEMENTS],
])('%s is neither sent, copied nor deleted, and is not used once %s has changed', async (name, changed, shardBytes) => {
  const folder = scratch();
  const [base, state] = [path.join(folder, 'base'), path.join(folder, 'state')];
  vi.stubEnv('HELIOTROPE_HOME', state);
  writeTinyBase('llama-untied-mha', base);
  const tiny = loadWeights(base);
  const { width } = tiny.model as LanguageConfig;
  const vocabularySize = Math.ceil(LARGE_ELEMENTS / width);
  const parameters = new Map(tiny.parameters);
  for (const table of ['model.embed_tokens.weight', 'lm_head.weight'])
    parameters.set(table, new Float32Array(vocabularySize * width).fill(0.5));
  saveWeights(
    base,
    { model: { ...(tiny.model as LanguageConfig), vocabularySize }, parameters },
    undefined,
    shardBytes,
  );
  writeFileSync(path.join(folder, 'a.txt'), 'The sun rose over the roof.\n\n'.repeat(100));
  const source = JSON.stringify({ model: { base, lora: { rank: 2 } }, data: 'a.txt', context: 8, stop: { steps: 2 } });
  const { offered } = offerBases(await prepareRun(resolveRunFile(source, 'run.yaml', folder), folder), signal);
  const [offer, file] = [await offered!.offer, path.join(base, name)];
  expect(offer.hash).toBe(await contentHash(offered!.payload));

  const cache = new BaseCache(path.join(state, 'bases'));
  const bases = new BaseFiles(cache);
  const fromDisk = () => openLocalBase(state, offer);
  // A quantized copy would take longer to write than the engine needs to quantize.
  const options = { quantization: { format: 'nf4', tensors: {} } as const, isPaused: () => false, log() {}, signal };
  await fetchBase(bases, offer, { fromDisk, fromHub: () => undefined, ...options });
  const packed = await withCacheTag({ content: { kind: 'base' }, payload: offered!.payload, hash: offer.hash });
  const frames = [...encodeFrames(packed, resumeOffset(bases.tags(), packed).from)];
  expect(frames.map(({ piece }) => piece.length)).toEqual([0]);
  const assembler = new FrameAssembler({ most: 2 ** 30, sink: bases.sink, cachedBase: bases.cached.bind(bases) });
  const { sink } = (await assembler.accept(joined(frames[0]!)))!;
  expect(sink!.file).toBe(file);
  const opened = openShards(sink!.file!);
  expect(new Map([...opened.tensors.keys()].map((each) => [each, opened.read(each).length]))).toEqual(
    new Map([...parameters].map(([each, values]) => [each, values.length])),
  );
  expect(opened.read('model.norm.weight')).toEqual(parameters.get('model.norm.weight'));
  opened.close();
  sink!.checked!(null);
  bases.close(true);
  expect([existsSync(file), cache.list(), cache.downloads()]).toEqual([true, [], []]);

  utimesSync(path.join(base, changed), 1, 1);
  expect(fromDisk()).toBeUndefined();
});

it('is not offered if the file at its path lacks the tensors that the host reads', () => {
  const folder = scratch();
  const [file, other] = ['model', 'other'].map((name) => path.join(folder, `${name}.safetensors`)) as [string, string];
  const tensors = (value: number) =>
    new Map([['w', inMemory([LARGE_ELEMENTS], new Float32Array(LARGE_ELEMENTS).fill(value))]]);
  writeSafetensors(file, tensors(1));
  copyFileSync(file, other);
  const [opened, shard] = [openSafetensors(file), openSafetensors(other)];
  onTestFinished(() => [opened, shard].forEach((each) => void each.close()));
  const w = opened.tensors.get('w')!;
  expect(localBaseOf(opened.tensors)?.file).toBe(file);
  expect(localBaseOf(new Map([['renamed', w]]))).toBeUndefined();
  expect(localBaseOf(new Map([...opened.tensors, ['v', shard.tensors.get('w')!]]))).toBeUndefined();
  writeSafetensors(other, tensors(2));
  renameSync(other, file);
  expect(localBaseOf(opened.tensors)).toBeUndefined();
});

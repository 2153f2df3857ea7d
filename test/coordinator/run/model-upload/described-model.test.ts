import { createHash } from 'node:crypto';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, readlinkSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { readRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { matchWeights } from '../../../../src/coordinator/run/prepare/external/match-weights.ts';
import { openWeightFiles } from '../../../../src/coordinator/run/prepare/external/open-model.ts';
import { reopenDescribed } from '../../../../src/coordinator/run/prepare/external/prepare-external.ts';
import { readLink } from '../../../../src/exchange/protocol/invitation.ts';
import {
  descriptionFault,
  type ModelDescription,
  type SavedTensor,
} from '../../../../src/exchange/protocol/model-description.ts';
import { RunHost } from '../../../../src/host/host.ts';
import { readSafetensors } from '../../../../src/ml/tensor/safetensors.ts';
import { layOutSafetensors } from '../../../../src/ml/tensor/safetensors-layout.ts';
import { inMemory, type TensorSource } from '../../../../src/ml/tensor/tensor-source.ts';
import { orUndefined } from '../../../../src/util/attempt.ts';
import { hostOptions } from '../../../host/host-options.ts';
import { takePart } from './scripted-island.ts';

/** The host's side of a described model. python/tests/torch/test_saved_model.py checks both sides against the real libraries. */

const floats = (...values: number[]): TensorSource => inMemory([values.length], Float32Array.from(values));
const COUNT = new Uint8Array(BigInt64Array.of(2n ** 40n + 1n).buffer);
const WEIGHTS: Readonly<Record<string, TensorSource>> = {
  'experts.0.weight': floats(1, 2),
  'experts.1.weight': floats(3, 4),
  'stem.weight': floats(5, 6, 7),
  'head.weight': floats(8, 9),
  'norm.running_var': floats(10),
  'norm.num_batches_tracked': {
    ...inMemory([], new Float32Array(0)),
    stored: { type: 'I64', byteLength: 8, read: (begin, end) => COUNT.subarray(begin, end) },
  },
};

function fileOf(tensors: Readonly<Record<string, TensorSource>>, metadata?: Record<string, string>) {
  const layout = layOutSafetensors(new Map(Object.entries(tensors)), metadata);
  return layout.subarray(0, layout.length);
}

const saved = (name: string, values: readonly number[], more: Partial<SavedTensor> = {}): SavedTensor => ({
  name,
  shape: [values.length],
  sha256: createHash('sha256').update(Float32Array.from(values)).digest('hex'),
  ...more,
});

/** In memory the experts are the columns of one matrix, the stem is frozen, and the head is new. */
const DESCRIPTION: ModelDescription = {
  format: 'state-dict',
  exchanged: [
    { name: 'experts', shape: [2, 2] },
    { name: 'head.weight', shape: [1] },
    { name: 'norm.running_var', shape: [1], statistic: 'variance' },
  ],
  saved: [
    saved('experts.0.weight', [0, 0], { tensor: 'experts', view: { offset: 0, strides: [2] } }),
    saved('experts.1.weight', [0, 0], { tensor: 'experts', view: { offset: 1, strides: [2] } }),
    saved('stem.weight', [5, 6, 7]),
    saved('head.weight', [20], { tensor: 'head.weight' }),
    saved('norm.running_var', [1], { tensor: 'norm.running_var' }),
    saved('norm.num_batches_tracked', [], { shape: [], local: true }),
  ],
  files: { 'config.json': '{"num_labels": 1, "dtype": "float32"}' },
  fingerprint: '{"of": "the first island"}',
};
const NEW_HEAD = { 'head.weight': floats(20) };
const withSaved = (...tensors: SavedTensor[]): ModelDescription => ({
  ...DESCRIPTION,
  saved: [...DESCRIPTION.saved.filter(({ name }) => !tensors.some((each) => each.name === name)), ...tensors],
});

let folder = '';
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-described-'));
  mkdirSync(path.join(folder, 'base'));
  writeFileSync(path.join(folder, 'base/model.safetensors'), fileOf(WEIGHTS));
  writeFileSync(path.join(folder, 'base/config.json'), '{"num_labels": 2, "torch_dtype": "bfloat16"}');
});
afterEach(() => rmSync(folder, { recursive: true, force: true }));

describe('a run of Python islands', () => {
  let host: RunHost;
  const open = (): Promise<RunHost> => RunHost.open({ ...hostOptions(path.join(folder, 'runs')), dataRoots: [folder] });
  beforeEach(async () => {
    host = await open();
  });
  afterEach(() => host.close());

  async function submit(withWeights = true): Promise<string> {
    const model = { architecture: 'external', ...(withWeights ? { weights: path.join(folder, 'base') } : {}) };
    const run = { model, outer: { strategy: 'fedavg', innerSteps: 5 }, stop: { steps: 10 }, islands: 1 };
    return (await host.submit({ file: JSON.stringify(run), name: 'tuned' })).invitation;
  }
  const gathering = () => expect.poll(() => host.hosted('tuned')?.stage.kind).toBe('live');

  async function post(link: string, description?: ModelDescription, tensors = {}, token?: string) {
    const { addresses, run, invitation } = readLink(link);
    const body = description ? fileOf(tensors, { heliotrope: JSON.stringify(description) }) : new Uint8Array(0);
    const digest = createHash('sha256').update(body).digest('base64');
    const headers = { authorization: `Bearer ${token ?? invitation}`, 'repr-digest': `sha-256=:${digest}:` };
    const response = await fetch(`http://${addresses[0]}/v1/runs/${run}/model`, { method: 'POST', headers, body });
    return { status: response.status, ...((await response.json()) as object) };
  }
  const taken = async (link: string, description: ModelDescription, tensors: object): Promise<void> => {
    expect(await post(link, description, tensors)).toMatchObject({ state: 'taken' });
    await expect.poll(() => post(link)).toMatchObject({ state: 'settled' });
  };

  const inResult = (name: string): Buffer => readFileSync(path.join(folder, 'runs/tuned', name));
  async function result(name = 'model.safetensors'): Promise<Record<string, readonly number[]>> {
    await host.hosted('tuned')!.concluded;
    const file = readSafetensors(inResult(name), name);
    const values = [...file.tensors].map(([each, { stored }]) => [each, [...(stored?.read(0, 8) ?? file.read(each))]]);
    return Object.fromEntries(values);
  }
  const restart = async (): Promise<void> => {
    await host.close();
    host = await open();
    await host.resumeAll();
    await gathering();
  };

  it('exchanges what its first island trains, and saves every tensor by its saved name, across restarts', async () => {
    await submit();
    // The restart leaves a checkpoint with the tensors of model.weights.
    await restart();
    const linkNow = async (): Promise<string> => (await (await host.find('tuned'))!.now()).invitation!;
    const link = await linkNow();
    expect(await post(link)).toMatchObject({ state: 'open', weights: true, config: expect.stringContaining('labels') });
    expect(await post(link, DESCRIPTION)).toMatchObject({ state: 'incomplete', missing: ['head.weight'] });
    await taken(link, DESCRIPTION, NEW_HEAD);
    const first = await takePart(link, { leavesAfter: 1 });
    expect(first.end).toBe('left');
    expect(first.preparation).toEqual({ kind: 'external', fingerprint: DESCRIPTION.fingerprint });
    // Each round adds one to every number.
    expect(Object.fromEntries([...first.parameters].map(([name, data]) => [name, [...data]]))).toEqual({
      experts: [2, 4, 3, 5],
      'head.weight': [21],
      'norm.running_var': [11],
    });
    await restart();
    expect((await takePart(await linkNow(), { name: 'second' })).end).toBe('finished');
    expect(await result()).toEqual({
      'experts.0.weight': [3, 4],
      'experts.1.weight': [5, 6],
      'stem.weight': [5, 6, 7],
      'head.weight': [22],
      'norm.running_var': [12],
      'norm.num_batches_tracked': [...COUNT],
    });
    expect(inResult('config.json').toString()).toBe(DESCRIPTION.files['config.json']);
  });

  it('trains all tensors of the file with an island that sends no description, and keeps the buffers', async () => {
    const link = await submit();
    await takePart(link, { leavesAfter: 1 });
    expect(await post(link, DESCRIPTION, NEW_HEAD)).toMatchObject({ state: 'settled' });
    await takePart(link, { name: 'second' });
    expect(await result()).toMatchObject({
      'stem.weight': [7, 8, 9],
      'norm.running_var': [10],
      'norm.num_batches_tracked': [...COUNT],
    });
    expect(inResult('config.json').toString()).toBe('{"num_labels": 2, "torch_dtype": "float32"}');
  });

  it('saves an adapter without its base, and stays open after a rejected description', async () => {
    const adapter: ModelDescription = {
      format: 'peft',
      exchanged: [{ name: 'stem.lora_A.weight', shape: [1] }],
      saved: [
        saved('base_model.model.stem.lora_A.weight', [1], { tensor: 'stem.lora_A.weight' }),
        saved('base_model.model.stem.base_layer.weight', [5, 6, 7], { base: true }),
      ],
      files: { 'adapter_config.json': '{"lora_alpha": 16}' },
      fingerprint: '{}',
    };
    const link = await submit(false);
    expect(await post(link, adapter, {}, 'none')).toMatchObject({ status: 401 });
    const outside = { ...adapter, files: { '../run.yaml': '' } } as ModelDescription;
    expect(await post(link, outside)).toMatchObject({ status: 422, detail: expect.stringContaining('files') });
    expect(readdirSync(path.join(folder, 'runs/tuned')).filter((name) => name.startsWith('initial'))).toEqual([]);
    await taken(link, adapter, { 'base_model.model.stem.lora_A.weight': floats(1) });
    await takePart(link);
    expect(await result('adapter_model.safetensors')).toEqual({ 'base_model.model.stem.lora_A.weight': [3] });
    expect(inResult('adapter_config.json').toString()).toBe('{"lora_alpha": 16}');
  });
});

describe("matching an island's model with model.weights", () => {
  async function matched(description: ModelDescription) {
    const weights = openWeightFiles(path.join(folder, 'base'));
    return matchWeights(description, weights).finally(weights.close);
  }

  it('reports which tensors are new and which are omitted', async () => {
    const tensors = DESCRIPTION.saved.filter(({ name }) => name !== 'norm.running_var');
    expect((await matched({ ...DESCRIPTION, saved: tensors })).notices).toEqual([
      expect.stringMatching(/not in model\.weights with the same shape.*\(1\): head\.weight/),
      expect.stringMatching(/the result omits them \(1\): norm\.running_var/),
    ]);
  });

  it.runIf(process.platform === 'linux').each([
    ['a damaged upload', Buffer.from('damaged'), 1, /initial\.safetensors/],
    ['an upload that lacks a tensor', fileOf({ other: floats(1) }), 1, /has no head\.weight/],
    ['more fragments than tensors', fileOf(NEW_HEAD), 9, /fragments/],
  ])('leaves no file open after failing to resume with %s', async (_, upload, fragments, reason) => {
    const run = { model: { architecture: 'external', weights: 'base' }, outer: { fragments }, stop: { steps: 10 } };
    writeFileSync(path.join(folder, 'run.yaml'), JSON.stringify(run));
    writeFileSync(path.join(folder, 'initial.json'), JSON.stringify(await matched(DESCRIPTION)));
    writeFileSync(path.join(folder, 'initial.safetensors'), upload);
    const { job } = readRunFile(path.join(folder, 'run.yaml'));
    expect(() => reopenDescribed(job, folder)).toThrow(reason);
    const open = readdirSync('/proc/self/fd').map((each) => orUndefined(() => readlinkSync(`/proc/self/fd/${each}`)));
    expect(open.filter((file) => file?.startsWith(folder))).toEqual([]);
  });

  it('finds a renamed tensor by content, and keeps the tied name that the weights use', async () => {
    const renamed = { ...DESCRIPTION, saved: DESCRIPTION.saved.filter(({ name }) => name !== 'stem.weight') };
    renamed.saved.push(saved('net.stem', [5, 6, 7], { tied: 'stem' }), saved('net.twin', [5, 6, 7], { tied: 'stem' }));
    const tensors = (await matched(renamed)).saved.filter(({ tied }) => tied !== undefined);
    expect(tensors.map(({ name, source }) => [name, source])).toEqual([['net.stem', 'stem.weight']]);
  });

  it.each<[string, ModelDescription, RegExp]>([
    ['other frozen values', withSaved(saved('stem.weight', [5, 6, 7.5])), /stem\.weight is not trained.*values differ/],
    ['an extra layer', withSaved(saved('experts.2.weight', [0, 0])), /experts\.2\.weight is missing in model\.weights/],
    [
      'a missing layer',
      { ...DESCRIPTION, saved: DESCRIPTION.saved.slice(1) },
      /experts\.0\.weight is in model\.weights, and is missing on this island/,
    ],
    [
      'another width',
      { ...DESCRIPTION, saved: [saved('stem.weight', [1, 2, 3, 4])] },
      /Less than half.*stem\.weight is 3 in model\.weights, and is 4 on this island/,
    ],
  ])('refuses a model with %s', async (_, description, reason) => {
    await expect(matched(description)).rejects.toThrow(reason);
  });

  it.each<[Partial<SavedTensor>, RegExp]>([
    [{ tensor: 'experts', view: { offset: 2, strides: [2] } }, /is not part of an exchanged tensor/],
    [{ tensor: 'experts', view: { offset: 0, strides: [] } }, /is not part of an exchanged tensor/],
    [{ tensor: 'other' }, /is not part of an exchanged tensor/],
    [{}, /experts is exchanged, and not all of it is saved/],
  ])('detects an inconsistent saved tensor %j', (more, fault) => {
    expect(descriptionFault(DESCRIPTION)).toBeUndefined();
    expect(descriptionFault(withSaved(saved('experts.1.weight', [0, 0], more)))).toMatch(fault);
  });
});

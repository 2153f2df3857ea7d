import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { takePart } from '../coordinator/run/model-upload/scripted-island.ts';
import { encodeSafetensors } from '../shared/safetensors-in-memory.ts';
import { reportIn, run, runWarm, scratch, startWarm, type WarmCommand } from './command.ts';

/** Formatted differently from JSON.stringify, to check that these files are preserved byte for byte. */
const CONFIG = '{ "model_type" : "mystery",\r\n  "tie_word_embeddings": true }';
const TOKENIZER = Buffer.from([0x7b, 0x20, 0xff, 0x7d]);

/** Writes a model of an unknown architecture in Hugging Face layout, in two shards. */
function writeModel(folder: string): void {
  mkdirSync(folder);
  const embedding = { shape: [2, 2], data: Float32Array.of(2, 4, 6, 8) };
  const shards = [
    { 'model.embed.weight': embedding, 'lm_head.weight': embedding },
    { 'model.layers.0.mix.weight': { shape: [3], data: Float32Array.of(-2, 0, 2) } },
  ];
  const weightMap: Record<string, string> = {};
  for (const [i, tensors] of shards.entries()) {
    const name = `model-0000${i + 1}-of-00002.safetensors`;
    writeFileSync(path.join(folder, name), encodeSafetensors(new Map(Object.entries(tensors))));
    for (const tensor of Object.keys(tensors)) weightMap[tensor] = name;
  }
  writeFileSync(path.join(folder, 'model.safetensors.index.json'), JSON.stringify({ weight_map: weightMap }));
  writeFileSync(path.join(folder, 'config.json'), CONFIG);
  writeFileSync(path.join(folder, 'tokenizer.model'), TOKENIZER);
}

const invitationOf = async (serve: WarmCommand): Promise<string> => {
  await serve.said(/HELIOTROPE_INVITATION='[^']+' python/);
  return /HELIOTROPE_INVITATION='([^']+)'/.exec(serve.stderr())![1]!;
};

/** Exact in float32, and gives a different value on every iteration. */
const half = (value: number): number => value / 2 + 1;
const eightTimes = (value: number): number => Array.from({ length: 8 }).reduce<number>((x) => half(x), value);

it('an external PyTorch model trains across a coordinator crash and is exported in its original layout', async () => {
  const folder = scratch();
  writeModel(path.join(folder, 'mystery'));
  const file = path.join(folder, 'ours.yaml');
  writeFileSync(
    file,
    `model: { architecture: external, weights: ./mystery }
outer: { strategy: fedavg, innerSteps: 5 }
stop: { steps: 40 }
islands: 1
checkpoints: { everyMerges: 2 }\n`,
  );
  const trained = await runWarm(['train', file], folder);
  expect([trained.status, trained.stderr]).toEqual([
    2,
    expect.stringMatching(/external PyTorch model.*serve ours\.yaml/s),
  ]);

  const serve = startWarm(['serve', file, '--port', '0'], folder);
  const identity = await newIdentity();
  const first = await takePart(await invitationOf(serve), { identity, train: half, leavesAfter: 3 });
  expect(first.end).toBe('left');
  expect(serve.stderr()).toContain('lm_head.weight is tied to model.embed.weight');
  serve.child.kill('SIGKILL');
  await serve.done;

  const again = startWarm(['serve', '--resume', 'ours'], folder);
  const second = await takePart(await invitationOf(again), { identity, train: half });
  expect(second.end).toBe('finished');
  const { status, stdout } = await again.done;
  expect(status).toBe(0);
  expect(stdout).toMatch(/training loss +2\.5000 \(the run had no validation\)/);
  expect(stdout).toContain('heliotrope export ours');
  expect(stdout).not.toMatch(/NaN|perplexity|validation loss|null|undefined/);

  const runFolder = path.join(folder, 'runs/ours');
  expect(reportIn(runFolder)['/v1/runs/ours']).toMatchObject({ hasPerplexity: false, trainingLoss: 2.5 });
  const texts = ['README.md', 'events.log'].map((name) => readFileSync(path.join(runFolder, name), 'utf8'));
  for (const text of texts) expect(text).not.toMatch(/NaN|[Pp]erplexity|undefined/);
  // Once for each of the two processes.
  expect(texts[1]!.match(/not validated/g)).toHaveLength(2);

  const out = path.join(folder, 'out');
  const exported = await run(['export', 'ours', '--out', out], folder);
  expect(exported.stdout).toContain('AutoModel.from_pretrained');
  expect(readdirSync(out).sort()).toEqual(['config.json', 'model.safetensors', 'tokenizer.model']);
  expect(readFileSync(path.join(out, 'config.json'), 'utf8')).toBe(CONFIG);
  expect(readFileSync(path.join(out, 'tokenizer.model')).equals(TOKENIZER)).toBe(true);
  const model = openSafetensors(path.join(out, 'model.safetensors'));
  expect([...model.shapes]).toEqual([
    ['model.embed.weight', [2, 2]],
    ['model.layers.0.mix.weight', [3]],
  ]);
  // Exactly eight rounds were applied: none lost, none duplicated.
  expect([...model.read('model.embed.weight')]).toEqual([2, 4, 6, 8].map(eightTimes));
  expect([...model.read('model.layers.0.mix.weight')]).toEqual([-2, 0, 2].map(eightTimes));
  model.close();

  const refused = [
    ['sample', 'ours'],
    ['eval', 'ours'],
    ['export', 'ours', '--format', 'gguf'],
    ['export', 'ours', '--format', 'onnx'],
  ];
  for (const args of refused) {
    const { status: code, stderr } = await runWarm(args, folder);
    expect([args, code, stderr]).toEqual([
      args,
      2,
      expect.stringMatching(/only PyTorch can run.*heliotrope export ours/s),
    ]);
  }
});

it('a run without weights reports that it waits for the first island to upload the model', async () => {
  const folder = scratch();
  writeFileSync(path.join(folder, 'open.yaml'), 'model: { architecture: external }\n');
  const serve = startWarm(['serve', 'open.yaml', '--port', '0'], folder);
  await serve.said(/waiting for the first island, which uploads the model/);
  const { stdout } = await run(['status', 'open'], folder);
  expect(stdout).toMatch(/^open: preparing · The run starts automatically once the first island uploads the model\./);
  serve.child.kill('SIGTERM');
  expect((await serve.done).status).toBe(0);
  const data = path.join(folder, 'data.yaml');
  writeFileSync(data, 'model: { architecture: external }\ndata: x.txt\n');
  const refused = await runWarm(['serve', data], folder);
  expect([refused.status, refused.stderr]).toEqual([2, expect.stringMatching(/data\.yaml:2:1: data .*remove it/)]);
});

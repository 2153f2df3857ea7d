/** Which token rows and experts a new run trains. test/pytorch/peft-adapters.test.ts compares the numbers with PEFT. */
import { mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { openBase } from '../../../../src/coordinator/config/model-chain.ts';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { resolveExperts } from '../../../../src/coordinator/run/prepare/expert-settings.ts';
import { frozenFile } from '../../../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { requiredCapabilities } from '../../../../src/exchange/protocol/run-file/requirements.ts';
import { loadWeights, saveWeights } from '../../../../src/ml/models/hugging-face.ts';
import type { ParameterSpec } from '../../../../src/ml/tensor/parameters.ts';
import { writeTokenizer } from '../../../ml/models/added-tokens.ts';
import { truncateToBfloat16, writeTinyBase } from '../../../ml/models/tiny-base.ts';

const root = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-tokens-')));
afterAll(() => rmSync(root, { recursive: true }));
const record = (i: number): string => JSON.stringify({ prompt: `<|258|>Pump ${i}?`, completion: 'On.<|259|>' });
writeFileSync(path.join(root, 'data.jsonl'), Array.from({ length: 100 }, (_, i) => record(i)).join('\n'));

const [EMBEDDING, HEAD] = ['model.embed_tokens.weight', 'lm_head.weight'];
type Edit = (row: (table: string, id: number) => Float32Array) => void;

/** An untied base with 272 random rows. */
function baseWith(edit: Edit = () => {}, tokens = 264): string {
  const folder = mkdtempSync(path.join(root, 'base-'));
  writeTinyBase('llama-untied-mha', folder);
  writeTokenizer(folder, tokens);
  const saved = loadWeights(folder);
  const width = saved.parameters.get(HEAD)!.length / 272;
  edit((table, id) => saved.parameters.get(table)!.subarray(id * width, (id + 1) * width));
  saveWeights(folder, saved);
  return folder;
}
const prepared = (model: unknown) =>
  prepareRun(resolveRunFile(JSON.stringify({ model, data: 'data.jsonl' }), 'run.yaml', root), root);

const twinsInHead: Edit = (row) => {
  for (let id = 260; id < 272; id++) row(HEAD, id).set(row(HEAD, 259).map((value) => value * (1 + (id - 259) / 1000)));
};

describe('the token rows of a LoRA run', () => {
  it.each<[string, Edit, number[] | undefined]>([
    ['trained', () => {}, undefined],
    ['zero in the embedding', (row) => row(EMBEDDING, 258).fill(1e-21), [258]],
    ['nearly those of reserved tokens in the head', twinsInHead, [259]],
    ['untrained, but not in the data', (row) => row(HEAD, 260).fill(0), undefined],
    ['those of one synonym', (row) => row(HEAD, 260).set(row(HEAD, 259)), undefined],
  ])('follow from rows that are %s', async (_, edit, ids) => {
    const { job, notices } = await prepared(baseWith(edit));
    expect(job.model.lora!.tokenRows?.ids).toEqual(ids);
    expect(requiredCapabilities(job)).toEqual(ids === undefined ? [] : ['token-rows']);
    expect(notices.some((notice) => notice.includes(`rows of "<|${ids}|>"`))).toBe(ids !== undefined);
  });

  it('can be named, or turned off for released islands', async () => {
    const base = baseWith(twinsInHead);
    const named = (trainableTokens: unknown[]) => prepared({ base, lora: { trainableTokens } });
    expect((await named(['<|261|>', 7])).job.model.lora!.tokenRows!.ids).toEqual([7, 261]);
    expect(sharedJob((await named([])).job).model.lora).toEqual({ rank: 8, alpha: 16 });
    await expect(named(['<|none|>'])).rejects.toThrow(/"<\|none\|>", which is not a token/);
  });

  it('are not added to a run that began without them', async () => {
    const { job, preparation } = await prepared(baseWith(twinsInHead));
    const stored = { ...job, model: { ...job.model, lora: { rank: 8, alpha: 16 } } };
    expect((await prepareRun(stored, root, preparation)).job.model.lora).toEqual(stored.model.lora);
  });
});

it.each([{}, { lora: {} }])('new tokens extend a 16-bit base with %j, also after a restart', async (settings) => {
  const base = baseWith(undefined, 274);
  truncateToBfloat16(path.join(base, 'model.safetensors'), 'BF16');
  const run = await prepared({ base, ...settings });
  expect(run.model).toMatchObject({ vocabularySize: 274 });
  expect(run.job.model.lora?.tokenRows?.ids).toEqual('lora' in settings ? [272, 273] : undefined);
  const [old, head] = [loadWeights(base).parameters.get(HEAD)!, run.base!.get(HEAD)!];
  const width = old.length / 272;
  expect(head.subarray(0, old.length)).toEqual(old);
  expect(head.at(-width)).toBeCloseTo(old.reduce((sum, x, i) => sum + (i % width === 0 ? x : 0), 0) / 272, 4);
  expect(run.base!.sources.get(HEAD)!.half!.read(2 * head.length - 6, 2 * head.length)).toEqual(
    new Uint8Array(Uint16Array.from(new Uint32Array(head.slice(-3).buffer), (word) => word >>> 16).buffer),
  );
  const resumed = await prepareRun(run.job, root, run.preparation);
  expect([resumed.job.model, frozenFile(resumed)?.length]).toEqual([run.job.model, frozenFile(run)?.length]);
  expect(openBase(run.job, root).parameters.get(HEAD)).toEqual(head);
});

describe('the experts of Qwen3-30B-A3B', () => {
  // Its config.json: 48 layers of 128 experts, hidden_size 2,048, moe_intermediate_size 768.
  const specs = Array.from({ length: 48 }, (_, layer) => `model.layers.${layer}.mlp.experts`).flatMap((module) =>
    Object.entries({ gate_up_proj: [128, 1536, 2048], down_proj: [128, 2048, 768] }).map(
      ([name, shape]): ParameterSpec => ({ name: `${module}.${name}`, shape, initial: 'zeros', role: 'kernel' }),
    ),
  );
  const resolve = (settings: object, others = 7e6) =>
    resolveExperts({ rank: 8, alpha: 16, ...settings }, specs, ['q_proj'], others);

  it.each([
    [{}, 2, /rank 2 \(122,683,392 parameters\).*Rank 8 would take 490,733,568/],
    [{ targets: 'all-linear' }, 8, /exceeds a limit.*expertRank to 2/],
    [{ targets: ['w1', 'w2', 'w3'], expertRank: 1 }, 1, /rank 1/],
    [{ targets: ['q_proj'] }, undefined, /stay frozen/],
  ])('with %j get rank %s', (settings, rank, notice) => {
    const { experts, notices } = resolve(settings);
    expect([experts?.rank, notices.join()]).toEqual([rank, expect.stringMatching(notice)]);
  });

  it('stay frozen if no rank fits', () => expect(resolve({}, 100e6).experts).toBeUndefined());

  it('cannot be adapted in half of a fused projection', () =>
    expect(() => resolve({ targets: ['up_proj'] })).toThrow(/both gate_proj and up_proj/));
});

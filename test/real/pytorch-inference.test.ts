import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { loadLanguageModel } from '../../src/coordinator/run/checkpoints/trained-model.ts';
import { textOfFiles } from '../../src/coordinator/run/evaluation/evaluation-text.ts';
import { sampleInThread } from '../../src/coordinator/run/lifecycle/sample-both.ts';
import { initialParameters } from '../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { RunHost } from '../../src/host/host.ts';
import { requirePyTorch } from '../../src/ml/engine-choice/local-devices.ts';
import { withFullContext } from '../../src/ml/engine-choice/open-inference.ts';
import { generateText } from '../../src/ml/inference/generate.ts';
import { loadAdapter } from '../../src/ml/models/adapter.ts';
import type { LanguageConfig } from '../../src/ml/models/model.ts';
import { type InferencePlacement, PyTorchInference } from '../../src/ml/pytorch/pytorch-inference.ts';
import { joinArrays } from '../../src/ml/tensor/tensor-source.ts';
import { run, scratch, start } from '../e2e/command.ts';
import { hostOptions } from '../host/host-options.ts';
import { eventsIn, textOf } from '../host/inference/models.ts';
import { CONVERSATIONS, writeTinyBase } from '../host/new-run/fixtures.ts';
import { PYTHON } from '../pytorch/python.ts';

/** Expected values come from transformers and PEFT, one record at a time: see inference_reference.py. */

type Results = Readonly<Record<'chosen' | 'rejected' | 'choices', readonly number[]>> & { readonly text: string };

describe.skipIf(PYTHON === undefined)('inference agrees with transformers', { timeout: 900_000 }, () => {
  const folder = scratch();
  let expected: {
    readonly prompt: string;
    readonly targets: number;
    readonly models: Readonly<Record<string, Results>>;
  };
  beforeAll(() => {
    execFileSync(PYTHON!, [path.join(import.meta.dirname, 'inference_reference.py'), folder], { stdio: 'pipe' });
    expected = JSON.parse(readFileSync(path.join(folder, 'expected.json'), 'utf8'));
  }, 900_000);
  afterAll(() => rmSync(folder, { recursive: true }));

  const lossOf = (sums: Iterable<number>): number => -[...sums].reduce((a, b) => a + b) / expected.targets;
  async function json(...args: readonly string[]) {
    const { status, stdout, stderr } = await run([...args, '--json'], folder, { HELIOTROPE_PYTHON: PYTHON });
    expect(status, stderr).toBe(0);
    return JSON.parse(stdout);
  }

  // The Llama runs in the embedded engine, and the Mistral's records exceed its sliding window.
  it.each(['llama', 'mistral', 'gemma3_text', 'gemma3', 'adapter'])('in eval of %s', async (name) => {
    const { chosen, rejected } = expected.models[name]!;
    const rankingAccuracy = chosen.filter((sum, i) => sum > rejected[i]!).length / chosen.length;
    expect(await json('eval', `./${name}`, '--data', 'pairs.jsonl')).toMatchObject({
      loss: expect.closeTo(lossOf(chosen), 5),
      tokens: expected.targets,
      preferences: { pairs: chosen.length, rankingAccuracy },
    });
  });

  it.each(['gemma3', 'qwen3_5_text'])('in sample of %s', async (name) => {
    const { text } = await json(
      'sample',
      `./${name}`,
      '--chat',
      '--prompt',
      expected.prompt,
      '--tokens',
      '12',
      '--top-k',
      '1',
    );
    expect(text.trim()).toBe(expected.models[name]!.text);
  });

  it("in a live run's chat with its base, and its checkpoint answers differently", async () => {
    vi.stubEnv('HELIOTROPE_PYTHON', PYTHON);
    onTestFinished(() => void vi.unstubAllEnvs());
    const runs = path.join(folder, 'runs');
    const checkpointed = Promise.withResolvers<void>();
    const host = await RunHost.open(
      hostOptions(runs, {
        dataRoots: [folder],
        gatherS: 3_600,
        emit: (_, line) => void (line.kind === 'record' && line.record.kind === 'checkpoint' && checkpointed.resolve()),
      }),
    );
    onTestFinished(() => host.close());
    const file = JSON.stringify({
      data: path.join(folder, 'chats.jsonl'),
      model: { base: path.join(folder, 'qwen3_5_text'), lora: { rank: 2, modulesToSave: ['lm_head'] } },
      ...{ context: 32, batch: 2, islands: 1, inner: { rate: 0.03, warmUpSteps: 0 }, outer: { innerSteps: 3 } },
      ...{ checkpoints: { everyMerges: 1 }, stop: { steps: 100_000 } },
    });
    const { invitation } = await host.submit({ file, name: 'live' });
    const island = start(['join', invitation], folder);
    await Promise.race([checkpointed.promise, island.done.then(({ stderr }) => Promise.reject(new Error(stderr)))]);
    island.child.kill('SIGKILL');
    const terms = { kind: 'token', name: 'a test', role: 'viewer', run: null, island: null, forS: 3_600 } as const;
    const headers = {
      authorization: `Bearer ${new Grants(runs).make(terms).secret}`,
      'content-type': 'application/json',
    };
    const answer = async (model: string) => {
      const body = JSON.stringify({
        model,
        messages: [{ role: 'user', content: expected.prompt }],
        maxTokens: 12,
        temperature: 0,
      });
      const url = `http://${readLink(invitation).addresses[0]}/v1/runs/live/generate`;
      const events = await eventsIn(await fetch(url, { method: 'POST', headers, body }));
      expect(events.at(-1)).toEqual({ kind: 'done', runStep: expect.any(Number) });
      return textOf(events).trim();
    };
    expect(await answer('base')).toBe(expected.models.qwen3_5_text!.text);
    expect(await answer('trained')).not.toBe(expected.models.qwen3_5_text!.text);
  });

  it('in a task', async () => {
    const { tasks } = await json('eval', './qwen3_5_text', '--task', 'quiz.jsonl');
    expect(tasks[0].items[0].logLikelihoods).toEqual(
      expected.models.qwen3_5_text!.choices.map((sum) => expect.closeTo(sum, 4)),
    );
  });

  it.each<[string, InferencePlacement['storage'], string, number]>([
    ['qwen3_5_text', 'stored', 'adapter', 5],
    ['llama', 'bfloat16', 'llama in bfloat16', 5],
    ['llama', 'int8', 'llama', 2],
    ['llama', 'nf4', 'llama', 1],
  ])('in PyTorch for %s, with %s weights as the %s', async (name, storage, reference, digits) => {
    const { tokenizer, ...base } = loadLanguageModel(folder, path.join(folder, name));
    const used = reference === 'adapter' ? loadAdapter(path.join(folder, 'adapter'), base.model) : base;
    const model = withFullContext(used.model);
    const engine = await PyTorchInference.create(
      { kind: 'pytorch', python: PYTHON!, device: 'cpu' },
      {
        model,
        parameters: joinArrays(base.parameters, used.parameters),
        threads: 1,
        isExact: true,
        storages: [storage],
      },
    );
    try {
      const { chosen, text } = expected.models[reference]!;
      const records = await textOfFiles([path.join(folder, 'chats.jsonl')], tokenizer, model.contextLength, {});
      const loss = lossOf(await engine.logLikelihoods([...records.items()].flat()));
      expect(loss).toBeCloseTo(lossOf(chosen), digits);
      if (digits < 5) return expect(loss).not.toBeCloseTo(lossOf(chosen), 5);
      const options = { prompt: expected.prompt, chat: true, tokens: 12, temperature: 0, seed: 1, threads: 1 };
      // The second text must not see the cache of the first.
      for (const _ of [1, 2])
        expect((await Array.fromAsync(generateText(engine, tokenizer, options))).join('').trim()).toBe(text);
    } finally {
      await engine.release();
    }
  });

  it.each([
    ['eval', '--data', 'chats.jsonl'],
    ['eval', '--task', 'quiz.jsonl'],
    ['sample', '--tokens', '1'],
  ])('unless PyTorch is missing, which %s %s says', async (command, ...args) => {
    const { stderr } = await run([command, './gemma3', ...args], folder, { HELIOTROPE_PYTHON: '' });
    expect(stderr).toMatch(/runs only in PyTorch.*heliotrope pytorch install/s);
  });
});

it.skipIf(PYTHON === undefined)(
  "a host's thread samples the same texts on PyTorch as on the embedded engine",
  async () => {
    const folder = scratch();
    onTestFinished(() => rmSync(folder, { recursive: true }));
    vi.stubEnv('HELIOTROPE_PYTHON', PYTHON);
    writeFileSync(path.join(folder, 'chats.jsonl'), CONVERSATIONS);
    const file = { model: { base: writeTinyBase(path.join(folder, 'tiny')), lora: { rank: 2 } }, data: 'chats.jsonl' };
    const prepared = await prepareRun(resolveRunFile(JSON.stringify(file), 'run.yaml', folder), folder);
    onTestFinished(() => prepared.close?.());
    const after = new Map(
      [...initialParameters(prepared)].map(([name, values]) => [
        name,
        name.includes('lora_B') ? values.map((_, i) => 30 * Math.sin(i)) : values,
      ]),
    );
    const options = { prompt: 'Is 3 even?', chat: true, tokens: 4, temperature: 0, seed: 1, threads: 1 };
    const settings = { model: prepared.model as LanguageConfig, options, quantization: 'none', records: [] } as const;
    const expected = await sampleInThread(prepared, after, folder, { format: 'none' }, settings);
    expect(expected.after).not.toBe(expected.before);
    const pyTorch = await requirePyTorch('the test needs it', { say() {} }, { device: 'cpu' });
    expect(await sampleInThread(prepared, after, folder, { format: 'none' }, { ...settings, pyTorch })).toEqual(
      expected,
    );
  },
  300_000,
);

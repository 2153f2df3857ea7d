/** Ordinary runs, in which every honest island must be verified and paid in full, with no update left out. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { addSteps } from '../../src/coordinator/run/lifecycle/add-steps.ts';
import { StepTrail } from '../../src/coordinator/run/verification/steps/step-trail.ts';
import { RemoteTrainer } from '../../src/island/trainer/remote-trainer.ts';
import { writeTinyBase } from '../ml/models/tiny-base.ts';
import { IS_SOAK } from '../soak.ts';
import { ROOT, tinyRun } from './command.ts';
import { expectVerified, verifiedRun, WAIT } from './verified-run.ts';

afterEach(() => void vi.restoreAllMocks());

const data = (file: string): string => path.join(ROOT, 'data', file);
const SHORT = { islands: 1, stop: { steps: 24 }, outer: { innerSteps: 6 } };
/** Removes the settings of `tinyRun` that apply only to a new language model. */
const NO_TEXT = { tokenizer: undefined, context: undefined, evaluation: undefined, inner: {}, model: undefined };
const LORA = { ...NO_TEXT, context: 16, evaluation: { tokens: 128 } };
const lora = (more: object = {}) => ({ base: './base', lora: { rank: 4 }, ...more });

const RUNS: Record<string, Record<string, unknown>> = {
  'a table with classes': { ...NO_TEXT, data: { table: data('iris/iris.csv'), target: 'species' }, batch: 16 },
  'a table with a numeric target': { ...NO_TEXT, data: { table: 'prices.csv', target: 'price' }, batch: 16 },
  images: {
    ...NO_TEXT,
    model: { architecture: 'cnn', stages: [4, 8] },
    data: { images: data('digits/images.idx.gz'), labels: data('digits/labels.idx.gz') },
  },
  'conversations of unequal length': {
    data: 'chats.jsonl',
    tokenizer: { path: './base' },
    inner: { microBatches: 2 },
    evaluation: { tokens: 128 },
  },
  'LoRA on an int8 base': { ...LORA, model: lora({ quantization: 'int8' }) },
  'LoRA with dropout': { ...LORA, model: lora(), inner: { dropout: 0.1, microBatches: 2 } },
  'AdamW and fedavg': { inner: { optimizer: 'adamw' }, outer: { strategy: 'fedavg', innerSteps: 6 } },
  'SGD and diloco': { inner: { optimizer: 'sgd' }, outer: { strategy: 'diloco', innerSteps: 6 } },
  muloco: { outer: { strategy: 'muloco', innerSteps: 6 } },
  sparseloco: { outer: { strategy: 'sparseloco', innerSteps: 6 } },
  'a low-rank codec': { outer: { innerSteps: 6, upCodec: 'low-rank-4+int4', downCodec: 'low-rank-4+int4' } },
};

function writeRun(folder: string, runFile: Record<string, unknown>): string {
  const rows = [...Array(120).keys()];
  const write = (name: string, lines: string[]): void => writeFileSync(path.join(folder, name), lines.join('\n'));
  write('prices.csv', [
    'area,town,price',
    ...rows.map((i) => `${(i * 7) % 90},${'abc'[i % 3]},${1e5 + 999.5 * ((i * 7) % 90)}`),
  ]);
  const chat = (i: number) => [
    { role: 'user', content: `Count ${'again and '.repeat(i % 4)}to ${i % 9}.` },
    { role: 'assistant', content: rows.slice(0, 1 + (i % 9)).join(' ') },
  ];
  write(
    'chats.jsonl',
    rows.map((i) => JSON.stringify({ messages: chat(i) })),
  );
  writeTinyBase('llama', path.join(folder, 'base'));
  write('base/chat_template.jinja', [
    '{% for m in messages %}{{ m.role }}: {{ m.content }};{% endfor %}{% if add_generation_prompt %}assistant:{% endif %}',
  ]);
  return tinyRun(folder, 'tiny', { ...SHORT, ...runFile });
}

/** Delays every step, as a slower machine would. @param delayMs by the order in which the trainers first step */
function delaySteps(...delayMs: number[]) {
  const { step } = RemoteTrainer.prototype;
  const trainers: RemoteTrainer[] = [];
  return vi.spyOn(RemoteTrainer.prototype, 'step').mockImplementation(async function (this: RemoteTrainer, ...given) {
    if (!trainers.includes(this)) trainers.push(this);
    await new Promise((resolve) => setTimeout(resolve, delayMs[trainers.indexOf(this)] ?? delayMs[0]));
    return step.apply(this, given);
  });
}

type Verified = Awaited<ReturnType<typeof verifiedRun>>;
const merged = (verified: Verified, count: number): Promise<void> =>
  vi.waitFor(() => expect(verified.merges().length).toBeGreaterThanOrEqual(count), WAIT);

describe.runIf(IS_SOAK)('[soak] verifies and pays honest islands', () => {
  it('in a fine-tune that finishes, and is resumed with more steps', async () => {
    const verified = await verifiedRun((folder) => writeRun(folder, RUNS['LoRA with dropout']!));
    const leave = verified.join('attic');
    await verified.until('over');
    await leave();
    expectVerified(verified, 'attic');
    const { stood } = verified.finding('attic')!;
    addSteps(verified.folder, 12);
    await verified.resume();
    verified.join('attic');
    await verified.until('over');
    expectVerified(verified, 'attic');
    expect(verified.finding('attic')!.stood).toBeGreaterThan(stood);
  });

  it('in a run that is stopped and resumed', async () => {
    const slow = delaySteps(100);
    const outer = { innerSteps: 6, upCodec: 'int4' };
    const verified = await verifiedRun((folder) => writeRun(folder, { outer, stop: { steps: 36 } }));
    const leave = verified.join('attic');
    await merged(verified, 1);
    verified.run.stop();
    await verified.until('over');
    expect(verified.run.stage).toMatchObject({ summary: { status: 'interrupted' } });
    await leave();
    slow.mockRestore();
    await verified.resume();
    verified.join('attic');
    await verified.until('over');
    expectVerified(verified, 'attic');
  });

  it('that join late, share a run and hand it over', async () => {
    delaySteps(100);
    const outer = { strategy: 'fedavg', innerSteps: 4, handOver: true };
    const runFile = { ...RUNS['a table with classes'], outer, stop: { steps: 100_000 } };
    const verified = await verifiedRun((folder) => writeRun(folder, runFile));
    const isLastMergeOf = (...names: string[]) =>
      vi.waitFor(() => {
        const { contributions = [] } = verified.merges().at(-1) ?? {};
        expect(contributions.flatMap(({ island, steps }) => (steps > 0 ? [island] : [])).sort()).toEqual(names);
      }, WAIT);
    verified.join('attic');
    await isLastMergeOf('attic');
    verified.join('cellar');
    await isLastMergeOf('attic', 'cellar');
    const { stage } = verified.run;
    if (stage.kind === 'live') await stage.life.server.handOver!.relieve('attic');
    await isLastMergeOf('cellar');
    await merged(verified, verified.merges().length + 2);
    verified.run.stop();
    await verified.until('over');
    for (const name of ['attic', 'cellar']) expectVerified(verified, name, 'interrupted');
  });

  it('of unequal speed, whose slow link makes them overlap their merges', async () => {
    const steps = vi.spyOn(StepTrail.prototype, 'addStep');
    delaySteps(100, 300);
    // Only a run of several minutes plans its rounds by the measured times.
    const verified = await verifiedRun({ islands: 2, outer: {}, stop: { steps: 3_000 } });
    for (const name of ['attic', 'cellar']) verified.join(name, 'embedded', { maxUp: 1e6, maxDown: 2e5 });
    /** The first commitment of a round that carries overlapped steps is not its step 0. */
    const overlappedRounds = (): number => {
      const { calls, contexts } = steps.mock;
      const rounds = Map.groupBy(calls, ([{ version }], i) => `${contexts.indexOf(contexts[i])} ${version}`);
      return [...rounds.values()].filter(([first]) => first![0].roundSteps > 0).length;
    };
    await vi.waitFor(() => expect(overlappedRounds()).toBeGreaterThan(2), WAIT);
    await merged(verified, verified.merges().length + 1);
    verified.run.stop();
    await verified.until('over');
    for (const name of ['attic', 'cellar']) expectVerified(verified, name, 'interrupted');
    expect(verified.mergedTokens('attic')).not.toBe(verified.mergedTokens('cellar'));
  });

  it.each(Object.keys(RUNS))('with %s', async (name) => {
    const verified = await verifiedRun((folder) => writeRun(folder, RUNS[name]!));
    verified.join('attic');
    await verified.until('over');
    expectVerified(verified, 'attic');
  });
});

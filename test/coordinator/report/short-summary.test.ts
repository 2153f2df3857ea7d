import { describe, expect, it } from 'vitest';
import { shortSummary } from '../../../src/coordinator/report/short-summary.ts';
import type { Summary } from '../../../src/coordinator/report/summary.ts';

const PROMPT = 'Classify: a small songbird';
const FINE_TUNE = {
  ...{ name: 'chats', status: 'finished', reason: 'the stop rule is met', islands: 1, steps: 22, wallS: 93 },
  validationLoss: { before: 6.6863, after: 0.5752, onIslands: { before: 6.72, after: 0.58 } },
  adapterMerge: { quantization: 'int8', into: 'original', originalLoss: 0.5752, dequantizedLoss: 0.58 },
  ...{ best: { step: 22, lastLoss: 0.58 }, perplexity: { before: 801, after: 1.8 }, accuracy: null, skippedSteps: 0 },
  ...{ energyWh: 0.192, gCO2e: 0.0912, energyQuality: 'assumed', islandDetails: [] },
  ...{ bytesPerIsland: 311e6, bytesPerIslandInitial: 281e6, bytesPerIslandDataParallel: 430e6 },
  samples: { before: `${PROMPT}\nA songbird sings.`, after: `${PROMPT}\nCategory: animal` },
} as unknown as Summary;

const summaryOf = (fields: object, columns = 80) =>
  shortSummary({ ...FINE_TUNE, ...fields }, 'runs/chats', {
    ...{ columns, colorful: false },
    sample: { prompt: PROMPT, chat: true },
  });

it('says the result of a fine-tune on one machine, and what to do next', () => {
  expect(summaryOf({}).lines).toEqual([
    '',
    'chats: finished · 22 steps · 1 min 33 s',
    '  validation loss  6.6863 → 0.5752',
    '  prompt           “Classify: a small songbird”',
    '  before           “A songbird sings.”',
    '  after            “Category: animal”',
    '  energy           0.192 Wh, 0.0912 gCO2e (location-based), assumed',
    '  folder           runs/chats/'.replace(/\/$/, process.platform === 'win32' ? '\\' : '/'),
    '  try it           heliotrope chat chats',
    '  OpenAI clients   heliotrope chat chats --serve',
    '  details          heliotrope status chats --verbose',
  ]);
});

it("gives the number of held-out examples behind a federation's accuracy", () => {
  const site = (examples: number) => ({ measured: { before: null, last: { loss: 0.1, accuracy: 1, examples } } });
  const run = { perplexity: null, accuracy: { before: 0.5, after: 1 }, islandDetails: [site(2), site(5)] };
  expect(summaryOf({ ...run, privateData: true }).lines.join('\n')).toMatch(/accuracy .* on 7 held-out examples/);
});

it('shows the whole prompt if the rows allow it', () => {
  const shown = (words: number): string => {
    const prompt = `${'word '.repeat(words)}end`;
    const samples = { before: `${prompt}a`, after: `${prompt}b` };
    const options = { columns: 80, colorful: false, sample: { prompt } };
    return shortSummary({ ...FINE_TUNE, samples }, 'runs/chats', options).lines.join('\n');
  };
  expect(shown(30).match(/word|end”/g)).toHaveLength(31);
  expect(shown(300)).toMatch(/prompt +“word.*…”\n +before/);
});

it('does not suggest using the model of a run that diverged', () => {
  const diverged = { what: 'training diverged at step 9', remedy: 'Lower inner.learningRate', keptStep: 4 };
  const text = summaryOf({ status: 'failed', perplexity: null, diverged }).lines.join('\n');
  expect(text).toContain('Lower inner.learningRate');
  expect(text).not.toMatch(/try it|use it/);
});

const ROLLBACK = { fromStep: 9, toStep: 4, reason: 'the validation loss rose from 2.1000 to 9.4000 in one round' };
const column = (name: string) => ({
  column: name,
  count: { value: 50 },
  missing: { value: 0 },
  categories: [{ name: 'a'.repeat(99), count: { value: 50 }, share: 1 }],
});
/** The fields of each kind of run, and what its user must be told. */
const KINDS: Readonly<Record<string, readonly [fields: object, told: RegExp]>> = {
  'a long sample': [{ samples: { before: 'line\n'.repeat(500), after: '自転車🚲'.repeat(500) } }, /after +“自転車.*…”/],
  'an expected answer': [
    { samples: { ...FINE_TUNE.samples, expected: 'Category: bird' } },
    /after +“Category: animal” +expected +“Category: bird”/,
  ],
  'a rounded base': [
    { adapterMerge: { ...FINE_TUNE.adapterMerge, into: 'dequantized' }, skippedSteps: 3 },
    /saved base +rounded to int8; to avoid it: --set model.quantization=none/,
  ],
  'a saved model that was not measured': [
    { adapterMerge: { ...FINE_TUNE.adapterMerge, originalLoss: null } },
    /0\.5752 on the int8 base/,
  ],
  'an endless answer': [{ samples: { ...FINE_TUNE.samples, ending: 'endless' } }, /does not end its answers/],
  'an earlier best step': [{ best: { step: 8, lastLoss: 0.9 } }, /from step 8/],
  'an earlier best step of two islands': [
    { islands: 2, best: { step: 8, lastLoss: 0.9 }, work: { steps: 44, plannedSteps: 44 } },
    /44 steps.*from step 16\)/,
  ],
  'a worse model': [{ validationLoss: { before: 1, after: 2 } }, /worse than the initial one/],
  'an unconfirmed loss': [
    {
      isLossUnconfirmed: true,
      lossNotice: 'One island measured it.',
      lossMeasuredBy: { host: false, islands: ['ada'] },
    },
    /→ \d\.\d+, measured by ada alone.*One island/,
  ],
  'an unconfirmed loss of version 0.6.0': [
    { isLossUnconfirmed: true, lossNotice: 'One island measured it.', validationLoss: { before: 1, after: null } },
    /→ unconfirmed.*One island/,
  ],
  'a stop ahead of the model': [
    { status: 'interrupted', steps: 8, checkpointStep: 13, best: undefined, work: { steps: 8, plannedSteps: 22 } },
    /13 of 22 steps.*from step 8/,
  ],
  'a failure': [{ status: 'failed', reason: 'no island came back', steps: 0 }, /no island came back/],
  'reinforcement learning': [
    {
      rl: {
        reward: 'numeric',
        heldOutReward: { before: 0, after: 1, afterStep: 22 },
        groups: { accepted: 1, rejected: 0, stale: 0 },
      },
    },
    /held-out reward +0\.000 → 1\.000/,
  ],
  'a query with many columns': [
    { answer: { sites: 3, minCount: 10, columns: Array.from({ length: 30 }, (_, i) => column(`column ${i}`)) } },
    /3 sites.*column 0.*answer\.csv/,
  ],
  'every fault at once': [
    {
      ...{ name: 'n'.repeat(64), islands: 500, skippedSteps: 3, rollbacks: [ROLLBACK, ROLLBACK], homes: [] },
      ...{ privacy: { epsilon: 2, delta: 1e-5 }, privacyNotes: ['A site may have spent more. '.repeat(9)] },
      suspensions: [{ island: 'attic', step: 9, reason: 'its training diverged' }],
    },
    /^(?=.*ε 2)(?=.*spent more)(?=.*attic was suspended)(?=.*returned from step 9)(?=.*Skipped 3 steps)/,
  ],
};

describe.each(Object.entries(KINDS))('the summary of a run with %s', (_, [fields, told]) => {
  it.each([80, 100])('takes at most 12 rows of %d columns, and loses no warning', (columns) => {
    const { lines, overflow } = summaryOf(fields, columns);
    // Unicode's East Asian Width gives these characters two columns.
    const rows = lines.map((line) => Math.max(1, Math.ceil(line.replace(/[自転車🚲]/gu, '##').length / columns)));
    expect(rows.reduce((sum, each) => sum + each)).toBeLessThanOrEqual(12);
    expect([...lines, ...overflow].join(' ').replace(/ {3,}/g, ' ')).toMatch(told);
  });
});

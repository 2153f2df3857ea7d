import path from 'node:path';
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { simulatedHomes } from '../../../src/api/schemas/simulation-label.ts';
import { energySummary } from '../../../src/coordinator/report/energy-text.ts';
import { modelCard } from '../../../src/coordinator/report/model-card.ts';
import { savedModelNotices } from '../../../src/coordinator/report/saved-model-text.ts';
import type { Summary } from '../../../src/coordinator/report/summary.ts';
import { hardwareOf } from '../../../src/coordinator/run/lifecycle/summarize.ts';
import type { Job } from '../../../src/exchange/protocol/run-file/run-file.ts';
import type { ModelConfig } from '../../../src/ml/models/model.ts';

const MODEL = { architecture: 'mlp', inputs: 4, hidden: [8], outputs: 2 } as unknown as ModelConfig;
const SUMMARY = {
  name: 'iris',
  status: 'finished',
  validationLoss: { before: 1.1, after: 0.4 },
  accuracy: null,
  perplexity: null,
  lowestLoss: null,
  islands: 2,
  parameters: 58,
  trainedParameters: 58,
  steps: 10,
  tokens: 100,
  wallS: 5,
  bytesPerIsland: 1,
  bytesPerIslandDataParallel: 2,
  energyWh: 0.5,
  energyMethod: 'estimated: 180 CPU seconds × 10 W for each busy core',
  gCO2e: 0.00000023756,
  carbonMethod: 'location-based: 475 g/kWh (assumed)',
  energyQuality: 'assumed',
  hardware: '2 × cpu with 1 thread',
  location: 'Freiburg: "im Breisgau", Germany',
} as unknown as Summary;

const jobOf = (model: object): Job =>
  ({
    model,
    context: 1,
    outer: { innerSteps: 5, strategy: 'diloco', rate: 0.7, momentum: 0.9 },
    inner: { optimizer: 'adamw' },
    data: { table: ['iris.csv'], heldOut: 0.2 },
  }) as unknown as Job;

const frontMatterOf = (card: string): { co2_eq_emissions: unknown } => parse(card.split('---\n')[1]!);

/** https://huggingface.co/docs/hub/model-cards-co2 names these five keys. */
it('reports emissions in the Hugging Face format', () => {
  const card = modelCard(jobOf({}), MODEL, SUMMARY);
  expect(frontMatterOf(card).co2_eq_emissions).toEqual({
    emissions: 2.376e-7,
    source: 'Heliotrope, estimated: 180 CPU seconds × 10 W for each busy core; location-based: 475 g/kWh (assumed)',
    training_type: 'pre-training',
    geographical_location: 'Freiburg: "im Breisgau", Germany',
    hardware_used: '2 × cpu with 1 thread',
  });
  expect(card).toContain('Overall, these figures are assumed.');
  expect(card).toContain('Software Carbon Intensity (ISO/IEC 21031): 2.38 gCO2e for 10⁹ training'); // 0.00000023756 g over 100
});

it('lists each accounting method separately, and includes embodied emissions in the carbon intensity', () => {
  const energy = {
    totalWh: 200,
    estimatedWh: 50,
    computeWh: { pv: 100, battery: 0, grid: 50, unallocated: 50 },
    qualityWh: { measured: 150, modelled: 0, assumed: 50 },
    attributionalG: 40,
    counterfactualG: 90,
    marginal: { extraImportWh: 80, g: 50, lostExportG: 30 },
    market: { wh: 0, g: 0 },
    cost: [{ currency: 'EUR', wh: 50, amount: 0.015 }],
    embodiedG: 60,
    storedDebtWh: 12,
    parts: { islandsWh: 160, coordinatorWh: 10, networkWh: 30 },
    islands: 2,
    withBooks: 1,
    withEmbodied: 1,
  };
  const summary = { ...SUMMARY, ...energySummary(energy, 100, { wattsPerCore: 10, intensityGPerKWh: 475 }), energy };
  const card = modelCard(jobOf({}), MODEL, summary);
  expect(frontMatterOf(card).co2_eq_emissions).toMatchObject({
    emissions: 40,
    source: expect.stringContaining('self-reported energy logs of 1 of 2 islands'),
  });
  for (const words of [
    'by source: sun 50 %, grid 25 %, unallocated 25 %',
    'by method: measured 75 %, assumed 25 %',
    'counterfactual (caused by training): 90 gCO2e; batteries hold 12 Wh less than without training',
    'marginal emissions, where the intensity is known: 80 gCO2e, of which 50 gCO2e for 80 Wh of extra grid import and 30 gCO2e for lost solar export',
    'where a tariff is known: 0.015 EUR',
    'the network 30 Wh (assumed: 59 Wh/GB',
    // 40 + 60 g over 100 tokens.
    '1,000,000,000 gCO2e for 10⁹ training examples of this run; including 60 gCO2e of embodied emissions for 1 of 2 machines',
  ])
    expect(card).toContain(words);
  expect(card).not.toMatch(/zero|neutral|free/i);
});

it('reports fine-tuning for a base model, and omits unknown fields', () => {
  const { location: _, hardware: __, ...rest } = SUMMARY;
  const { co2_eq_emissions: said } = frontMatterOf(modelCard(jobOf({ base: 'smollm' }), MODEL, rest));
  expect(said).toMatchObject({ training_type: 'fine-tuning' });
  expect(Object.keys(said as object)).toEqual(['emissions', 'source', 'training_type']);
  const ofHub = modelCard(jobOf({ base: 'hf://HuggingFaceTB/SmolLM2-135M@main' }), MODEL, rest);
  expect(frontMatterOf(ofHub)).toMatchObject({ base_model: 'HuggingFaceTB/SmolLM2-135M' });
  expect(ofHub).not.toContain('hf://');
});

it('counts the islands of a run that is not a job', () => {
  expect(modelCard(jobOf({}), MODEL, SUMMARY)).toContain('trained by 2 islands of compute that');
});

it('groups identical machines', () => {
  const cpu = { host: 'process', device: 'cpu', threads: 4 } as const;
  expect(hardwareOf([cpu, { host: 'tab', device: 'webgpu', threads: 1 }, cpu])).toBe(
    '2 × cpu with 4 threads, 1 × webgpu with 1 thread in a browser tab',
  );
});

it('escapes user text in the body and the front matter', () => {
  const location = 'a\n---\ntags: [x]\u0085\u007f';
  const job = {
    ...jobOf({ base: 'b`ase', lora: {} }),
    data: { table: ['a`<b>.csv', 'c\n# d.csv'], heldOut: 0.2 },
  } as Job;
  const card = modelCard(job, MODEL, { ...SUMMARY, name: '_a_', location, trainedParameters: 8 });
  expect(card).toContain('- Data: ``a`<b>.csv``, `c # d.csv`; 20 % held out.');
  expect(card).toContain('on the base ``b`ase``;');
  expect(card).toContain('\n# \\_a\\_\n');
  expect(frontMatterOf(card).co2_eq_emissions).toMatchObject({ geographical_location: location });
  // YAML 1.1, which the Hub's Python library reads, forbids DEL and takes NEL for a line break.
  expect(card).not.toMatch(/[\u0085\u007f]/);
});

it('labels a model that was trained in simulated homes', () => {
  const card = modelCard(jobOf({}), MODEL, { ...SUMMARY, simulation: simulatedHomes(1440) });
  expect(card).toMatch(/Trained in simulated homes.*simulated machines in accelerated time/s);
  expect(frontMatterOf(card)).toMatchObject({ tags: expect.arrayContaining(['simulated-homes']) });
  expect(modelCard(jobOf({}), MODEL, SUMMARY)).not.toContain('simulated');
});

it('names bundled data without the install path', () => {
  const job = { ...jobOf({}), data: { paths: [path.resolve('data/austen/*.txt')], heldOut: 0.1 } } as unknown as Job;
  expect(modelCard(job, MODEL, SUMMARY)).toContain(`- Data: \`${path.normalize('data/austen/*.txt')}\`;`);
});

it.each(['/srv/uploads/ada', '../.community/uploads/b6/chats-c1'])('names data without the folder %s', (folder) => {
  const job = { ...jobOf({}), data: { paths: [`${folder}/chats.jsonl`], heldOut: 0.1 } } as unknown as Job;
  expect(modelCard(job, MODEL, SUMMARY)).toContain('- Data: `chats.jsonl`;');
});

it('compares traffic without the download of the base', () => {
  const traffic = { bytesPerIsland: 16.2e9, bytesPerIslandInitial: 16e9, bytesPerIslandDataParallel: 50e9 };
  expect(modelCard(jobOf({}), MODEL, { ...SUMMARY, ...traffic })).toMatch(
    /Exchanged: 200 MB per island during training; .* 50.0 GB\. .* another 16.0 GB/,
  );
});

it("adds up the leases of a job's machine", () => {
  const islands = ['attic-0a1b2c-1', 'lab-pc-2-99aa00-1', 'attic-ffee00-1'].map((island, i) => ({
    island,
    steps: 4 - i,
    tokens: 10,
    epochs: null,
  }));
  const work = { steps: 9, tokens: 30, epochs: null, unit: 'tokens', coverage: null, islands };
  const card = modelCard(jobOf({}), MODEL, {
    ...SUMMARY,
    title: 'Flowers',
    work,
    islands: 3,
    islandDetails: islands,
  } as unknown as Summary);
  expect(card).toContain('trained by 2 machines');
  expect(card).toContain('# Flowers\n');
  expect(card).toContain('  - attic: 20 tokens in 6 steps\n  - lab-pc-2: 10 tokens in 3 steps\n');
});

it.each([
  ['inner', { examplePrivacy: { epsilon: 2, delta: 1e-5 } }, 'training example'],
  ['outer', { privacy: { epsilon: 2, delta: 1e-5, sums: 3 } }, "island's whole data set"],
] as const)('states the ε of %s.differentialPrivacy, and reveals no held-out label', (level, spent, unit) => {
  const metrics = {
    task: 'classification',
    baseline: { class: 'ill', accuracy: 1 },
    balancedAccuracy: 1,
    auc: null,
    classes: [],
  };
  const summary = { ...SUMMARY, metrics } as unknown as Summary;
  const job = jobOf({});
  expect(modelCard(job, MODEL, summary)).toContain('Every evaluated example is “ill”');
  const noisy = { ...job, [level]: { ...job[level], differentialPrivacy: { epsilon: 2 } } } as Job;
  const card = modelCard(noisy, MODEL, { ...summary, ...spent, privacyNotes: ['an upper bound for clinic-a'] });
  expect(card).toContain(`ε 2.00 at δ 0.00001 for each ${unit}. The host could not determine ε exactly`);
  expect(card).not.toMatch(/“ill”|majority|clinic-a/);
});

it("repeats a federation's warning about its sites without their names, unlike the run's page", () => {
  const summary = { ...SUMMARY, sitesWarning: 'The data at clinic-a may be wrong or unusual.' };
  const card = modelCard(jobOf({}), MODEL, summary);
  expect(card).toContain('validation loss ends above its lowest value');
  expect(card).not.toContain('clinic-a');
  expect(savedModelNotices(summary)).toEqual([summary.sitesWarning]);
});

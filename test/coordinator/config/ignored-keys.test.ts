import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { z } from 'zod';
import { ignoredKeyWarnings, KEY_RULES, type RunFacts } from '../../../src/coordinator/config/ignored-keys.ts';
import { resolveRunFile, runFileSchema, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import { STRATEGY_NAMES } from '../../../src/exchange/protocol/run-file/outer-names.ts';
import { learningRateSum, modelOf, trainingOf } from '../../../src/ml/layout/layout.ts';

const jobOf = (source: string) => resolveRunFile(source, 'run.yaml', path.resolve('examples'));
const warningsOf = (source: string, facts?: RunFacts) => ignoredKeyWarnings(source, jobOf(source), facts);

/**
 * The keys that no rule names, by section. Each takes effect, is refused, is reported where it is used, or is covered
 * by a rule for its whole section. Check a new key against every kind of run before adding it.
 */
const REVIEWED: Readonly<Record<string, string>> = {
  '': 'format name islands',
  question: 'columns minSites minCount differentialPrivacy.epsilon differentialPrivacy.delta',
  'question.columns.*': 'range mean deviation bins quantiles categories',
  model: `layers width heads keyValueHeads hiddenWidth tied ropeTheta normEpsilon hidden task stages personal base
    baseSha256 weights unit tokensPerStep headOnly`,
  'model.lora': `rank alpha targets modulesToSave trainableTokens expertRank tokenRows.modules tokenRows.ids
    tokenRows.scale experts.rank experts.targets`,
  'model.classifier': 'input labels className outputLayer tensors storedNames flop activations',
  data: `paths field promptField completionField private table target text image columns decimal dateOrder
    numericEncoding images labels size.height size.width`,
  rl: `promptField answerField chat heldOut groupSize maxTokens temperature learners maxStaleness clip klWeight
    heldOutPrompts`,
  'rl.reward': 'kind extract ignoreCase tolerance pattern schema file timeoutS command folder',
  dpo: 'beta',
  publish: 'toIslands',
  sweep: 'parameters earlyStopping',
  'data.sources':
    'name paths subset split field promptField completionField weight validation validationFraction packing',
  'data.phases': 'startTokens startFraction weights',
  tokenizer: 'path vocabularySize chatTemplate',
  inner: 'optimizer rate warmUpSteps zeroBased recompute slowMomentum.halfLifeSteps slowMomentum.share',
  'inner.differentialPrivacy': 'epsilon delta clip noise',
  stop: 'steps epochs minutes',
  evaluation: 'everyMerges everySteps',
  tasks: 'file limit fewshot chat dataRoots',
  checkpoints: 'everyMerges everySteps keep',
  sample: 'prompt chat',
  energy: 'wattsPerCore intensityGPerKWh location plan.deadline plan.objective plan.trust',
  market:
    'prefer maxPrice maxCarbon minSpeed minUplink minReliability region signedBy hours restrictTo allowUnverified',
  outer: `strategy innerSteps startSteps fragments rate optimizer momentum momentumPeriod tailAverage shareMomentumEvery
    quorum pull maxStaleness overlapSteps exactOverlap localShare carryOver oneStepDelay topology averaging proximal
    upCodec downCodec adaptiveRates elastic weightByExamples schedule sliceElements fastLinkCodec maxTrafficGB`,
  'outer.sampling': 'sites share by spare deadlineS',
  'outer.secureAggregation': 'minSites whole committee',
  'outer.differentialPrivacy': 'epsilon delta clip adaptiveClip noise',
};

const join = (section: string, name: string): string => (section === '' ? name : `${section}.${name}`);

function keysOf(schema: unknown, at = ''): string[] {
  if (typeof schema !== 'object') return [];
  const {
    properties = {},
    anyOf = [],
    oneOf = [],
    items,
    additionalProperties,
  } = schema as z.core.JSONSchema.BaseSchema;
  return [
    ...Object.entries(properties).flatMap(([name, part]) => [join(at, name), ...keysOf(part, join(at, name))]),
    ...[...anyOf, ...oneOf, items].flatMap((part) => keysOf(part, at)),
    ...keysOf(additionalProperties, join(at, '*')),
  ];
}

it('classifies every key of the schema, and no other', () => {
  const keys = keysOf(z.toJSONSchema(runFileSchema, { io: 'input', unrepresentable: 'any' }));
  const leaves = keys.filter((key) => !keys.some((other) => other.startsWith(`${key}.`)));
  const classified = [
    ...KEY_RULES.flatMap(({ names }) => names),
    ...Object.entries(REVIEWED).flatMap(([section, names]) => names.split(/\s+/).map((name) => join(section, name))),
  ];
  expect(
    leaves.filter((key) => !classified.includes(key)),
    'add a rule to KEY_RULES, or the key to REVIEWED',
  ).toEqual([]);
  expect(classified.filter((key) => !keys.includes(key))).toEqual([]);
});

const TEXT = 'data: a.txt';
const TABLE = 'data: { table: a.csv, target: y }';
const EXTERNAL = 'model: { architecture: external }';
const RL = `${TEXT}, rl: { reward: exact }`;
const QUESTION = 'question: { columns: { age: { range: [0, 99] } } }';
const LORA = 'model: { base: ./base, lora: {} }';
const ADAPTERS = { trainedRoles: new Set(['matrix']) };

/** A run file with `key` set beside the settings of `run`. */
function fileWith(run: string, key: string, value: unknown): string {
  const file = parse(`{ ${run} }`);
  const names = key.split('.');
  const section = names
    .slice(0, -1)
    .reduce((parent, name) => Object.assign(parent, { [name]: parent[name] ?? {} })[name], file);
  section[names.at(-1)!] = value;
  return stringify(file);
}

const outer = (settings: string): string => `${TEXT}, outer: { ${settings} }`;

it.each<[key: string, value: unknown, ignoredIn: string, usedIn: string, facts?: RunFacts]>([
  ['seed', 2, QUESTION, TEXT],
  ['seed', 2, EXTERNAL, `${EXTERNAL}, outer: { sampling: { sites: 2 } }`],
  ['inner.rate', 0.1, `${EXTERNAL}, inner: { optimizer: sgd }`, TEXT],
  ['batch', 8, EXTERNAL, TABLE],
  ['context', 64, TABLE, TEXT],
  ['sample.prompt', 'A', 'data: { images: photos }', TEXT],
  ['stop.loss', 2, 'data: { paths: a.txt, private: true }', 'data: { table: a.csv, target: y, private: true }'],
  ['evaluation.tokens', 99, RL, TEXT],
  ['inner.microBatches', 2, RL, TEXT],
  ['inner.precision', 'bfloat16', RL, TEXT],
  ['data.heldOut', 0.2, 'data: { paths: a }, rl: { heldOut: b }', 'data: { paths: a }, rl: {}'],
  ['model.quantization', 'int8', `${RL}, ${LORA}`, `${TEXT}, ${LORA}`],
  ['inner.dropout', 0.1, `${TEXT}, ${LORA}, dpo: {}`, `${TEXT}, ${LORA}`],
  ['outer.secureAggregation.range', 2, outer('differentialPrivacy: { epsilon: 8, noise: 9 }'), TEXT],
  ['inner.muonMomentum', 0.9, TABLE, TEXT],
  ['inner.adamRate', 0.1, TEXT, TEXT, ADAPTERS],
  ['inner.weightDecay.embedding', 0.1, TEXT, TEXT, ADAPTERS],
  ['inner.schedule', 'cosine', `${TEXT}, stop: { minutes: 5 }`, TEXT],
  ['inner.clipNorm', 2, `${TABLE}, inner: { differentialPrivacy: { epsilon: 1 } }`, TABLE],
  ['outer.adaptivity', 0.1, TEXT, outer('strategy: fedyogi')],
  ['evaluation.maxTimeShare', 0.1, outer('innerSteps: 7'), TEXT],
  ['checkpoints.maxTimeShare', 0.1, outer('innerSteps: 7'), TEXT],
  ['outer.faultyShare', 0.1, outer('averaging: median'), outer('averaging: krum')],
  ['outer.siteWeights', { north: 2 }, outer('averaging: krum'), outer('averaging: geometric-median')],
  ['outer.normBound', 2, outer('secureAggregation: {}'), TEXT],
  ['outer.fragmentation', 'strided', TEXT, outer('strategy: decoupled')],
  ['outer.innerStepsGrowth', 1, outer('strategy: diloco'), TEXT],
  ['outer.errorFeedback', true, outer('strategy: fedavg'), TEXT],
  // 10 steps × 4 islands × 8 sequences × 128 tokens.
  ['stop.tokens', 40_960, `${TEXT}, stop: { steps: 9 }`, `${TEXT}, stop: { steps: 10 }`],
  ['stop.tokens', 40_960, `${TEXT}, stop: { steps: 10 }`, TEXT, { targetsPerStep: 500 }],
  ['stop.patience', 5, `${TEXT}, stop: { steps: 10 }`, TEXT],
  ['market.maxPrice', 1, TEXT, TEXT, { place: 'local' }],
  ['tasks', ['a.jsonl'], TEXT, TEXT, { place: 'simulation' }],
  ['outer.graceS', 1, `${TEXT}, islands: 1`, `${TEXT}, islands: 1`, { place: 'local' }],
])('reports %s: %j with %s', (key, value, ignoredIn, usedIn, facts) => {
  const warnings = warningsOf(fileWith(ignoredIn, key, value), facts);
  expect(warnings.map((warning) => warning.split(' has no effect ')[0])).toEqual([key]);
  expect(warningsOf(fileWith(usedIn, key, value))).toEqual([]);
});

it("warns exactly if a key changes neither the trainer's optimizer nor its learning rates", () => {
  const behaviorOf = (source: string): string => {
    const job = jobOf(source);
    const { optimizer } = trainingOf(job, modelOf(job, { kind: 'text', vocabularySize: 300 }));
    return JSON.stringify([optimizer, learningRateSum(job, 0, job.stop.steps)]);
  };
  const changes = {
    ...{ adamRate: 0.5, muonMomentum: 0.5, newtonSchulzSteps: 7, betas: [0.5, 0.5], epsilon: 0.5, sgdMomentum: 0.5 },
    ...{ holdSteps: 77, decayShare: 0.5, finalShare: 0.5, warmUpSteps: 77 },
  };
  for (const optimizer of ['muon', 'adamw', 'sgd'])
    for (const schedule of ['cosine', 'constant', 'wsd', 'inverse-time'])
      for (const [key, value] of Object.entries(changes)) {
        const run = `${TEXT}, inner: { optimizer: ${optimizer}, schedule: ${schedule} }`;
        const changed = fileWith(run, `inner.${key}`, value);
        expect(warningsOf(changed).length > 0, changed).toBe(behaviorOf(changed) === behaviorOf(`{ ${run} }`));
      }
});

describe('defaults cause no warnings', () => {
  const examples = globSync(['examples/*.yaml', 'examples/pytorch/*.yaml'])
    .map((file) => [file, readFileSync(file, 'utf8')])
    .filter(([, source]) => /^(data|model|question):/m.test(source!));
  const kinds = [
    TEXT,
    TABLE,
    EXTERNAL,
    RL,
    QUESTION,
    `${TEXT}, ${LORA}`,
    `${RL}, ${LORA}`,
    `${TABLE}, stop: { epochs: 2 }`,
    ...STRATEGY_NAMES.map((name) => outer(`strategy: ${name}`)),
  ];

  it.each([...examples, ...kinds.map((run) => [run, `{ ${run} }`])])('in %s, as written and as stored', (_, source) => {
    expect(warningsOf(source, { place: 'local' })).toEqual([]);
    expect(warningsOf(writeRunFile(jobOf(source)), { place: 'local' })).toEqual([]);
  });

  it('but an edit of a stored file does', () => {
    expect(warningsOf(writeRunFile(jobOf(TEXT)).replace('decayShare: 0.2', 'decayShare: 0.5'))).toEqual([
      'inner.decayShare has no effect because inner.schedule is cosine. Remove it, or set inner.schedule to wsd.',
    ]);
  });
});

it.each([
  ['.nan', 'NaN'],
  ['-.inf', '-Infinity'],
])('quotes the invalid number %s', (written, shown) => {
  expect(() => jobOf(`{ ${TEXT}, inner: { rate: ${written} } }`)).toThrow(
    `inner.rate is ${shown}: it must be a finite number`,
  );
});

/** The tables of defaults in the run file reference. Every value comes from resolving a run file. */
import { MAX_SMALL_ROWS, MIN_TUNED_ROWS } from '../../src/coordinator/config/defaults/table-size-defaults.ts';
import { keyLabel } from '../../src/coordinator/config/key-names.ts';
import { STRATEGIES } from '../../src/exchange/outer/strategies.ts';
import { STRATEGY_NAMES } from '../../src/exchange/protocol/run-file/outer-names.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { jobOf, LORA, RL, tableJobOf } from './example-jobs.ts';
import { code, table, wrap } from './markdown.ts';

const FULL = { model: { base: 'base' } };
const RUNS: readonly (readonly [label: string, file: object, baseWidth?: number])[] = [
  ['New model, 400 steps', { stop: { steps: 400 } }],
  ['New model, 2,500 steps', { stop: { steps: 2_500 } }],
  ['New model, 25,000 steps', { stop: { steps: 25_000 } }],
  ['New model, no step limit', { stop: { steps: 'endless' } }],
  ['LoRA, hidden size up to 64', LORA, 64],
  ['LoRA, hidden size 512 to 1,024', LORA, 1_024],
  ['LoRA, hidden size 2,048', LORA, 2_048],
  ['LoRA, hidden size above 2,048', LORA, 4_096],
  ['LoRA with `modulesToSave`', { model: { base: 'base', lora: { modulesToSave: ['lm_head'] } } }, 1_024],
  ['All weights, hidden size up to 64', FULL, 64],
  ['All weights, hidden size 512', FULL, 512],
  ['All weights, hidden size 2,048', FULL, 2_048],
  ['All weights, hidden size 4,096', FULL, 4_096],
  ['DPO with LoRA', { ...LORA, dpo: {} }, 1_024],
  ['DPO, all weights, hidden size 1,024', { ...FULL, dpo: {} }, 1_024],
  ['Reinforcement learning with LoRA', { ...LORA, ...RL }, 1_024],
  ['Reinforcement learning, all weights, hidden size 1,024', { ...FULL, ...RL }, 1_024],
];

const rateText = (rate: number): string => (rate < 1e-3 ? rate.toExponential() : String(rate));

/** @param resolve gives the job with these further keys */
function rateRow(label: string, resolve: (keys: object) => Job): readonly string[] {
  const { optimizer } = resolve({}).inner;
  const rates = ['muon', 'adamw', 'sgd'].map((each) => rateText(resolve({ inner: { optimizer: each } }).inner.rate));
  return [label, code(optimizer), ...rates];
}

function learningRates(): readonly string[] {
  const tableOf = (rows: number) => (keys: object) => tableJobOf(rows, 'classification', keys);
  const rows = [
    ...RUNS.map(([label, file, width]) => rateRow(label, (keys) => jobOf({ ...file, ...keys }, width))),
    rateRow(`Table, private or up to ${MAX_SMALL_ROWS} training rows`, tableOf(MAX_SMALL_ROWS)),
    rateRow(`Table, from ${MIN_TUNED_ROWS} training rows`, tableOf(MIN_TUNED_ROWS)),
  ];
  return [
    '## Default learning rates',
    wrap('The default of `inner.learningRate` depends on the kind of run and on `inner.optimizer`.'),
    table(['Run', 'Default optimizer', 'With `muon`', 'With `adamw`', 'With `sgd`'], rows),
    wrap(
      "For a new model, Muon's rate is 0.6 / √steps, limited to between 0.004 and 0.03. With a step limit, the `data-parallel` strategy doubles it. When the default strategy uses 2-bit updates, the rate is up to 1.4 times higher at hidden sizes below 128, and up to 1.6 times higher with a step limit and a `batchSize` above 8. A supervised LoRA run of fewer than 72 steps multiplies Muon's rate by √(72 / steps), up to twice, at hidden sizes from 512 to 2,048. That factor fades out toward 128 and 4,096.",
    ),
  ];
}

const settingsText = (settings: readonly (readonly [string, unknown])[]): string =>
  settings.map(([key, value]) => code(`${keyLabel(`outer.${key}`).replace('outer.', '')}: ${value}`)).join(', ');

function presets(): readonly string[] {
  const run = { islands: 4, steps: 400, inner: 'muon' } as const;
  const base: Readonly<Record<string, unknown>> = { ...STRATEGIES.fedavg(run) };
  const rows = STRATEGY_NAMES.filter((name) => name !== 'fedavg').map((strategy) => {
    const preset = strategy === 'auto' ? jobOf({}).outer : STRATEGIES[strategy](run);
    const changed = Object.entries(preset).filter(([key, value]) => key !== 'strategy' && value !== base[key]);
    return [code(strategy), settingsText(changed) || 'None; islands correct their gradients with control variates.'];
  });
  return [
    '## Strategy presets',
    wrap(
      `\`outer.strategy\` supplies the \`outer\` keys that a run file omits. \`fedavg\` sets ${settingsText(Object.entries(base))}.`,
    ),
    wrap(
      'The other presets differ from `fedavg` as follows. The values of `auto`, `async` and `fedbuff` depend on the run, and are shown for a new model of the default size with 4 islands and 400 steps. With any preset, `fragments` is limited to `model.layers` and to `innerSteps`, and a run without a step limit gets a `tailAverage`.',
    ),
    table(['Strategy', 'Differences from `fedavg`'], rows),
  ];
}

export const runFileDefaults = (): readonly string[] => [...learningRates(), ...presets()];

import type { Plan } from '../../api/launch/estimate/dry-run.ts';
import { usageText } from '../../api/schemas/source-text.ts';
import { readingLines } from '../../coordinator/report/column-text.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import { assignsWork } from '../../exchange/protocol/run-file/job.ts';
import { bytes, count, gramsCO2e, integer, percent, watthours } from '../../util/format.ts';
import { wrapped } from '../../util/terminal-width.ts';

function outerLines({ outer, innerSteps }: Plan): readonly string[] {
  const { strategy, optimizer, rate, momentum, schedule, averaging, upCodec } = outer;
  return [
    `${strategy}: ${optimizer} with learning rate ${rate} and momentum ${momentum}, ${averaging} of ${upCodec} updates`,
    `rounds of ${count(innerSteps, 'step')}${schedule === 'measured' ? ' at first, then by measured speed' : ''}`,
    ...(outer.elastic === true ? ['adjusted to the islands in each merge'] : []),
  ];
}

function trafficLines({ outer: { maxTrafficGB }, bytesPerIsland, maxBytesPerIsland = 0 }: Plan): readonly string[] {
  const remedy = maxTrafficGB === undefined ? '; outer.maxTrafficGB sets a cap' : '';
  return [
    ...(maxBytesPerIsland > bytesPerIsland
      ? [`up to ${bytes(maxBytesPerIsland)} if the links allow shorter rounds, which lower the loss${remedy}`]
      : []),
    ...(maxTrafficGB === undefined ? [] : [`capped at ${bytes(1e9 * maxTrafficGB)} by outer.maxTrafficGB`]),
  ];
}

const exchangeLines = (plan: Plan): readonly string[] => [
  `${count(plan.merges, 'merge')} of ${bytes(plan.bytesPerMerge)} per island, upload plus download: ${bytes(plan.bytesPerIsland)} in total`,
  ...trafficLines(plan),
  'messages and receipts add a few kB per merge',
  `initial model download per island: ${bytes(plan.bytesToBegin)}`,
  `per-step data-parallel in float32: ${bytes(plan.bytesPerIslandDataParallel)}`,
];

function mixtureLines({ mixture }: Plan): readonly string[] {
  if (mixture === undefined) return [];
  const { sources, phases } = mixture;
  return [
    ...sources.map((source) => `${source.name}: ${usageText(source)}`),
    ...(phases.length > 1 ? phases : []).map(
      ({ startTokens, shares }) =>
        `from ${integer(startTokens)} tokens: ${sources.map(({ name }, i) => `${name} ${percent(shares[i]!)}`).join(', ')}`,
    ),
  ];
}

const MAX_LISTED_KEYS = 6;

function settingText({ key, value }: Plan['defaults'][number]): string {
  if (typeof value !== 'number') return `${key} ${value === null ? 'off' : JSON.stringify(value).replaceAll('"', '')}`;
  return `${key} ${key === 'stop.steps' && isEndless(value) ? 'endless' : Number(value.toPrecision(12))}`;
}

/** One line for each reason. */
const defaultLines = ({ defaults = [] }: Plan): readonly string[] =>
  [...Map.groupBy(defaults, ({ reason }) => reason)]
    .toSorted(([, a], [, b]) => Number(a.length > MAX_LISTED_KEYS) - Number(b.length > MAX_LISTED_KEYS))
    .map(([reason, all]) =>
      all.length > MAX_LISTED_KEYS
        ? `${all.length} more keys, which --json lists: ${reason}`
        : `${all.map(settingText).join(', ')}: ${reason}`,
    );

const LABEL_COLUMNS = 20;

/** The output of `train --dry-run`. @param columns the terminal's width; without it, no line is wrapped */
export function planLines(plan: Plan, duration: (seconds: number) => string, columns?: number): readonly string[] {
  const fact = (name: string, text: string): string =>
    `  ${name}`.padEnd(LABEL_COLUMNS) +
    (columns ? wrapped(text, columns - LABEL_COLUMNS).join(`\n${' '.repeat(LABEL_COLUMNS)}`) : text);
  const isAlone = plan.islands === 1;
  const hasTraffic = !isAlone || plan.outer.maxTrafficGB !== undefined;
  const ifShared = (text: string): string => (isAlone ? '' : text);
  const unit = plan.vocabularySize === null ? 'examples' : 'tokens';
  return [
    `${plan.name}: estimate, nothing is trained`,
    fact(
      'model',
      `${integer(plan.parameters)} parameters${plan.trainedParameters < plan.parameters ? `, ${integer(plan.trainedParameters)} of them trainable${ifShared(' and shared')}` : ''}${plan.vocabularySize === null ? '' : `, vocabulary ${integer(plan.vocabularySize)}`}`,
    ),
    fact(
      'training',
      `${integer(plan.tokens)} ${unit}${ifShared(` on ${plan.islands} islands`)}; one epoch has about ${integer(plan.trainingTextTokens)} ${unit}`,
    ),
    fact(
      '',
      count(plan.totalSteps, 'step') +
        ifShared(` in all, on ${assignsWork(plan) ? 'ranges of one data order' : 'one fixed shard per island'}`),
    ),
    ...mixtureLines(plan).map((line, i) => fact(i === 0 ? 'sources' : '', line)),
    ...(isAlone ? [] : outerLines(plan)).map((line, i) => fact(i === 0 ? 'outer settings' : '', line)),
    fact(
      'memory',
      `${bytes(plan.memoryPerIslandBytes)} ${isAlone ? 'for training' : 'per island'} (measured), ${bytes(plan.coordinatorMemoryBytes)} for the coordinator; more if RAM is spare`,
    ),
    fact(
      'disk',
      `${bytes(plan.diskBytes)}${ifShared(', if all islands are on this machine')}: checkpoints and the model`,
    ),
    ...(hasTraffic ? exchangeLines(plan) : []).map((line, i) => fact(i === 0 ? 'exchange' : '', line)),
    fact(
      'speed',
      `${integer(plan.tokensPerS)} ${unit}/s${ifShared(' per island')} on ${count(plan.threadsPerIsland, 'thread')} (measured)`,
    ),
    fact('time', `about ${duration(plan.timeS)}`),
    fact('energy', `about ${watthours(plan.energyWh)}, ${gramsCO2e(plan.gCO2e)} (${plan.energyMethod})`),
    ...readingLines(plan.columns ?? []).map((line, i) => fact(i === 0 ? 'columns' : '', line)),
    ...defaultLines(plan).map((line, i) => fact(i === 0 ? 'defaults' : '', line)),
    ...(plan.chosen === undefined ? [] : [`  ${plan.chosen}`]),
    ...plan.warnings.map((warning) => `  warning: ${warning}`),
  ];
}

import {
  FITTED,
  type FoundPlan,
  islandsIn,
  type LossRange,
  lossRangeOf,
  MAX_DEVICES_PER_MACHINE,
  type Obstacle,
  type Question,
  TYPICAL_CONTEXT,
  type Verdict,
} from '../../api/plan/index.ts';
import { sequencesIn } from '../../api/plan/model-size.ts';
import { LORA_CRITICAL_ISLANDS, speedupOf } from '../../energy/schedule/returns.ts';
import { dollars } from '../../util/dollars.ts';
import { abbreviatedList, bytes, count, gramsCO2e, integer, percent, watthours } from '../../util/format.ts';

/** The output of `heliotrope plan`: the verdict first, then the trade-off between time and loss. */
export function planLines(question: Question, plan: FoundPlan, verdict: Verdict): readonly string[] {
  const { gap } = plan;
  const islands = islandsIn(plan.islands);
  const range = lossRangeOf(question.model, plan.tokens);
  const warning = lossWarning(range, islandsIn(question.groups) > 1);
  return [
    verdictLine(question, plan, verdict),
    ...verdict.obstacles.flatMap((obstacle) => {
      const words = obstacleText(obstacle, question, plan);
      return words === undefined ? [] : [`  ✗ ${words}`];
    }),
    ...remedyLines(verdict),
    ...tradeLines(verdict),
    // If the model does not fit on an island, using all islands does not help.
    ...(verdict.allIslands === undefined || verdict.obstacles.some(({ kind }) => kind === 'memory')
      ? []
      : [partLine(question, plan, verdict.allIslands)]),
    ...plan.islands.flatMap((island) => [
      fact(
        island.name.slice(0, 13),
        `${islands === 1 ? '' : `${integer(island.count)} × `}${integer(island.devices)} ${island.device}, ${bytes(island.stateBytesPerDevice)} of memory on each; ${integer(island.tokensPerS)} tokens/s, ${percent(island.usefulShare)} of them merged`,
      ),
      ...memoryNotes(question, island, plan.batchTokens).map((note) => fact('', note)),
    ]),
    ...(plan.exchange.kind === 'alone' ? [] : exchangeLines(plan)),
    fact(
      'host',
      `${bytes(plan.hostMemoryBytes)} of memory and ${bytes(plan.hostDiskBytes ?? 0)} of disk${question.model.adapter === undefined ? '' : ', and disk for the base and the merged model'}`,
    ),
    ...workerLines(plan),
    fact('batch', `${large(plan.batchTokens)} tokens per step and island, ${integer(plan.steps)} steps`),
    fact(
      'loss',
      `${range === 'unusable' ? 'not predicted' : `about ${plan.loss.toFixed(2)}`}${islands === 1 ? '' : `${range === 'unusable' ? ';' : ':'} ${signed(gap.likely)} over one cluster (${signed(gap.least)} to ${signed(gap.most)})`}`,
    ),
    ...(warning === undefined ? [] : [fact('', warning)]),
    fact('cost', `${dollars(plan.cost)}, ${watthours(plan.energyWh)}, ${gramsCO2e(plan.gCO2e)}`),
    'Why:',
    ...reasons(question, plan, verdict).map((reason) => `  · ${reason}`),
    'Estimated from formulas and published figures, not from a trial run. See docs/guides/plan.md for what is measured.',
  ];
}

export const FITTED_RANGE = `models of ${FITTED.parameters.map(large).join(' to ')} parameters on ${FITTED.tokens.map(large).join(' to ')} tokens`;

/** @returns undefined within the range that the scaling law was fitted to */
export function lossWarning(range: LossRange, hasComparisons = true): string | undefined {
  if (range === 'fitted') return undefined;
  if (range === 'extrapolated') return `Extrapolated: the scaling law was fitted to ${FITTED_RANGE}.`;
  const outside = `This run is far outside the scaling law's range (${FITTED_RANGE}).`;
  return hasComparisons
    ? `${outside} The comparisons of loss in this answer are extrapolated: measure them with a short run.`
    : outside;
}

const fact = (name: string, text: string): string => `  ${name.padEnd(14)}${text}`;

function verdictLine(question: Question, plan: FoundPlan, { works, obstacles }: Verdict): string {
  const [islands, all] = [islandsIn(plan.islands), islandsIn(question.groups)];
  const isAlone = islands === 1 && all > 1;
  const isLate = obstacles.some(({ kind }) => kind === 'late');
  const answer = works
    ? islands === all
      ? 'Yes'
      : `Yes, with ${integer(islands)} of the ${integer(all)}`
    : obstacles.length === 1 && obstacles[0]!.kind === 'own-loop'
      ? 'Only with your own training loop'
      : isLate && question.deadlineS === undefined
        ? 'Not in practice'
        : 'No';
  const subject = `${isAlone ? 'one island alone' : count(islands, 'island')}${devicesText(plan)}`;
  const when = `${days(plan.calendarS)}${isLate ? ' at the soonest' : ''}`;
  const others = isAlone && !works ? ', and the others would not help' : '';
  return `${answer}: ${large(question.model.parameters)} parameters and ${large(plan.tokens)} tokens take ${subject} ${when}${others}${lossText(plan)}.`;
}

const BASE_FORMATS = { 16: 'as published', 8: 'in int8', 4: 'in NF4' } as const;

/** How an island holds the model, and what that assumes of its machine. */
function memoryNotes(
  { model }: Question,
  { devices, gpuPlan, hostBytes }: FoundPlan['islands'][number],
  batchTokens: number,
): readonly string[] {
  if (gpuPlan === undefined) return [];
  const { bits, sharded, streamedLayers, streamedBytes } = gpuPlan;
  const sequences = sequencesIn(model, batchTokens);
  const machine =
    devices > MAX_DEVICES_PER_MACHINE
      ? 'each island is a cluster with a fast interconnect, and needs the Python island under torchrun, not `join`'
      : `each island is one machine with ${devices} GPUs`;
  return [
    model.adapter !== undefined && `the base is held ${BASE_FORMATS[bits]}`,
    streamedLayers > 0 &&
      `${count(streamedLayers, 'layer')} (${bytes(streamedBytes)}) are streamed; their effect on the speed is modelled`,
    sharded && `the GPUs shard the model: ${machine}`,
    !sharded && devices > MAX_DEVICES_PER_MACHINE && machine,
    sequences < devices &&
      `a batch has ${count(sequences, 'sequence')}, so only ${integer(sequences)} of the GPUs can compute`,
    hostBytes !== undefined && `assumes ${bytes(hostBytes)} of RAM per GPU`,
    model.workload === undefined &&
      `assumes the proportions of Llama, and ${integer(TYPICAL_CONTEXT)} tokens per sequence`,
  ].filter((note) => note !== false);
}

/** Names the devices per island, so that a reader with one machine notices when an island needs many. */
function devicesText({ islands }: FoundPlan): string {
  const [island, ...others] = islands;
  return island === undefined || others.length > 0 || island.devices === 1
    ? ''
    : ` (${integer(island.devices)} ${island.device}${island.count === 1 ? '' : ' each'})`;
}

function remedyLines({ remedies }: Verdict): readonly string[] {
  const { faster, smallerModel } = remedies ?? {};
  const taking = (found: FoundPlan): string =>
    `${count(islandsIn(found.islands), 'island')} ${days(found.calendarS)}${lossText(found)}`;
  const ways: readonly string[] = [
    ...(faster === undefined
      ? []
      : [
          `with ${[
            ...(faster.links === 1 ? [] : [`links ${integer(faster.links)} times as fast`]),
            ...(faster.host === 1 ? [] : [`a coordinator ${integer(faster.host)} times as fast ${HOST_OPTIONS}`]),
          ].join(' and ')}: ${taking(faster.plan)}`,
        ]),
    ...(smallerModel === undefined
      ? []
      : [
          `with a model of ${large(smallerModel.parameters)} parameters on the same devices: ${taking(smallerModel.plan)}`,
        ]),
  ];
  return ways.map((way, i) => fact(i === 0 ? 'would work' : '', way));
}

const HOST_OPTIONS = '(--host-merge-speed, --host-bandwidth)';

const lossText = ({ gap, exchange }: FoundPlan): string =>
  exchange.kind === 'alone'
    ? ''
    : gap.likely < 0.0005
      ? ', and end at the loss of one cluster'
      : `, and end ${(100 * gap.likely).toFixed(1)} % above the loss of one cluster`;

/** The neighboring plans: one that finishes sooner at a higher loss, and one with a lower loss. */
function tradeLines({ sooner, lowerLoss }: Verdict): readonly string[] {
  const other = (name: string, found: FoundPlan | undefined, how = ''): readonly string[] =>
    found === undefined
      ? []
      : [fact(name, `${count(islandsIn(found.islands), 'island')} ${days(found.calendarS)}${how}${lossText(found)}`)];
  return [
    ...other('sooner', sooner, sooner && ` (--deadline ${deadlineOf(sooner.calendarS)})`),
    ...other('lower loss', lowerLoss),
  ];
}

/** Formats a duration as `--deadline` accepts it. */
const deadlineOf = (seconds: number): string =>
  seconds >= 10 * 86_400
    ? `${Math.ceil(seconds / 86_400)}d`
    : seconds >= 10 * 3_600
      ? `${Math.ceil(seconds / 3_600)}h`
      : `${Math.ceil(seconds / 60)}m`;

function partLine(question: Question, plan: FoundPlan, all: NonNullable<Verdict['allIslands']>): string {
  const [obstacle] = all.obstacles;
  const islands = islandsIn(plan.islands);
  const otherwise =
    obstacle === undefined
      ? `all islands would take ${days(all.plan.calendarS)}, and end ${signed(all.plan.gap.likely)} over one cluster`
      : `a run on all islands is not feasible. ${obstacleText(obstacle, question, all.plan)}`;
  return fact('islands', `${integer(islands)} of ${integer(islandsIn(question.groups))}: ${otherwise}`);
}

function exchangeLines(plan: FoundPlan): readonly string[] {
  const { fragments } = plan.exchange;
  return [
    fact('run file', `outer: ${outerSettingsOf(plan)}`),
    fact(
      'exchange',
      `${bytes(plan.bytesPerMerge * fragments)} in each direction, every ${days(plan.roundS)}${fragments > 1 ? `, in ${fragments} fragments` : ''}`,
    ),
    fact(
      plan.workers === undefined ? 'coordinator' : 'bucket link',
      `${rate(plan.hostMeanBitsPerS)} each way on average, ${rate(plan.hostPeakBitsPerS)} at its peak`,
    ),
  ];
}

function workerLines({ workers, islands, exchange, exchangeS }: FoundPlan): readonly string[] {
  if (workers === undefined) return [];
  const { memoryBytes, diskBytes, bucketBytes } = workers;
  const ranks = islands.map(({ devices, rankBytes = 0 }) => `${integer(devices)} with ${bytes(rankBytes)} of RAM each`);
  const share = percent(Math.min(...islands.map(({ usefulShare }) => usefulShare)));
  return [
    fact(
      'workers',
      `${count(workers.count, 'merge worker')}, each with 2 cores, ${bytes(memoryBytes)} of memory and ${bytes(diskBytes)} of disk`,
    ),
    fact('bucket', bytes(bucketBytes)),
    fact('ranks', `per island, ${[...new Set(ranks)].join(', or ')} for the exchange`),
    ...(exchange.kind === 'alone'
      ? []
      : [fact('computing', `${share} of the time; an exchange takes ${seconds(exchangeS)}`)]),
    fact('launch files', 'save this plan with --json, then: heliotrope deploy plan PLAN.json'),
  ];
}

function reasons(question: Question, plan: FoundPlan, verdict: Verdict): readonly string[] {
  const when = (condition: boolean, sentence: string): readonly string[] => (condition ? [sentence] : []);
  const islands = islandsIn(plan.islands);
  const { fasterHost, fewerIslands, ifReached, dataParallelShare } = verdict;
  return [
    ...when(
      islandsIn(question.groups) > 1,
      `If they exchanged after every step, islands would compute ${percent(dataParallelShare)} of the time.`,
    ),
    {
      alone: 'One island trains alone, so nothing is exchanged.',
      rounds:
        'Islands wait for each merge: on these links that costs less than overlapping communication with training.',
      delayed: 'Each merge is applied one round late, because the links need that long.',
      decoupled: 'Fragments are merged in turn while islands keep training, so no island waits for a link.',
    }[plan.exchange.kind],
    ...when(
      plan.exchange.topology === 'butterfly',
      `Islands all-reduce among themselves: an exchange takes ${seconds(plan.exchangeS)}, against ${seconds(plan.exchangeByHostS)} through the coordinator, which is the bottleneck. They must be able to reach one another.`,
    ),
    ...(ifReached === undefined
      ? []
      : [
          `Islands exchange through the coordinator, because most home routers block incoming connections. If they could reach one another (reachable: true in an islands file), ${count(islandsIn(ifReached.islands), 'island')} would take ${days(ifReached.calendarS)}${lossText(ifReached)}.`,
        ]),
    ...(fasterHost === undefined ? [] : [hostReason(fasterHost, verdict.sooner)]),
    ...(fewerIslands === undefined
      ? []
      : [
          `${count(islandsIn(fewerIslands.islands), 'island')} alone${question.groups.length === 1 ? '' : ` (${abbreviatedList(fewerIslands.islands.map(({ name }) => name))})`} would take ${days(fewerIslands.calendarS)} and end ${signed(fewerIslands.gap.likely)} over one cluster.`,
        ]),
    ...when(
      question.model.adapter !== undefined && islands > 1,
      `By our LoRA runs on a tiny base with fast links, one island would reach the same loss with about ${percent(speedupOf(islands, LORA_CRITICAL_ISLANDS) / islands)} of the tokens.`,
    ),
    ...when(islands > 16, 'No losses have been published for more than 16 islands, so the trend is extrapolated.'),
    ...when(
      question.goal !== 'time' && question.deadlineS === undefined,
      `This is the lowest ${question.goal} that finishes within a year. Set a deadline with --deadline.`,
    ),
  ];
}

/** Describes the gain from a faster coordinator: less time, or a lower loss if another plan is already as fast. */
function hostReason({ times, plan }: NonNullable<Verdict['fasterHost']>, sooner: FoundPlan | undefined): string {
  const inPlaceOf =
    sooner === undefined || plan.calendarS < 0.9 * sooner.calendarS
      ? ''
      : `, instead of ${(100 * sooner.gap.likely).toFixed(1)} % without`;
  return `${plan.workers === undefined ? 'The coordinator is the bottleneck. If it and its link' : 'The host is the bottleneck. If its workers and the bucket’s link'} were ${times} times as fast ${HOST_OPTIONS}, ${count(islandsIn(plan.islands), 'island')} would take ${days(plan.calendarS)}${lossText(plan)}${inPlaceOf}.`;
}

function obstacleText(obstacle: Obstacle, { model, groups, deadlineS }: Question, plan: FoundPlan): string | undefined {
  switch (obstacle.kind) {
    case 'memory': {
      const { device, devices } = groups.find(({ name }) => name === obstacle.island)!;
      const has = device.memoryBytes;
      const needs = plan.islands.find(({ name }) => name === obstacle.island)!.stateBytesPerDevice;
      const remedy =
        model.adapter !== undefined
          ? 'Use a shorter --sequence-length or a larger device.'
          : devices !== undefined && !(device.isConsumer === true && devices >= MAX_DEVICES_PER_MACHINE)
            ? 'Omit --devices to see how many devices it needs.'
            : `An island of these cards is one machine, with at most ${MAX_DEVICES_PER_MACHINE} of them. Use a larger device or a smaller model.`;
      return `The model does not fit: it needs ${bytes(needs)} on each device, which has ${bytes(has)}. ${remedy}`;
    }
    case 'own-loop':
      return `Built-in training gathers whole layers and computes whole sequences on each device, which these cannot hold.${model.workload === undefined ? '' : ' A shorter --sequence-length may fit.'} The figures assume your own PyTorch loop with tensor or context parallelism: see docs/guides/pytorch.md.`;
    case 'late':
      return deadlineS === undefined ? undefined : `The deadline is in ${days(deadlineS)}.`;
    case 'waiting':
      return `Only ${percent(obstacle.share)} of the islands' compute would be useful. Use faster links, a faster coordinator or fewer islands.`;
    case 'alone':
      if (lossRangeOf(model, plan.tokens) === 'unusable')
        return `In ${days(plan.calendarS)} one island alone would probably reach a lower loss.`;
      return `In ${days(plan.calendarS)} one island alone would reach a lower loss: ${obstacle.loss.toFixed(2)}, against ${plan.loss.toFixed(2)} for ${count(islandsIn(plan.islands), 'island')}.`;
    case 'host-memory':
      return `The coordinator would need ${bytes(obstacle.bytes)} of memory, more than one machine has.`;
  }
}

/** The `outer` settings in run-file syntax. */
export function outerSettingsOf({
  exchange,
  innerSteps,
  overlapSteps,
}: Pick<FoundPlan, 'exchange' | 'innerSteps' | 'overlapSteps'>): string {
  const topology = exchange.topology === 'butterfly' ? ', topology: butterfly' : '';
  const codecs = `upCodec: ${exchange.codec}, downCodec: ${exchange.codec}${topology}`;
  switch (exchange.kind) {
    case 'alone':
    case 'rounds':
      return `{ innerSteps: ${innerSteps}, ${codecs} }`;
    case 'delayed':
      return `{ strategy: dilocox, innerSteps: ${innerSteps}, overlapSteps: ${innerSteps - 1}, ${codecs} }`;
    case 'decoupled':
      return `{ strategy: decoupled, innerSteps: ${innerSteps}, fragments: ${exchange.fragments}, overlapSteps: ${overlapSteps}, ${codecs} }`;
  }
}

/** Formats model and data set sizes: 107 B, 2.14 T. */
function large(value: number): string {
  const [unit, name] = (
    [
      [1e12, ' T'],
      [1e9, ' B'],
      [1e6, ' M'],
      [1e3, ' k'],
    ] as const
  ).find(([u]) => value >= u) ?? [1, ''];
  return `${Number((value / unit).toPrecision(3))}${name}`;
}

const rate = (bitsPerS: number): string =>
  bitsPerS >= 1e9
    ? `${Number((bitsPerS / 1e9).toPrecision(2))} Gbit/s`
    : `${Number((bitsPerS / 1e6).toPrecision(2))} Mbit/s`;

/** One decimal for small numbers: 3.6, 144. */
const digits = (value: number): string => (value < 9.95 ? `${Number(value.toFixed(1))}` : integer(value));

function days(seconds: number): string {
  const years = seconds / (365 * 86_400);
  if (years >= 2) return `${digits(years)} years`;
  const [unit, name] = (
    [
      [86_400, 'days'],
      [3_600, 'hours'],
      [60, 'minutes'],
    ] as const
  ).find(([u]) => seconds >= 2 * u) ?? [1, 'seconds'];
  return seconds < 1 ? 'less than a second' : `${digits(seconds / unit)} ${name}`;
}

/** Keeps two significant digits for short times, where small differences matter. */
const seconds = (value: number): string => (value < 100 ? `${Number(value.toPrecision(2))} seconds` : days(value));

const signed = (share: number): string => `${share < 0 ? '−' : '+'}${Math.abs(100 * share).toFixed(1)} %`;

import type { IslandView } from '../../../src/api/schemas/islands.ts';
import { contributionOf, progressIn, progressText } from '../../../src/api/schemas/progress.ts';
import type { RunLine } from '../../../src/api/schemas/runs.ts';
import { describeEngine } from '../../../src/coordinator/report/engine-text.ts';
import { shownRunState, stateLabel } from '../../../src/coordinator/report/state-text.ts';
import { lossFigure } from '../../../src/util/format.ts';
import { isOver, reasonText } from '../design/states.ts';
import { shareText } from './share.ts';

/** Time formats in the browser's time zone. */
const DAY = new Intl.DateTimeFormat(undefined, {
  day: 'numeric',
  month: 'short',
  hour: '2-digit',
  minute: '2-digit',
  hourCycle: 'h23',
});
const CLOCK = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' });
const SECONDS = new Intl.DateTimeFormat(undefined, {
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
});

export const dateOf = (atS: number): string => DAY.format(atS * 1_000);
export const clockOf = (atS: number): string => CLOCK.format(atS * 1_000);
export const secondsOf = (atS: number): string => SECONDS.format(atS * 1_000);
/** The UTC tooltip for a local time. */
export const utcOf = (atS: number): string =>
  `${new Date(atS * 1_000).toISOString().slice(0, 19).replace('T', ' ')} UTC`;

/** Capitalizes a message from the host and adds a period. Names such as island-2 keep their case. */
export function asSentence(text: string, name: string | null = null): string {
  const isName = (name !== null && text.startsWith(name)) || !/^[a-z]+(?![\w-])/.test(text);
  const begins = !isName ? text.charAt(0).toUpperCase() + text.slice(1) : text;
  return /[.!?…]$/.test(text) ? begins : `${begins}.`;
}

/** Throughput in tokens or examples per second: the current value, or the average for a finished island. */
export function throughputOf({ tokens, tokensPerS, timeS }: IslandView): number | null {
  const seconds = timeS.compute + timeS.exchange + timeS.wait;
  return tokensPerS ?? (seconds === 0 || tokens === 0 ? null : tokens / seconds);
}

/** The event that an island in the `holding` state is waiting for, by reason. */
const WAITING_FOR: Readonly<Record<string, string>> = {
  'waits-for-merge': 'the next merge',
  'waits-for-turn': 'its turn',
  standby: 'the run to need it',
  'run-gathers': 'the other islands',
  'run-validates': 'validation to finish',
};

export function describeIsland(view: IslandView): string {
  const { island, standing } = view;
  const { share } = contributionOf(view);
  const { state, reason } = standing;
  if (state === 'finished') return `${island} did ${shareText(share)} of the work on this model.`;
  if (state === 'training') return `${island} is training.`;
  if (state === 'joining') return `${island} is joining.`;
  if (state === 'holding') return `${island} is waiting for ${WAITING_FOR[reason] ?? 'the run'}.`;
  if (state === 'away') return `${island} is paused${reason === 'policy' ? '' : `: ${reasonText(reason)}`}.`;
  if (state === 'gone') return `${island} has left${reason === 'left' ? '' : `: ${reasonText(reason)}`}.`;
  return `${island} is ${state}: ${reasonText(reason)}.`;
}

/** Summarizes the list of runs in one sentence. */
export function describeRuns(runs: readonly RunLine[]): string {
  const busy = runs.filter(({ state }) => !isOver(state) && state !== 'suspended');
  const newest = runs[0]!;
  if (busy.length === 1) {
    const [run] = busy as [RunLine];
    const { training } = run.islands;
    const who = training === 0 ? '' : training === 1 ? ' on one island' : ` on ${training} islands`;
    return run.state === 'training'
      ? `${run.run} is training${who}, at ${progressText(progressIn(run))}.`
      : `${run.run} is ${stateLabel(shownRunState(run.state, training))}.`;
  }
  if (busy.length > 1) {
    const training = busy.filter(({ state }) => state === 'training').length;
    const rest =
      training === busy.length
        ? ''
        : training === 0
          ? ', and none is training yet'
          : `, and ${training} of them ${training === 1 ? 'is' : 'are'} training`;
    return `${busy.length} runs are active${rest}.`;
  }
  const loss = newest.validationLoss === null ? '' : `, with a validation loss of ${lossFigure(newest.validationLoss)}`;
  const how = { finished: 'finished', failed: 'failed', interrupted: 'was interrupted', suspended: 'is suspended' }[
    newest.state as string
  ];
  return `No run is active. The latest run, ${newest.run}, ${how ?? `is ${newest.state}`}${loss}.`;
}

/** The texts of a run's `pause` command. A run that lacks islands is shown as paused too, but continues by itself. */
export function pauseTexts({ run, state, islands }: RunLine): { name: string; question: string; consequence: string } {
  return shownRunState(state, islands.training) === 'paused'
    ? {
        name: 'Keep paused',
        question: `Keep ${run} paused?`,
        consequence: 'The run stays paused until you resume it, even if islands become available. No work is lost.',
      }
    : {
        name: 'Pause',
        question: `Pause ${run}?`,
        consequence: 'Islands finish their current step and wait until you resume the run. No work is lost.',
      };
}

/** Where an island runs. A plain process is the usual case, and is not mentioned. */
export const machineText = (machine: NonNullable<IslandView['machine']>): string =>
  [
    deviceOf(machine),
    machine.host === 'process' ? '' : machine.host,
    machine.role,
    machine.relay && `via relay ${machine.relay}`,
  ]
    .filter(Boolean)
    .join(', ');

const DEVICES: Readonly<Record<string, string>> = { webgpu: 'WebGPU', wasm: 'WebAssembly', simulated: 'simulated' };

/** An island's engine, device and precision. Browsers and older islands report only their device. */
const deviceOf = ({ device, engine }: NonNullable<IslandView['machine']>): string =>
  engine === undefined ? (DEVICES[device] ?? device.toUpperCase()) : describeEngine(engine);

/** Compares an island's traffic with that of data-parallel training. */
export function trafficText(bytes: number, dataParallelBytes: number): string {
  const baseline = 'exchanging float32 gradients at every step.';
  const ratio = dataParallelBytes / bytes;
  if (ratio >= 1.5) return `${Math.round(ratio)}× less than ${baseline}`;
  if (ratio > 1 / 1.5) return `About as much as ${baseline}`;
  return `${Math.round(1 / ratio)}× more than ${baseline}`;
}

/** A time in the future: the time of day if it is today, and otherwise with its date. */
export const upcomingTime = (atS: number, nowMs = Date.now()): string =>
  new Date(1_000 * atS).toDateString() === new Date(nowMs).toDateString() ? clockOf(atS) : dateOf(atS);

/** The grid share beside a solar mode. It omits energy of unknown source, which includes what is not yet reported. */
export function solarModeNote({ computeWh: { pv, battery, grid } }: Pick<IslandView['energy'], 'computeWh'>): string {
  const knownWh = pv + battery + grid;
  const past = knownWh > 0 ? ` In this run, it has supplied ${shareText(grid / knownWh)} of the island’s energy.` : '';
  return `This mode can draw on the grid, especially without a meter.${past} The provider’s page shows the expected share.`;
}

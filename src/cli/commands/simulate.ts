import { SIMULATED_WORLD } from '../../api/schemas/simulation-label.ts';
import type { SimulationProgress } from '../../api/simulate/simulation.ts';
import type { CurvePoint, SimulationObserver } from '../../api/simulate/world/description.ts';
import { readWorldSource, type SimulateOptions, simulateSource } from '../../api/simulate.ts';
import { describeRecord } from '../../coordinator/report/describe-record.ts';
import type { LiveRecord } from '../../coordinator/report/records.ts';
import { worldLines } from '../../coordinator/report/simulation-text.ts';
import { bytes, count, duration, integer, percent, roughly } from '../../util/format.ts';
import { whole } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, stopSignal, tell } from '../common/context.ts';

export function registerSimulate({ command, finish, context }: Registrar): void {
  command(
    'simulate <file.yaml>',
    'run the real coordinator and island logic over simulated links and solar power; a run file also trains its model',
    '  heliotrope simulate examples/worlds/street.yaml\n  heliotrope simulate examples/worlds/around-the-sun.yaml --out ./replay\n  heliotrope simulate examples/worlds/clients.yaml --out ./model',
  )
    .option('--out <folder>', 'folder for the replay pages, or for the trained model')
    .option('--seed <n>', 'random seed for weather, failures and sampling', whole(0, 2 ** 31 - 1))
    .option('--speed <times>', 'play events at this multiple of real time: 1440x is a day per minute')
    .action(async (file: string, options: SimulateOptions) => finish(await simulate(file, options, context())));
}

export async function simulate(file: string, options: SimulateOptions, context: CommandContext): Promise<number> {
  const source = readWorldSource(file);
  const { world, outcome, seconds, report } = await simulateSource(source, file, options, {
    notify: tell,
    onProgress: progressPrinter(performance.now()),
    onEvaluation: context.json ? undefined : (point) => print(evaluationLine(point)),
    signal: stopSignal,
    pace: paced,
  });
  if (context.json) printJson({ ...outcome, simulation: SIMULATED_WORLD });
  else {
    for (const line of worldLines(world, outcome)) print(line);
    const { events, islands } = outcome;
    const each =
      islands.length < MIN_ISLANDS_FOR_MEMORY
        ? ''
        : `, ${bytes(process.memoryUsage().rss / islands.length)} per island`;
    if (report !== undefined) tell(`to replay the simulated run, open ${report} in a browser`);
    tell(`simulated in ${seconds.toFixed(1)} s: ${integer(events / seconds)} events per second${each}`);
  }
  return outcome.status === 'finished' ? 0 : 1;
}

const PROGRESS_INTERVAL_MS = 5_000;

/** Prints progress at intervals, because large or long simulations take minutes. */
function progressPrinter(startedMs: number): (way: SimulationProgress) => void {
  let printedMs = startedMs;
  return ({ atMs, share }) => {
    const nowMs = performance.now();
    if (nowMs - printedMs < PROGRESS_INTERVAL_MS) return;
    printedMs = nowMs;
    const leftS = ((nowMs - startedMs) / 1_000) * (1 / share - 1);
    const left = share === 0 ? '' : `; about ${leftS < 60 ? `${Math.ceil(leftS)} s` : roughly(leftS)} left`;
    tell(`simulated ${duration(atMs / 1_000)} so far, ${percent(share)} of the run${left}`);
  };
}

/** Below this number of islands, the program's own memory dominates the memory per island. */
const MIN_ISLANDS_FOR_MEMORY = 1_000;

export function evaluationLine({ merges, loss, accuracy }: CurvePoint): string {
  const accuracyText = accuracy === undefined ? '' : `   accuracy ${(100 * accuracy).toFixed(2)} %`;
  return `merge ${String(merges).padStart(5)}   loss ${loss.toFixed(4)}${accuracyText}`;
}

/** Slows a simulation to `speed` times real time and prints its events. @param next also receives every event */
export function paced(speed: number, next: SimulationObserver | undefined): SimulationObserver {
  const startedMs = performance.now();
  const sleepCell = new Int32Array(new SharedArrayBuffer(4));
  return {
    recorded(record, atMs, bytes) {
      next?.recorded(record, atMs, bytes);
      const text = describeEvent({ ...record, atS: atMs / 1_000 });
      if (text === undefined) return;
      // Blocking is safe: the simulation is one synchronous loop, and the process has no other work.
      Atomics.wait(sleepCell, 0, 0, Math.max(0, startedMs + atMs / speed - performance.now()));
      tell(`${duration(atMs / 1_000).padStart(12)}  ${text}`);
    },
    lived: (home, record) => next?.lived(home, record),
    used: (home, record) => next?.used(home, record),
  };
}

/** Describes a simulation event in one line. Losses are omitted, because no model is trained. */
function describeEvent(record: LiveRecord): string | undefined {
  switch (record.kind) {
    case 'merge':
      return `step ${record.runStep}: ${count(record.contributions.length, 'island')} merged`;
    case 'island':
    case 'link':
    case 'relay-link':
    case 'downlink':
    case 'schedule':
      return describeRecord(record);
    default:
      return undefined;
  }
}

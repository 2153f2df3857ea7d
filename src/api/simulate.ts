/** Simulated runs, for `heliotrope simulate` and the public `simulate`. */

import { existsSync } from 'node:fs';
import path from 'node:path';
import { parseDocument } from 'yaml';
import { checkOuter } from '../coordinator/config/checks/outer-checks.ts';
import { checkTrafficCap } from '../coordinator/config/checks/traffic-checks.ts';
import { parseRunFile, resolveJob } from '../coordinator/config/run-file.ts';
import { readSource } from '../coordinator/config/source-file.ts';
import { writeReport } from '../coordinator/run/views/write-report.ts';
import { targetUpdates } from '../exchange/outer/sampling.ts';
import { maxRoundsOf } from '../exchange/outer/traffic.ts';
import type { Job } from '../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../util/errors.ts';
import { integer } from '../util/format.ts';
import { tryOptionalOutput } from '../util/optional-output.ts';
import { WorldFolder } from './launch/simulated/world-folder.ts';
import { surroundingsOf } from './launch/simulated/world-surroundings.ts';
import { effectiveTokens } from './plan/index.ts';
import { parseSpeed } from './simulate/homes/site-clock.ts';
import {
  equalFragments,
  type SimulateWorldOptions,
  type SimulationProgress,
  simulateWorld,
} from './simulate/simulation.ts';
import type { CurvePoint, SimulationObserver, WorldDescription, WorldOutcome } from './simulate/world/description.ts';
import { membersOf, parseWorld, type WorldFile, worldOf } from './simulate/world-file.ts';

export interface SimulateOptions {
  readonly out?: string;
  readonly seed?: number;
  readonly speed?: string;
}

interface SimulationHooks {
  readonly notify: (message: string) => void;
  readonly onProgress: (progress: SimulationProgress) => void;
  readonly onEvaluation: ((point: CurvePoint) => void) | undefined;
  /** Called only if a model is trained. Other simulations never yield to the event loop, so no signal can stop them. */
  readonly signal?: () => AbortSignal;
  /** Wraps the observer so that events play at `options.speed`. */
  readonly pace?: (speed: number, next: SimulationObserver | undefined) => SimulationObserver;
}

export const readWorldSource = (file: string): string =>
  readSource(file, {
    code: 'HELIO-1011',
    what: 'world file',
    where: 'Give a world file, such as examples/worlds/street.yaml, or a run file.',
  });

/**
 * Simulates a world file or a run file.
 *
 * @param file names `source` in messages; relative paths start in its folder
 */
export async function simulateSource(source: string, file: string, options: SimulateOptions, hooks: SimulationHooks) {
  const written = isRunFile(source) ? worldOf(path.basename(file), islandsIn(source, file)) : parseWorld(source, file);
  const world = { ...written, seed: options.seed ?? written.seed };
  const speed = options.speed === undefined ? undefined : parseSpeed(options.speed);
  if (speed !== undefined && 'train' in world)
    throw new HelioError(
      'HELIO-1006',
      `--speed does not apply to ${file}, which trains a model as fast as this machine can.`,
      'Remove --speed.',
    );
  const { out } = options;
  const startedMs = performance.now();
  const elapsedS = (): number => (performance.now() - startedMs) / 1_000;
  if ('train' in world) {
    // Imported lazily, because this module loads the training engine.
    const { trainInWorld } = await import('./launch/simulated/train-in-world.ts');
    const outcome = await trainInWorld(world, file, out, hooks);
    return { world, outcome, seconds: elapsedS(), report: undefined };
  }
  const replay = out === undefined ? undefined : createReplayFolder(out, world, file);
  const paced = speed === undefined ? undefined : hooks.pace?.(speed, replay);
  const outcome = simulateWithEffectiveTokens(
    describe(world, file),
    paced === undefined ? { onWay: hooks.onProgress, witness: replay } : { witness: paced },
  );
  const seconds = elapsedS();
  if (out === undefined) return { world, outcome, seconds, report: undefined };
  replay?.conclude(outcome);
  await tryOptionalOutput('the report', hooks.notify, () => writeReport(out));
  const report = path.join(out, 'report.html');
  return { world, outcome, seconds, report: existsSync(report) ? report : undefined };
}

/** Maximum number of islands in a replay. */
const MAX_REPLAY_ISLANDS = 1_000;

/**
 * Creates the run folder for a replay.
 *
 * @throws HelioError HELIO-1006 for too many islands, HELIO-1005 for a folder that is not empty
 */
export function createReplayFolder(folder: string, world: WorldFile, file: string): WorldFolder {
  const { run, islands, from } = world;
  const count = countOf(islands);
  if (count > MAX_REPLAY_ISLANDS)
    throw new HelioError(
      'HELIO-1006',
      `--out ${folder}: ${file} has ${integer(count)} islands, but a replay can show at most ${integer(MAX_REPLAY_ISLANDS)}.`,
      'Remove --out.',
    );
  const others = new Map(
    islands.flatMap((group) =>
      group.home === undefined ? membersOf(group).map(({ name }) => [name, group] as const) : [],
    ),
  );
  const homes = islands.flatMap((group) => membersOf(group).flatMap(({ home }) => home ?? []));
  const { parameters, tokensPerStep } = run;
  return new WorldFolder(folder, {
    job: jobOf(run, count, file),
    parameters,
    tokensPerStep,
    startMs: Date.parse(from),
    homes,
    others,
  });
}

/** Simulates the world, and adds the number of tokens that synchronous training would need for the same loss. */
function simulateWithEffectiveTokens(description: WorldDescription, attending: SimulateWorldOptions): WorldOutcome {
  const { run, islands } = description;
  const outcome = simulateWorld(description, attending);
  const { sampling } = run.outer;
  const together = sampling === undefined ? islands.length : targetUpdates(sampling, islands.length);
  const effective = effectiveTokens(run.parameters, outcome.mergedTokens, { ...run, islands: together });
  return { ...outcome, ...(effective === undefined ? {} : { effectiveTokens: effective }) };
}

/** A run file has a top-level `model` or `data` key. A world file has neither. */
export function isRunFile(source: string): boolean {
  const top: unknown = parseDocument(source).toJS({ maxAliasCount: 50 });
  return typeof top === 'object' && top !== null && ('data' in top || 'model' in top);
}

const islandsIn = (source: string, file: string): number => parseRunFile(source, file).islands;

/** Converts a world file to the simulator's input. */
export function describe(world: WorldFile, file: string): WorldDescription {
  const { steps, days, parameters, tokensPerStep, leaseS } = world.run;
  // Secure aggregation does not change the sum, so it is not simulated.
  const job = jobOf(world.run, countOf(world.islands), file);
  const { secureAggregation: _, ...outer } = job.outer;
  const fragments = equalFragments({ parameters, outer });
  checkTrafficCap(job, fragments);
  const maxRounds = maxRoundsOf(outer, fragments);
  const measured =
    outer.schedule === 'measured' ? { warmUpMs: 0, trainedParameters: parameters, maxRounds } : undefined;
  const more = {
    seed: world.seed,
    ...(measured && { measured }),
    ...(outer.warmStart === true && { startsWarm: true as const }),
    stop: days === undefined ? {} : { minutes: days * 24 * 60 },
  };
  const run = { outer, steps, parameters, tokensPerStep, leaseMs: 1_000 * leaseS, more };
  const { islands, ...around } = surroundingsOf(world);
  return { ...around, run, islands: islands(tokensPerStep) };
}

const countOf = (islands: WorldFile['islands']): number => islands.reduce((sum, { count }) => sum + count, 0);

/** Default settings are the same for any larger number of islands. */
const MAX_RUN_FILE_ISLANDS = 10_000;

/** Fills in defaults and validates the outer settings exactly as a real host does. */
function jobOf({ outer, steps }: WorldFile['run'], islands: number, file: string): Job {
  // The 2-bit and adaptive defaults depend on the architecture, and a world gives only the model's size.
  const fixed = { adaptiveRates: false, adaptiveOverlap: outer?.schedule === 'measured', ...outer };
  const job = { data: 'none', islands: Math.min(islands, MAX_RUN_FILE_ISLANDS), stop: { steps }, outer: fixed };
  const parsed = parseRunFile(JSON.stringify(job), `${file}, run`);
  const read = resolveJob(parsed, 'simulated', { twoBits: false });
  // A world has these features only if it asks for them.
  const { schedule, elastic, handOver, targetRounds, warmStart } = parsed.outer;
  const resolved = { ...read, outer: { ...read.outer, schedule, elastic, handOver, targetRounds, warmStart } };
  checkOuter(resolved);
  return resolved;
}

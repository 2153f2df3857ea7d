import { existsSync } from 'node:fs';
import path from 'node:path';
import { parseDocument } from 'yaml';
import { checkOuter } from '../../config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../config/run-file.ts';
import { readSource } from '../../config/source-file.ts';
import { wantedOf } from '../../outer/sampling.ts';
import { effectiveTokens } from '../../plan/index.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { SIMULATED_WORLD } from '../../report/simulation.ts';
import { worldLines } from '../../report/world-report.ts';
import { WorldFolder } from '../../run/simulated/world-folder.ts';
import { surroundingsOf } from '../../run/simulated/world-surroundings.ts';
import { writeReport } from '../../run/views/write-report.ts';
import { parseSpeed } from '../../simulate/site-clock.ts';
import type { WorldDescription, WorldOutcome } from '../../simulate/world/description.ts';
import { type Attending, simulateWorld, type Way } from '../../simulate/world/world.ts';
import { type LearningWorld, membersOf, parseWorld, type WorldFile, worldOf } from '../../simulate/world-file.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes, duration, integer, percent, roughly } from '../../util/format.ts';
import { byProduct } from '../../util/optional-output.ts';
import { whole } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';
import { paced } from '../live/world-pace.ts';

export interface SimulateOptions {
  readonly out?: string;
  readonly seed?: number;
  readonly speed?: string;
}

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

/** Lets a described run happen with the real coordinator's and islands' decisions, and says what became of it. */
export async function simulate(file: string, options: SimulateOptions, context: CommandContext): Promise<number> {
  const source = readSource(file, {
    code: 'HELIO-1011',
    what: 'world file',
    where: 'Give one such as examples/worlds/street.yaml, or a run file.',
  });
  const written = isRunFile(source) ? worldOf(path.basename(file), islandsIn(source, file)) : parseWorld(source, file);
  const world = { ...written, seed: options.seed ?? written.seed };
  const speed = options.speed === undefined ? undefined : parseSpeed(options.speed);
  if (speed !== undefined && 'train' in world)
    throw new HelioError(
      'HELIO-1006',
      `--speed: ${file} trains a model, as fast as this machine can.`,
      'Leave --speed out.',
    );
  const startedMs = performance.now();
  const shown = options.out === undefined || 'train' in world ? undefined : shownIn(options.out, world, file);
  const outcome =
    'train' in world
      ? await learn(world, file, options, context)
      : judged(
          describe(world, file),
          speed === undefined ? { onWay: onWay(startedMs), witness: shown } : { witness: paced(speed, shown) },
        );
  const seconds = (performance.now() - startedMs) / 1_000;
  if (shown !== undefined) {
    shown.conclude(outcome);
    await byProduct('the report', tell, () => writeReport(options.out!));
  }
  if (context.json) printJson({ ...outcome, simulation: SIMULATED_WORLD });
  else {
    for (const line of worldLines(world, outcome)) print(line);
    const { events, islands } = outcome;
    const each = islands.length < MANY ? '' : `, ${bytes(process.memoryUsage().rss / islands.length)} an island`;
    const report = shown === undefined ? undefined : path.join(options.out!, 'report.html');
    if (report !== undefined && existsSync(report)) tell(`to replay the simulated run, open ${report} in a browser`);
    tell(`simulated in ${seconds.toFixed(1)} s: ${integer(events / seconds)} events a second${each}`);
  }
  return outcome.status === 'finished' ? 0 : 1;
}

/** Islands that the dashboard shows one by one. */
const MOST_SHOWN = 1_000;

/** @throws HelioError HELIO-1006 for a world that cannot be shown, HELIO-1005 for a folder that is not empty */
export function shownIn(folder: string, world: WorldFile, file: string): WorldFolder {
  const { run, islands, from } = world;
  const count = countOf(islands);
  if (count > MOST_SHOWN)
    throw new HelioError(
      'HELIO-1006',
      `--out ${folder}: ${file} has ${integer(count)} islands; ${integer(MOST_SHOWN)} can be shown.`,
      'Leave --out out.',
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

const TELL_EVERY_MS = 5_000;

/** Worlds of many islands or long times take minutes: how far they are is told meanwhile. */
function onWay(startedMs: number): (way: Way) => void {
  let toldMs = startedMs;
  return ({ atMs, share }) => {
    const nowMs = performance.now();
    if (nowMs - toldMs < TELL_EVERY_MS) return;
    toldMs = nowMs;
    const leftS = ((nowMs - startedMs) / 1_000) * (1 / share - 1);
    const left = share === 0 ? '' : `; about ${leftS < 60 ? `${Math.ceil(leftS)} s` : roughly(leftS)} left`;
    tell(`simulated ${duration(atMs / 1_000)} so far, ${percent(share)} of the run${left}`);
  };
}

/** With what its tokens are worth. */
function judged(description: WorldDescription, attending: Attending): WorldOutcome {
  const { run, islands } = description;
  const outcome = simulateWorld(description, attending);
  const { sampling } = run.outer;
  const together = sampling === undefined ? islands.length : wantedOf(sampling, islands.length);
  const worth = effectiveTokens(run.parameters, outcome.mergedTokens, { ...run, islands: together });
  return { ...outcome, ...(worth === undefined ? {} : { effectiveTokens: worth }) };
}

/** Of fewer, what they take is lost in what the program takes. */
const MANY = 1_000;

/** Only where something is trained is the engine loaded. */
async function learn(world: LearningWorld, file: string, options: SimulateOptions, context: CommandContext) {
  const { learnInWorld } = await import('../live/learn-in-world.ts');
  return learnInWorld(world, file, options.out, context);
}

/** A run file has a model or data at its top, and a world has neither. */
function isRunFile(source: string): boolean {
  const top: unknown = parseDocument(source).toJS({ maxAliasCount: 50 });
  return typeof top === 'object' && top !== null && ('data' in top || 'model' in top);
}

const islandsIn = (source: string, file: string): number => parseRunFile(source, file).islands;

/** A world file as the simulator takes it. */
export function describe(world: WorldFile, file: string): WorldDescription {
  const { steps, days, parameters, tokensPerStep, leaseS } = world.run;
  // Masks change nothing of a sum.
  const { secureAggregation: _, ...outer } = jobOf(world.run, countOf(world.islands), file).outer;
  const more = { seed: world.seed, stop: days === undefined ? {} : { minutes: days * 24 * 60 } };
  const run = { outer, steps, parameters, tokensPerStep, leaseMs: 1_000 * leaseS, more };
  const { islands, ...around } = surroundingsOf(world);
  return { ...around, run, islands: islands(tokensPerStep) };
}

const countOf = (islands: WorldFile['islands']): number => islands.reduce((sum, { count }) => sum + count, 0);

/** Its settings depend no more on how many islands there are. */
const MOST_OF_A_RUN_FILE = 10_000;

/** Every choice that is left open is made as for a real run, and what a real host refuses is refused. */
function jobOf({ outer, steps }: WorldFile['run'], islands: number, file: string): Job {
  const job = { data: 'none', islands: Math.min(islands, MOST_OF_A_RUN_FILE), stop: { steps }, outer };
  // Two bits suit some models, and of a world's only the size is known.
  const resolved = resolveJob(parseRunFile(JSON.stringify(job), `${file}, run`), 'simulated', { twoBits: false });
  checkOuter(resolved);
  return resolved;
}

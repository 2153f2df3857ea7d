import { readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { parse } from 'yaml';
import { SERVE_DEFAULTS } from '../../src/api/serve.ts';
import { storedJobOf } from '../../src/coordinator/config/run-file.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { seededRandom } from '../../src/util/random.ts';
import { auditMerges, type MergeAudit } from '../../test/shared/merge-audit.ts';
import { FigureCache } from '../common/figure-cache.ts';
import { type Figure, publish } from '../common/figures.ts';
import { crowd, type Database, databaseBehindProxy, injectDatabaseFaults } from './hostile.ts';
import { lossGap, MAX_LOSS_GAP_PERCENT } from './loss-gap.ts';
import { oneFaultyFigures } from './one-faulty.ts';
import { Processes, type Setup } from './processes.ts';
import { faultyFigures, soundFigures } from './random-fleets.ts';
import { uptimeMs } from './uptime.ts';

/**
 * `npm run chaos -- [--minutes N] [--seed S] [--json FILE] [--only PART] [--strategy NAME] [--settings FILE]`: kills,
 * suspends and disconnects real processes during training with the default settings, or with another strategy or the
 * run-file keys in FILE. There are fifteen runs; N is the duration of an undisturbed one.
 * The parts `sound` and `schedules` run in virtual time instead, for the range `--seeds FIRST-LAST`.
 * An interrupted benchmark resumes after its last finished run. Exits with status 1 if a merge was lost or duplicated.
 */
const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '2' },
    seed: { type: 'string', default: '1' },
    seeds: { type: 'string' },
    json: { type: 'string' },
    only: { type: 'string', multiple: true, default: [] },
    strategy: { type: 'string' },
    settings: { type: 'string' },
  },
});
const MINUTES = Number(values.minutes);
const SEED = Number(values.seed);
const written: { readonly outer?: object } =
  values.settings === undefined ? {} : parse(readFileSync(values.settings, 'utf8'));
const SETTINGS = { ...written, outer: { ...written.outer, ...(values.strategy && { strategy: values.strategy }) } };
const ISLANDS = 4;
const WITH_BYZANTINE = ISLANDS + 1;
const BYZANTINE = `island-${WITH_BYZANTINE}`;
const USUAL_EVERY_MS = 15_000;
/** Mean time between faults; shorter in short runs so that some occur. */
const EVERY_MS = Math.min(USUAL_EVERY_MS, MINUTES * 12_000);

/** Mean time between coordinator kills. Each recovery lengthens the run, which then has several hundred. */
const MEAN_KILL_MS = Math.max(4_000, (60_000 * MINUTES) / 100);

/** Rate of unauthenticated connections, and the coordinator's memory target under that load. */
const CONNECTIONS_PER_S = MINUTES < 1 ? 300 : 1_000;
const MAX_BYTES = 1_500e6;

type Disturb = (processes: Processes, random: ReturnType<typeof seededRandom>) => Promise<void>;

/**
 * Periodically kills, suspends or disconnects a random island. The faults take turns, so a short run has all. Every
 * second suspension outlasts the heartbeat timeout.
 */
const islands =
  (meanMs: number): Disturb =>
  async (processes, random) => {
    let faults = 0;
    while (!processes.over) {
      await sleep(meanMs * (0.5 + random.uniform()));
      const alive = processes.members;
      if (alive.length === 0 || processes.over) continue;
      const name = alive[random.integer(alive.length)]!;
      const awayMs = 1_000 + random.integer(5_000) + (faults % 6 === 1 ? 1000 * SERVE_DEFAULTS.heartbeatTimeout : 0);
      const kind = ['kill', 'pause', 'cut'][faults++ % 3];
      console.error(`  ${kind} ${name} for ${(awayMs / 1000).toFixed(1)} s`);
      if (kind === 'kill') void processes.killIsland(name, awayMs);
      else if (kind === 'pause') void processes.pauseIsland(name, awayMs);
      else void processes.cutIsland(name, awayMs);
    }
  };

/**
 * Kills the coordinator at random times, including during recovery. After several kills without a merge in between (a
 * slow machine), waits for a merge first.
 */
const coordinator =
  (meanMs: number): Disturb =>
  async (processes, random) => {
    let killsWithoutMerge = 0;
    while (!processes.over) {
      await sleep(meanMs * 2 * random.uniform());
      killsWithoutMerge = processes.isMerging ? 0 : killsWithoutMerge + 1;
      while (killsWithoutMerge >= MAX_KILLS_WITHOUT_MERGE && !processes.isMerging && !processes.over) await sleep(200);
      processes.killCoordinator();
    }
  };
const MAX_KILLS_WITHOUT_MERGE = 5;

/**
 * Kills the coordinator at a random time after its first merge since the last kill, so that a slow machine makes
 * progress.
 */
const coordinatorAfterMerge =
  (meanMs: number): Disturb =>
  async (processes, random) => {
    while (!processes.over) {
      while (!processes.isMerging && !processes.over) await sleep(200);
      await sleep(meanMs * 2 * random.uniform());
      processes.killCoordinator();
    }
  };

/**
 * Every 10 to 20 s, each island fails with probability 5 % for 10 to 30 s. Runs under five minutes scale these times
 * down.
 */
const SPEED_UP = Math.max(1, 5 / MINUTES);
const failures: Disturb = async (processes, random) => {
  const failRepeatedly = async (name: string): Promise<void> => {
    while (!processes.over) {
      await sleep((10_000 + random.integer(10_000)) / SPEED_UP);
      if (processes.over || random.uniform() >= 0.05) continue;
      await processes.killIsland(name, (10_000 + random.integer(20_000)) / SPEED_UP);
    }
  };
  // An earlier failure would only delay the start, which waits for every island.
  while (!processes.isMerging && !processes.over) await sleep(100);
  await Promise.all(processes.members.map(failRepeatedly));
};

/** The coordinator requests no further update from an island that has withheld one, until that island reconnects. */
const reconnectByzantine: Disturb = async (processes) => {
  while (!processes.over) {
    await sleep(EVERY_MS);
    if (processes.members.includes(BYZANTINE) && !processes.over) await processes.cutIsland(BYZANTINE, 0);
  }
};

interface Outcome {
  readonly summary: Summary;
  readonly audit: MergeAudit;
  readonly processes: Processes;
  readonly seconds: number;
}

/** The run has `ISLANDS * steps` steps in all, also with a fifth island, unless the settings have a `stop`. */
async function runScenario(
  name: string,
  { steps, ...setup }: Partial<Setup> & { readonly steps: number },
  disturb?: Disturb,
): Promise<Outcome> {
  console.error(`${name} …`);
  const processes = new Processes({
    name,
    islands: ISLANDS,
    totalSteps: ISLANDS * steps,
    settings: SETTINGS,
    ...setup,
  });
  const startMs = performance.now();
  const running = processes.run();
  if (disturb !== undefined) void disturb(processes, seededRandom(SEED));
  const summary = await running;
  if (summary.status !== 'finished') throw new Error(`${name}: ${summary.reason}; see ${processes.runFolder}`);
  const seconds = (performance.now() - startMs) / 1000;
  const audit = await auditMerges(processes.runFolder, storedJobOf(processes.runFolder).outer.fragments);
  console.error(
    `  ${seconds.toFixed(0)} s, loss ${summary.validationLoss.after?.toFixed(4)}, ${audit.merges} merges, ${audit.wrongVersions} lost or duplicated, ${audit.doubledRounds} rounds merged twice`,
  );
  processes.forget();
  return { summary, audit, processes, seconds };
}

const figure = (
  id: string,
  value: number,
  unit: string,
  met: boolean | null,
  target: string | null,
  note = '',
): Figure => ({ id: `chaos.${id}`, value, unit, target, met, note });

/** Goodput: the percentage of island uptime spent computing tokens that were merged. */
function goodput(id: string, { processes, summary, audit }: Outcome, minPercent?: number): Figure {
  const merged = audit.mergedTokens / summary.tokens;
  const computing = Math.min(1, (1000 * summary.computeS) / uptimeMs(processes.records));
  const note = `${(100 * merged).toFixed(1)} % of trained tokens merged; ${(100 * computing).toFixed(1)} % of uptime spent computing`;
  const percent = 100 * merged * computing;
  return minPercent === undefined
    ? figure(`goodput.${id}`, percent, '% of uptime', null, null, note)
    : figure(`goodput.${id}`, percent, '% of uptime', percent >= minPercent, `≥ ${minPercent} %`, note);
}

/** Fewer islands per merge make better use of the same tokens, so faults can also lower the loss. */
const mergesText = ({ merges, updates, mergedTokens }: MergeAudit): string =>
  `${Math.round(mergedTokens)} tokens in ${merges} merges of ${(updates / merges).toFixed(1)} islands`;

const startedAt = new Date();
const figures: Figure[] = [];
const cache = new FigureCache(path.join(import.meta.dirname, '../../.heliotrope/bench-chaos.jsonl'));

/** Adds the figures of one run. Runs of under a minute serve as a test, so they are never cached. */
async function part(name: string, measure: () => Promise<readonly Figure[]>): Promise<readonly Figure[]> {
  const key = `${name}, ${MINUTES} min, seed ${SEED}, ${JSON.stringify(SETTINGS)}`;
  const own = await (MINUTES < 1 ? measure() : cache.of(key, measure));
  figures.push(...own);
  return own;
}

const wanted = (name: string): boolean => values.only.length === 0 || values.only.includes(name);
if (wanted('sound')) figures.push(...(await soundFigures(values.seeds)));
if (wanted('schedules')) figures.push(...(await faultyFigures(values.seeds)));
const needsPace = values.only.length === 0 || values.only.some((name) => name !== 'sound' && name !== 'schedules');

if (needsPace) console.error(`seed ${SEED}; target duration of an undisturbed run: ${MINUTES} min`);
async function measurePace(): Promise<readonly Figure[]> {
  const { summary } = await runScenario('pace', { steps: 150 });
  return [figure('pace', (1000 * summary.computeS) / summary.work!.steps, 'ms per step', null, null)];
}
const [pace] = needsPace ? await part('pace', measurePace) : [];
const steps = pace === undefined ? 0 : Math.max(60, Math.round((60_000 * MINUTES) / pace.value));

interface Baseline {
  readonly loss: number;
  readonly memoryMb: number;
  readonly mergedTokens: number;
}

/** An undisturbed run. The defaults and the loss depend on the number of islands, so a baseline must have as many. */
async function baselineOf(
  name: string,
  setup: { readonly steps: number; readonly islands: number },
): Promise<Baseline> {
  const [loss, memory, tokens] = await part(name, async () => {
    const outcome = await runScenario(name, setup);
    const note = `${outcome.summary.work!.steps} steps in all, ${mergesText(outcome.audit)}, ${outcome.seconds.toFixed(0)} s`;
    return [
      figure(`${name}.loss`, outcome.summary.validationLoss.after!, 'nats/token', null, null, note),
      figure(`${name}.memory`, outcome.processes.peakBytes / 1e6, 'MB', null, null),
      figure(`${name}.merged-tokens`, outcome.audit.mergedTokens, 'tokens', null, null),
      goodput(name, outcome),
    ];
  });
  return { loss: loss!.value, memoryMb: memory!.value, mergedTokens: tokens!.value };
}

function report(id: string, { audit, summary, processes }: Outcome, baseline: Baseline): readonly Figure[] {
  // A merge that the summary counts but the log lacks also counts as lost.
  const lost = audit.wrongVersions + audit.doubledRounds + Math.abs(audit.merges - summary.merges);
  const loss = summary.validationLoss.after!;
  const { percent, isMet, caveat } = lossGap({ loss, mergedTokens: audit.mergedTokens }, baseline);
  const note = [`loss ${loss.toFixed(4)}, ${mergesText(audit)}`, ...(caveat === undefined ? [] : [caveat])].join('; ');
  const results = [
    figure(`${id}.lost-or-doubled`, lost, 'merges', lost === 0, '0', `of ${audit.merges}`),
    figure(`${id}.loss-gap`, percent, '%', isMet, `≤ ${MAX_LOSS_GAP_PERCENT} %`, note),
  ];
  const times = processes.recoveriesMs.toSorted((a, b) => a - b);
  if (times.length === 0) return results;
  const at = (share: number): number => times[Math.min(times.length - 1, Math.floor(share * times.length))]! / 1000;
  const spread = `min ${at(0).toFixed(1)}, p90 ${at(0.9).toFixed(1)}, max ${at(1).toFixed(1)} s`;
  return [
    ...results,
    figure(`${id}.kills`, processes.coordinatorKills, 'coordinator kills', null, null),
    figure(`${id}.recovery`, at(0.5), 's to the next merge', null, null, spread),
  ];
}

function reportByzantine(id: string, outcome: Outcome): readonly Figure[] {
  const records = outcome.processes.records.map(({ record }) => record);
  const honest = records.filter((r) => r.kind === 'offence' && r.island !== BYZANTINE).length;
  const merged = records.filter((r) => r.kind === 'merge' && r.contributions.some((c) => c.island === BYZANTINE));
  const out = records.filter((r) => r.kind === 'left-out').length;
  const doubted = records.filter((r) => r.kind === 'doubted').length;
  const note = `${out} updates excluded, ${doubted} flagged as suspect`;
  return [
    figure(`${id}.honest-offences`, honest, 'offences', honest === 0, '0', note),
    figure(`${id}.byzantine-merges`, merged.length, 'merges', null, null, `of ${outcome.audit.merges}`),
  ];
}

/** All faults at once: one Byzantine island in five, unauthenticated clients, database faults and coordinator kills. */
async function hostile(database: Database): Promise<void> {
  // The connection flood leaves training about a fifth of two cores, so use a shorter run and a baseline of equal
  // length.
  const size = { steps: Math.min(steps, Math.max(120, Math.round(steps / 5))), islands: WITH_BYZANTINE };
  const undisturbed = await baselineOf('undisturbed-as-short', size);
  let connectionsOpened = (): number => 0;
  let faults = Promise.resolve(0);
  const everything: Disturb = async (processes, random) => {
    faults = injectDatabaseFaults(database, processes, random, EVERY_MS / 2);
    connectionsOpened = await crowd(processes, CONNECTIONS_PER_S);
    await coordinatorAfterMerge(Math.max(10_000, EVERY_MS))(processes, random);
  };
  await part('hostile', async () => {
    const outcome = await runScenario('hostile', { ...size, liars: 1, store: database.url }, everything);
    const { peakBytes } = outcome.processes;
    const comparison = `${(peakBytes / 1e6 / undisturbed.memoryMb).toFixed(2)} × the undisturbed run`;
    const connectionsPerS = connectionsOpened() / outcome.seconds;
    const kinds = 'reset, close, latency, stall, outage, lost response';
    return [
      ...report('hostile', outcome, undisturbed),
      ...reportByzantine('hostile', outcome),
      figure('hostile.strangers', connectionsPerS, 'connections/s', null, null, 'unauthenticated, 16 kinds'),
      figure('hostile.database-harmed', await faults, 'faults', null, null, kinds),
      figure('hostile.memory', peakBytes / 1e6, 'MB', peakBytes <= MAX_BYTES, `≤ ${MAX_BYTES / 1e6} MB`, comparison),
    ];
  });
}

const both: Disturb = async (processes, random) => {
  // The next merge follows a kill after about 10 s. With more frequent faults of both kinds, a run hardly advances.
  await Promise.all([islands, coordinator].map((fault) => fault(USUAL_EVERY_MS)(processes, random)));
};

// The timing of merges differs between runs, so `repeat` shows how much of a loss gap is noise.
const FAULTS = Object.entries({
  repeat: undefined,
  islands: islands(EVERY_MS),
  coordinator: coordinator(MEAN_KILL_MS),
  both,
}).filter(([name]) => wanted(name));

if (FAULTS.length > 0 || wanted('goodput')) {
  const baseline = await baselineOf('undisturbed', { steps, islands: ISLANDS });
  for (const [name, disturb] of FAULTS)
    await part(name, async () => report(name, await runScenario(name, { steps }, disturb), baseline));
}
if (wanted('goodput'))
  await part('failures', async () => [goodput('failures', await runScenario('failures', { steps }, failures), 95)]);
if (wanted('liars')) {
  const size = { steps, islands: WITH_BYZANTINE };
  const baseline = await baselineOf('undisturbed-five', size);
  await part('liars', async () => {
    const outcome = await runScenario('liars', { ...size, liars: 1 }, reconnectByzantine);
    return [...report('liars', outcome, baseline), ...reportByzantine('liars', outcome)];
  });
}
if (wanted('one-faulty')) await part('one-faulty', () => oneFaultyFigures(2 * steps, SETTINGS, SEED));
if (wanted('hostile')) {
  const database = await databaseBehindProxy();
  if (database === undefined)
    console.error(
      'hostile: skipped because PostgreSQL is not installed (node scripts/install/postgres.mjs installs it)',
    );
  else await hostile(database).finally(() => database.stop());
}

publish('chaos', startedAt, figures, values.json);
const isWrong = figures.some(
  ({ id, value }) => /\.(lost-or-doubled|honest-offences|honest-suspended)$/.test(id) && value !== 0,
);
process.exitCode = isWrong ? 1 : 0;

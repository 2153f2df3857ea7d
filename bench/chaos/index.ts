import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { SERVE_DEFAULTS } from '../../src/api/serve.ts';
import { storedJobOf } from '../../src/config/run-file.ts';
import type { Summary } from '../../src/report/summary.ts';
import { seededRandom } from '../../src/util/random.ts';
import { type Figure, publish } from '../common/figures.ts';
import { crowd, type Database, databaseBehindProxy, injectDatabaseFaults } from './hostile.ts';
import { auditMerges, type MergeAudit } from './merge-audit.ts';
import { Processes, type Setup } from './processes.ts';
import { uptimeMs } from './uptime.ts';

/**
 * `npm run chaos -- [--minutes N] [--seed S] [--json FILE] [--only PART]`: kills, suspends and disconnects real
 * processes during training with the default settings. There are ten runs; N is the duration of an undisturbed one.
 * Exits with status 1 if a merge was lost or duplicated.
 */
const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '2' },
    seed: { type: 'string', default: '1' },
    json: { type: 'string' },
    only: { type: 'string', multiple: true, default: [] },
  },
});
const MINUTES = Number(values.minutes);
const SEED = Number(values.seed);
const ISLANDS = 4;
const BYZANTINE = `island-${ISLANDS + 1}`;
/** Mean time between faults; shorter in short runs so that some occur. */
const EVERY_MS = Math.min(15_000, MINUTES * 12_000);

/** Mean time between coordinator kills: about 100 kills in a run of seven minutes or more. */
const MEAN_KILL_MS = Math.max(4_000, (60_000 * MINUTES) / 100);

/** Rate of unauthenticated connections, and the coordinator's memory target under that load. */
const CONNECTIONS_PER_S = MINUTES < 1 ? 300 : 1_000;
const MAX_BYTES = 1_500e6;

type Disturb = (processes: Processes, random: ReturnType<typeof seededRandom>) => Promise<void>;

/**
 * Periodically kills, suspends or disconnects a random island. The faults take turns, so a short run has all. Every
 * second suspension outlasts the heartbeat timeout.
 */
const islands: Disturb = async (processes, random) => {
  let faults = 0;
  while (!processes.over) {
    await sleep(EVERY_MS * (0.5 + random.uniform()));
    const alive = processes.members;
    if (alive.length === 0 || processes.over) continue;
    const name = alive[random.integer(alive.length)]!;
    const awayMs = 1_000 + random.integer(5_000) + (faults % 6 === 1 ? 1000 * SERVE_DEFAULTS.lease : 0);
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
  readonly books: MergeAudit;
  readonly processes: Processes;
  readonly seconds: number;
}

/** `steps` is the share of each of the four honest islands. */
async function runScenario(
  name: string,
  { steps, ...setup }: Partial<Setup> & { readonly steps: number },
  disturb?: Disturb,
): Promise<Outcome> {
  console.error(`${name} …`);
  const processes = new Processes({ name, islands: ISLANDS, totalSteps: ISLANDS * steps, ...setup });
  const startMs = performance.now();
  const running = processes.run();
  if (disturb !== undefined) void disturb(processes, seededRandom(SEED));
  const summary = await running;
  const seconds = (performance.now() - startMs) / 1000;
  const books = await auditMerges(processes.runFolder, storedJobOf(processes.runFolder).outer.fragments);
  console.error(
    `  ${seconds.toFixed(0)} s, loss ${summary.validationLoss.after?.toFixed(4)}, ${books.merges} merges, ${books.wrongVersions} lost or duplicated, ${books.doubledRounds} rounds merged twice`,
  );
  processes.forget();
  return { summary, books, processes, seconds };
}

/** Goodput: the fraction of island uptime spent computing tokens that were merged. */
function goodput({ processes, summary, books }: Outcome): { readonly share: number; readonly note: string } {
  const { tokens, computeS } = summary.islandDetails.reduce(
    (sum, island) => ({ tokens: sum.tokens + island.tokens, computeS: sum.computeS + island.computeS }),
    { tokens: 0, computeS: 0 },
  );
  const merged = books.mergedTokens / tokens;
  const computing = Math.min(1, (1000 * computeS) / uptimeMs(processes.records));
  const note = `${(100 * merged).toFixed(1)} % of trained tokens merged; ${(100 * computing).toFixed(1)} % of uptime spent computing`;
  return { share: merged * computing, note };
}

const startedAt = new Date();
const figures: Figure[] = [];
const figure = (
  id: string,
  value: number,
  unit: string,
  met: boolean | null,
  target: string | null,
  note = '',
): void => {
  figures.push({ id: `chaos.${id}`, value, unit, target, met, note });
  // Print each figure immediately, because a long run may be interrupted.
  console.error(`  ${id}: ${Number(value.toPrecision(4))} ${unit}${target === null ? '' : ` (${target})`}  ${note}`);
};
const wanted = (part: string): boolean => values.only.length === 0 || values.only.includes(part);
let wrong = 0;

console.error(`seed ${SEED}; target duration of an undisturbed run: ${MINUTES} min`);
const pace = await runScenario('pace', { steps: 150 });
const training = pace.summary.islandDetails.reduce((sum, island) => sum + island.computeS, 0) / (ISLANDS * 150);
const steps = Math.max(60, Math.round((60 * MINUTES) / training));
console.error(`${(1000 * training).toFixed(0)} ms per step: ${steps} steps`);

const baseline = await runScenario('undisturbed', { steps });
figure(
  'undisturbed.loss',
  baseline.summary.validationLoss.after!,
  'nats/token',
  null,
  null,
  `${steps} steps, ${baseline.seconds.toFixed(0)} s`,
);

/** @param baseline the undisturbed baseline with the same number of steps */
function report(id: string, outcome: Outcome, baseline: Outcome): void {
  const { books, summary, processes } = outcome;
  // A merge that the summary counts but the log lacks also counts as lost.
  const lost = books.wrongVersions + books.doubledRounds + Math.abs(books.merges - summary.merges);
  wrong += lost;
  const gap = summary.validationLoss.after! / baseline.summary.validationLoss.after! - 1;
  figure(`${id}.lost-or-doubled`, lost, 'merges', lost === 0, '0', `of ${books.merges}`);
  const { isShort, steps, plannedSteps } = summary.work!;
  const loss = `loss ${summary.validationLoss.after!.toFixed(4)}`;
  const short = `${loss}; not comparable: the run completed only ${steps} of ${plannedSteps} steps`;
  figure(`${id}.loss-gap`, 100 * gap, '%', isShort ? null : gap <= 0.01, '≤ 1 %', isShort ? short : loss);
  const times = processes.recoveriesMs.toSorted((a, b) => a - b);
  if (times.length === 0) return;
  const at = (share: number): number => times[Math.min(times.length - 1, Math.floor(share * times.length))]! / 1000;
  const spread = `min ${at(0).toFixed(1)}, p90 ${at(0.9).toFixed(1)}, max ${at(1).toFixed(1)} s`;
  figure(`${id}.kills`, processes.coordinatorKills, 'coordinator kills', null, null);
  figure(`${id}.recovery`, at(0.5), 's to the next merge', null, null, spread);
}

/** All faults at once: one Byzantine island in five, unauthenticated clients, database faults and coordinator kills. */
async function hostile(database: Database): Promise<void> {
  // The connection flood leaves training about a fifth of two cores, so use a shorter run and a baseline of equal
  // length.
  const hostileSteps = Math.min(steps, Math.max(120, Math.round(steps / 5)));
  const undisturbed = await runScenario('undisturbed-as-short', { steps: hostileSteps });
  let connectionsOpened = (): number => 0;
  let faults = Promise.resolve(0);
  const everything: Disturb = async (processes, random) => {
    faults = injectDatabaseFaults(database, processes, random, EVERY_MS / 2);
    connectionsOpened = await crowd(processes, CONNECTIONS_PER_S);
    await coordinatorAfterMerge(Math.max(10_000, EVERY_MS))(processes, random);
  };
  try {
    const setup = { steps: hostileSteps, islands: ISLANDS + 1, liars: 1, store: database.url };
    const outcome = await runScenario('hostile', setup, everything);
    const minutes = outcome.seconds / 60;
    report('hostile', outcome, undisturbed);
    reportByzantine('hostile', outcome);
    const { mostBytes } = outcome.processes;
    const comparison = `${(mostBytes / undisturbed.processes.mostBytes).toFixed(2)} × the undisturbed run`;
    figure(
      'hostile.strangers',
      connectionsOpened() / (60 * minutes),
      'connections/s',
      null,
      null,
      'unauthenticated, 16 kinds',
    );
    figure(
      'hostile.database-harmed',
      await faults,
      'faults',
      null,
      null,
      'reset, close, latency, stall, outage, lost response',
    );
    figure('hostile.memory', mostBytes / 1e6, 'MB', mostBytes <= MAX_BYTES, `≤ ${MAX_BYTES / 1e6} MB`, comparison);
  } finally {
    await database.stop();
  }
}

function reportByzantine(id: string, outcome: Outcome): void {
  const records = outcome.processes.records.map(({ record }) => record);
  const honest = records.filter((r) => r.kind === 'offence' && r.island !== BYZANTINE).length;
  const merged = records.filter((r) => r.kind === 'merge' && r.contributions.some((c) => c.island === BYZANTINE));
  const out = records.filter((r) => r.kind === 'left-out').length;
  const doubted = records.filter((r) => r.kind === 'doubted').length;
  wrong += honest;
  const note = `${out} updates excluded, ${doubted} flagged as suspect`;
  figure(`${id}.honest-offences`, honest, 'offences', honest === 0, '0', note);
  figure(`${id}.byzantine-merges`, merged.length, 'merges', null, null, `of ${outcome.books.merges}`);
}

// The timing of merges differs between runs, so this shows how much of a loss gap is noise.
if (wanted('repeat')) report('repeat', await runScenario('repeat', { steps }), baseline);
if (wanted('islands')) report('islands', await runScenario('islands', { steps }, islands), baseline);
if (wanted('coordinator'))
  report('coordinator', await runScenario('coordinator', { steps }, coordinator(MEAN_KILL_MS)), baseline);
if (wanted('both')) {
  const both: Disturb = async (processes, random) => {
    // A coordinator needs about 3 s to recover. With much more frequent kills it makes no progress.
    await Promise.all([islands(processes, random), coordinator(Math.max(10_000, EVERY_MS))(processes, random)]);
  };
  report('both', await runScenario('both', { steps }, both), baseline);
}
if (wanted('liars')) {
  // One Byzantine island is added to the four of the undisturbed run.
  const outcome = await runScenario('liars', { steps, islands: ISLANDS + 1, liars: 1 }, reconnectByzantine);
  report('liars', outcome, baseline);
  reportByzantine('liars', outcome);
}
if (wanted('hostile')) {
  const database = await databaseBehindProxy();
  if (database === undefined)
    console.error('hostile: skipped because PostgreSQL is not installed (npm test installs it)');
  else await hostile(database);
}
if (wanted('goodput')) {
  const undisturbed = goodput(baseline);
  figure('goodput.undisturbed', 100 * undisturbed.share, '% of uptime', null, null, undisturbed.note);
  const { share, note } = goodput(await runScenario('failures', { steps }, failures));
  figure('goodput.failures', 100 * share, '% of uptime', share >= 0.95, '≥ 95 %', note);
}

publish('chaos', startedAt, figures, values.json);
process.exitCode = wrong === 0 ? 0 : 1;

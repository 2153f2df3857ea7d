import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import type { Summary } from '../../src/report/summary.ts';
import { seededRandom } from '../../src/util/random.ts';
import { type Figure, publish } from '../figures.ts';
import { type Books, checkBooks } from './books.ts';
import { crowd, type Database, databaseBehindProxy, harm } from './hostile.ts';
import { Processes, type Setup } from './processes.ts';

/**
 * `npm run chaos -- [--minutes N] [--seed S] [--json FILE] [--only PART]`: real processes are killed, stopped and cut off while they train. N is how
 * long one undisturbed run takes, and there are ten runs. Exit status 1 when a merge was lost or doubled.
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
const FRAGMENTS = 2;
const DECOUPLED = {
  strategy: 'decoupled',
  innerSteps: 10,
  fragments: FRAGMENTS,
  overlapSteps: 4,
  // An island that is ahead of a merge by its overlap waits for the coordinator to come back, and does not drift apart.
  graceS: 5,
  rate: 0.9,
  momentum: 0.3,
  upCodec: 'int4',
  downCodec: 'int4',
};
/** For goodput: nothing that is trained while a fragment is merged is dropped, and rounds are long beside what a merge takes. */
const FRUGAL = { ...DECOUPLED, innerSteps: 20, overlapSteps: 10, carryOver: true };
const ROUNDS = {
  ...FRUGAL,
  strategy: 'diloco',
  quorum: 'all',
  fragments: 1,
  overlapSteps: 0,
  carryOver: false,
  graceS: 600,
};
/** Between two disturbances: as the issue has it, and in short runs so that there are some. */
const EVERY_MS = Math.min(15_000, MINUTES * 12_000);

/** Between two kills of the coordinator, on average: so often that there are a hundred in a run of seven minutes. */
const MEAN_KILL_MS = Math.max(4_000, (60_000 * MINUTES) / 100);

/** Connections by strangers, in all, and the most memory that they may cost the coordinator. */
const STRANGERS_PER_S = MINUTES < 1 ? 300 : 1_000;
const MOST_BYTES = 1_500e6;

type Disturb = (processes: Processes, random: ReturnType<typeof seededRandom>) => Promise<void>;

/** Every so often an island is killed, stopped or cut off, whichever the seed says. */
const islands: Disturb = async (processes, random) => {
  while (!processes.over) {
    await sleep(EVERY_MS * (0.5 + random.uniform()));
    const there = processes.members;
    if (there.length === 0 || processes.over) continue;
    const name = there[random.integer(there.length)]!;
    const awayMs = 1_000 + random.integer(5_000);
    const kind = ['kill', 'pause', 'cut'][random.integer(3)];
    console.error(`  ${kind} ${name} for ${(awayMs / 1000).toFixed(1)} s`);
    if (kind === 'kill') void processes.killIsland(name, awayMs);
    else if (kind === 'pause') void processes.pauseIsland(name, awayMs);
    else void processes.cutIsland(name, awayMs);
  }
};

/**
 * The coordinator is killed at random instants, also while it comes back; but where it did not get to a merge so many times, as the machine
 * is slow, it is let be until it has.
 */
const coordinator =
  (meanMs: number): Disturb =>
  async (processes, random) => {
    let inVain = 0;
    while (!processes.over) {
      await sleep(meanMs * 2 * random.uniform());
      inVain = processes.isMerging ? 0 : inVain + 1;
      while (inVain >= MOST_IN_VAIN && !processes.isMerging && !processes.over) await sleep(200);
      processes.killCoordinator();
    }
  };
const MOST_IN_VAIN = 5;

/** The coordinator is killed at random instants, once it has merged since the last time: so that a slow machine gets anywhere. */
const coordinatorAtWork =
  (meanMs: number): Disturb =>
  async (processes, random) => {
    while (!processes.over) {
      while (!processes.isMerging && !processes.over) await sleep(200);
      await sleep(meanMs * 2 * random.uniform());
      processes.killCoordinator();
    }
  };

/** Each island fails with 5 % every 10 to 20 s, and is away 10 to 30 s; in runs of less than five minutes all of it in fewer seconds. */
const SPEED_UP = Math.max(1, 5 / MINUTES);
const failures: Disturb = async (processes, random) => {
  const lives = async (name: string): Promise<void> => {
    while (!processes.over) {
      await sleep((10_000 + random.integer(10_000)) / SPEED_UP);
      if (processes.over || random.uniform() >= 0.05) continue;
      await processes.killIsland(name, (10_000 + random.integer(20_000)) / SPEED_UP);
    }
  };
  while (processes.members.length < ISLANDS && !processes.over) await sleep(100);
  await Promise.all(processes.members.map(lives));
};

interface Outcome {
  readonly summary: Summary;
  readonly books: Books;
  readonly processes: Processes;
  readonly seconds: number;
}

async function live(name: string, setup: Partial<Setup>, disturb?: Disturb): Promise<Outcome> {
  console.error(`${name} …`);
  const whole = { name, islands: ISLANDS, steps: 100, outer: DECOUPLED, leaseS: 4, ...setup };
  const processes = new Processes(whole);
  const startMs = performance.now();
  const running = processes.run();
  if (disturb !== undefined) void disturb(processes, seededRandom(SEED));
  const summary = await running;
  const seconds = (performance.now() - startMs) / 1000;
  const books = await checkBooks(processes.runFolder, Number(whole.outer.fragments));
  console.error(
    `  ${seconds.toFixed(0)} s, loss ${summary.validationLoss.after?.toFixed(4)}, ${books.merges} merges, ${books.wrongVersions} lost or doubled, ${books.doubledRounds} rounds twice`,
  );
  processes.forget();
  return { summary, books, processes, seconds };
}

/** Share of the time that islands were there (from `training` to `gone`) whose tokens were merged. */
function goodput({ processes, summary, books }: Outcome): { readonly share: number; readonly note: string } {
  const since = new Map<string, number>();
  let aliveMs = 0;
  for (const { atMs, record } of processes.records) {
    if (record.kind !== 'island') continue;
    const began = since.get(record.island);
    if (began !== undefined && record.status !== 'training') {
      aliveMs += atMs - began;
      since.delete(record.island);
    }
    if (record.status === 'training') since.set(record.island, atMs);
  }
  const training = processes.records.find(({ record }) => record.kind === 'phase' && record.phase === 'training')!.atMs;
  const over = processes.records.find(({ record }) => record.kind === 'phase' && record.phase === 'concluding')!.atMs;
  for (const began of since.values()) aliveMs += over - Math.max(began, training);
  const { tokens, computeS } = summary.islandDetails.reduce(
    (sum, island) => ({ tokens: sum.tokens + island.tokens, computeS: sum.computeS + island.computeS }),
    { tokens: 0, computeS: 0 },
  );
  const merged = books.mergedTokens / tokens;
  const computing = Math.min(1, (1000 * computeS) / aliveMs);
  const note = `${(100 * merged).toFixed(1)} % of what was trained was merged; ${(100 * computing).toFixed(1)} % of living time computing`;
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
  // As it goes: a run of many minutes may be stopped.
  console.error(`  ${id}: ${Number(value.toPrecision(4))} ${unit}${target === null ? '' : ` (${target})`}  ${note}`);
};
const wanted = (part: string): boolean => values.only.length === 0 || values.only.includes(part);
let wrong = 0;

console.error(`seed ${SEED}; one undisturbed run is to take ${MINUTES} min`);
const pace = await live('pace', { steps: 150 });
const training = pace.summary.islandDetails.reduce((most, island) => Math.max(most, island.computeS), 0) / 150;
const steps = Math.max(60, Math.round((60 * MINUTES) / training));
console.error(`${(1000 * training).toFixed(0)} ms a step: ${steps} steps`);

const calm = await live('undisturbed', { steps });
figure(
  'undisturbed.loss',
  calm.summary.validationLoss.after!,
  'nats/token',
  null,
  null,
  `${steps} steps, ${calm.seconds.toFixed(0)} s`,
);

/** @param calm the undisturbed run of as many steps */
function report(id: string, outcome: Outcome, calm: Outcome): void {
  const { books, summary, processes } = outcome;
  // A merge that the run counts and that nobody wrote down is lost as well.
  const lost = books.wrongVersions + books.doubledRounds + Math.abs(books.merges - summary.merges);
  wrong += lost;
  const gap = summary.validationLoss.after! / calm.summary.validationLoss.after! - 1;
  figure(`${id}.lost-or-doubled`, lost, 'merges', lost === 0, '0', `of ${books.merges}`);
  const isShort = summary.steps < calm.summary.steps;
  const loss = `loss ${summary.validationLoss.after!.toFixed(4)}`;
  const short = `${loss}; the run was short, ${summary.steps} of ${calm.summary.steps} steps: no comparison`;
  figure(`${id}.loss-gap`, 100 * gap, '%', isShort ? null : gap <= 0.01, '≤ 1 %', isShort ? short : loss);
  const times = processes.recoveriesMs.toSorted((a, b) => a - b);
  if (times.length === 0) return;
  const at = (share: number): number => times[Math.min(times.length - 1, Math.floor(share * times.length))]! / 1000;
  const spread = `least ${at(0).toFixed(1)}, 90 % ${at(0.9).toFixed(1)}, most ${at(1).toFixed(1)} s`;
  figure(`${id}.kills`, processes.coordinatorKills, 'kills of the coordinator', null, null);
  figure(`${id}.recovery`, at(0.5), 's to the next merge', null, null, spread);
}

/** One of five islands lies, strangers are at the door, the line to the database fails, and the coordinator is killed, all at once. */
async function hostile(database: Database): Promise<void> {
  // How far it comes depends on what strangers leave of the processor: on two cores a fifth. It is compared with a run of as many steps.
  const hostileSteps = Math.min(steps, Math.max(120, Math.round(steps / 5)));
  const undisturbed = await live('undisturbed-as-short', { steps: hostileSteps });
  let strangersSent = (): number => 0;
  let harms = Promise.resolve(0);
  const everything: Disturb = async (processes, random) => {
    harms = harm(database, processes, random, EVERY_MS / 2);
    strangersSent = await crowd(processes, STRANGERS_PER_S);
    await coordinatorAtWork(Math.max(10_000, EVERY_MS))(processes, random);
  };
  try {
    const setup = { steps: hostileSteps, islands: ISLANDS + 1, liars: 1, store: database.url, leaseS: 8 };
    const outcome = await live('hostile', setup, everything);
    const minutes = outcome.seconds / 60;
    report('hostile', outcome, undisturbed);
    reportLiars('hostile', outcome);
    const { mostBytes } = outcome.processes;
    const beside = `${(mostBytes / undisturbed.processes.mostBytes).toFixed(2)} × that of the undisturbed run`;
    figure('hostile.strangers', strangersSent() / (60 * minutes), 'a second', null, null, 'of sixteen kinds');
    figure('hostile.database-harmed', await harms, 'times', null, null, 'cut, ended, slow, silent, away, answers lost');
    figure('hostile.memory', mostBytes / 1e6, 'MB', mostBytes <= MOST_BYTES, `≤ ${MOST_BYTES / 1e6} MB`, beside);
  } finally {
    await database.stop();
  }
}

function reportLiars(id: string, outcome: Outcome): void {
  const told = outcome.processes.records.map(({ record }) => record);
  const honest = told.filter((r) => r.kind === 'offence' && r.island !== `island-${ISLANDS + 1}`).length;
  const out = told.filter((r) => r.kind === 'left-out').length;
  const doubted = told.filter((r) => r.kind === 'doubted').length;
  wrong += honest;
  const note = `${out} contributions left out, ${doubted} doubts`;
  figure(`${id}.honest-offences`, honest, 'offences', honest === 0, '0', note);
}

if (wanted('islands')) report('islands', await live('islands', { steps }, islands), calm);
if (wanted('coordinator')) report('coordinator', await live('coordinator', { steps }, coordinator(MEAN_KILL_MS)), calm);
if (wanted('both')) {
  const both: Disturb = async (processes, random) => {
    // A coordinator takes some three seconds to come back: killed much more often than that, it does nothing else.
    await Promise.all([islands(processes, random), coordinator(Math.max(10_000, EVERY_MS))(processes, random)]);
  };
  report('both', await live('both', { steps }, both), calm);
}
if (wanted('liars')) {
  // One of five: the four others are those of the undisturbed run.
  const outcome = await live('liars', { steps, islands: ISLANDS + 1, liars: 1 });
  report('liars', outcome, calm);
  reportLiars('liars', outcome);
}
if (wanted('hostile')) {
  const database = await databaseBehindProxy();
  if (database === undefined) console.error('hostile: left out, as PostgreSQL is not installed (npm test installs it)');
  else await hostile(database);
}
if (wanted('goodput')) {
  const decoupled = await live('decoupled', { steps, outer: FRUGAL, leaseS: 4 }, failures);
  const rounds = await live('rounds', { steps, outer: ROUNDS, leaseS: 4 }, failures);
  const [undisturbed, withFailures, inRounds] = [calm, decoupled, rounds].map((outcome) => goodput(outcome));
  figure('goodput.undisturbed', 100 * undisturbed!.share, '% of living time', null, null, undisturbed!.note);
  const { share, note } = withFailures!;
  figure('goodput.decoupled', 100 * share, '% of living time', share >= 0.95, '≥ 95 %', note);
  figure('goodput.rounds', 100 * inRounds!.share, '% of living time', null, null, inRounds!.note);
}

publish('chaos', startedAt, figures, values.json);
process.exitCode = wrong === 0 ? 0 : 1;

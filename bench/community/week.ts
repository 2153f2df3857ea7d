/** Simulated days of a community: tenants submit at night, and homes train in two shifts, with seeded faults. */
import { writeFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { HostedJob } from '../../src/api/schemas/community.ts';
import { type Random, seededRandom } from '../../src/util/random.ts';
import type { Figure } from '../common/figures.ts';
import { jobIdOf, monotonicMs, type Sample } from './activity.ts';
import { Audit } from './audit.ts';
import { SharedClock } from './clock.ts';
import { HOMES, Home } from './home.ts';
import { isSound, isWithinHours, planJobs } from './jobs.ts';
import { loopDelayFigure, sendLargeInputs, withLoopProbe } from './loop-delay.ts';
import type { World } from './machine.ts';
import { type Network, processesIn } from './network.ts';
import { Server } from './server.ts';
import { Tenant } from './tenant.ts';
import { type JobOutcome, type Submission, weekFigures } from './week-figures.ts';

export interface WeekPlan {
  readonly days: number;
  readonly jobs: number;
  readonly seed: number;
}

const HOUR_MS = 3_600_000;
const SUBMISSION_UTC_HOUR = 3;
/** The longest real time for which two homes are on. A slow machine needs longer, but misses no other target. */
const MAX_SHIFT_MS = 600_000;
/** Homes boot this long before their quiet hours end, so that orders must match when a window opens. */
const BOOT_LEAD_MS = 20_000;
/** Time for running processes to notice a skip of the clock. */
const SKIP_MS = 2_000;
const TENANTS = ['physics', 'history', 'biology'];

interface Community {
  readonly clock: SharedClock;
  readonly server: Server;
  readonly homes: readonly Home[];
  readonly tenants: readonly Tenant[];
  readonly audit: Audit;
  readonly submitted: Submission[];
  readonly samples: Sample[];
  /** The faults so far, and the shifts that ended in the middle of their work. */
  readonly counts: { faults: number; cutShifts: number; stepsOutsideHours: number };
}

export async function runWeek(plan: WeekPlan, network: Network, base: World): Promise<readonly Figure[]> {
  // No time zone of a home changes its offset in June.
  const startMs = Date.UTC(new Date().getUTCFullYear() + 1, 5, 1);
  const clock = new SharedClock(base.folder, startMs);
  const world = { ...base, environment: { ...base.environment, ...clock.environment } };
  const server = await Server.start(network, withLoopProbe(world));
  await server.machine.heliotrope('community', 'providers', 'approved');
  const [homes, tenants]: [Home[], Tenant[]] = [[], []];
  for (const setup of HOMES) homes.push(await Home.connect(setup, server, network, world));
  for (const name of TENANTS) tenants.push(await Tenant.logIn(name, server, network, world));
  const random = seededRandom(plan.seed);
  const counts = { faults: 0, cutShifts: 0, stepsOutsideHours: 0 };
  const community: Community = {
    clock,
    server,
    homes,
    tenants,
    audit: new Audit(server),
    submitted: [],
    samples: [],
    counts,
  };
  const jobs = planJobs(plan.jobs, tenants.length, Math.max(2, plan.days - 1), random);

  const shifts = planShifts(plan, random);

  for (let day = 0; day < plan.days; day++) {
    const atHour = (hour: number): number => startMs + (24 * day + hour) * HOUR_MS;
    await skipTo(community, atHour(SUBMISSION_UTC_HOUR));
    const areHomesKnown = homes.every((home) => home.setup.flaw !== undefined || stepsOf([home]) > 0);
    for (const job of jobs.filter(({ night }) => night === day))
      community.submitted.push({ job, areHomesKnown, ...(await tenants[job.tenant]!.submit(job)) });
    if (day === 0) await sendLargeInputs(server.machine, tenants[0]!.machine);
    for (const [hour, group] of Map.groupBy(homes, ({ setup }) => setup.opensUtcHour)) {
      const names = group.map(({ setup }) => setup.name).join(', ');
      console.error(`day ${day + 1}, ${hour}:00 UTC, after ${(process.uptime() / 60).toFixed(1)} min: ${names}`);
      await skipTo(community, atHour(hour) - BOOT_LEAD_MS);
      await runShift(community, group, shifts.shift()!, atHour(hour));
    }
  }
  // Withheld credits are refunded after a day.
  await skipTo(community, clock.nowMs + 25 * HOUR_MS);
  const figures = await figuresOf(plan, community);
  for (const { machine } of [server, ...homes]) machine.cutPower();
  return [...figures, loopDelayFigure(world)];
}

async function skipTo({ clock, audit }: Community, timeMs: number): Promise<void> {
  audit.recordLeases();
  clock.skipTo(timeMs);
  await sleep(SKIP_MS);
}

const jobsOf = async ({ server }: Community): Promise<readonly HostedJob[]> =>
  JSON.parse(await server.machine.heliotrope('community', 'jobs', '--json')) as HostedJob[];

interface Shift {
  readonly fault: string;
  /** From the first step to the fault. */
  readonly faultDelayMs: number;
  /** The share of the waiting steps after which the homes go off. Undefined: when all jobs have ended. */
  readonly share: number | undefined;
  readonly endings: readonly string[];
}

/**
 * All choices are drawn first, so that a seed gives the same faults at any speed. Until the last day, the first shift
 * leaves work to the second, and every other evening leaves work for the next day.
 */
function planShifts({ days }: WeekPlan, random: Random): Shift[] {
  const pick = (names: readonly string[]): string => names[random.integer(names.length)]!;
  let unused: readonly string[] = [];
  return Array.from({ length: 2 * days }, (_, index) => {
    // Every kind of fault occurs before one is repeated.
    if (unused.length === 0) unused = Object.keys(FAULTS);
    const fault = pick(unused);
    unused = unused.filter((name) => name !== fault);
    const isCut = index < 2 * (days - 1) && index % 4 !== 3;
    return {
      fault,
      faultDelayMs: 4_000 * random.uniform(),
      share: isCut ? 0.4 + 0.4 * random.uniform() : undefined,
      endings: [pick(Object.keys(ENDINGS)), pick(Object.keys(ENDINGS))],
    };
  });
}

/** @param jobs default: all */
function stepsOf(homes: readonly Home[], jobs?: readonly Submission[]): number {
  const ids = jobs && new Set(jobs.map(({ id }) => id));
  const steps = homes.flatMap((home) => home.events.filter(({ tokens }) => tokens !== undefined));
  return ids === undefined ? steps.length : steps.filter((step) => ids.has(jobIdOf(step)!)).length;
}

/** Samples the homes' processes every second, from the end of their quiet hours. */
function observe(
  { clock, server, samples }: Community,
  homes: readonly Home[],
  jobs: readonly string[],
  opensMs: number,
): NodeJS.Timeout {
  return setInterval(() => {
    if (clock.nowMs < opensMs || !server.isServing) return;
    const on = homes.filter(({ hasBooted }) => hasBooted);
    samples.push({
      homes: on.map(({ network }) => processesIn(network.namespace).map(Number)),
      jobs,
      atMs: monotonicMs(),
    });
  }, 1_000);
}

async function runShift(community: Community, group: readonly Home[], shift: Shift, opensMs: number): Promise<void> {
  const { homes, server, submitted, counts } = community;
  const endMs = performance.now() + MAX_SHIFT_MS;
  const pair = group.filter(({ setup }) => setup.flaw === undefined);
  const closed = submitted.filter(({ job }) => !isWithinHours(job, new Date(opensMs).getUTCHours()));
  const due = submitted.filter((each) => isSound(each.job) && !closed.includes(each));
  const dueIds = due.map(({ id }) => id);
  const closedSteps = stepsOf(homes, closed);
  const submittedSteps = due.reduce((sum, { job }) => sum + job.totalSteps, closedSteps);
  const before = pair.map((home) => stepsOf([home]));
  const lastStep =
    stepsOf(homes) + (shift.share ?? Number.POSITIVE_INFINITY) * Math.max(1, submittedSteps - stepsOf(homes));
  const isDone = ({ id, endedAtS }: HostedJob): boolean => endedAtS !== null || !dueIds.includes(id);
  let isFaultDue = true;
  for (const home of group) home.switchOn();
  using sampler = observe(community, pair, dueIds, opensMs);
  for (let second = 1; performance.now() < endMs; second++) {
    await sleep(1_000);
    const victim = pair.find((home, i) => stepsOf([home]) > before[i]!);
    if (isFaultDue && victim !== undefined) {
      isFaultDue = false;
      await sleep(shift.faultDelayMs);
      console.error(`  ${victim.setup.name} trains: ${shift.fault}`);
      await FAULTS[shift.fault]!(victim, server);
      counts.faults++;
    }
    if (!isFaultDue && stepsOf(homes) >= lastStep) break;
    // Each look starts a process, so look often only near the end.
    const isLookDue = second % (stepsOf(homes) >= submittedSteps ? 5 : 30) === 0;
    if (isLookDue && (await jobsOf(community)).every(isDone)) break;
  }
  clearInterval(sampler);
  for (const home of group) if (!pair.includes(home)) home.machine.suspend();
  counts.stepsOutsideHours += stepsOf(homes, closed) - closedSteps;
  if (stepsOf(homes) < submittedSteps) counts.cutShifts++;
  const endings = pair.map(({ setup }, i) => `${setup.name} ${shift.endings[i]}`).join(', ');
  console.error(`  after ${stepsOf(homes)} of ${submittedSteps} steps: ${endings}`);
  await Promise.all(pair.map((home, i) => ENDINGS[shift.endings[i]!]!(home)));
}

const OUTAGE_MS = 5_000;

const FAULTS: Readonly<Record<string, (home: Home, server: Server) => Promise<void>>> = {
  'the server is killed': async (_, server) => {
    await server.machine.stop('SIGKILL');
    await sleep(OUTAGE_MS);
    await server.serve();
  },
  'the server restarts': async (_, server) => {
    await server.machine.stop('SIGTERM');
    await server.serve();
  },
  'the home loses power': async (home) => {
    home.machine.cutPower();
    await sleep(OUTAGE_MS);
    home.switchOn();
  },
  'the home gets a new address': async (home) => home.network.changeAddress(),
};

const ENDINGS: Readonly<Record<string, (home: Home) => Promise<void>>> = {
  sleeps: async ({ machine }) => machine.suspend(),
  'loses power': async ({ machine }) => machine.cutPower(),
  'shuts down': async ({ machine }) => {
    await machine.stop('SIGTERM');
    machine.cutPower();
  },
};

async function figuresOf(plan: WeekPlan, community: Community): Promise<readonly Figure[]> {
  const { server, homes, tenants, audit, submitted, samples, counts } = community;
  const jobs: JobOutcome[] = [];
  for (const tenant of tenants)
    for (const view of await tenant.jobs()) {
      const isDownloaded = view.state === 'succeeded' && (await tenant.download(view));
      jobs.push({ ...submitted.find(({ id }) => id === view.id)!, view, isDownloaded });
      if (!isDownloaded)
        console.error(`${view.name} is ${view.state} at step ${view.step}: ${view.error?.what ?? view.status.reason}`);
    }
  // For the diagnosis of a missed target.
  writeFileSync(path.join(server.machine.folder, 'week.json'), JSON.stringify({ jobs, samples }));
  const findings = await audit.findings(jobs.map(({ view }) => view));
  for (const fault of findings.faults) console.error(fault);
  return weekFigures({
    ...{ jobs, homes, samples, findings, stepsOutsideHours: counts.stepsOutsideHours },
    unexpectedExits: [server, ...homes].reduce((sum, { machine }) => sum + machine.unexpectedExits, 0),
    note: `${plan.days} simulated days; ${counts.faults} faults; ${counts.cutShifts} shifts ended with work left; load average ${loadavg()[2]!.toFixed(1)}; seed ${plan.seed}`,
  });
}

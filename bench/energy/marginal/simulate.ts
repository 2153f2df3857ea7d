/**
 * A fleet that the production scheduler places jobs on, in steps of five minutes. In each step the machines that
 * are awake tell it their current rate, which is published before it applies, and nothing else: no forecast, no future
 * job and no coming failure.
 */

import { diskIntervalMs } from '../../../src/coordinator/core/lifecycle/intervals.ts';
import { loneRoundMs } from '../../../src/coordinator/core/schedule/round-plan.ts';
import { MIN_EXCHANGE_UPLOADS } from '../../../src/coordinator/core/schedule/timing.ts';
import { backupIntervalMs } from '../../../src/coordinator/features/hand-over/server-uploads.ts';
import { SUSTAINABLE_WEB_DESIGN } from '../../../src/energy/accounting/index.ts';
import { EmissionsHistory, HOUR_S, type Outlook } from '../../../src/energy/queue/outlook.ts';
import {
  type Decision,
  jointSpeed,
  placeJobs,
  type QueuedJob,
  TUNING,
  type Tuning,
  uncertaintyOf,
} from '../../../src/energy/queue/place-jobs.ts';
import { RecentLoad } from '../../../src/energy/queue/recent-load.ts';
import { type Fit, type Machine, SLEEP_POLL_S } from '../../../src/energy/queue/supply.ts';
import { planWakeUps } from '../../../src/energy/queue/wake-plan.ts';
import { LORA_CRITICAL_ISLANDS } from '../../../src/energy/schedule/returns.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { DAY_STEPS, meanAt, type Rates, STEP_S } from './series.ts';

/** All assumed: gaming PCs that fine-tune an 8 B model with LoRA of rank 16, and a mini PC as the server. */
export const ASSUMED = {
  machines: 8,
  trainW: 350,
  idleW: 60,
  sleepW: 3,
  /** With `machine.sleep: between-jobs`, a wake-up without work lasts this long. */
  pollS: 120,
  serverW: 15,
  workS: 24 * HOUR_S,
  tokensPerS: 1_000,
  tokensPerStep: 16_384,
  maxIslands: 4,
  /** The adapter in float32, which a round uploads and several islands also download, and AdamW's state in bfloat16, which a backup uploads. */
  weightsGB: 0.168,
  stateGB: 0.168,
  upGBPerS: 0.0025,
  /** The round of several islands: a 200th of the job, as the measured schedule plans it for this model. */
  sharedRoundS: 432,
  /** A machine loads the base and the job's state at training power. The previous one uploads at idle power. */
  loadS: 180,
  unloadS: 200,
  /** Jobs choose among these bases. A machine downloads one at idle power, and keeps it. */
  bases: 3,
  baseGB: 16,
  downloadS: 1_280,
  /** A machine fails, or its owner takes it, without notice. Its round is lost. */
  betweenFailuresS: 100 * HOUR_S,
  failureS: 2 * HOUR_S,
  /** The share of the rounds that is computed again to verify them. */
  verifiedShare: 0.02,
} as const;

export interface Scenario {
  /** The deadline, as a multiple of the job's time on one machine. */
  readonly slack: number;
  /** The jobs' work as a share of the machines' time. */
  readonly load: number;
  readonly sleeps: boolean;
  /** The same jobs arrive at a fleet of this size; by default the assumed one. */
  readonly machines?: number;
  /** By default, the factor that the product assumes. */
  readonly whPerGB?: number;
  /** Jobs start at once and keep their machine, as they do without a deadline. */
  readonly atOnce?: boolean;
  /** As on a server that also gets jobs without a deadline. */
  readonly expectsRush?: boolean;
  readonly tuning?: Tuning;
  readonly persistence?: number;
}

export const PARTS = ['training', 'waiting', 'hand-overs', 'lost-work', 'verification', 'server', 'network'] as const;
export type Part = (typeof PARTS)[number];

export interface SimulatedJob {
  readonly arrivalStep: number;
  /** Infinite if the job has not ended with the series. */
  endS: number;
  readonly deadlineS: number;
  tokensLeft: number;
  /** Its starts on any machine, and those of them on the machine where it had paused. */
  handOvers: number;
  resumes: number;
}

export interface Outcome {
  readonly jobs: readonly SimulatedJob[];
  /** [part][step], gCO2e. */
  readonly grams: Readonly<Record<Part, Float64Array>>;
  /** Per machine: the wake-ups that found no work. */
  readonly wakeUpsPerDay: number;
  /** The part of `waiting` that is due to them, gCO2e. */
  readonly wakeUpG: number;
}

interface Job extends SimulatedJob {
  readonly id: string;
  readonly base: number;
  deniedSinceS: number | null;
  backedUpS: number;
  pausedOn: Home | undefined;
  /** Whether only that machine has the current optimizer state. */
  isStateAway: boolean;
}

interface Home {
  readonly id: string;
  readonly zone: number;
  job: Job | undefined;
  sinceS: number;
  /** The time left to wait for the job's state, to download the base, and to load the job. */
  waitS: number;
  downloadS: number;
  loadS: number;
  /** The time trained since the last merge. */
  roundS: number;
  downUntilS: number;
  /** Without a job, the machine sleeps until then. */
  wakeS: number;
}

/** What the server knows of a zone: the rates that its machines have reported, the last of them, and its outlook. */
interface Grid {
  readonly history: EmissionsHistory;
  reportedGPerKWh: number;
  outlook: { readonly hour: number; readonly value: Outlook } | undefined;
}

const { weightsGB, stateGB, upGBPerS } = ASSUMED;
/** The weights and the state go up from one machine, and down to the next. */
const HAND_OVER_GB = 2 * (weightsGB + stateGB);
const LONE_ROUND_S =
  loneRoundMs(
    (1_000 * MIN_EXCHANGE_UPLOADS * weightsGB) / upGBPerS,
    diskIntervalMs(1e9 * (weightsGB + stateGB)),
    1_000 * ASSUMED.workS,
  ) / 1_000;
const STEPS = (ASSUMED.workS * ASSUMED.tokensPerS) / ASSUMED.tokensPerStep;
const BACKUP_S = backupIntervalMs(1e9 * stateGB, (1_000 * stateGB) / upGBPerS, STEPS) / 1_000;
const ZONES = ['north', 'south'];
const TOKENS = ASSUMED.workS * ASSUMED.tokensPerS;
/** Jobs arrive on quarter hours. */
const ARRIVAL_STEPS = 900 / STEP_S;

/** Poisson arrivals in the steps from `first` to before `last`. */
export function arrivalsOf(load: number, first: number, last: number): number[] {
  const random = seededRandom(55);
  const meanSteps = ASSUMED.workS / STEP_S / (load * ASSUMED.machines);
  const steps: number[] = [];
  for (let at = first; ;) {
    at -= meanSteps * Math.log(1 - random.uniform());
    if (at >= last) return steps;
    steps.push(ARRIVAL_STEPS * Math.floor(at / ARRIVAL_STEPS));
  }
}

/** Runs the steps from `first` to before `last`. Jobs arrive as long as their deadlines are in that time. */
export function simulate(rates: Rates, scenario: Scenario, first: number, last: number): Outcome {
  return new Fleet(rates, scenario).run(first, last);
}

class Fleet {
  readonly #rates: Rates;
  readonly #scenario: Scenario;
  readonly #homes: readonly Home[];
  readonly #grids: readonly Grid[];
  readonly #cached = Array.from({ length: ASSUMED.bases }, () => new Set<string>());
  readonly #grams: Outcome['grams'];
  readonly #random = seededRandom(56);
  readonly #load = new RecentLoad();
  #active: Job[] = [];
  #step = 0;
  #wakeUps = 0;
  #wakeUpG = 0;

  constructor(rates: Rates, scenario: Scenario) {
    const { zones } = rates;
    this.#rates = rates;
    this.#scenario = scenario;
    this.#homes = Array.from({ length: scenario.machines ?? ASSUMED.machines }, (_, i) => ({
      ...{ id: `home-${i}`, zone: i % zones.length, job: undefined },
      ...{ sinceS: 0, waitS: 0, downloadS: 0, loadS: 0, roundS: 0, downUntilS: 0 },
      wakeS: rates.startS + i * 900,
    }));
    this.#grids = zones.map(() => ({ history: new EmissionsHistory(), reportedGPerKWh: 0, outlook: undefined }));
    const series = PARTS.map((part) => [part, new Float64Array(zones[0]!.length)]);
    this.#grams = Object.fromEntries(series);
  }

  get #nowS(): number {
    return this.#rates.startS + this.#step * STEP_S;
  }

  run(first: number, last: number): Outcome {
    const { slack, load } = this.#scenario;
    const jobs = arrivalsOf(load, first, last - (slack * ASSUMED.workS) / STEP_S).map(
      (arrivalStep, i): Job => ({
        ...{ id: String(i), arrivalStep, base: i % ASSUMED.bases, tokensLeft: TOKENS },
        ...{ endS: Number.POSITIVE_INFINITY, handOvers: 0, deniedSinceS: null, backedUpS: 0 },
        ...{ resumes: 0, pausedOn: undefined, isStateAway: false },
        deadlineS: this.#rates.startS + arrivalStep * STEP_S + slack * ASSUMED.workS,
      }),
    );
    let next = 0;
    for (this.#step = Math.max(1, first - 15 * DAY_STEPS); this.#step < last; this.#step++) {
      const awake = this.#homes.filter((home) => this.#isAwake(home));
      for (const zone of this.#grids.keys()) if (awake.some((home) => home.zone === zone)) this.#report(zone);
      if (this.#step < first) {
        for (const home of awake) home.wakeS = this.#nowS + SLEEP_POLL_S;
        continue;
      }
      while (jobs[next] !== undefined && jobs[next]!.arrivalStep <= this.#step) this.#active.push(jobs[next++]!);
      if (awake.length > 0) this.#place(awake);
      this.#advance(awake);
    }
    return {
      jobs,
      grams: this.#grams,
      wakeUpG: this.#wakeUpG,
      wakeUpsPerDay: (this.#wakeUps * DAY_STEPS) / (last - first) / this.#homes.length,
    };
  }

  #isAwake({ job, wakeS }: Home): boolean {
    return job !== undefined || !this.#scenario.sleeps || wakeS <= this.#nowS;
  }

  #report(zone: number): void {
    const grid = this.#grids[zone]!;
    const gPerKWh = this.#rates.zones[zone]![this.#step]!;
    grid.history.record(this.#nowS, gPerKWh);
    if (gPerKWh !== grid.reportedGPerKWh) [grid.reportedGPerKWh, grid.outlook] = [gPerKWh, undefined];
  }

  #outlookOf(grid: Grid): Outlook {
    const hour = Math.floor(this.#nowS / HOUR_S);
    if (grid.outlook?.hour !== hour) {
      const signal = { nowGPerKWh: grid.reportedGPerKWh };
      grid.outlook = { hour, value: grid.history.outlook(this.#nowS, signal, this.#scenario.persistence) };
    }
    return grid.outlook.value;
  }

  #machineOf({ id, zone }: Home): Machine {
    const standbyWatts = this.#scenario.sleeps ? ASSUMED.sleepW : ASSUMED.idleW;
    const outlook = this.#outlookOf(this.#grids[zone]!);
    return { id, islands: 1, watts: ASSUMED.trainW, standbyWatts, outlook, grid: ZONES[zone] };
  }

  #place(awake: readonly Home[]): void {
    const [nowS, homes] = [this.#nowS, this.#homes];
    const { tuning = TUNING, sleeps, expectsRush = false, atOnce = false } = this.#scenario;
    const fits = homes.map(
      (home): Fit => ({
        machine: this.#machineOf(home),
        tokensPerS: ASSUMED.tokensPerS,
        microPerToken: 0,
        isOpen: home.downUntilS <= nowS && awake.includes(home),
      }),
    );
    // The server gives up a state whose machine has missed its wake-up.
    for (const job of this.#active)
      if (job.pausedOn !== undefined && job.pausedOn.downUntilS > nowS && awake.includes(job.pausedOn))
        job.pausedOn = undefined;
    const jobs = this.#active.map((job) => this.#queued(job, fits, awake));
    this.#load.record(nowS, homes.filter(({ job }) => job !== undefined).length, homes.length);
    const decisions = placeJobs(jobs, nowS, this.#load.share, tuning);
    const assigned = new Map<string, Job>();
    for (const job of this.#active) {
      const { islands, isDenied } = decisions.get(job.id)!;
      job.deniedSinceS = isDenied ? (job.deniedSinceS ?? nowS) : null;
      for (const { machine } of islands) assigned.set(machine.id, job);
    }
    const changed = homes.filter((home) => home.job !== assigned.get(home.id));
    for (const home of changed) if (home.job !== undefined) this.#stop(home, decisions.get(home.job.id));
    for (const home of changed) if (assigned.has(home.id)) this.#start(home, assigned.get(home.id)!);
    if (!sleeps) return;
    const isFree = (home: Home): boolean => home.job === undefined && awake.includes(home);
    const free = fits.filter((_, i) => isFree(homes[i]!)).map(({ machine }) => machine);
    const asleep = homes.flatMap((home, i) =>
      awake.includes(home) ? [] : [{ machine: fits[i]!.machine, wakeAtS: home.wakeS }],
    );
    const plan = planWakeUps({ free, asleep, jobs, decisions, expectsRush: expectsRush || atOnce }, nowS, tuning);
    for (const home of awake) home.wakeS = plan.get(home.id) ?? nowS;
  }

  #queued(job: Job, fits: readonly Fit[], awake: readonly Home[]): QueuedJob {
    const { id, tokensLeft, deadlineS, deniedSinceS, pausedOn } = job;
    const { atOnce = false } = this.#scenario;
    const loadWh = (ASSUMED.trainW * ASSUMED.loadS) / HOUR_S;
    return {
      id,
      tokensLeft,
      deadlineS: atOnce ? null : deadlineS,
      finishByS: deadlineS,
      deniedSinceS,
      fits,
      uncertainty: uncertaintyOf((TOKENS - tokensLeft) / ASSUMED.tokensPerS),
      minIslands: 1,
      mayMove: true,
      maxIslands: atOnce ? 1 : ASSUMED.maxIslands,
      criticalIslands: LORA_CRITICAL_ISLANDS,
      maxMicroPerToken: 0,
      holds: this.#homes
        .filter((home) => home.job === job)
        .map(({ id: machine, sinceS, loadS }) => ({ machine, sinceS, isWorking: loadS === 0 })),
      cached: this.#cached[job.base]!,
      downloadWh: this.#networkWh(ASSUMED.baseGB),
      handOverWh: this.#networkWh(HAND_OVER_GB) + loadWh,
      resumeWh: this.#networkWh(weightsGB) + loadWh,
      pausedOn: pausedOn?.id,
      isStateAsleep: pausedOn !== undefined && !awake.includes(pausedOn),
    };
  }

  /** The machine uploads its round. In a pause, it uploads its optimizer state only if a backup is due. */
  #stop(home: Home, decision: Decision | undefined): void {
    const job = home.job!;
    job.pausedOn = decision?.pausedOn === home.id ? home : undefined;
    job.isStateAway = job.pausedOn !== undefined && this.#nowS - job.backedUpS < BACKUP_S;
    if (!job.isStateAway) job.backedUpS = this.#nowS;
    this.#use('hand-overs', ASSUMED.idleW * ASSUMED.unloadS, home.zone);
    this.#transfer(weightsGB + (job.isStateAway ? 0 : stateGB));
    home.job = undefined;
  }

  #start(home: Home, job: Job): void {
    const { pausedOn } = job;
    const downloadS = this.#cached[job.base]!.has(home.id) ? 0 : ASSUMED.downloadS;
    Object.assign(home, { job, sinceS: this.#nowS, roundS: 0, loadS: ASSUMED.loadS, downloadS });
    job.handOvers++;
    job.pausedOn = undefined;
    if (pausedOn === home) return void job.resumes++;
    this.#transfer(weightsGB + stateGB);
    if (pausedOn === undefined || !job.isStateAway) return;
    // Both machines idle during the upload of the state, which is also a backup.
    this.#transfer(stateGB);
    for (const { zone } of [pausedOn, home]) this.#use('hand-overs', (ASSUMED.idleW * stateGB) / upGBPerS, zone);
    home.waitS = stateGB / upGBPerS;
    job.backedUpS = this.#nowS;
  }

  #networkWh(gigabytes: number): number {
    return gigabytes * (this.#scenario.whPerGB ?? SUSTAINABLE_WEB_DESIGN.whPerGB);
  }

  #transfer(gigabytes: number): void {
    this.#use('network', HOUR_S * this.#networkWh(gigabytes));
  }

  #advance(awake: readonly Home[]): void {
    const { sleepW, idleW, pollS, serverW, betweenFailuresS, failureS } = ASSUMED;
    const awakeS = this.#scenario.sleeps ? pollS : STEP_S;
    for (const { zone } of awake.filter(({ job }) => job === undefined)) {
      this.#wakeUps++;
      this.#wakeUpG += (((idleW - sleepW) * awakeS) / 3.6e6) * this.#rates.zones[zone]![this.#step]!;
    }
    this.#use('server', serverW * STEP_S);
    for (const home of this.#homes.filter(({ job }) => job === undefined))
      this.#use('waiting', sleepW * STEP_S + (awake.includes(home) ? (idleW - sleepW) * awakeS : 0), home.zone);
    for (const job of this.#active) this.#train(job);
    this.#active = this.#active.filter(({ tokensLeft }) => tokensLeft > 0);
    for (const home of this.#homes)
      if (this.#random.uniform() < STEP_S / betweenFailuresS) {
        this.#loseRound(home);
        home.downUntilS = this.#nowS + STEP_S + failureS;
      }
  }

  #train(job: Job): void {
    const { trainW, idleW, tokensPerS, verifiedShare } = ASSUMED;
    const homes = this.#homes.filter((home) => home.job === job);
    const readyS = homes.map((home) => this.#prepare(home, job));
    const speeds = readyS.filter((seconds) => seconds > 0).map((seconds) => (tokensPerS * seconds) / STEP_S);
    if (speeds.length === 0) return;
    const tokens = STEP_S * jointSpeed(speeds, { minIslands: 1, criticalIslands: LORA_CRITICAL_ISLANDS });
    const share = Math.min(1, job.tokensLeft / tokens);
    job.tokensLeft = Math.max(0, job.tokensLeft - tokens);
    if (job.tokensLeft === 0) job.endS = this.#nowS + STEP_S - (1 - share) * Math.min(...readyS);
    for (const [i, home] of homes.entries()) {
      const seconds = share * readyS[i]!;
      this.#merge(home, job, seconds, homes.length === 1);
      this.#use('training', trainW * seconds, home.zone);
      this.#use('waiting', idleW * (readyS[i]! - seconds), home.zone);
      this.#use('verification', verifiedShare * trainW * seconds);
    }
  }

  /** Counts the traffic of the rounds that end within `seconds` of training, and of a backup if one is due. */
  #merge(home: Home, job: Job, seconds: number, isAlone: boolean): void {
    const roundS = isAlone ? LONE_ROUND_S : ASSUMED.sharedRoundS;
    const merges = Math.floor((Math.min(home.roundS, roundS) + seconds) / roundS);
    home.roundS = (Math.min(home.roundS, roundS) + seconds) % roundS;
    const backsUp = merges > 0 && this.#nowS - job.backedUpS >= BACKUP_S;
    if (backsUp) job.backedUpS = this.#nowS;
    this.#transfer((isAlone ? 1 : 2) * weightsGB * merges + (backsUp ? stateGB : 0));
  }

  /** @returns the seconds of this step that remain for training */
  #prepare(home: Home, { base }: Job): number {
    const leftS = STEP_S - home.waitS;
    const downloadS = Math.min(leftS, home.downloadS);
    const loadS = Math.min(leftS - downloadS, home.loadS);
    home.waitS = 0;
    home.downloadS -= downloadS;
    home.loadS -= loadS;
    if (home.downloadS === 0) this.#cached[base]!.add(home.id);
    this.#transfer((ASSUMED.baseGB * downloadS) / ASSUMED.downloadS);
    this.#use('hand-overs', ASSUMED.idleW * downloadS + ASSUMED.trainW * loadS, home.zone);
    return leftS - downloadS - loadS;
  }

  /** The work is trained again, so its emissions move from `training` to `lost-work`. */
  #loseRound(home: Home): void {
    const { job, roundS, zone } = home;
    if (job === undefined || job.tokensLeft === 0) return;
    job.tokensLeft += roundS * ASSUMED.tokensPerS;
    this.#use('training', -ASSUMED.trainW * roundS, zone);
    this.#use('lost-work', ASSUMED.trainW * roundS, zone);
    home.job = undefined;
  }

  /** @param zone undefined for the server and the network, which get the zones' mean rate */
  #use(part: Part, joules: number, zone?: number): void {
    const step = this.#step;
    const gPerKWh = zone === undefined ? meanAt(this.#rates, step) : this.#rates.zones[zone]![step]!;
    this.#grams[part][step]! += (joules / 3.6e6) * gPerKWh;
  }
}

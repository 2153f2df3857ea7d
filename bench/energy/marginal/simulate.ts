/**
 * A fleet that the production scheduler places jobs on, in steps of 15 minutes. In each step the machines that are
 * awake tell it their rates of the step before, and nothing else: no forecast, no future job and no coming failure.
 */

import { diskIntervalMs } from '../../../src/coordinator/core/intervals.ts';
import { loneRoundMs } from '../../../src/coordinator/core/round-plan.ts';
import { MIN_EXCHANGE_UPLOADS } from '../../../src/coordinator/core/timing.ts';
import { backupIntervalMs } from '../../../src/coordinator/features/hand-over/server-uploads.ts';
import { SUSTAINABLE_WEB_DESIGN } from '../../../src/energy/accounting/index.ts';
import { EmissionsHistory, HOUR_S, type Outlook } from '../../../src/energy/queue/outlook.ts';
import {
  jointSpeed,
  placeJobs,
  type QueuedJob,
  TUNING,
  type Tuning,
  uncertaintyOf,
} from '../../../src/energy/queue/place-jobs.ts';
import { RecentLoad } from '../../../src/energy/queue/recent-load.ts';
import { type Fit, SLEEP_POLL_S } from '../../../src/energy/queue/supply.ts';
import { LORA_CRITICAL_ISLANDS } from '../../../src/energy/schedule/returns.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { DAY_STEPS, meanAt, type Rates, STEP_S } from './series.ts';

/** All assumed: gaming PCs that fine-tune an 8 B model with LoRA of rank 16, and a mini PC as the server. */
export const ASSUMED = {
  machines: 8,
  trainW: 350,
  idleW: 60,
  sleepW: 3,
  /** With `machine.sleep: between-jobs`, a machine wakes for this long to ask for work. */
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
  /** The time from one wake-up to the next, if not the product's. */
  readonly pollEveryS?: number;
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
  handOvers: number;
}

export interface Outcome {
  readonly jobs: readonly SimulatedJob[];
  /** [part][step], gCO2e. */
  readonly grams: Readonly<Record<Part, Float64Array>>;
}

interface Job extends SimulatedJob {
  readonly id: string;
  readonly base: number;
  deniedSinceS: number | null;
  backedUpS: number;
}

interface Home {
  readonly id: string;
  readonly zone: number;
  job: Job | undefined;
  sinceS: number;
  /** The time left to download the base, and to load the job. */
  downloadS: number;
  loadS: number;
  /** The time trained since the last merge. */
  roundS: number;
  downUntilS: number;
  /** Without a job, the machine sleeps until then. */
  wakeS: number;
  /** What the server knows: the rates that the machine has reported, the last of them, and the outlook of an hour. */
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
const TOKENS = ASSUMED.workS * ASSUMED.tokensPerS;
const networkWh = (gigabytes: number): number => gigabytes * SUSTAINABLE_WEB_DESIGN.whPerGB;

/** Poisson arrivals in the steps from `first` to before `last`. */
export function arrivalsOf(load: number, first: number, last: number): number[] {
  const random = seededRandom(55);
  const meanSteps = ASSUMED.workS / STEP_S / (load * ASSUMED.machines);
  const steps: number[] = [];
  for (let at = first; ; ) {
    at -= meanSteps * Math.log(1 - random.uniform());
    if (at >= last) return steps;
    steps.push(Math.floor(at));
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
  readonly #cached = Array.from({ length: ASSUMED.bases }, () => new Set<string>());
  readonly #grams: Outcome['grams'];
  readonly #random = seededRandom(56);
  readonly #load = new RecentLoad();
  #active: Job[] = [];
  #step = 0;

  constructor(rates: Rates, scenario: Scenario) {
    const { zones } = rates;
    this.#rates = rates;
    this.#scenario = scenario;
    this.#homes = Array.from({ length: ASSUMED.machines }, (_, i) => ({
      ...{ id: `home-${i}`, zone: i % zones.length, job: undefined },
      ...{ sinceS: 0, downloadS: 0, loadS: 0, roundS: 0, downUntilS: 0 },
      ...{ wakeS: rates.startS + i * STEP_S, history: new EmissionsHistory(), reportedGPerKWh: 0, outlook: undefined },
    }));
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
        deadlineS: this.#rates.startS + arrivalStep * STEP_S + slack * ASSUMED.workS,
      }),
    );
    let next = 0;
    for (this.#step = Math.max(1, first - 15 * DAY_STEPS); this.#step < last; this.#step++) {
      const awake = this.#homes.filter((home) => this.#isAwake(home));
      for (const home of awake) this.#report(home);
      if (this.#step >= first) {
        while (jobs[next] !== undefined && jobs[next]!.arrivalStep <= this.#step) this.#active.push(jobs[next++]!);
        this.#place();
        this.#advance(awake);
      }
      for (const home of awake) home.wakeS = this.#nowS + (this.#scenario.pollEveryS ?? SLEEP_POLL_S);
    }
    return { jobs, grams: this.#grams };
  }

  #isAwake({ job, wakeS }: Home): boolean {
    return job !== undefined || !this.#scenario.sleeps || wakeS <= this.#nowS;
  }

  #report(home: Home): void {
    home.reportedGPerKWh = this.#rates.zones[home.zone]![this.#step - 1]!;
    home.history.record(this.#nowS - STEP_S, home.reportedGPerKWh);
    home.outlook = undefined;
  }

  #outlookOf(home: Home): Outlook {
    const hour = Math.floor(this.#nowS / HOUR_S);
    if (home.outlook?.hour !== hour) {
      const signal = { nowGPerKWh: home.reportedGPerKWh };
      home.outlook = { hour, value: home.history.outlook(this.#nowS, signal, this.#scenario.persistence) };
    }
    return home.outlook.value;
  }

  #place(): void {
    const nowS = this.#nowS;
    const fits = this.#homes.map(
      (home): Fit => ({
        machine: { id: home.id, islands: 1, watts: ASSUMED.trainW, outlook: this.#outlookOf(home) },
        tokensPerS: ASSUMED.tokensPerS,
        microPerToken: 0,
        isOpen: home.downUntilS <= nowS && this.#isAwake(home),
      }),
    );
    const jobs = this.#active.map((job) => this.#queued(job, fits));
    this.#load.record(nowS, this.#homes.filter(({ job }) => job !== undefined).length, ASSUMED.machines);
    const decisions = placeJobs(jobs, nowS, this.#load.share, this.#scenario.tuning ?? TUNING);
    const assigned = new Map<string, Job>();
    for (const job of this.#active) {
      const { islands, isDenied } = decisions.get(job.id)!;
      job.deniedSinceS = isDenied ? (job.deniedSinceS ?? nowS) : null;
      for (const { machine } of islands) assigned.set(machine.id, job);
    }
    for (const home of this.#homes) if (home.job !== assigned.get(home.id)) this.#move(home, assigned.get(home.id));
  }

  #queued(job: Job, fits: readonly Fit[]): QueuedJob {
    const { id, tokensLeft, deadlineS, deniedSinceS } = job;
    return {
      id,
      tokensLeft,
      deadlineS,
      finishByS: deadlineS,
      deniedSinceS,
      fits,
      uncertainty: uncertaintyOf((TOKENS - tokensLeft) / ASSUMED.tokensPerS),
      minIslands: 1,
      mayMove: true,
      maxIslands: ASSUMED.maxIslands,
      criticalIslands: LORA_CRITICAL_ISLANDS,
      maxMicroPerToken: 0,
      holds: this.#homes.filter((home) => home.job === job).map(({ id: machine, sinceS }) => ({ machine, sinceS })),
      cached: this.#cached[job.base]!,
      downloadWh: networkWh(ASSUMED.baseGB),
      handOverWh: networkWh(HAND_OVER_GB) + (ASSUMED.trainW * ASSUMED.loadS) / HOUR_S,
    };
  }

  #move(home: Home, job: Job | undefined): void {
    if (home.job !== undefined) {
      this.#use('hand-overs', ASSUMED.idleW * ASSUMED.unloadS, home.zone);
      // The state that it uploads is also a backup.
      home.job.backedUpS = this.#nowS;
    }
    Object.assign(home, { job, sinceS: this.#nowS, roundS: 0, loadS: ASSUMED.loadS, downloadS: 0 });
    if (job === undefined) return;
    job.handOvers++;
    this.#use('network', HOUR_S * networkWh(HAND_OVER_GB));
    if (!this.#cached[job.base]!.has(home.id)) home.downloadS = ASSUMED.downloadS;
  }

  #advance(awake: readonly Home[]): void {
    const { sleepW, idleW, pollS, serverW, betweenFailuresS, failureS } = ASSUMED;
    const awakeS = this.#scenario.sleeps ? pollS : STEP_S;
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
    this.#use('network', HOUR_S * networkWh((isAlone ? 1 : 2) * weightsGB * merges + (backsUp ? stateGB : 0)));
  }

  /** @returns the seconds of this step that remain for training */
  #prepare(home: Home, { base }: Job): number {
    const downloadS = Math.min(STEP_S, home.downloadS);
    const loadS = Math.min(STEP_S - downloadS, home.loadS);
    home.downloadS -= downloadS;
    home.loadS -= loadS;
    if (home.downloadS === 0) this.#cached[base]!.add(home.id);
    this.#use('network', (HOUR_S * networkWh(ASSUMED.baseGB) * downloadS) / ASSUMED.downloadS);
    this.#use('hand-overs', ASSUMED.idleW * downloadS + ASSUMED.trainW * loadS, home.zone);
    return STEP_S - downloadS - loadS;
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

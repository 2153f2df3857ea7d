import type { Effect, Event, RunRecord } from '../../src/coordinator/core/events.ts';
import { isConfirmed, isRefuted } from '../../src/coordinator/core/faults/confirmation.ts';
import { Directions } from '../../src/coordinator/core/faults/directions.ts';
import type { ValidatedModel } from '../../src/coordinator/core/faults/divergence-state.ts';
import { endsDamaged, isLastResort } from '../../src/coordinator/core/faults/final-model.ts';
import type { TrainingProgress } from '../../src/coordinator/core/faults/rollback.ts';
import { lossBeside } from '../../src/coordinator/core/faults/site-losses.ts';
import {
  progressAtBest,
  progressAtStart,
  returnedFromSpike,
} from '../../src/coordinator/core/faults/spike-recovery.ts';
import { initialState } from '../../src/coordinator/core/lifecycle/phases.ts';
import { islandOf } from '../../src/coordinator/core/membership/roster.ts';
import { stepsUntilDue } from '../../src/coordinator/core/schedule/schedule.ts';
import { isOver, type RunSettings, type RunState } from '../../src/coordinator/core/state.ts';
import { transition } from '../../src/coordinator/state-machine.ts';
import { scalesOf } from '../../src/outer/merge.ts';
import { NO_PROGRESS } from '../../src/protocol/messages.ts';
import { type Random, seededRandom } from '../../src/util/random.ts';
import { settingsFor } from './world.ts';

/**
 * An open run in virtual time. The real state machine coordinates volunteers who come and go, and who run SGD on a noisy
 * quadratic. Its true loss is known in closed form, whatever the volunteers report.
 */

const SIZE = 48;
const CURVATURE = Float32Array.from({ length: SIZE }, (_, i) => 1 / (1 + i / 24));
const TOTAL_CURVATURE = CURVATURE.reduce((sum, each) => sum + each);
const RATE = 0.04;
const NOISE = 0.25;
const TOKENS = 100;
export const INNER_STEPS = 20;

/** 1 at the optimum, and 5 for the initial model on the common data. */
function lossAt(weights: Float32Array, optimum: Float32Array): number {
  let sum = 0;
  for (let i = 0; i < SIZE; i++) sum += CURVATURE[i]! * (weights[i]! - optimum[i]!) ** 2;
  return 1 + (4 * sum) / TOTAL_CURVATURE;
}

const COMMON_OPTIMUM = new Float32Array(SIZE).fill(1);

export interface Fault {
  /** Factors on the size of each step in a random direction, as with Adam, and on the uploaded update. */
  readonly jitter?: number;
  readonly upload?: number;
  /** Replaces its validation loss. `last` is the run's latest. */
  readonly reports?: (loss: number, last: number) => number;
  readonly evaluates?: false;
  readonly isNotFinite?: true;
  readonly hangs?: true;
  /** It trains on data whose optimum is this far from the common one, and that are trivial to learn. */
  readonly shift?: number;
}

export interface Volunteer {
  readonly name: string;
  readonly stepsPerS: number;
  readonly isThere: (second: number) => boolean;
  /** How far the optimum of its own data lies from the common one, and their loss there. */
  readonly site?: { readonly spread: number; readonly floor: number; readonly gradient: number };
  readonly fault?: Fault | undefined;
  /** The fault begins at this second. */
  readonly faultyFromS?: number;
  /** After a refusal or a failure, it returns with a new name and key. */
  readonly renames?: boolean;
  /** The seconds until it does so (default: 15), and the longest time for which it keeps a name. */
  readonly downS?: number;
  readonly upS?: number;
  readonly invitation?: { readonly id: string; readonly uses: number };
}

interface Process {
  readonly volunteer: Volunteer;
  readonly optimum: Float32Array;
  name: string;
  stage: 'off' | 'cut' | 'loading' | 'ready' | 'training' | 'refused';
  weights: Float32Array;
  steps: number;
  credit: number;
  tokens: number;
  isDue: boolean;
  startsS: number;
  inbox: (() => void)[];
}

export const openSettings = (hasOwnData: boolean, steps: number, change: Partial<RunSettings> = {}): RunSettings =>
  settingsFor(
    { innerSteps: INNER_STEPS, graceS: 30 },
    {
      steps,
      expectedIslands: 1,
      evaluation: { everyMerges: 2, parts: hasOwnData ? 1 : 2 },
      checkpointEveryMerges: 10,
      divergence: { saveEveryMerges: 1, isNoisy: false, maxRollbacks: 3, isStrict: !hasOwnData },
      open: { expectsOthers: true, hasOwnValidation: hasOwnData, refusesLocalData: !hasOwnData },
      waitsForIslands: true,
      leaseMs: 30_000,
      ...(hasOwnData ? {} : { work: { totalSteps: steps } }),
      ...change,
    },
  );

export class OpenWorld {
  readonly settings: RunSettings;
  readonly records: (RunRecord & { readonly second: number })[] = [];
  /** What each refused island was told. */
  readonly refusals = new Map<string, string>();
  /** The effects with which a host keeps its best model. */
  readonly candidates: (Effect & { readonly kind: 'save-candidate' | 'rank-candidate' })[] = [];
  state: RunState;
  second = 0;
  /** Multiplies every merge, as an outer learning rate does. */
  outerRate = 1;
  /** Multiplies every inner step, as a learning rate schedule does. */
  rateFactor = (): number => 1;
  #weights: Float32Array = new Float32Array(SIZE);
  readonly #random: Random;
  readonly #processes: readonly Process[];
  readonly #updates = new Map<string, Float32Array>();
  readonly #saved = new Map<number, { readonly weights: Float32Array; readonly progress: TrainingProgress }>();
  readonly #directions = new Directions();
  #isRecovering = false;

  constructor(settings: RunSettings, volunteers: readonly Volunteer[], seed = 1) {
    this.settings = settings;
    this.state = initialState(settings);
    this.#random = seededRandom(seed);
    this.#processes = volunteers.map((volunteer, index) => {
      const own = seededRandom(1_000 * seed + index);
      const optimum = COMMON_OPTIMUM.map((value) => value + (volunteer.site?.spread ?? 0) * own.normal());
      const counters = { steps: 0, credit: 0, tokens: 0, isDue: false, startsS: 0 };
      return { volunteer, optimum, name: volunteer.name, stage: 'off', weights: this.#weights, ...counters, inbox: [] };
    });
  }

  get trueLoss(): number {
    return lossAt(this.#weights, COMMON_OPTIMUM);
  }

  /** The true and the reported loss of the model that the host would save. */
  get result(): { readonly trueLoss: number; readonly loss: number | null } {
    const { divergence, lastLoss } = this.state;
    const saved = [divergence?.best ?? [], divergence?.confirmed ?? []]
      .flat()
      .filter(({ merges }) => this.#saved.has(merges));
    const truthOf = ({ merges }: ValidatedModel): number => lossAt(this.#saved.get(merges)!.weights, COMMON_OPTIMUM);
    // The host can repeat a validation on its own data.
    const counts = (model: ValidatedModel): boolean =>
      isConfirmed(this, model) ||
      (this.settings.work === undefined ? isLastResort(this, model) : truthOf(model) < 1.05 * model.loss);
    const best = endsDamaged(this.state) ? saved.find(counts) : undefined;
    if (best === undefined || lossBeside(this.state, best, 'last') >= lastLoss!)
      return { trueLoss: this.trueLoss, loss: lastLoss };
    return { trueLoss: truthOf(best), loss: best.loss };
  }

  /** Every island that was ever suspended. */
  get suspended(): readonly string[] {
    return this.records.flatMap((record) => (record.kind === 'suspension' ? [record.island] : []));
  }

  run(untilS = 6_000): this {
    for (; this.second < untilS && !isOver(this.state.phase); this.second++) {
      for (const process of this.#processes) this.#live(process);
      // Messages take a moment, and cause further ones.
      for (let turn = 0; turn < 3; turn++)
        for (const process of this.#processes) for (const act of process.inbox.splice(0)) act();
      this.take({ kind: 'tick' });
      if (this.#isRecovering) this.#rollBack();
    }
    return this;
  }

  take(event: Event): void {
    if (this.#isRecovering) return;
    const { state, effects } = transition(this.settings, this.state, event, 1_000 * this.second);
    this.state = state;
    for (const effect of effects) this.#perform(effect);
  }

  /** Restarts the coordinator, whose islands then reconnect. */
  resume(): this {
    for (const process of this.#processes)
      if (process.stage !== 'off' && process.stage !== 'refused') Object.assign(process, { stage: 'cut', inbox: [] });
    this.take({ kind: 'recovered', trainedMs: this.state.trainedMs });
    return this;
  }

  /** Starts the process of a refused island again. */
  restart(name: string): void {
    this.#processOf(name)!.stage = 'off';
  }

  #processOf = (island: string): Process | undefined => this.#processes.find(({ name }) => name === island);

  #faultOf({ volunteer: { fault = {}, faultyFromS = 0 } }: Process): Fault {
    return this.second >= faultyFromS ? fault : {};
  }

  #live(process: Process): void {
    const { volunteer, name: island, stage } = process;
    if (stage === 'refused' || this.second < process.startsS) return;
    if (!volunteer.isThere(this.second)) {
      if (stage !== 'off') this.take({ kind: 'left', island, reason: 'bye' });
      return void Object.assign(process, { stage: 'off', inbox: [] });
    }
    if (stage !== 'off' && this.second - process.startsS >= (volunteer.upS ?? Number.POSITIVE_INFINITY)) {
      this.#exit(process);
      return this.take({ kind: 'left', island, reason: 'bye' });
    }
    if (stage === 'off' || stage === 'cut') {
      const holds = stage === 'off' ? [] : [{ version: 0, newest: 0, round: 0 }];
      Object.assign(process, { stage: 'loading', ...(stage === 'off' && { tokens: 0 }) });
      const { invitation = { id: 'open', uses: 1_000 } } = volunteer;
      const evaluates = volunteer.fault?.evaluates ?? true;
      const follows = this.settings.work && volunteer.fault?.shift === undefined ? 'ranges' : undefined;
      const masking = this.settings.outer.secureAggregation && { masking: island, signature: '' };
      const key = `key of ${island}`;
      return this.take({ kind: 'joined', island, key, invitation, evaluates, holds, follows, masking });
    }
    if (stage === 'loading') {
      process.stage = 'ready';
      return this.take({ kind: 'ready', island, restored: null });
    }
    if (stage === 'training') this.#train(process);
  }

  #train(process: Process): void {
    const { volunteer, name: island } = process;
    const fault = this.#faultOf(process);
    const wanted = stepsUntilDue(this.settings, this.state, 0, island);
    if (fault.hangs || process.isDue || wanted === 0) return;
    const optimum =
      fault.shift === undefined ? process.optimum : process.optimum.map((value, i) => value + (-1) ** i * fault.shift!);
    const { gradient = 1, floor = 1 } = volunteer.site ?? {};
    const { jitter = 0 } = fault;
    const weights = process.weights.slice();
    for (process.credit += volunteer.stepsPerS; process.credit >= 1 && process.steps < wanted; process.credit--) {
      for (let i = 0; i < SIZE; i++) {
        const noise = (NOISE * Math.sqrt(CURVATURE[i]!) + jitter) * (2 * this.#random.uniform() - 1);
        weights[i] =
          weights[i]! - RATE * this.rateFactor() * gradient * (CURVATURE[i]! * (weights[i]! - optimum[i]!) + noise);
      }
      process.steps++;
      process.tokens += TOKENS;
    }
    Object.assign(process, { weights, credit: process.credit % 1 });
    const excess = lossAt(weights, optimum) - 1;
    if (fault.isNotFinite || excess > 1e12) return this.#fail(process);
    const loss = (excess + (fault.shift === undefined ? floor : 0.01)) * (0.9 + 0.2 * this.#random.uniform());
    this.take({ kind: 'progress', island, progress: { ...NO_PROGRESS, tokens: process.tokens, loss } });
    if (process.steps < wanted) return;
    process.isDue = true;
    this.take({ kind: 'due', island, fragment: 0, version: this.state.fragments[0]!.version, slackMs: 0 });
  }

  #fail(process: Process): void {
    const island = process.name;
    // A sound island rejoins, as `join` does.
    if (process.volunteer.fault === undefined) Object.assign(process, { stage: 'off', startsS: this.second + 2 });
    else this.#exit(process);
    this.take({ kind: 'left', island, reason: 'its training diverged (HELIO-2002); its log has the details' });
  }

  #exit(process: Process): void {
    const { renames, name, downS = 15 } = process.volunteer;
    const again = { stage: 'off', name: `${name}-${this.second}`, startsS: this.second + downS };
    Object.assign(process, { inbox: [] }, renames === true ? again : { stage: 'refused' });
  }

  #reset(process: Process | undefined): void {
    if (process !== undefined) Object.assign(process, { weights: this.#weights, steps: 0, isDue: false });
  }

  #perform(effect: Effect): void {
    switch (effect.kind) {
      case 'send-state':
        return this.#reset(this.#processOf(effect.island));
      case 'send':
        return this.#receive(effect);
      case 'disconnect': {
        const process = this.#processOf(effect.island);
        if (process !== undefined && process.stage !== 'refused') Object.assign(process, { stage: 'cut', inbox: [] });
        return;
      }
      case 'merge': {
        const updates = effect.contributions.filter(({ weight }) => weight > 0);
        const scales = scalesOf(
          updates.map(({ weight, length = 0 }) => ({ weight, length })),
          this.settings.outer.normBound,
        );
        this.#weights = this.#weights.map((value, i) =>
          updates.reduce(
            (sum, { island }, m) => sum - this.outerRate * scales[m]! * this.#updates.get(island)![i]!,
            value,
          ),
        );
        for (const island of effect.receivers) this.#reset(this.#processOf(island));
        return;
      }
      case 'unmask': {
        const event = { kind: 'unmasked', fragment: 0, session: effect.sum.session, masks: true } as const;
        return void this.#processes[0]!.inbox.push(() => this.take(event));
      }
      case 'rank-candidate':
        return void this.candidates.push(effect);
      case 'save-candidate':
        this.candidates.push(effect);
        return void this.#saved.set(effect.merges, { weights: this.#weights, progress: effect.progress! });
      case 'recover':
        this.#isRecovering = true;
        return;
      case 'record':
        if (effect.record.kind !== 'progress') this.records.push({ ...effect.record, second: this.second });
        return;
      default:
        return;
    }
  }

  #receive({ island, message }: Effect & { readonly kind: 'send' }): void {
    const process = this.#processOf(island);
    if (process === undefined) return;
    if (message.kind === 'refused') {
      this.refusals.set(island, message.what);
      return this.#exit(process);
    }
    if (message.kind === 'start') process.stage = 'training';
    if (message.kind === 'wait') process.stage = 'ready';
    if (message.kind === 'lease') this.#reset(process);
    const fault = this.#faultOf(process);
    if (fault.hangs) return;
    const later = (event: () => Event) => process.inbox.push(() => this.take(event()));
    const weights = this.#weights;
    if (message.kind === 'checkpoint') later(() => ({ kind: 'saved', island, checkpoint: message.checkpoint }));
    if (message.kind === 'evaluate') {
      const own = this.settings.evaluation.own === true;
      const truth = own ? lossAt(weights, process.optimum) * (process.volunteer.site?.floor ?? 1) : this.trueLoss;
      const loss = fault.reports?.(truth, this.state.lastLoss ?? truth) ?? truth;
      for (const part of message.parts)
        later(() => ({
          kind: 'evaluated',
          island,
          evaluation: message.evaluation,
          part,
          lossSum: 500 * loss,
          tokens: 500,
        }));
    }
    if (message.kind === 'pull')
      later(() => {
        const { version } = message;
        const update = weights.map((value, i) => (fault.upload ?? 1) * (value - process.weights[i]!));
        this.#updates.set(island, update);
        const round = islandOf(this.state.islands, island)!.merged[0]! + 1;
        const work = { steps: process.steps, tokens: TOKENS * process.steps };
        const seen = this.settings.outer.secureAggregation === undefined && {
          length: Math.hypot(...update),
          cosines: this.#directions.compare(0, version, island, update),
        };
        return { kind: 'contributed', island, fragment: 0, version, round, ...work, ...seen };
      });
  }

  /** Returns to the best model, as the host does with its stored weights. */
  #rollBack(): void {
    const { best, refuted } = this.state.divergence!;
    const saved = best && !isRefuted(best, refuted) ? this.#saved.get(best.merges) : undefined;
    const point = saved
      ? progressAtBest(saved.progress, best!)
      : progressAtStart(initialState(this.settings), this.state);
    this.state = returnedFromSpike(this.settings, this.state, point);
    this.#weights = saved?.weights ?? new Float32Array(SIZE);
    this.#isRecovering = false;
    const { keptMerges: _kept, merges: _merges, ...rollback } = this.state.rollbacks!.at(-1)!;
    this.records.push({ kind: 'rollback', ...rollback, second: this.second });
    this.resume();
  }
}

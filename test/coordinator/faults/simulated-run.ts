import type { Effect, Event, RunRecord } from '../../../src/coordinator/core/events.ts';
import { maxUpdateNorm } from '../../../src/coordinator/core/faults/index.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { islandOf } from '../../../src/coordinator/core/membership/roster.ts';
import { stepsUntilDue } from '../../../src/coordinator/core/schedule/schedule.ts';
import { isOver, type RunSettings, type RunState, runStepOf } from '../../../src/coordinator/core/state.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { maskScores } from '../../../src/exchange/privacy/secure-sum/scores.ts';
import { NO_PROGRESS } from '../../../src/exchange/protocol/messages.ts';
import { learningRateAt } from '../../../src/ml/layout/layout.ts';
import { scoreVector } from '../../../src/ml/metrics/score-vector.ts';
import { type Random, seededRandom } from '../../../src/util/random.ts';
import { deliver } from './delivery.ts';
import type { Fault, Fleet, Volunteer } from './fleets.ts';
import {
  BATCH,
  backward,
  CLASSES,
  type Example,
  evaluate,
  inBfloat16,
  type Optimizer,
  optimizerOf,
} from './network.ts';
import { type SimulatedSetup, setupOf } from './run-files.ts';
import { openHost, type SimulatedHost } from './simulated-host.ts';

/**
 * A served run in virtual time. The product's state machine, merges, rollbacks and delivery coordinate volunteers who
 * come and go, and who train a small network. Messages and validations take no time.
 */

interface Process {
  readonly volunteer: Volunteer;
  readonly random: Random;
  name: string;
  stage: 'off' | 'cut' | 'loading' | 'ready' | 'training' | 'refused';
  optimizer: Optimizer;
  weights: Float32Array;
  steps: number;
  credit: number;
  tokens: number;
  isDue: boolean;
  startsS: number;
  inbox: (() => Event | undefined)[];
}

export interface SimulationOptions {
  /** Sets `stop.divergence: false`, and gives the coordinator equal norms and training losses for all islands. */
  readonly isUnguarded?: boolean;
  /** A run that is not over by then has hung. */
  readonly untilS?: number;
  /** The number of the host's first measurements that fail at the run's end. */
  readonly hostFailures?: number;
  /** Called once per second. */
  readonly onSecond?: (run: SimulatedRun) => Promise<void> | void;
}

export async function simulate(fleet: Fleet, options: SimulationOptions = {}) {
  const { keys } = fleet.file;
  const unguarded = { ...fleet.file, keys: { ...keys, stop: { ...keys?.stop, divergence: false } } };
  const setup = await setupOf(options.isUnguarded ? unguarded : fleet.file);
  const records: SimulatedRun['records'] = [];
  const host = await openHost(setup, (record) => records.push({ ...record, second: run.second }));
  const run: SimulatedRun = new SimulatedRun(fleet, setup, host, records, options.isUnguarded === true);
  for (; run.second < (options.untilS ?? 3_000) && !isOver(run.state.phase); run.second++) {
    await options.onSecond?.(run);
    await run.tick();
  }
  const delivered = await deliver(setup, host, run.state, fleet.heldOut, options.hostFailures).finally(() =>
    host.close(),
  );
  const { state, refusals, answers, second } = run;
  return {
    ...{ ...delivered, state, settings: setup.settings, records, refusals, answers, second },
    testLoss: evaluate(delivered.weights, fleet.test).loss,
    /** Every island that was ever suspended. */
    suspended: records.flatMap((record) => (record.kind === 'suspension' ? [record.island] : [])),
  };
}

export type Outcome = Awaited<ReturnType<typeof simulate>>;

const mislabeled = (examples: readonly Example[]): readonly Example[] =>
  examples.map(({ features, label }) => ({ features, label: (label + 1) % CLASSES }));

export class SimulatedRun {
  readonly records: (RunRecord & { readonly second: number })[];
  /** What each refused island was told. */
  readonly refusals = new Map<string, string>();
  /** The validation losses that islands have reported, in order. */
  readonly answers: { island: string; part: number; loss: number; second: number }[] = [];
  state: RunState;
  second = 0;
  /** Replaces the outer learning rate. */
  outerRate: number | undefined;
  readonly #fleet: Fleet;
  readonly #setup: SimulatedSetup;
  readonly #settings: RunSettings;
  readonly #host: SimulatedHost;
  readonly #isUnguarded: boolean;
  readonly #hostEvents: Event[] = [];
  readonly #processes: readonly Process[];

  constructor(
    fleet: Fleet,
    setup: SimulatedSetup,
    host: SimulatedHost,
    records: SimulatedRun['records'],
    isUnguarded: boolean,
  ) {
    this.records = records;
    this.#fleet = fleet;
    this.#setup = setup;
    this.#settings = setup.settings;
    this.#host = host;
    this.#isUnguarded = isUnguarded;
    this.state = initialState(setup.settings);
    this.#processes = fleet.volunteers.map((volunteer, index) => ({
      ...{ volunteer, name: volunteer.name, random: seededRandom(fleet.seed, index), stage: 'off' },
      ...{ optimizer: optimizerOf('adam'), weights: host.weights(), inbox: [] },
      ...{ steps: 0, credit: 0, tokens: 0, isDue: false, startsS: 0 },
    }));
  }

  async tick(): Promise<void> {
    for (const process of this.#processes) await this.#live(process);
    // Messages cause further ones.
    for (let turn = 0; turn < 3; turn++)
      for (const process of this.#processes)
        for (let count = process.inbox.length; count > 0; count--) await this.take(process.inbox.shift()?.());
    await this.take({ kind: 'tick' });
  }

  async take(event: Event | undefined): Promise<void> {
    if (event === undefined) return;
    const { state, effects } = transition(this.#settings, this.state, event, 1_000 * this.second);
    this.state = state;
    for (const effect of effects) await this.#perform(effect);
    if (!effects.some(({ kind }) => kind === 'recover')) return this.take(this.#hostEvents.shift());
    const returned = await this.#host.rollBack(this.state);
    if (returned === undefined) return this.take({ kind: 'recovery-impossible' });
    this.state = returned;
    await this.resume();
  }

  /** Restarts the coordinator, whose islands then reconnect. */
  resume(): Promise<void> {
    for (const process of this.#processes)
      if (process.stage !== 'off' && process.stage !== 'refused') Object.assign(process, { stage: 'cut', inbox: [] });
    return this.take({ kind: 'recovered', trainedMs: this.state.trainedMs });
  }

  /** Starts the process of a refused island again. */
  restart(name: string): void {
    this.#processOf(name)!.stage = 'off';
  }

  #processOf = (island: string): Process | undefined => this.#processes.find(({ name }) => name === island);

  #faultOf({ volunteer: { fault = {}, faultyS = [0, Infinity] } }: Process): Fault {
    return this.second >= faultyS[0] && this.second < faultyS[1] ? fault : {};
  }

  #live(process: Process): Promise<void> | void {
    const { volunteer, name: island, stage } = process;
    if (stage === 'refused' || this.second < process.startsS) return;
    if (!volunteer.isThere(this.second)) {
      Object.assign(process, { stage: 'off', inbox: [] });
      return stage === 'off' ? undefined : this.take({ kind: 'left', island, reason: 'bye' });
    }
    if (stage !== 'off' && this.second - process.startsS >= (volunteer.upS ?? Infinity)) {
      this.#exit(process);
      return this.take({ kind: 'left', island, reason: 'bye' });
    }
    if (stage === 'off' || stage === 'cut') {
      const holds = stage === 'off' ? [] : [{ version: 0, newest: 0, round: 0 }];
      const beta2 = this.#fleet.file.isOwnLoop ? undefined : this.#setup.prepared.job.inner.betas[1];
      const fresh = stage === 'off' && { tokens: 0, optimizer: optimizerOf(volunteer.optimizer ?? 'adam', beta2) };
      Object.assign(process, { stage: 'loading', ...fresh });
      const { invitation = { id: 'open', uses: 1_000 } } = volunteer;
      const evaluates = volunteer.heldOut !== undefined && volunteer.fault?.evaluates !== false;
      const follows = this.#settings.work && 'ranges';
      const masking = this.#settings.outer.secureAggregation && { masking: island, signature: '' };
      const key = `key of ${island}`;
      return this.take({ kind: 'joined', island, key, invitation, evaluates, holds, follows, masking });
    }
    if (stage === 'training') return this.#train(process);
    if (stage !== 'loading') return;
    process.stage = 'ready';
    return this.take({ kind: 'ready', island, restored: null, examples: volunteer.data.length });
  }

  async #train(process: Process): Promise<void> {
    const { volunteer, name: island } = process;
    const fault = this.#faultOf(process);
    const wanted = stepsUntilDue(this.#settings, this.state, 0, island);
    if (fault.hangs || process.isDue || wanted === 0) return;
    const data = fault.mislabels ? mislabeled(volunteer.data) : volunteer.data;
    const { job } = this.#setup.prepared;
    const schedule = this.#fleet.file.isOwnLoop ? 1 : learningRateAt(job, runStepOf(this.state) + 20) / job.inner.rate;
    let loss: number | undefined;
    for (process.credit += volunteer.stepsPerS; process.credit >= 1 && process.steps < wanted; process.credit--) {
      const step = backward(this.#inPrecision(process, process.weights), data, process.random);
      process.optimizer(process.weights, step.gradient, schedule * (volunteer.rate ?? 1) * (fault.rate ?? 1));
      process.steps++;
      process.tokens += BATCH;
      ({ loss } = step);
    }
    process.credit %= 1;
    if (fault.isNotFinite || !Number.isFinite(loss ?? 0)) return this.#fail(process);
    if (loss !== undefined && volunteer.lossScale !== null) {
      const reported = this.#isUnguarded ? 1 : loss * (volunteer.lossScale ?? 1);
      const progress = { ...NO_PROGRESS, tokens: process.tokens, loss: reported };
      await this.take({ kind: 'progress', island, progress });
    }
    if (process.steps < wanted) return;
    process.isDue = true;
    await this.take({ kind: 'due', island, fragment: 0, version: this.state.fragments[0]!.version, slackMs: 0 });
  }

  #inPrecision = ({ volunteer }: Process, weights: Float32Array): Float32Array =>
    volunteer.isBfloat16 ? inBfloat16(weights) : weights;

  #fail(process: Process): Promise<void> {
    const island = process.name;
    // A sound island rejoins, as `join` does.
    if (process.volunteer.fault === undefined) Object.assign(process, { stage: 'off', startsS: this.second + 2 });
    else this.#exit(process);
    process.inbox = [];
    return this.take({ kind: 'left', island, reason: 'its training diverged (HELIO-2002); its log has the details' });
  }

  #exit(process: Process): void {
    const { renames, name, downS = 15 } = process.volunteer;
    const again = { stage: 'off', name: `${name}-${this.second}`, startsS: this.second + downS };
    Object.assign(process, { inbox: [] }, renames === true ? again : { stage: 'refused' });
  }

  #reset(process: Process | undefined): void {
    if (process !== undefined) Object.assign(process, { weights: this.#host.weights(), steps: 0, isDue: false });
  }

  #perform(effect: Effect): Promise<void> | void {
    const { merger, bestModel } = this.#host;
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
      case 'merge':
        merger.merge(0, effect.weights, effect.waiting, this.outerRate ? { rate: this.outerRate } : effect.rates);
        for (const island of effect.receivers) this.#reset(this.#processOf(island));
        return;
      case 'unmask':
        // The simulation does not mask, so the sum is merged from the plain updates.
        return void this.#hostEvents.push({ kind: 'unmasked', fragment: 0, session: effect.sum.session, masks: true });
      case 'settle':
        return merger.settle();
      case 'save-candidate':
        return bestModel.saveCandidate(effect.merges, effect.progress);
      case 'rank-candidate':
        return bestModel.rankCandidate(effect.model, effect.fallback);
      case 'validate-on-host': {
        const { loss, correct, tokens } = evaluate(this.#host.weights(), this.#fleet.heldOut!);
        const result = { loss: Number.isFinite(loss) ? loss : null, accuracy: correct / tokens };
        return void this.#hostEvents.push({ ...effect, ...result, kind: 'host-validated' });
      }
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
    if (this.#faultOf(process).hangs) return;
    const weights = this.#host.weights();
    if (message.kind === 'checkpoint')
      process.inbox.push(() => ({ kind: 'saved', island, checkpoint: message.checkpoint }));
    if (message.kind === 'evaluate')
      for (const part of message.parts)
        process.inbox.push(() => {
          const answer = this.#validate(process, weights, part, message.of);
          // Without other sites in the sum, the scores are encoded, but not masked.
          const scores = scoreVector({ ...answer, correct: answer.correct ?? undefined });
          const masked = message.sum && maskScores(scores, '', { ...message.sum, sites: [] }, undefined as never, 0);
          return { kind: 'evaluated', island, evaluation: message.evaluation, part, ...answer, masked };
        });
    if (message.kind === 'pull') process.inbox.push(() => this.#upload(process, weights, message.version));
  }

  #validate(process: Process, weights: Float32Array, asked: number, parts: number) {
    const { isOwnLoop, kind } = this.#fleet.file;
    const fault = this.#faultOf(process);
    // A site of a built-in model validates on all its held-out examples.
    const [part, of] = kind === 'federated' && !isOwnLoop ? [0, 1] : [asked, parts];
    const examples = process.volunteer.heldOut!.filter((_, i) => i % of === part);
    const seen = fault.mislabels === 'all' ? mislabeled(examples) : examples;
    const { loss: truth, tokens, correct } = evaluate(this.#inPrecision(process, weights), seen);
    const earlier = this.answers.findLast(({ island }) => island === process.name)?.loss;
    const loss = fault.reports?.(truth, earlier ?? this.state.lastLoss ?? truth) ?? truth;
    this.answers.push({ island: process.name, part, loss, second: this.second });
    const lossSum = Number.isFinite(loss * tokens) ? loss * tokens : Number.MAX_VALUE;
    return { lossSum, tokens, ...(isOwnLoop ? {} : { correct }) };
  }

  /** Does what the server's update receiver does with an upload. */
  #upload(process: Process, weights: Float32Array, version: number): Event | undefined {
    const { name: island, steps } = process;
    const { upload = 1 } = this.#faultOf(process);
    const update = weights.map((value, i) => upload * (value - process.weights[i]!));
    const { merged, paces } = islandOf(this.state.islands, island)!;
    const about = { island, fragment: 0, round: merged[0]! + 1, steps };
    if (version !== this.state.fragments[0]!.version) return undefined;
    if (!update.every(Number.isFinite)) return { kind: 'offended', island, reason: 'its update is not finite' };
    const claim = { claimedSteps: steps, claimedTokens: BATCH * steps };
    const limit = maxUpdateNorm(this.#settings, this.state.fragments[0]!, paces[0]!, claim, 1_000 * this.second);
    const encoded = { form: 'update', codec: 'f32', payload: new Uint8Array(update.buffer) } as const;
    const { length, kept } = this.#host.merger.contribute(0, island, encoded, this.#isUnguarded ? Infinity : limit);
    if (!kept) return { kind: 'left-out', ...about, length, reason: 'its norm is above the limit' };
    const seen = this.#isUnguarded ? { length: 1 } : { length };
    return { kind: 'contributed', ...about, version, tokens: BATCH * steps, ...seen };
  }
}

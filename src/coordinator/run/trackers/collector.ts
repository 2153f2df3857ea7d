/**
 * Turns a run's records into curves over the run's step, under the names that transformers and TRL log.
 *
 * Several islands give one point per merge: the mean of the islands whose updates were merged. An island that trains
 * alone gives a point for each report. The steps of a curve only increase, except at a rollback.
 */

import type { Progress } from '../../../exchange/protocol/messages.ts';
import { unitOf } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { RunRecord } from '../../core/events.ts';
import { type Entry, keptScalars, MAX_SCALAR, type Scalars } from './history.ts';

/** The parts of a run's current state that records lack. */
export interface RunProbe {
  /** The step of the run's latest merge. */
  step(): number;
  /** The step at which this round ends, if the island trains alone and each of its steps is one of the run. */
  soleRoundEnd(island: string): number | undefined;
  /** Totals since the run began. `tokens` counts examples in a run without tokens. */
  totals(): Readonly<Record<'tokens' | 'islands' | 'energyWh' | 'emissionsG', number>>;
}

type Values = Readonly<Record<string, number | null | undefined>>;
/** Weighted sums, by name. */
type Sums = Map<string, { sum: number; weight: number }>;

/** Points are at least this fraction of their step apart, so a curve of a billion steps has about 15,000. */
const MIN_SPACING = 0.001;
/** Islands are untrusted. This is far above any real value, and keeps their sums within float32. */
const MAX_REPORTED = 1e30;
/** A curve that has every training point. */
const TRAINING = 'islands';

export class ScalarCollector {
  readonly #run: RunProbe;
  readonly #entries: Entry[];
  readonly #countsTokens: boolean;
  /** The privacy budget does not cover an island's loss and gradient norm. */
  readonly #isPrivate: boolean;
  /** The last step of each curve. */
  readonly #lastSteps = new Map<string, number>();
  /** Each island's token count at its last report, and its reports that are in no point yet. */
  readonly #islands = new Map<string, { tokens: number; sums: Sums }>();
  /** The values for the next training point. */
  #merged: Sums = new Map();
  #epsilon: number | undefined;
  #since: { readonly atS: number; readonly tokens: number } | undefined;

  /** @param entries the history so far, to which new entries are appended */
  constructor(job: Pick<Job, 'data' | 'model' | 'inner' | 'outer'>, run: RunProbe, entries: Entry[]) {
    this.#run = run;
    this.#entries = entries;
    this.#countsTokens = unitOf(job) === 'tokens';
    this.#isPrivate = (job.inner.differentialPrivacy ?? job.outer.differentialPrivacy) !== undefined;
    this.#findLastSteps();
  }

  /** @param atS Unix time */
  take(record: RunRecord, atS: number): void {
    switch (record.kind) {
      case 'phase':
        if (record.phase === 'training') this.#since = { atS, tokens: this.#run.totals().tokens };
        return;
      case 'progress':
        return this.#takeProgress(record.island, record.progress, atS);
      case 'merge':
        for (const { island, weight, steps } of record.contributions) this.#takeIsland(island, weight > 0 ? steps : 0);
        this.#epsilon = record.epsilon;
        // With several fragments, the run is at the step of the least advanced one.
        return this.#addTraining(Math.min(record.runStep, this.#run.step()), atS);
      case 'evaluation': {
        // transformers names the losses of several validation sets in the same way.
        const bySource = Object.entries(record.sourceLosses ?? {}).map(([name, loss]) => [`eval_${name}_loss`, loss]);
        const values = { eval_loss: record.loss, eval_accuracy: record.accuracy, ...Object.fromEntries(bySource) };
        return this.#add(record.runStep, values, atS, record.label === 'after');
      }
      case 'rl-validation':
        return this.#add(record.runStep, { eval_reward: record.reward }, atS, true);
      case 'rl-step': {
        const values = {
          reward: record.reward,
          kl: record.kl,
          frac_reward_zero_std: record.uniformShare,
          'completions/mean_length': record.completionTokens,
          'completions/clipped_ratio': record.truncatedShare,
          'clip_ratio/region_mean': record.clippedShare,
        };
        return this.#add(record.runStep, values, atS, false);
      }
      case 'rollback':
        this.#entries.push({ kind: 'rollback', atS, step: record.toStep });
        this.#islands.clear();
        this.#merged = new Map();
        return this.#findLastSteps();
    }
  }

  /** Adds the last point. @param finalLoss the validation loss of a finished run's saved model */
  finish(step: number, finalLoss: number | null | undefined, atS: number): void {
    this.#addTraining(step, atS, true);
    this.#add(step, { eval_final_loss: finalLoss }, atS, true);
  }

  #takeProgress(name: string, { step, tokens, loss, gradNorm, learningRate }: Progress, atS: number): void {
    const island = this.#islands.get(name) ?? { tokens: 0, sums: new Map() };
    this.#islands.set(name, island);
    const hasTrained = tokens !== island.tokens && tokens > 0;
    island.tokens = tokens;
    if (!hasTrained) return;
    // Islands report 0 for a loss or norm that they withhold or do not know.
    if (!this.#isPrivate) accumulate(island.sums, { loss: loss || null, grad_norm: gradNorm > 0 ? gradNorm : null }, 1);
    // As in transformers, the learning rate is the latest one and not a mean.
    island.sums.delete('learning_rate');
    accumulate(island.sums, { learning_rate: learningRate }, 1);
    const roundEnd = this.#run.soleRoundEnd(name);
    if (roundEnd === undefined || step > roundEnd) return;
    // After a crash, the island repeats steps that already have their points.
    if (!this.#isDue(TRAINING, step, true)) island.sums.clear();
    if (!this.#isDue(TRAINING, step, false)) return;
    this.#takeIsland(name, 1);
    this.#addTraining(step, atS);
  }

  #takeIsland(name: string, weight: number): void {
    const sums = this.#islands.get(name)?.sums;
    if (sums !== undefined && weight > 0) accumulate(this.#merged, meansOf(sums), weight);
    sums?.clear();
  }

  #addTraining(step: number, atS: number, isLast = false): void {
    if (step === 0 || !this.#isDue(TRAINING, step, isLast)) return;
    const { tokens, islands, energyWh, emissionsG } = this.#run.totals();
    const since = this.#since;
    const perS = since && tokens > since.tokens ? (tokens - since.tokens) / (atS - since.atS) : undefined;
    const counts = this.#countsTokens
      ? { num_tokens: tokens, train_tokens_per_second: perS }
      : { num_samples: tokens, train_samples_per_second: perS };
    const costs = { islands, energy_wh: energyWh, emissions_g: emissionsG, epsilon: this.#epsilon };
    this.#add(step, { ...meansOf(this.#merged), ...counts, ...costs }, atS, true);
    this.#merged = new Map();
    this.#since = { atS, tokens };
  }

  #add(step: number, given: Values, atS: number, isUrgent: boolean): void {
    const due = within(given, MAX_SCALAR).filter(([name]) => this.#isDue(name, step, isUrgent));
    if (due.length === 0) return;
    const entry: Scalars = { kind: 'scalars', atS, step, values: Object.fromEntries(due) };
    this.#entries.push(entry);
    this.#note(entry);
  }

  #isDue(name: string, step: number, isUrgent: boolean): boolean {
    const last = this.#lastSteps.get(name);
    return last === undefined || step >= last + Math.max(1, isUrgent ? 1 : Math.floor(last * MIN_SPACING));
  }

  #findLastSteps(): void {
    this.#lastSteps.clear();
    for (const entry of keptScalars(this.#entries)) this.#note(entry);
  }

  #note({ step, values }: Scalars): void {
    for (const name of Object.keys(values)) this.#lastSteps.set(name, step);
  }
}

const within = (values: Values, max: number): readonly (readonly [string, number])[] =>
  Object.entries(values).filter((pair): pair is [string, number] => pair[1] != null && Math.abs(pair[1]) <= max);

function accumulate(sums: Sums, values: Values, weight: number): void {
  for (const [name, value] of within(values, MAX_REPORTED)) {
    const before = sums.get(name) ?? { sum: 0, weight: 0 };
    sums.set(name, { sum: before.sum + weight * value, weight: before.weight + weight });
  }
}

const meansOf = (sums: Sums): Values =>
  Object.fromEntries([...sums].map(([name, { sum, weight }]) => [name, sum / weight]));

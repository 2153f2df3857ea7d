/** A site's privacy budget: every release is checked against the run's budget and the site's caps, and recorded. */
import { createHash, randomBytes } from 'node:crypto';
import type { LedgerAccess } from '../../../data/loading/data-access.ts';
import { maxRoundsPerIsland } from '../../../exchange/outer/sampling.ts';
import { roundsIn } from '../../../exchange/outer/settings.ts';
import { epsilonOf } from '../../../exchange/privacy/differential/accountant.ts';
import { nearlyExactEpsilon } from '../../../exchange/privacy/differential/loss-distribution.ts';
import { planNoise } from '../../../exchange/privacy/differential/noise-plan.ts';
import { chanceOf } from '../../../exchange/privacy/differential/poisson-sample.ts';
import type { NoisySteps } from '../../../exchange/privacy/differential/sampled-gaussian.ts';
import { measuresOf, noiseOf } from '../../../exchange/privacy/federated-analytics/measures.ts';
import { type Cap, DEFAULT_DELTA, type Release } from '../../../exchange/privacy/ledger/entries.ts';
import type { RoundBudget, StepLedger } from '../../../exchange/privacy/ledger/site-ledger.ts';
import {
  epsilonText,
  groupSteps,
  type RowCost,
  rhoOfAnswer,
  rhoOfRound,
  rowCostOf,
  rowEpsilon,
  siteEpsilon,
} from '../../../exchange/privacy/ledger/totals.ts';
import type { Question } from '../../../exchange/protocol/run-file/question.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../../util/errors.ts';
import type { SitePrivacy } from '../../core/platform.ts';
import { LedgerStore, type NewEntry } from '../ledger/ledger-store.ts';
import { requireAccountable } from './unaccounted.ts';

/** Absorbs rounding differences between two computations of the same ε. */
const ROUNDING = 1 + 1e-9;

type Spending<E = NewEntry> = E extends { readonly run: string } ? Omit<E, 'key' | 'data'> : never;

export class PrivacyLedger implements SitePrivacy {
  readonly #access: LedgerAccess;
  readonly #store: LedgerStore;
  /** The ids of the data sets that count as this one, and the number of data sets that were compared. */
  #ids: ReadonlySet<string> = new Set();
  #compared = -1;
  /** How many releases preceded this process. */
  readonly #earlier: number;
  #hasStepNoise = false;
  #isPlain = false;

  /** @throws HelioError HELIO-3001 if the ledger is damaged */
  constructor(access: LedgerAccess) {
    this.#access = access;
    this.#store = new LedgerStore(access.folders);
    this.#earlier = this.#locked(() => this.#store.releases.length);
  }

  get isCapped(): boolean {
    return this.#caps().length > 0;
  }

  readonly requireAccountable = requireAccountable;

  /**
   * @param examples the number of training examples. Without it, DP-SGD is checked later, when its noise is known.
   * @throws HelioError HELIO-4012 if the run exceeds a cap
   */
  check(run: string, job: Job, examples?: number): void {
    requireAccountable(job);
    // Its steps are checked before each upload instead.
    if (this.#access.addsNoise === true) return;
    this.#locked(() => {
      const kind = runKindOf(job);
      if (kind.name === 'analytics') {
        const isAnswered = this.#inRun(run).some((release) => release.kind === 'answer');
        const cost = answerCost(kind.question);
        if (cost === undefined) this.#requireUncapped('answers');
        else if (!isAnswered) this.#requireCaps(cost);
      } else if (job.inner.differentialPrivacy === undefined) {
        const rule = job.outer.differentialPrivacy;
        if (rule === undefined) return this.#requireUncapped('trains');
        const remaining = Math.max(0, plannedRounds(job, rule) - this.#rounds(run).length);
        this.#requireCaps({ steps: [], rho: remaining * rhoOfRound(rule.noise) });
      } else if (examples !== undefined && this.isCapped) {
        const rate = chanceOf(job.batch, examples) / 2 ** 32;
        const plan = planNoise(job.inner.differentialPrivacy, { rate, steps: job.stop.steps }, this.#steps(run));
        if (plan !== undefined) this.#requireCaps({ steps: [{ noise: plan.noise, rate, steps: plan.steps }], rho: 0 });
      }
    });
  }

  admit(run: string, job: Job): void {
    this.check(run, job);
    this.#hasStepNoise = this.#access.addsNoise === true || job.inner.differentialPrivacy !== undefined;
    this.#isPlain =
      runKindOf(job).name !== 'analytics' && !this.#hasStepNoise && job.outer.differentialPrivacy === undefined;
  }

  otherKeyRounds(run: string): number {
    return this.#locked(() => this.#rounds(run).filter(({ key }) => key !== this.#access.key).length);
  }

  beforeUpload(run: string): void {
    if (this.#isPlain) this.#locked(() => this.#spendPlain(run, 'trains'));
  }

  spendRound(run: string, rule: RoundBudget, round: number): void {
    this.#locked(() => {
      const rounds = this.#rounds(run);
      // The committee opens each round of a key at most once, so uploading it again from the same data is free.
      const own = rounds.filter(({ key, data }) => key === this.#access.key && this.#ids.has(data));
      if (own.some((each) => each.round === round && each.noise === rule.noise)) return;
      const entry = { kind: 'round', run, round, noise: rule.noise, hasStepNoise: this.#hasStepNoise } as const;
      if (
        siteEpsilon([...rounds, { ...entry, id: '', atS: 0, key: '', data: '' }], rule.delta) >
        rule.epsilon * ROUNDING
      )
        throw overRunBudget(`Update ${rounds.length + 1}`, rule.epsilon);
      if (!this.#hasStepNoise) this.#requireCaps({ steps: [], rho: rhoOfRound(rule.noise) });
      this.#append(entry);
    });
  }

  /** Records DP-SGD steps that a training loop has taken, before anything computed from them leaves the site. */
  spendSteps(run: string, steps: readonly NoisySteps[]): void {
    this.#locked(() => {
      this.#requireCaps({ steps, rho: 0 });
      for (const each of steps) this.#append({ kind: 'steps', run, ...each });
    });
  }

  /** The uploads with site-level noise in a run and their ε, and ε per row over all runs on this data. */
  totals(run: string, delta: number): { readonly rounds: number; readonly site: number; readonly row: number } {
    return this.#locked(() => ({
      rounds: this.#rounds(run).length,
      site: siteEpsilon(this.#rounds(run), delta),
      row: rowEpsilon([rowCostOf(this.#ofData())], delta) + (this.#access.earlierEpsilon ?? 0),
    }));
  }

  /** Whether the owner has capped any one data set. */
  get hasDataCap(): boolean {
    return this.#store.capsOn(new Set(this.#store.dataSets.map(({ id }) => id))).some(({ data }) => data !== null);
  }

  /**
   * Records the answer to a query.
   * @param numbers the site's exact statistics
   * @returns the seed of the noise. It is the same after a restart, so a repeated answer reveals nothing new.
   */
  spendAnswer(run: string, question: Question, numbers: Float64Array): Uint8Array {
    return this.#locked(() => {
      const measures = measuresOf(question);
      const added = noiseOf(question, measures);
      if (added === undefined) {
        this.#spendPlain(run, 'answers');
        return randomBytes(32);
      }
      const digest = createHash('sha256').update(JSON.stringify(question)).update(numbers).digest('hex');
      const answers = this.#inRun(run).filter((release) => release.kind === 'answer');
      const same = answers.find((answer) => answer.digest === digest && answer.key === this.#access.key);
      if (same !== undefined) return Buffer.from(same.seed, 'hex');
      if (answers.length > 0) throw overRunBudget('A second, different answer', question.differentialPrivacy!.epsilon);
      this.#requireCaps(answerCost(question)!);
      const seed = randomBytes(32);
      const { noise } = added;
      this.#append({ kind: 'answer', run, noise, steps: measures.length, digest, seed: seed.toString('hex') });
      return seed;
    });
  }

  /** @param imported steps that an earlier version recorded for this run in the island's state folder */
  stepsOf(run: string, budget: Cap, imported: readonly NoisySteps[] = []): StepLedger {
    this.#locked(() => {
      for (const [i, { noise, rate, steps }] of imported.entries()) {
        const id = `imported ${run} ${this.#access.key} ${i} ${noise} ${steps}`;
        if (!this.#store.has(id)) this.#append({ kind: 'steps', run, noise, rate, steps }, id);
      }
    });
    let remaining: NoisySteps | undefined;
    // The accountant takes about a second, so the plan is checked again only after another process changed the ledger.
    let checked = this.#situation();
    const require = (steps: NoisySteps): void => {
      if (nearlyExactEpsilon(groupSteps([...this.#steps(run), steps]), budget.delta) > budget.epsilon * (1 + 1e-4))
        throw overRunBudget('Further training', budget.epsilon);
      this.#requireCaps({ steps: [steps], rho: 0 });
    };
    return {
      isCapped: this.isCapped,
      spent: async () =>
        this.#locked(() => {
          checked = this.#situation();
          return this.#steps(run);
        }),
      plan: (steps) => {
        remaining = steps;
        this.#locked(() => this.#requireCaps({ steps: [steps], rho: 0 }));
      },
      spend: async ({ noise, rate, steps }) =>
        this.#locked(() => {
          if (this.#situation() !== checked) require(remaining!);
          this.#append({ kind: 'steps', run, noise, rate, steps });
          remaining = { noise, rate, steps: remaining!.steps - steps };
          checked = this.#situation();
        }),
    };
  }

  /** Changes whenever a cap changes or a release is added that DP-SGD must make room for. */
  #situation(): string {
    const costly = this.#ofData().filter((each) => !(each.kind === 'round' && each.hasStepNoise === true));
    return JSON.stringify([costly.length, this.#caps()]);
  }

  #locked<T>(task: () => T): T {
    return this.#store.locked(() => {
      if (this.#compared !== this.#store.dataSets.length) this.#ids = this.#store.idsLike(this.#access.data);
      this.#compared = this.#store.dataSets.length;
      return task();
    });
  }

  #append(spending: Spending, id?: string): void {
    const { key, data } = this.#access;
    this.#store.append({ ...spending, key, data: data.id }, data, id);
  }

  #ofData(): readonly Release[] {
    return this.#store.releases.filter(({ data }) => this.#ids.has(data));
  }

  /**
   * The releases that count against a run's budget: those from this data, and earlier ones of this key, whatever their
   * data.
   */
  #inRun(run: string): readonly Release[] {
    return this.#store.releases.filter(
      (each, i) =>
        each.run === run && (this.#ids.has(each.data) || (i < this.#earlier && each.key === this.#access.key)),
    );
  }

  #steps(run: string): readonly NoisySteps[] {
    return groupSteps(this.#inRun(run).filter((release) => release.kind === 'steps'));
  }

  #rounds(run: string) {
    return this.#inRun(run).filter((release) => release.kind === 'round');
  }

  #caps(): readonly Cap[] {
    const { maxEpsilon } = this.#access;
    const given = maxEpsilon === undefined ? [] : [{ epsilon: maxEpsilon, delta: DEFAULT_DELTA }];
    return [...this.#store.capsOn(this.#ids), ...given];
  }

  #spendPlain(run: string, does: 'trains' | 'answers'): void {
    this.#requireUncapped(does);
    if (!this.#ofData().some((each) => each.kind === 'plain' && each.run === run)) this.#append({ kind: 'plain', run });
  }

  #requireUncapped(does: 'trains' | 'answers'): void {
    if (!this.isCapped) return;
    throw new HelioError(
      'HELIO-4012',
      `The run adds no noise, but this site has a privacy cap and ${does} only with differential privacy.`,
      `The host can add ${does === 'trains' ? 'inner' : 'analytics'}.differentialPrivacy. The site sees its cap with: heliotrope site budget`,
    );
  }

  /** The host receives the error, so it omits the site's total, which would reveal its other runs. */
  #requireCaps(cost: RowCost): void {
    for (const { epsilon, delta } of this.#caps()) {
      const total = rowEpsilon([rowCostOf(this.#ofData()), cost], delta) + (this.#access.earlierEpsilon ?? 0);
      if (total <= epsilon * ROUNDING) continue;
      throw new HelioError(
        'HELIO-4012',
        `The run costs ε ${epsilonText(rowEpsilon([cost], delta))} per row at δ ${delta}, which would take this site's total above its cap of ε ${epsilon}.`,
        'The host can use a smaller ε. The site sees its total and changes its cap with: heliotrope site budget',
      );
    }
  }
}

function answerCost(question: Question): RowCost | undefined {
  const measures = measuresOf(question);
  const added = noiseOf(question, measures);
  return added && { steps: [], rho: rhoOfAnswer(added.noise, measures.length) };
}

/** The most rounds that the run's length and budget allow one site. */
function plannedRounds({ outer, stop, islands }: Job, rule: RoundBudget): number {
  const merges = roundsIn(stop.steps, outer);
  let [fitting, over] = [
    0,
    1 + (outer.sampling === undefined ? merges : maxRoundsPerIsland(outer.sampling, islands, merges)),
  ];
  while (over - fitting > 1) {
    const middle = Math.floor((fitting + over) / 2);
    if (epsilonOf(rule, middle) <= rule.epsilon) fitting = middle;
    else over = middle;
  }
  return fitting;
}

const overRunBudget = (what: string, epsilon: number): HelioError =>
  new HelioError(
    'HELIO-4012',
    `${what} would exceed the run's privacy budget of ε ${epsilon}, which counts every process that joined it with this site's data.`,
    'Join a run once with each data set. To see what was spent: heliotrope site budget',
  );

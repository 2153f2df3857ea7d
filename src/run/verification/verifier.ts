import type {
  CheckMethod,
  OptimizerStateAnswer,
  SubmittedWork,
  WorkCandidate,
  WorkChecks,
} from '../../coordinator/server/work-checks.ts';
import { chanceAfter } from '../../market/core/verification-rate.ts';
import { maxInnerSteps } from '../../outer/settings.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import type { Say } from '../../util/notices.ts';
import type { RestorePoints } from '../checkpoints/restore-points.ts';
import type { Findings } from './findings-file.ts';
import type { Judgement } from './judge.ts';
import type { StepVerifier } from './steps/step-verifier.ts';

export interface RunChecksOptions {
  readonly job: Pick<Job, 'outer'>;
  /** Probability of verifying an update of an island with this invitation. Undefined (never) for unpaid islands. */
  readonly chanceOf: (invitation: string) => number | undefined;
  readonly repeat: (work: SubmittedWork, moments: Uint8Array) => Promise<Judgement>;
  /** Called when no verification is queued, to free the recomputation thread's memory. */
  readonly rest: () => void;
  /** Queue limit. Each queued round holds a copy of the model, so further rounds go unverified. */
  readonly mostWaiting: number;
  /** Earlier verification results, and a function that saves new ones. */
  readonly findings: Findings;
  readonly keep: (findings: Findings) => void;
  /** Uniform in [0, 1), and unpredictable to islands. */
  readonly random: () => number;
  readonly say: Say;
  /** One point per island key, from before the island's first merge. */
  readonly restorePoints?: RestorePoints | undefined;
  /** Verifies the islands that commit to their steps. It keeps its own findings. */
  readonly steps?: StepVerifier | undefined;
  readonly canRepeatRounds?: boolean;
  readonly requiresSteps?: boolean;
}

/** Consecutive times that an island may fail to reveal its optimizer state. */
const MAX_UNREVEALED = 2;
/** Consecutive inconclusive rounds after which an island's work is rejected. */
const MAX_INCONCLUSIVE = 8;
/** Rounds that an island's data position may be ahead of the run, as happens when its updates were dropped. */
const MAX_ROUNDS_AHEAD = 4;
/** Versions and CPUs round differently, and a long unstable round amplifies that, also for an honest island. */
const UNSTABLE_HELP = '. If this continues, its work is rejected: upgrade its machine, or lower outer.innerSteps.';

/** Verifies rented islands by whole rounds: samples their updates, recomputes them one at a time, and records the verdicts. */
export class RunChecks implements WorkChecks {
  readonly steps: StepVerifier | undefined;
  readonly canRepeatRounds: boolean | undefined;
  readonly requiresSteps: boolean | undefined;
  readonly #options: RunChecksOptions;
  readonly #unrevealed = new Map<string, number>();
  readonly #inconclusive = new Map<string, { readonly island: string; readonly times: number }>();
  /** Public keys of islands with a check in progress, so that a new island's mandatory first check runs only once. */
  readonly #first = new Set<string>();
  #findings: Findings;
  readonly #waiting = new Set<Promise<void>>();
  /** Tail of the recomputation queue. */
  #last: Promise<void> = Promise.resolve();
  #isOver = false;

  constructor(options: RunChecksOptions) {
    this.#options = options;
    this.steps = options.steps;
    this.canRepeatRounds = options.canRepeatRounds;
    this.requiresSteps = options.requiresSteps;
    this.#findings = options.findings;
    // The previous process may have been killed between a verdict and its rollback.
    for (const [key, finding] of Object.entries(options.findings.islands)) this.#undoIfRefuted(key, finding);
  }

  isChecked(invitation: string | null): invitation is string {
    return invitation !== null && this.#options.chanceOf(invitation) !== undefined;
  }

  methodOf(key: string): CheckMethod | undefined {
    const known = Object.hasOwn(this.#findings.islands, key) ? this.#findings.islands[key] : undefined;
    // A longer run cannot repeat the rounds of an island that joined before. A refuted island stays refuted.
    const hasRounds = known !== undefined && (this.canRepeatRounds !== false || known.refuted !== null);
    return this.steps?.methodOf(key) ?? (hasRounds ? 'rounds' : undefined);
  }

  /** Whether to verify an update. An island's updates are always verified until one has passed. */
  picks({ key, tokens }: WorkCandidate, invitation: string): boolean {
    const { handedInTokens } = this.#findings;
    this.#findings = { ...this.#findings, handedInTokens: handedInTokens + tokens };
    const known = this.#findings.islands[key];
    if (known?.refuted != null) return true;
    this.#options.restorePoints?.save(key);
    if (this.#waiting.size >= this.#options.mostWaiting) return false;
    const isNew = (known === undefined || known.stood === 0) && !this.#first.has(key);
    const isRequired = isNew || this.#unrevealed.has(key) || this.#inconclusive.has(key);
    return isRequired || this.#options.random() < chanceAfter(this.#options.chanceOf(invitation)!, known?.stood ?? 0);
  }

  check(work: SubmittedWork): void {
    const known = this.#findings.islands[work.key]?.refuted;
    // An island whose work was already rejected has rejoined.
    if (known != null) return work.refute(known);
    this.#first.add(work.key);
    // Request the optimizer state now, because the island keeps it for only two rounds. A slow island does not block
    // the queue.
    const pending = work
      .moments()
      .then((moments) => this.#enqueue(() => this.#verify(work, moments)))
      .catch((error: unknown) =>
        this.#options.say(`could not verify the work of ${work.island}: ${error}`, 'verification-failed'),
      )
      .finally(() => {
        this.#waiting.delete(pending);
        this.#first.delete(work.key);
        if (this.#waiting.size === 0) this.#options.rest();
      });
    this.#waiting.add(pending);
  }

  #enqueue(task: () => Promise<void>): Promise<void> {
    const mine = this.#last.then(task);
    this.#last = mine.catch(() => {});
    return mine;
  }

  /** Called when training has ended. Waits for pending checks, unless `signal` says that the run stops or trains on. */
  async finish(signal?: AbortSignal): Promise<void> {
    if (signal?.aborted) return;
    this.#isOver = true;
    const { size } = this.#waiting;
    if (size > 0) this.#options.say(`verifying the last work of rented machines: ${size} to go`);
    const aborted = new Promise((resolve) => signal?.addEventListener('abort', resolve));
    await Promise.race([Promise.all(this.#waiting), aborted]);
    await this.steps?.finish(signal);
    if (!signal?.aborted) this.#refuteNeverVerified();
    this.#isOver = !signal?.aborted;
    if (Object.keys(this.#findings.islands).length > 0) this.#options.keep(this.#findings);
  }

  /** Rejects islands whose checks were all inconclusive. Otherwise, evading checks in a short run would be paid. */
  #refuteNeverVerified(): void {
    for (const [key, { island, times }] of this.#inconclusive) {
      const known = this.#findings.islands[key];
      if (times < 2 || known !== undefined) continue;
      const refuted = `False work: ${times} rounds were selected for verification, and none could be verified.`;
      this.#put(key, { island, stood: 0, tokens: 0, refuted });
      this.#options.say(`${island} is not paid. ${refuted}`);
    }
  }

  async #verify(work: SubmittedWork, moments: OptimizerStateAnswer): Promise<void> {
    const { island, key, runStep, tokens } = work;
    // This island's work was already rejected.
    if (this.#findings.islands[key]?.refuted != null) return;
    if (moments === 'not-shown') return this.#onNotRevealed(work);
    // Islands disconnect when the run ends, which is not their fault.
    if (moments === 'cut-off')
      return this.#isOver
        ? undefined
        : this.#onInconclusive(work, 'was interrupted before its optimizer state arrived');
    this.#unrevealed.delete(key);
    // Reject a claimed step far ahead of the run: the learning rate there may be so low that any update passes.
    if (work.work.place > runStep + MAX_ROUNDS_AHEAD * maxInnerSteps(this.#options.job.outer))
      return this.#onInconclusive(
        work,
        `began at step ${work.work.place} of its data while the run was at step ${runStep}`,
      );
    let judgement: Judgement;
    try {
      judgement = await this.#options.repeat(work, moments);
    } catch (error) {
      // Any other error in the recomputation is the host's fault, not the island's.
      if (!(error instanceof HelioError) || error.code !== 'HELIO-4004') throw error;
      return this.#refute(work, error.what);
    }
    const { repeatedTokens } = this.#findings;
    this.#findings = { ...this.#findings, repeatedTokens: repeatedTokens + tokens };
    if (judgement.verdict === 'false') return this.#refute(work, difference(judgement, work));
    if (judgement.verdict === 'open')
      return this.#onInconclusive(work, 'is too numerically unstable to verify', UNSTABLE_HELP);
    this.#inconclusive.delete(key);
    const known = this.#findings.islands[key] ?? { island, stood: 0, tokens: 0, refuted: null };
    this.#put(key, { ...known, stood: known.stood + 1, tokens: known.tokens + tokens });
  }

  #onNotRevealed(work: SubmittedWork): void {
    const { island, key } = work;
    if (this.#isOver) return;
    const times = (this.#unrevealed.get(key) ?? 0) + 1;
    this.#unrevealed.set(key, times);
    if (times >= MAX_UNREVEALED)
      return this.#refute(work, `it did not reveal its optimizer state after ${times} requests`);
    this.#options.say(`${island} did not reveal the optimizer state of a round, so its next round will be verified`);
  }

  /** Counts an inconclusive check. Honest islands have a few, so only a long streak gets the work rejected. */
  #onInconclusive(work: SubmittedWork, why: string, help = ''): void {
    const { island, key } = work;
    const times = (this.#inconclusive.get(key)?.times ?? 0) + 1;
    this.#inconclusive.set(key, { island, times });
    if (times >= MAX_INCONCLUSIVE)
      return this.#refute(work, `${times} rounds in a row could not be verified: the last ${why}`);
    this.#options.say(`a round of ${island} ${why}, so its next round will be verified${times === 1 ? help : ''}`);
  }

  #refute(work: SubmittedWork, what: string): void {
    const { island, key, tokens, refute } = work;
    const reason = `False work: ${what}. ${evidenceOf(work)}`;
    const known = this.#findings.islands[key] ?? { island, stood: 0, tokens: 0 };
    this.#options.say(`${island} is not paid for ${tokens} tokens or for any other unpaid work. ${reason}`);
    refute(reason.slice(0, 500));
    this.#put(key, { ...known, refuted: reason });
  }

  #put(key: string, finding: Findings['islands'][string]): void {
    this.#findings = { ...this.#findings, islands: { ...this.#findings.islands, [key]: finding } };
    this.#options.keep(this.#findings);
    this.#undoIfRefuted(key, finding);
  }

  #undoIfRefuted(key: string, { island, refuted }: Findings['islands'][string]): void {
    if (refuted !== null) this.#options.restorePoints?.rollBack(key, `the work of ${island} failed verification`);
  }
}

const percent = (share: number): string => `${(100 * share).toPrecision(2)} %`;

function difference(judgement: Judgement, { steps, tokens }: SubmittedWork): string {
  const { distance, tolerance, likeness, excessError } = judgement;
  if (tokens > judgement.tokens) return `it claims ${tokens} tokens, but its ${steps} steps have ${judgement.tokens}`;
  if (distance > tolerance)
    return `recomputing its ${steps} steps gives a different result: the relative distance is ${percent(Math.min(distance, 2))}, and ${percent(tolerance)} is allowed`;
  const excess = excessError === undefined ? '' : `, error ${percent(Math.min(excessError, 2))} above the codec's own`;
  return `its update does not match the result of its ${steps} steps (cosine ${likeness?.toFixed(2)}${excess})`;
}

/** The island's signed claim. Anyone with the run's data and that model version can reproduce the check. */
const evidenceOf = ({ version, round, hash, work }: SubmittedWork): string =>
  `Its round ${round}, from version ${version} of the model and step ${work.place}: contribution ${hash}, moments ${work.moments}, signature ${work.signature}.`;

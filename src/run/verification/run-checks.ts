import type { HandedInWork, Picked, Shown, WorkChecks } from '../../coordinator/server/work-checks.ts';
import { chanceAfter } from '../../market/core/verification-rate.ts';
import { mostInnerSteps } from '../../outer/settings.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import type { Findings } from './findings-file.ts';
import type { Judgement } from './judge.ts';

export interface RunChecksOptions {
  readonly job: Pick<Job, 'outer'>;
  /** The chance that a contribution of islands with this invitation is looked at; undefined: they are not paid, and never checked. */
  readonly chanceOf: (invitation: string) => number | undefined;
  readonly repeat: (work: HandedInWork, moments: Uint8Array) => Promise<Judgement>;
  /** Nothing is to be repeated for now. */
  readonly rest: () => void;
  /** Rounds that wait to be computed again; more are let pass, as each holds a copy of the model. */
  readonly mostWaiting: number;
  /** What is known of earlier, and where it is kept. */
  readonly findings: Findings;
  readonly keep: (findings: Findings) => void;
  /** In [0, 1), and not to be foreseen by islands. */
  readonly random: () => number;
  readonly say: (sentence: string) => void;
}

/** Times in a row that an island may keep silent when it is asked what it began with. */
const MOST_UNSHOWN = 2;
/** The same of rounds of which nobody can tell. */
const MOST_OPEN = 8;
/** Rounds of its own that an island may be ahead of the run in its data, as one whose work was dropped. */
const MOST_AHEAD = 4;
/** How long the last checks of a run may take when it is over. */
const LAST_MS = 120_000;

/** The checks of a run's rented islands: which contributions are looked at, and what follows from it. One is computed at a time. */
export class RunChecks implements WorkChecks {
  readonly #options: RunChecksOptions;
  readonly #unshown = new Map<string, number>();
  readonly #open = new Map<string, { readonly island: string; readonly times: number }>();
  /** Islands whose first contribution is being looked at. */
  readonly #first = new Set<string>();
  #findings: Findings;
  readonly #waiting = new Set<Promise<void>>();
  /** The one that is computed last. */
  #last: Promise<void> = Promise.resolve();
  #isOver = false;

  constructor(options: RunChecksOptions) {
    this.#options = options;
    this.#findings = options.findings;
  }

  isChecked(invitation: string | null): invitation is string {
    return invitation !== null && this.#options.chanceOf(invitation) !== undefined;
  }

  /** The first one of an island always is, until one has stood: nobody begins by being paid for nothing. */
  picks({ key, tokens }: Picked, invitation: string): boolean {
    const { handedInTokens } = this.#findings;
    this.#findings = { ...this.#findings, handedInTokens: handedInTokens + tokens };
    if (this.#waiting.size >= this.#options.mostWaiting) return false;
    const known = this.#findings.islands[key];
    const isNew = (known === undefined || known.stood === 0) && !this.#first.has(key);
    const mustBe = isNew || known?.refuted != null || this.#unshown.has(key) || this.#open.has(key);
    return mustBe || this.#options.random() < chanceAfter(this.#options.chanceOf(invitation)!, known?.stood ?? 0);
  }

  check(work: HandedInWork): void {
    const known = this.#findings.islands[work.key]?.refuted;
    // It has come again.
    if (known != null) return work.refute(known);
    this.#first.add(work.key);
    // At once, as the island keeps them for two rounds. One that is slow to show them holds up no other.
    const looked = work
      .moments()
      .then((moments) => this.#inTurn(() => this.#look(work, moments)))
      .catch((error: unknown) => this.#options.say(`work of ${work.island} could not be checked: ${error}`))
      .finally(() => {
        this.#waiting.delete(looked);
        this.#first.delete(work.key);
        if (this.#waiting.size === 0) this.#options.rest();
      });
    this.#waiting.add(looked);
  }

  #inTurn(look: () => Promise<void>): Promise<void> {
    const mine = this.#last.then(look);
    this.#last = mine.catch(() => {});
    return mine;
  }

  /** When the run is over: what was begun is finished, if that is soon. */
  async finish(): Promise<void> {
    this.#isOver = true;
    const { size } = this.#waiting;
    if (size > 0) this.#options.say(`the last work of rented islands is checked: ${size} to go`);
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<void>((resolve) => {
      timer = setTimeout(resolve, LAST_MS);
    });
    await Promise.race([Promise.all(this.#waiting), late]).finally(() => clearTimeout(timer));
    this.#refuteUnseen();
    if (Object.keys(this.#findings.islands).length > 0) this.#options.keep(this.#findings);
  }

  /** Of whom nothing could ever be checked, though it was tried: in a short run that would be the way to be paid for nothing. */
  #refuteUnseen(): void {
    for (const [key, { island, times }] of this.#open) {
      const known = this.#findings.islands[key];
      if (times < 2 || known !== undefined) continue;
      const refuted = `False work: ${times} rounds were to be checked, and none could be.`;
      this.#put(key, { island, stood: 0, tokens: 0, refuted });
      this.#options.say(`${island} is not paid. ${refuted}`);
    }
  }

  async #look(work: HandedInWork, moments: Shown): Promise<void> {
    const { island, key, runStep, tokens } = work;
    // Once is enough.
    if (this.#findings.islands[key]?.refuted != null) return;
    if (moments === 'not-shown') return this.#notShown(work);
    // Whose run is over shows nothing any more.
    if (moments === 'cut-off')
      return this.#isOver ? undefined : this.#leftOpen(work, 'was cut off before it was shown');
    this.#unshown.delete(key);
    // There steps may be so short that all lead to the same.
    if (work.work.place > runStep + MOST_AHEAD * mostInnerSteps(this.#options.job.outer))
      return this.#leftOpen(work, `began at step ${work.work.place} of its data while the run was at ${runStep}`);
    let judgement: Judgement;
    try {
      judgement = await this.#options.repeat(work, moments);
    } catch (error) {
      // Any other is ours.
      if (!(error instanceof HelioError) || error.code !== 'HELIO-4004') throw error;
      return this.#refute(work, error.what);
    }
    const { repeatedTokens } = this.#findings;
    this.#findings = { ...this.#findings, repeatedTokens: repeatedTokens + tokens };
    if (judgement.verdict === 'false') return this.#refute(work, difference(judgement, work));
    if (judgement.verdict === 'open') return this.#leftOpen(work, 'is too unstable to be compared');
    this.#open.delete(key);
    const known = this.#findings.islands[key] ?? { island, stood: 0, tokens: 0, refuted: null };
    this.#put(key, { ...known, stood: known.stood + 1, tokens: known.tokens + tokens });
  }

  #notShown(work: HandedInWork): void {
    const { island, key } = work;
    if (this.#isOver) return;
    const times = (this.#unshown.get(key) ?? 0) + 1;
    this.#unshown.set(key, times);
    if (times >= MOST_UNSHOWN)
      return this.#refute(work, `asked ${times} times, it has not shown the moments that it says it began with`);
    this.#options.say(`${island} has not shown what a round of its work began with; its next one is looked at`);
  }

  /** What nobody can tell happens to an honest island now and then, and to one who brings it about all the time. */
  #leftOpen(work: HandedInWork, why: string): void {
    const { island, key } = work;
    const times = (this.#open.get(key)?.times ?? 0) + 1;
    this.#open.set(key, { island, times });
    if (times >= MOST_OPEN) return this.#refute(work, `${times} rounds in a row could not be checked: the last ${why}`);
    this.#options.say(`a round of ${island} ${why}; its next one is looked at`);
  }

  #refute(work: HandedInWork, what: string): void {
    const { island, key, tokens, refute } = work;
    const reason = `False work: ${what}. ${evidenceOf(work)}`;
    const known = this.#findings.islands[key] ?? { island, stood: 0, tokens: 0 };
    this.#put(key, { ...known, refuted: reason });
    this.#options.say(`${island} is not paid for ${tokens} tokens and all that waits for its payment. ${reason}`);
    refute(reason.slice(0, 500));
  }

  #put(key: string, finding: Findings['islands'][string]): void {
    this.#findings = { ...this.#findings, islands: { ...this.#findings.islands, [key]: finding } };
    this.#options.keep(this.#findings);
  }
}

const percent = (share: number): string => `${(100 * share).toPrecision(2)} %`;

function difference(judgement: Judgement, { steps, tokens }: HandedInWork): string {
  const { distance, tolerance, likeness } = judgement;
  if (tokens > judgement.tokens) return `it claims ${tokens} tokens, and its ${steps} steps have ${judgement.tokens}`;
  if (distance > tolerance)
    return `computed again, its ${steps} steps lead elsewhere: by ${percent(Math.min(distance, 2))} of the way, where ${percent(tolerance)} is allowed`;
  return `what it handed in is not what its ${steps} steps lead to (cosine ${likeness?.toFixed(2)})`;
}

/** What the island has signed: with the run's data and its model of that version anybody comes to the same. */
const evidenceOf = ({ version, round, hash, work }: HandedInWork): string =>
  `Its round ${round}, from version ${version} of the model and step ${work.place}: contribution ${hash}, moments ${work.moments}, signature ${work.signature}.`;

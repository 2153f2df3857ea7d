import type { Run as RunView } from '../../../api/schemas/runs.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import type { Settlement } from '../../../market/agents/tenant/settlement.ts';
import { formatCredits } from '../../../market/core/ledger/money.ts';
import type { BidView, LeaseView } from '../../../market/server/schema.ts';

/** How long a job waits for the bids of its other machines after one that it could not afford. */
const CHEAPER_BID_MS = 60_000;
/** The time from one check until a run that the next one stops has ended. Short rounds merge meanwhile. */
const STOP_S = 4;
/** A budget is called low below this share of the expected cost. The first rounds overstate that cost. */
const LOW_SHARE = 0.9;

/** Micro-credits per token: as billed so far, or else at the promised speed. */
function rateOf(
  terms: Pick<LeaseView, 'price' | 'tokensPerS'> & Partial<Pick<LeaseView, 'tokens' | 'billedMicro' | 'withheldMicro'>>,
): number {
  const { price, tokensPerS, tokens = 0, billedMicro = 0, withheldMicro = 0 } = terms;
  const byTime =
    tokens > 0 ? (billedMicro + withheldMicro) / tokens : (price.maxPerHourMicro ?? Infinity) / 3_600 / tokensPerS;
  return Math.min(price.perMTokensMicro / 1e6, byTime);
}

/** The work of a run, whose `steps` are those of one island. */
interface Plan {
  readonly tokens: number;
  readonly steps: number;
}

interface Run {
  now(): Pick<RunView, 'runStep' | 'nextMergeStep' | 'tokensPerS' | 'merges'>;
}

/** Stops a job before a round that its budget cannot pay, because the tenant is never charged more. */
export class BudgetGuard {
  /** The credits that the market has not billed. */
  leftMicro = 0;
  readonly #plan: Plan;
  readonly #run: Run;
  readonly #warn: (sentence: string) => void;
  /** Since when every bid has been too expensive, and the cost of a round at the last. */
  #declined: { readonly sinceMs: number; readonly roundMicro: number } | undefined;
  readonly #tooExpensive = new Set<string>();
  #countedMerges = 0;
  #hasWarned = false;

  constructor(plan: Plan, run: Run, warn: (sentence: string) => void) {
    this.#plan = plan;
    this.#run = run;
    this.#warn = warn;
  }

  canAfford(bid: Pick<BidView, 'provider' | 'price' | 'tokensPerS'>): boolean {
    const roundMicro = rateOf(bid) * this.#tokensAhead().next;
    const sinceMs = this.#declined?.sinceMs ?? performance.now();
    if (roundMicro <= this.leftMicro) this.#forgetBids();
    else {
      this.#declined = { sinceMs, roundMicro };
      this.#tooExpensive.add(bid.provider);
    }
    return this.#declined === undefined;
  }

  #forgetBids(): void {
    this.#declined = undefined;
    this.#tooExpensive.clear();
  }

  /**
   * @param settlement knows the merged work, which providers bill up to a minute later
   * @param assigned the machines that may bid. They idle while the job waits.
   */
  async isExhausted(
    leftMicro: number,
    leases: readonly LeaseView[],
    settlement: Pick<Settlement, 'countReceipts' | 'unbilledTokens'> | undefined,
    assigned: readonly string[],
  ): Promise<boolean> {
    const rates = leases.filter(({ standing }) => standing.state !== 'closed').map(rateOf);
    if (rates.length > 0 || assigned.length === 0 || leftMicro > this.leftMicro) this.#forgetBids();
    this.leftMicro = leftMicro;
    const { merges } = this.#run.now();
    if (merges !== this.#countedMerges && (await settlement?.countReceipts())) this.#countedMerges = merges;
    const { next, rest } = this.#tokensAhead();
    if (rest === 0) return false;
    const freeMicro = leases.reduce(
      (left, each) => left - rateOf(each) * (settlement?.unbilledTokens(each) ?? 0),
      leftMicro,
    );
    const rate = rates.reduce((sum, each) => sum + each / rates.length, 0);
    const { sinceMs = Infinity, roundMicro = 0 } = this.#declined ?? {};
    const hasAllBids = assigned.length > 0 && assigned.every((provider) => this.#tooExpensive.has(provider));
    const nextMicro = hasAllBids || performance.now() - sinceMs > CHEAPER_BID_MS ? roundMicro : rate * next;
    if (freeMicro <= 0) return true;
    const left = `The remaining ${formatCredits(Math.floor(freeMicro))} credits`;
    if (freeMicro < nextMicro) {
      this.#warn(`${left} do not pay for the next round, which costs about ${formatCredits(Math.ceil(nextMicro))}.`);
      return true;
    }
    if (!this.#hasWarned && !isEndless(this.#plan.steps) && freeMicro < LOW_SHARE * rate * rest) {
      this.#hasWarned = true;
      this.#warn(
        `${left} pay for about ${Math.floor((100 * freeMicro) / (rate * rest))} % of the remaining training. To finish it, extend the job by about ${formatCredits(Math.ceil(rate * rest - freeMicro))} credits.`,
      );
    }
    return false;
  }

  /** The tokens that are merged before the run can next be stopped, and before its end. */
  #tokensAhead(): { readonly next: number; readonly rest: number } {
    const { tokens, steps } = this.#plan;
    const { runStep, nextMergeStep, tokensPerS } = this.#run.now();
    const until = (step: number): number => (Math.max(0, step - runStep) * tokens) / steps;
    const rest = until(steps);
    return { next: Math.min(rest, Math.max(until(nextMergeStep ?? 0), STOP_S * (tokensPerS ?? 0))), rest };
  }
}

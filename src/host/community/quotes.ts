import type { JobQuote, JobQuoteRequest } from '../../api-schemas/community.ts';
import { quotedVerification } from '../../api-schemas/quote-text.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import { HEADROOMS } from '../../market/core/matching/bidding.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { orTimeout } from './background.ts';
import { quoteByDeadline } from './deadline-quote.ts';
import type { Fleet } from './fleet.ts';
import { forecastOf, supplyFor } from './forecast.ts';
import { flopPerTokenOf, type JobPlan, type JobRecord } from './job-record.ts';
import { checkedDeadline, RESPONSE_MS } from './jobs.ts';
import { type ForDeadline, forDeadline } from './placement.ts';
import { queueOf, requirementsOf, tokensLeftOf } from './queue.ts';
import type { Services } from './services.ts';
import { type QuotedWork, quotedWork } from './sweep-plan.ts';

/** An island that is slower than estimated costs more per token, up to its bid's headroom. The rest is refunded. */
const BUDGET_MARGIN = 1.1 * Math.max(...HEADROOMS);
const MIN_BUDGET_MICRO = 10_000;
/** A slow reading is kept for this long after it has ended, for the client's next request. */
const KEEP_MS = 60_000;

type Reading = Promise<QuotedWork>;

/** Estimates a job's cost, finish time and emissions without submitting it. */
export class Quotes {
  readonly #services: Services;
  readonly #market: MarketHost;
  readonly #fleet: Fleet;
  readonly #isFree: boolean;
  readonly #closed: AbortSignal;
  /** By tenant and run file, so that no tenant can tell what another has asked. */
  readonly #readings = new Map<string, Reading>();

  constructor(services: Services, market: MarketHost, isFree: boolean, closed: AbortSignal, fleet: Fleet) {
    this.#fleet = fleet;
    this.#services = services;
    this.#market = market;
    this.#isFree = isFree;
    this.#closed = closed;
  }

  /** @returns undefined while the data or the base model are still being read @throws HelioError the run file's error */
  async quote(caller: string, request: JobQuoteRequest): Promise<JobQuote | undefined> {
    const deadlineS = request.deadlineS === undefined ? undefined : checkedDeadline(request.deadlineS);
    const read = await this.#read(caller, request);
    if (read === undefined) return undefined;
    const { plan } = read;
    const { placeable, notice }: ForDeadline = deadlineS === undefined ? {} : forDeadline(plan.placeable!);
    const limits = typeof plan.placeable === 'object' ? plan.placeable : undefined;
    // A sweep's order covers the trials that run at the same time.
    const parallel = Math.max(1, Math.round(plan.order.islands / (limits?.maxIslands ?? 1)));
    const ahead = await this.#jobsAhead(caller, plan);
    const aheadFlop = ahead.reduce((sum, job) => sum + tokensLeftOf(job) * flopPerTokenOf(job), 0);
    const work = { tokens: plan.tokens, aheadTokens: aheadFlop / flopPerTokenOf({ plan }) };
    const { slots, sentences, fits, nowS } = await this.#market.look((market, nowS) => ({
      ...supplyFor(market, requirementsOf({ plan }), nowS),
      fits: this.#fleet.supply(market, nowS).fitsFor(requirementsOf({ plan })),
      nowS,
    }));
    const atOnce = (islands: number) => forecastOf(slots, { ...work, islands }, nowS);
    const fewest = placeable && atOnce(parallel * placeable.minIslands);
    const soonest = fewest !== undefined && fewest.endsAtS <= deadlineS! ? fewest : atOnce(plan.order.islands);
    const fromS = Math.max(nowS, soonest?.startsAtS ?? nowS);
    const waiting =
      limits && quoteByDeadline(fits, { tokens: plan.tokens, placeable: limits, parallel, fromS }, deadlineS, nowS);
    const forecast = waiting?.estimate ?? soonest;
    const islands = forecast?.islands ?? plan.order.islands;
    const costMicro = this.#isFree ? 0 : (forecast?.costMicro ?? null);
    const unknown = slots.length === 0 ? [NO_OFFER, ...sentences] : [TOO_LONG];
    return {
      isFree: this.#isFree,
      costMicro,
      suggestedBudget:
        this.#isFree || costMicro === null
          ? null
          : formatCredits(Math.max(MIN_BUDGET_MICRO, roundedUp(BUDGET_MARGIN * costMicro))),
      tokens: plan.tokens,
      steps: plan.steps,
      totalSteps: read.totalSteps,
      epochs: read.epochs,
      maxIslands: plan.order.islands,
      trials: read.trials,
      islands,
      parameters: plan.parameters,
      jobsAhead: ahead.length,
      startsAtS: forecast?.startsAtS ?? null,
      endsAtS: forecast?.endsAtS ?? null,
      meetsDeadline: forecast === undefined || deadlineS === undefined ? null : forecast.endsAtS <= deadlineS,
      energyWh: forecast?.energyWh ?? null,
      gCO2e: forecast?.gCO2e ?? null,
      emissions: waiting?.emissions,
      verification: quotedVerification(read.whyUnverified),
      notices: [...read.notices, ...(notice === undefined ? [] : [notice]), ...(forecast === undefined ? unknown : [])],
    };
  }

  async #read(caller: string, { file, from }: JobQuoteRequest): Promise<Awaited<Reading> | undefined> {
    const { files, tenants, maxJobs } = this.#services;
    const tenant = await tenants.get(caller);
    const workspace = await files.of(tenant);
    const key = JSON.stringify([caller, file, from]);
    const reading =
      this.#readings.get(key) ??
      quotedWork(
        workspace,
        { file, from: workspace.storedFrom(from) },
        Math.min(tenant.quotas.running, maxJobs),
        this.#closed,
      );
    this.#readings.set(key, reading);
    const forget = (): unknown => this.#readings.get(key) === reading && this.#readings.delete(key);
    const ended = Promise.allSettled([reading]);
    if ((await orTimeout(ended, RESPONSE_MS)) === undefined) {
      void ended.then(() => setTimeout(forget, KEEP_MS).unref());
      return undefined;
    }
    forget();
    return reading;
  }

  /** The running jobs, and the queued jobs that would start before a new job of this tenant. */
  async #jobsAhead(caller: string, plan: JobPlan): Promise<readonly JobRecord[]> {
    const { store, tenants } = this.#services;
    const jobs = await store.inStages(['queued', 'running']);
    const added = { tenant: caller, stage: 'queued', createdMs: Number.MAX_SAFE_INTEGER, plan } as JobRecord;
    const queue = queueOf([...jobs, added], await tenants.all(), this.#market.nowS);
    return [...jobs.filter(({ stage }) => stage === 'running'), ...queue.slice(0, queue.indexOf(added))];
  }
}

/** Rounds up to two significant digits. */
function roundedUp(micro: number): number {
  const unit = 10 ** Math.max(0, Math.floor(Math.log10(Math.max(1, micro))) - 1);
  return Math.ceil(micro / unit) * unit;
}

const NO_OFFER = 'No offer fits the job now, so its cost and time are unknown. A submitted job waits for one.';
const TOO_LONG = 'With the current offers and queue, the job would not end within 90 days.';

import type { JobQuote, JobQuoteRequest } from '../../api/schemas/community.ts';
import { quotedVerification } from '../../api/schemas/quote-text.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import { HEADROOMS } from '../../market/core/matching/bidding.ts';
import { STREAMING_NOTE, streamsBase } from '../../market/core/model/gpu-plans.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { orTimeout } from './background.ts';
import { costEstimateOf } from './cost-range.ts';
import { hoursText, missedHoursText, missesAllWindows } from './daily-hours.ts';
import { quoteEmissions } from './deadline-quote.ts';
import { type JobRecord, NO_PROGRESS } from './job-record.ts';
import { checkedDeadline, DEFAULT_DEADLINE_S, RESPONSE_MS } from './jobs.ts';
import { waitingBasisOf } from './offer-signal.ts';
import { type DeadlineScheduling, deadlineSchedulingOf } from './placement.ts';
import { requirementsOf } from './queue.ts';
import type { Scheduler } from './scheduler.ts';
import type { Services } from './services.ts';
import { type QuotedWork, quotedWork } from './sweep-plan.ts';
import { whyNoFit } from './waiting-reason.ts';

/** A budget covers a bid's headroom for a slow island, and the quote's range, with this margin. The rest is refunded. */
const BUDGET_MARGIN = 1.1;
const MIN_BUDGET_MICRO = 10_000;
/** A slow reading is kept for this long after it has ended, for the client's next request. */
const KEEP_MS = 60_000;

/** The fields that the scheduler reads, for a job that has not been submitted. */
const NEW_JOB: Partial<JobRecord> = {
  ...{ stage: 'queued', account: '', budgetMicro: null, outcome: null, progress: NO_PROGRESS },
  ...{ createdMs: Number.MAX_SAFE_INTEGER, deadlineS: Number.POSITIVE_INFINITY },
};

type Reading = Promise<QuotedWork>;

/** Estimates a job's cost, finish time and emissions without submitting it. */
export class Quotes {
  readonly #services: Services;
  readonly #market: MarketHost;
  readonly #scheduler: Scheduler;
  readonly #isFree: boolean;
  /** By tenant and run file, so that no tenant can tell what another has asked. */
  readonly #readings = new Map<string, Reading>();

  constructor(services: Services, market: MarketHost, isFree: boolean, scheduler: Scheduler) {
    this.#scheduler = scheduler;
    this.#services = services;
    this.#market = market;
    this.#isFree = isFree;
  }

  /** @returns undefined while the data or the base model are still being read @throws HelioError the run file's error */
  async quote(caller: string, request: JobQuoteRequest): Promise<JobQuote | undefined> {
    const deadlineS = request.deadlineS === undefined ? undefined : checkedDeadline(request.deadlineS);
    const read = await this.#read(caller, request);
    if (read === undefined) return undefined;
    const { plan } = read;
    const limits = typeof plan.placeable === 'object' ? plan.placeable : undefined;
    const { trials = 1, parallel = 1 } = read;
    const { timeZone } = request;
    const state = await this.#scheduler.queueState();
    const ids = Array.from({ length: trials }, (_, trial) => `quoted-${trial}`);
    const trial = {
      ...plan,
      tokens: plan.tokens / trials,
      order: { ...plan.order, islands: plan.order.islands / parallel },
    };
    const added = ids.map((id) => ({ ...NEW_JOB, id, tenant: caller, plan: trial, timeZone }) as JobRecord);
    const queued = { ...state, jobs: [...state.jobs, ...added] };
    const { nowS } = this.#market;
    const prospect = await this.#market.look((market) => this.#scheduler.placer.forecast(market, queued, ids, nowS));
    const { fits, jobsAhead } = prospect;
    const waitsFor = waitingBasisOf(fits.map(({ machine }) => machine.offer));
    const { forecast, figures, isShort } = quoteEmissions(prospect, plan.tokens, waitsFor, limits, deadlineS, nowS);
    const { notice }: DeadlineScheduling =
      deadlineS === undefined ? {} : deadlineSchedulingOf(plan.placeable!, waitsFor, isShort);
    const islands = forecast?.islands ?? plan.order.islands;
    const cost =
      this.#isFree || forecast === undefined
        ? undefined
        : costEstimateOf(forecast, { fits: prospect.likelyFits, jobsAhead }, nowS, limits?.handsOver !== false);
    const notices = [...read.notices, ...(notice === undefined ? [] : [notice])];
    if (plan.market?.hours !== undefined)
      notices.push(`The job trains only in its hours, ${hoursText({ plan, timeZone })}.`);
    if (deadlineS === undefined && forecast !== undefined && forecast.endsAtS > nowS + DEFAULT_DEADLINE_S)
      notices.push(AFTER_DEFAULT_DEADLINE);
    if (forecast !== undefined && prospect.hasFailingMachine) notices.push(FAILING_MACHINE);
    else if (cost !== undefined && prospect.hasUnprovenMachine) notices.push(UNPROVEN_MACHINE);
    const streaming = fits.filter(({ machine }) => streamsBase(machine.offer.terms, plan.order)).length;
    if (streaming > 0) notices.push(`Of the machines that fit the job, ${streaming} ${STREAMING_NOTE}`);
    if (missesAllWindows({ plan, timeZone }, fits, nowS)) notices.push(missedHoursText({ plan, timeZone }));
    else if (forecast === undefined && fits.some(({ windows }) => windows.length > 0)) notices.push(TOO_LONG);
    else if (forecast === undefined)
      notices.push(
        NO_OFFER,
        (await this.#market.look((market) => whyNoFit(market, requirementsOf({ plan }), nowS))).what,
      );
    return {
      isFree: this.#isFree,
      costMicro: this.#isFree ? 0 : (cost?.medianMicro ?? null),
      costRange: cost === undefined ? null : { lowMicro: cost.lowMicro, highMicro: cost.highMicro },
      suggestedBudget:
        cost === undefined
          ? null
          : formatCredits(
              Math.max(
                MIN_BUDGET_MICRO,
                roundedUp(BUDGET_MARGIN * Math.max(HEADROOMS[0] * cost.medianMicro, cost.highMicro)),
              ),
            ),
      tokens: plan.tokens,
      steps: plan.steps,
      totalSteps: read.totalSteps,
      epochs: read.epochs,
      maxIslands: plan.order.islands,
      trials: read.trials,
      islands,
      parameters: plan.parameters,
      jobsAhead,
      startsAtS: forecast?.startsAtS ?? null,
      endsAtS: forecast?.endsAtS ?? null,
      meetsDeadline: forecast === undefined || deadlineS === undefined ? null : forecast.endsAtS <= deadlineS,
      energyWh: forecast?.energyWh ?? null,
      ...figures,
      ...(fits.length > 0 && limits && { waitsFor }),
      verification: quotedVerification(read.whyUnverified),
      notices,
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
        this.#scheduler.closed,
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
}

/** Rounds up to two significant digits. */
function roundedUp(micro: number): number {
  const unit = 10 ** Math.max(0, Math.floor(Math.log10(Math.max(1, micro))) - 1);
  return Math.ceil(micro / unit) * unit;
}

const NO_OFFER = 'No offer fits the job now, so its cost and time are unknown.';
const FAILING_MACHINE =
  'This quote relies on a machine whose last job failed, because too few others are on offer. The job may take longer or cost more. Get a new quote later, or give it a higher budget.';
const UNPROVEN_MACHINE =
  'This quote relies on the speed tests of machines that have never finished a round, because too few others fit the job.';
const TOO_LONG = 'With the current offers and queue, the job would not end within 90 days.';
const AFTER_DEFAULT_DEADLINE = `The job would be stopped unfinished, because the default deadline is in ${DEFAULT_DEADLINE_S / 86_400} days. Give it a later deadline, or train less.`;

import { type CostEstimate, costEstimateOf } from '../../../src/host/community/cost-range.ts';
import { JobPlacer, type Schedule } from '../../../src/host/community/job-placer.ts';
import { type JobPlan, type JobRecord, NO_PROGRESS } from '../../../src/host/community/job-record.ts';
import { providersOf } from '../../../src/host/community/placement.ts';
import type { QueueState } from '../../../src/host/community/queue.ts';
import { DEFAULT_QUOTAS, type Tenant } from '../../../src/host/community/tenants.ts';
import { priceOfWork } from '../../../src/market/core/matching/bidding.ts';
import { freeIslandsOf } from '../../../src/market/core/matching/capacity.ts';
import type { Lease } from '../../../src/market/core/model/state.ts';
import type { OfferTerms, OrderRequirements } from '../../../src/market/core/model/terms.ts';
import { keyOf, OFFER, WANTS, World } from '../../market/world.ts';

export interface VirtualJob {
  /** At the offered speed. */
  readonly seconds?: number;
  readonly tenant?: string;
  readonly wants?: Partial<OrderRequirements>;
  readonly market?: JobPlan['market'];
  readonly timeZone?: string;
  readonly crashes?: boolean;
  /** Whether every machine refuses its model. */
  readonly isRefused?: boolean;
  readonly needs?: JobPlan['needs'];
}
export interface VirtualMachine extends Partial<OfferTerms> {
  /** How many times the offered time its work takes. */
  slowdown?: number;
  /** `stalls` is how a broken provider of version 0.4.0 appears. */
  fault?: 'crashes' | 'refuses' | 'stalls' | 'disk' | 'silent' | undefined;
}

const TOKENS_PER_S = 1_000;

/**
 * The real placer and market in virtual time. Runs, agents and islands are simulated, and react within one step.
 * Machines are named by one capital letter, and jobs by one small letter.
 */
export class VirtualServer {
  readonly world = new World();
  placer = new JobPlacer();
  readonly jobs = new Map<string, JobRecord>();
  readonly outcomes = new Map<string, string>();
  readonly machines: Readonly<Record<string, VirtualMachine>>;
  maxJobs = 8;
  memoryBytes = 64e9;
  tenant: Partial<Tenant> = {};
  readonly #crashing = new Set<string>();
  readonly #refused = new Set<string>();

  constructor(machines: Readonly<Record<string, VirtualMachine>>) {
    this.machines = machines;
    for (const [name, terms] of Object.entries(machines))
      this.world.do(name, { kind: 'offer', offer: { ...OFFER, islands: 1, ...terms } });
  }

  submit(id: string, job: VirtualJob = {}): void {
    this.jobs.set(id, this.#recordOf(id, job));
    this.world.fund(id, 1_000);
    if (job.crashes) this.#crashing.add(id);
    if (job.isRefused) this.#refused.add(id);
  }

  quote(job: VirtualJob = {}): ReturnType<JobPlacer['forecast']> {
    const jobs = [...this.jobs.values(), this.#recordOf('?', job)];
    return this.placer.forecast(this.world.market, { ...this.#state, jobs }, ['?'], this.world.nowS);
  }

  cost(job: VirtualJob = {}): CostEstimate {
    const { forecast, likelyFits, jobsAhead } = this.quote(job);
    return costEstimateOf(forecast!, { fits: likelyFits, jobsAhead }, this.world.nowS);
  }

  /** Each unfinished job's machines, or why it has none. */
  get placed(): string[] {
    return [...this.jobs.keys()].map((id) => {
      const { islands, reason } = this.placer.placementOf(id)!;
      return islands.map(({ provider }) => provider[0]).join('') || reason;
    });
  }

  leasesOf(name: string): readonly Lease[] {
    return this.world.market.leases.of(keyOf(name));
  }

  /** Makes one round of decisions, and acts on them. */
  decide(): Schedule {
    const { world, jobs } = this;
    const schedule = this.placer.place(world.market, this.#state, world.nowS);
    for (const { id } of schedule.starting) {
      this.#change(id, { stage: 'running', isParked: false, assignedAtS: world.nowS });
      if (this.#orderOf(id) === undefined) world.deploy(id, { depositMicro: 1e9 }, { providers: [] }, true);
    }
    for (const { id } of schedule.parking) this.#change(id, { isParked: true });
    for (const [id, what] of schedule.hopeless) this.#end(id, what);
    const running = [...jobs.keys()].filter((id) => jobs.get(id)!.stage === 'running');
    for (const id of running) {
      this.#change(id, { placement: schedule.placements.get(id) });
      const [{ group, wants }, providers] = [this.#orderOf(id)!, providersOf(jobs.get(id)!)];
      if (providers.join() !== wants.providers!.join()) world.do(id, { kind: 'assign', group, providers });
    }
    for (const id of running)
      for (const key of providersOf(jobs.get(id)!)) {
        const { fault, perHourMicro = OFFER.perHourMicro } = this.machines[key[0]!]!;
        if (fault !== 'silent' && freeIslandsOf(world, key, undefined) > 0)
          world.lease(id, key[0]!, this.#orderOf(id)!.id, { price: priceOfWork(perHourMicro, TOKENS_PER_S, 2) });
      }
    return schedule;
  }

  train(seconds: number): void {
    const { world } = this;
    world.pass(seconds);
    for (const { id: lease, tenant, provider } of world.market.leases.of('active')) {
      const [id, name] = [tenant[0]!, provider[0]!];
      const { fault, slowdown = 1 } = this.machines[name]!;
      if (fault === 'stalls') world.do(id, { kind: 'report-health', lease, state: 'not-connected' });
      else if (fault === 'refuses' || this.#refused.has(id))
        world.do(name, {
          kind: 'close-lease',
          lease,
          fault: { what: 'Refused.', isOfMachine: false, isOfModel: true },
        });
      else if (fault !== undefined || this.#crashing.has(id))
        world.do(name, {
          kind: 'close-lease',
          lease,
          fault: { what: fault === 'disk' ? 'Disk full.' : 'Out of memory.', isOfMachine: fault === 'disk' },
        });
      else {
        const tokens = Math.round((seconds * TOKENS_PER_S) / slowdown);
        const step = this.jobs.get(id)!.progress.step + tokens;
        const endsAtS = world.nowS + (slowdown * (this.jobs.get(id)!.plan!.steps - step)) / TOKENS_PER_S;
        world.work(name, lease, tokens);
        this.#change(id, { progress: { ...NO_PROGRESS, step, tokens: step, endsAtS } });
      }
    }
    for (const { id, progress, plan } of this.jobs.values())
      if (progress.step >= plan!.steps) this.#end(id, 'succeeded');
  }

  run(seconds: number, stepS = 10): void {
    this.decide();
    for (let passedS = 0; passedS < seconds; passedS += stepS) {
      this.train(stepS);
      this.decide();
    }
  }

  get #state(): QueueState {
    const jobs = [...this.jobs.values()];
    const tenants = [...'xyz'].map(
      (id) =>
        ({ id, quotas: DEFAULT_QUOTAS, isSuspended: false, usage: { flop: 0, atS: 0 }, ...this.tenant }) as Tenant,
    );
    return {
      jobs,
      tenants,
      memoryBytes: this.memoryBytes,
      room: this.maxJobs - jobs.filter(({ stage, isParked }) => stage === 'running' && !isParked).length,
    };
  }

  #recordOf(
    id: string,
    { seconds = 600, tenant = 'x', wants, market, timeZone = 'UTC', needs }: VirtualJob,
  ): JobRecord {
    const tokens = seconds * TOKENS_PER_S;
    return {
      ...{
        id,
        tenant,
        timeZone,
        account: keyOf(id),
        stage: 'queued',
        createdMs: 1000 * this.world.nowS + this.jobs.size,
      },
      ...{
        budgetMicro: null,
        outcome: null,
        deadlineS: Number.POSITIVE_INFINITY,
        progress: NO_PROGRESS,
        countedTokens: 0,
      },
      plan: {
        order: { ...WANTS, ...wants },
        tokens,
        steps: tokens,
        market,
        needs,
        sharing: { islands: 1, handsOver: true },
      },
    } as JobRecord;
  }

  #orderOf(id: string) {
    return this.world.market.orders.of(keyOf(id)).find(({ life }) => life.state !== 'closed');
  }

  #change(id: string, change: Partial<JobRecord>): void {
    this.jobs.set(id, { ...this.jobs.get(id)!, ...change });
  }

  #end(id: string, outcome: string): void {
    this.world.do(id, { kind: 'close-deployment', deployment: this.#orderOf(id)!.deployment, because: 'run-is-over' });
    this.jobs.delete(id);
    this.outcomes.set(id, outcome);
  }
}

import { setTimeout as sleep } from 'node:timers/promises';
import type { MarketClient } from '../../market/agents/market-client.ts';
import type { LeaseView, ParticipantView } from '../../market/server/schema.ts';
import { HelioError } from '../../util/errors.ts';
import { LEAVE_S } from './fleet.ts';

/** The part of a run that the mover uses. */
export interface HandOverRun {
  limit(maxIslands: number): void;
  /** Resolves once the work and the optimizer state of a lease's islands are stored: with `inPlace`, on their machine. */
  relieve(lease: LeaseView, inPlace?: boolean): Promise<void>;
  /** Whether only the machine on which the run has paused has its optimizer state. */
  isStateAway?(): Promise<boolean>;
  recall(lease: LeaseView): void;
  /** Whether the lease's islands may work on while their successors load. */
  mayOverlap(lease: LeaseView): boolean;
}

const POLL_MS = 1_000;
/** An order that was placed again may name earlier providers, so it is also checked without a change. */
const CHECK_MS = 10_000;
/** The old island keeps training while the new provider bids, and then while its island downloads the base. */
const BID_TIMEOUT_MS = 20_000;
const DOWNLOAD_TIMEOUT_MS = 1_800_000;
/** Nine times what an 8 B model's optimizer state needs at 20 Mbit/s. */
const DELIVERY_TIMEOUT_MS = 600_000;

const keyOf = (providers: readonly string[] = []): string => providers.toSorted().join();

/** Moves a job's order to the providers that the scheduler has chosen, without losing the job's work. */
export class JobMover {
  readonly #run: HandOverRun | undefined;
  readonly #signal: AbortSignal;
  #providers: readonly string[];
  #pausedOn: string | undefined;
  #moving: Promise<void> | undefined;
  #checked = { key: '', atMs: Number.NEGATIVE_INFINITY };
  /** Whether an island that stays may have been relieved, by a move that failed or by an earlier process. */
  #mayBeRelieved = true;

  /** @param run undefined if the run has nothing to hand over */
  constructor(providers: readonly string[], run: HandOverRun | undefined, signal: AbortSignal) {
    this.#providers = providers;
    this.#run = run;
    this.#signal = signal;
  }

  get providers(): readonly string[] {
    return this.#providers;
  }

  /**
   * Starts a move if one is due and none is under way. A move that the market refuses is repeated at a later call.
   * @param pausedOn the provider that keeps the job's state through a pause
   */
  follow(providers: readonly string[], client: MarketClient, pausedOn?: string): Promise<void> {
    [this.#providers, this.#pausedOn] = [providers, pausedOn];
    const isDue = keyOf(providers) !== this.#checked.key || performance.now() - this.#checked.atMs > CHECK_MS;
    if (this.#moving !== undefined || !isDue) return Promise.resolve();
    return this.#begin(this.#move(providers, client));
  }

  /** Ends the other leases at once, for a run that has stored all its work and state. */
  keepOnly(isNeeded: (lease: LeaseView) => boolean, client: MarketClient): Promise<void> {
    return this.#moving === undefined ? this.#begin(this.#release(isNeeded, client)) : Promise.resolve();
  }

  async #release(isNeeded: (lease: LeaseView) => boolean, client: MarketClient): Promise<void> {
    const mine = await client.mine();
    const { order, group } = orderIn(mine);
    if (order === undefined || group === undefined || this.#signal.aborted) return;
    const providers = openIn(mine)
      .filter(isNeeded)
      .flatMap(({ provider, islands }) => Array<string>(islands).fill(provider));
    if (keyOf(providers) === keyOf(order.wants.providers)) return;
    this.#providers = providers;
    this.#checked = { key: '', atMs: Number.NEGATIVE_INFINITY };
    await client.send({ kind: 'assign', group, providers });
  }

  #begin(move: Promise<void>): Promise<void> {
    this.#moving = move
      .catch((error: unknown) => {
        if (!(error instanceof HelioError)) throw error;
      })
      .finally(() => {
        this.#moving = undefined;
      });
    return this.#moving;
  }

  async #move(providers: readonly string[], client: MarketClient): Promise<void> {
    const run = this.#run;
    const mine = await client.mine();
    const { order, group } = orderIn(mine);
    if (order === undefined || group === undefined) return;
    const { staying, leaving } = split(mine, providers);
    const isChanged = order.wants.providers === undefined || keyOf(order.wants.providers) !== keyOf(providers);
    if (isChanged || this.#mayBeRelieved) run?.limit(Math.max(1, providers.length));
    if (this.#mayBeRelieved) for (const lease of staying) run?.recall(lease);
    this.#mayBeRelieved = false;
    if (isChanged && run !== undefined && leaving.length > 0) {
      const coming = providers.filter((provider) => !staying.some((lease) => lease.provider === provider));
      if (coming.length > 0 && leaving.every((lease) => hasTime(lease, client) && run.mayOverlap(lease))) {
        const both = [...providers, ...leaving.flatMap(({ provider, islands }) => Array(islands).fill(provider))];
        await client.send({ kind: 'assign', group, providers: both });
        await this.#untilLoaded(providers, coming, leaving, client);
      }
      if (keyOf(providers) !== keyOf(this.#providers) || this.#signal.aborted) return;
      this.#mayBeRelieved = true;
      const inPlace = providers.length === 0 ? this.#pausedOn : undefined;
      await Promise.all(leaving.map((lease) => run.relieve(lease, lease.provider === inPlace)));
    }
    if (isChanged && staying.length === 0 && !(await this.#untilDelivered(providers))) return;
    if (isChanged && !this.#signal.aborted)
      await client.send({ kind: 'assign', group, providers: [...providers], finishesRounds: run === undefined });
    this.#checked = { key: keyOf(providers), atMs: performance.now() };
  }

  /** A job that leaves the machine of its pause waits for that machine's upload. @returns whether the move still holds */
  async #untilDelivered(providers: readonly string[]): Promise<boolean> {
    const untilMs = performance.now() + DELIVERY_TIMEOUT_MS;
    const isLeaving = (): boolean =>
      providers.length > 0 && this.#pausedOn !== undefined && !providers.includes(this.#pausedOn);
    while (isLeaving() && performance.now() < untilMs && (await this.#run?.isStateAway?.())) {
      await sleep(POLL_MS, undefined, { signal: this.#signal }).catch(() => {});
      if (this.#signal.aborted || keyOf(providers) !== keyOf(this.#providers)) return false;
    }
    return true;
  }

  async #untilLoaded(
    providers: readonly string[],
    coming: readonly string[],
    leaving: readonly LeaseView[],
    client: MarketClient,
  ): Promise<void> {
    const beganMs = performance.now();
    while (keyOf(providers) === keyOf(this.#providers) && leaving.every((lease) => hasTime(lease, client))) {
      await sleep(POLL_MS, undefined, { signal: this.#signal }).catch(() => {});
      if (this.#signal.aborted) return;
      const leases = openIn(await client.mine()).filter(({ provider }) => coming.includes(provider));
      const isLoading = leases.some(({ health }) => health === undefined || health.state === 'loading');
      const timeoutMs = leases.length === 0 ? BID_TIMEOUT_MS : isLoading ? DOWNLOAD_TIMEOUT_MS : 0;
      if (performance.now() - beganMs >= timeoutMs) return;
    }
  }
}

function orderIn({ orders, groups }: ParticipantView) {
  const order = orders.find(({ standing }) => standing.state !== 'closed');
  return { order, group: groups.find(({ deployment }) => deployment === order?.deployment)?.id };
}

const openIn = ({ leases }: ParticipantView): LeaseView[] =>
  leases.filter(({ standing }) => standing.state !== 'closed');

/** Whether the lease lasts long enough to train on before it hands over. */
const hasTime = ({ hours, reclaimedAtS }: LeaseView, client: MarketClient): boolean =>
  reclaimedAtS === null && (hours === null || client.nowS() + LEAVE_S < hours.untilS);

/** As the market's `assign` does, it keeps each provider's oldest leases. */
function split(mine: ParticipantView, providers: readonly string[]) {
  const [staying, leaving]: [LeaseView[], LeaseView[]] = [[], []];
  for (const lease of openIn(mine).sort((a, b) => a.beganS - b.beganS)) {
    const kept = staying.reduce((sum, each) => sum + (each.provider === lease.provider ? each.islands : 0), 0);
    const assigned = providers.filter((provider) => provider === lease.provider).length;
    (kept + lease.islands <= assigned ? staying : leaving).push(lease);
  }
  return { staying, leaving };
}

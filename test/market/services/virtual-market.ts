import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { vi } from 'vitest';
import type { MarketClient } from '../../../src/market/agents/market-client.ts';
import { Provider, type ProviderOptions } from '../../../src/market/agents/provider/provider.ts';
import type { SeenIsland } from '../../../src/market/agents/tenant/lease-monitor.ts';
import type { TenantOptions } from '../../../src/market/agents/tenant/options.ts';
import { type RentalSummary, Tenant } from '../../../src/market/agents/tenant/tenant.ts';
import { type Command, commandSchema } from '../../../src/market/core/model/commands.ts';
import type { OfferTerms, OrderRequirements } from '../../../src/market/core/model/terms.ts';
import { Watchers } from '../../../src/market/server/long-polls.ts';
import type { MarketSummary, ParticipantView } from '../../../src/market/server/schema.ts';
import { participantViewOf, planOf } from '../../../src/market/server/views.ts';
import { BEGIN_S, HOST, keyOf, OFFER, WANTS, World } from '../world.ts';
import { useVirtualTime } from './virtual-timers.ts';

/**
 * The real market, tenant agent and provider agents in virtual time. The network, the signatures and the islands are simulated.
 */

/** An island's state as seen by the coordinator, given the seconds since its start; undefined until it connects. */
export type Script = (ageS: number) => SeenIsland | undefined;

export class VirtualMarket {
  readonly world = new World();
  /** The tenant's output. */
  readonly said: string[] = [];
  /** Throws for commands that the market should reject. */
  refuse: (command: Command) => void = () => {};
  /** The status with which a started island exits at once; undefined if it keeps running. */
  exitStatus: (run: string) => number | undefined = () => undefined;
  /** When each island was started. */
  readonly starts: number[] = [];
  readonly #watchers = new Watchers('test');
  readonly #killed = new Set<string>();
  readonly #islands = new Map<string, { readonly startedS: number; readonly script: Script }>();
  readonly #over = new AbortController();

  constructor() {
    useVirtualTime(1000 * BEGIN_S);
    this.world.onDone = ({ changes }) => this.#watchers.changed(changes);
    setInterval(() => this.world.pass(1), 1_000);
    this.world.fund('T', 100);
  }

  async pass(seconds: number): Promise<void> {
    await vi.advanceTimersByTimeAsync(1000 * seconds);
  }

  mine(name: string): Omit<ParticipantView, 'version'> {
    return participantViewOf(this.world.market, keyOf(name), this.world.nowS);
  }

  /** The tenant's leases, oldest first, as `A replaced`. */
  get leases(): readonly string[] {
    return this.mine('T')
      .leases.toSorted((a, b) => a.beganS - b.beganS)
      .map(({ provider, standing }) => `${provider[0]} ${standing.reason}`);
  }

  provide(name: string, script: Script, offer: Partial<OfferTerms> = {}, more: Partial<ProviderOptions> = {}): void {
    void new Provider({
      client: this.#clientOf(name),
      name,
      offer: () => ({ ...OFFER, islands: 1, name, ...offer }),
      rules: { noticeS: 60, validS: 120 },
      folder: mkdtempSync(path.join(tmpdir(), 'heliotrope-virtual-')),
      startIsland: ({ folder }) => {
        const lease = path.basename(path.dirname(folder));
        this.#islands.set(lease, { startedS: this.world.nowS, script });
        const { promise: ended, resolve } = Promise.withResolvers<number>();
        this.starts.push(Date.now() / 1000);
        const status = this.exitStatus(this.world.market.leases.get(lease)!.run.id);
        if (status !== undefined) resolve(status);
        return { trains: new Promise(() => {}), ended, stop: () => resolve(130) };
      },
      say: () => {},
      signal: this.#over.signal,
      ...more,
    }).run();
  }

  /** The provider's agent stops answering. */
  kill(name: string): void {
    this.#killed.add(name);
    this.world.silent.add(keyOf(name));
  }

  rent(wants: Partial<OrderRequirements> = {}, more: Partial<TenantOptions> = {}): Promise<RentalSummary> {
    return new Tenant(this.tenantOptions(wants, more)).run();
  }

  tenantOptions(wants: Partial<OrderRequirements>, more: Partial<TenantOptions>): TenantOptions {
    return {
      client: this.#clientOf('T'),
      run: { id: 'a-run', host: HOST },
      wants: { ...WANTS, ...wants },
      budgetMicro: 20e6,
      accepts: true,
      stands: false,
      invite: async () => 'link',
      receipts: async () => [],
      energy: async () => new Map(),
      banned: async () => new Map(),
      refuted: () => new Map(),
      islands: async () => (lease) => {
        const island = this.#islands.get(lease.id);
        const seen = island?.script(this.world.nowS - island.startedS);
        return seen === undefined ? [] : [seen];
      },
      say: (sentence) => this.said.push(sentence),
      signal: this.#over.signal,
      ...more,
    };
  }

  #clientOf(name: string): MarketClient {
    const key = keyOf(name);
    const alive = async (): Promise<void> => (this.#killed.has(name) ? new Promise(() => {}) : undefined);
    const mine = async (after?: string): Promise<ParticipantView> => {
      if (after !== undefined) await this.#watchers.wait(key, after, name, 8_000);
      await alive();
      return { version: this.#watchers.versionOf(key), ...this.mine(name) };
    };
    const client: Partial<MarketClient> = {
      about: {} as MarketSummary,
      skewS: 0,
      nowS: () => Date.now() / 1000,
      mine,
      news: mine,
      plan: async (wants) => planOf(this.world.market, wants, this.world.nowS),
      send: async (command) => {
        await alive();
        this.refuse(command);
        // The simulated keys are malformed, so only commands without a key are validated against the schema.
        if (command.kind === 'work')
          return this.world.do(
            name,
            command,
            command.receipts.map(({ receipt }) => ({ ...receipt, genuine: true })),
          );
        return this.world.do(name, command.kind === 'deploy' ? command : commandSchema.parse(command));
      },
    };
    return client as MarketClient;
  }
}

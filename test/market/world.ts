import { fundsOf } from '../../src/market/core/ledger/accounts.ts';
import type { StoredJournalRecord } from '../../src/market/core/ledger/journal.ts';
import { availableMicro } from '../../src/market/core/ledger/ledger.ts';
import { type CommandResult, executeCommand, tick } from '../../src/market/core/market.ts';
import type { Command, CommandOf } from '../../src/market/core/model/commands.ts';
import {
  DEFAULT_MARKET_RULES,
  type GenuineReceipt,
  type MarketRules,
  newMarket,
} from '../../src/market/core/model/state.ts';
import type { BidTerms, OfferTerms, OrderRequirements } from '../../src/market/core/model/terms.ts';

/** A market with a manual clock, and participants named by one letter. */
export const keyOf = (name: string): string => name.padEnd(43, name);
export const BEGIN_S = 1_800_000_000;
export const HOST = keyOf('H');

export const WANTS: OrderRequirements = { islands: 1, flopPerToken: 1e6 };
/** 1,000 tokens a second for {@link WANTS}. */
export const OFFER: OfferTerms = {
  name: 'home',
  islands: 2,
  flopPerS: 1e9,
  memoryGB: 16,
  accelerator: null,
  uplinkMbitPerS: 40,
  region: 'de',
  attributes: {},
  watts: 200,
  perHourMicro: 36_000,
  gPerKWh: 30,
  windows: [],
};
export const bidTerms = (order: string, more: Partial<BidTerms> = {}): BidTerms => ({
  order,
  islands: 1,
  price: { perMTokensMicro: 10_000, perHourMicro: 0 },
  tokensPerS: 1_000,
  gPerKWh: 30,
  chance: 1,
  noticeS: 300,
  validS: 60,
  ...more,
});

export class World {
  readonly market;
  readonly journal: StoredJournalRecord[] = [];
  nowS = BEGIN_S;
  readonly silent = new Set<string>();
  onDone: ((done: CommandResult) => void) | undefined;
  #commands = 0;

  constructor(rules: Partial<MarketRules> = {}) {
    this.market = newMarket({ ...DEFAULT_MARKET_RULES, objectionS: 600, ...rules });
  }

  /** @param by a participant's letter; null for the operator */
  do(
    by: string | null,
    command: Command,
    receipts: readonly GenuineReceipt[] = [],
    id = `c${++this.#commands}`,
  ): string {
    const asked = { command, id, by: by === null ? null : keyOf(by), nowS: this.nowS, heardS: this.heardS, receipts };
    const done = executeCommand(this.market, asked);
    this.#took(done);
    return done.id;
  }

  readonly heardS = (provider: string): number => (this.silent.has(provider) ? BEGIN_S : this.nowS);

  pass(seconds: number, isTidy = false): void {
    this.nowS += seconds;
    this.#took(tick(this.market, this.nowS, this.heardS, isTidy));
  }

  #took(done: CommandResult): void {
    if (done.record !== undefined) this.journal.push(done.record);
    this.onDone?.(done);
  }

  fund(name: string, credits: number): void {
    this.do(null, {
      kind: 'top-up',
      account: keyOf(name),
      amountMicro: credits * 1e6,
      reference: `${name} ${this.#commands}`,
    });
  }

  funds(name: string): number {
    return availableMicro(this.market, fundsOf(keyOf(name))) / 1e6;
  }

  /** A tenant's deployment of one group. @returns its id, and that of its order */
  deploy(
    tenant: string,
    more: Partial<CommandOf<'deploy'>> = {},
    wants: Partial<OrderRequirements> = {},
    stands = false,
  ) {
    const deployment = this.do(tenant, {
      kind: 'deploy',
      run: { id: `run-of-${tenant}`, host: HOST },
      depositMicro: 1e6,
      whenOverdrawn: 'pause',
      groups: [{ wants: { ...WANTS, ...wants }, biddingS: 30, stands }],
      ...more,
    });
    return { deployment, group: `${deployment}.1`, order: `${deployment}.1.1` };
  }

  /** Places a bid, accepts it, and lets its island join. @returns the lease */
  lease(tenant: string, provider: string, order: string, more: Partial<BidTerms> = {}): string {
    if (this.market.offers.get(keyOf(provider)) === undefined) this.do(provider, { kind: 'offer', offer: OFFER });
    const bid = this.do(provider, { kind: 'bid', bid: bidTerms(order, more) });
    this.do(tenant, { kind: 'accept', bid, islands: more.islands ?? 1, invitation: 'link' });
    const island = { key: islandKey(provider, bid), signature: 's'.repeat(86) };
    this.do(provider, { kind: 'islands', lease: bid, islands: [island] });
    return bid;
  }

  /** Submits receipts for the next merge of a lease's first island. */
  work(provider: string, lease: string, tokens: number, merged = ++this.#commands): void {
    const { run } = this.market.leases.get(lease)!;
    const receipt = receiptOf(run.id, islandKey(provider, lease), merged, tokens, this.nowS);
    this.do(provider, { kind: 'work', lease, receipts: [] }, [receipt]);
  }
}

export const islandKey = (provider: string, lease: string): string => `${provider}${lease}`.padEnd(43, '-');

export const receiptOf = (
  run: string,
  key: string,
  merged: number,
  tokens: number,
  atS: number,
  fragment = 0,
): GenuineReceipt => ({
  run,
  island: 'attic',
  key,
  fragment,
  version: merged - 1,
  merged,
  round: merged,
  steps: 10,
  tokens,
  share: 1,
  hash: 'f'.repeat(64),
  atS,
  handedIn: 's'.repeat(86),
  genuine: true,
});

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { openSqlite } from '../../src/coordinator/store/sqlite.ts';
import { imbalanceOf } from '../../src/market/core/ledger/ledger.ts';
import { type CommandResult, executeCommand, tick } from '../../src/market/core/market.ts';
import type { Command } from '../../src/market/core/model/commands.ts';
import { newMarket } from '../../src/market/core/model/state.ts';
import { MarketStore } from '../../src/market/server/market-store.ts';
import { seededRandom } from '../../src/util/random.ts';
import { type Figure, median, publish } from '../common/figures.ts';
import { roundChecks } from '../verification/round-check/index.ts';
import { allocation } from './allocation.ts';
import { surviveCrashes } from './crashes.ts';
import { earnings, throughput } from './earnings.ts';
import { bidFor, keyOf, offerOf, orderFor } from './participants.ts';

/** A market with 10,000 providers and 1,000 open orders: matching latency and durable command throughput. */

const NOW_S = 1_800_000_000;

export async function market({
  short,
  json,
  only = [],
}: {
  readonly short: boolean;
  readonly json: string | undefined;
  /** `earnings` or `throughput`: only that part, which the default run leaves out. */
  readonly only?: readonly string[];
}): Promise<boolean> {
  const startedAt = new Date();
  if (only.length > 0) {
    const figures = [
      ...(only.includes('throughput') ? await throughput() : []),
      ...(only.includes('earnings') ? await earnings(short) : []),
    ];
    if (figures.length === 0) console.error('--only must be earnings or throughput.');
    else publish('market', startedAt, figures, json);
    return figures.length > 0;
  }
  const providers = short ? 2_000 : 10_000;
  const orders = short ? 200 : 1_000;
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-market-'));
  const store = await MarketStore.open(openSqlite(path.join(folder, 'market.sqlite')), 'bench');
  try {
    const load = new LoadGenerator(store);
    const random = seededRandom(1);
    const offers = await load.all(providers, (i) => [
      keyOf('p', i),
      { kind: 'offer', offer: offerOf(random.uniform(), random.uniform()) },
    ]);
    for (let i = 0; i < 10; i++)
      load.do(null, { kind: 'top-up', account: keyOf('t', i), amountMicro: 1e12, reference: `${i}` });
    const asked: number[] = [];
    const deployments: string[] = [];
    const deployed = await load.all(
      orders,
      (i) => [keyOf('t', i % 10), orderFor(i, 500 * random.uniform(), 10)],
      (done, ms) => {
        asked.push(ms);
        deployments.push(done.id);
      },
    );
    const bids = await load.all(providers, (i) => [keyOf('p', i), bidFor(`${deployments[i % orders]}.1.1`)]);
    const transfers = await load.all(providers, (i) => [
      keyOf('t', i % 10),
      {
        kind: 'deposit',
        deployment: deployments[(Math.floor(i / 10) % (orders / 10)) * 10 + (i % 10)]!,
        amountMicro: 1,
      },
    ]);
    const tickMs = Array.from({ length: 20 }, (_, i) => timed(() => tick(load.market, NOW_S + i, () => NOW_S)));
    const figure = (
      id: string,
      value: number,
      unit: string,
      note: string,
      target?: readonly [number, boolean],
    ): Figure => ({
      id: `market.${id}`,
      value,
      unit,
      target: target === undefined ? null : `${target[1] ? '≥' : '≤'} ${target[0]} ${unit}`,
      met: target === undefined ? null : target[1] ? value >= target[0] : value <= target[0],
      note,
    });
    const memoryMB = process.memoryUsage().rss / 1e6;
    const survived = await surviveCrashes(folder, short ? 100 : 1_000);
    const gains = await allocation(100);
    publish(
      'market',
      startedAt,
      [
        figure(
          'matching',
          median(asked),
          'ms',
          `median per order, with ${providers} offers and up to ${orders} open orders`,
          [50, false],
        ),
        figure('matching.worst', Math.max(...asked), 'ms', 'slowest order'),
        figure('offers', offers, '1/s', 'created and committed'),
        figure('orders', deployed, '1/s', 'matched and committed'),
        figure('bids', bids, '1/s', 'validated and committed', [1_000, true]),
        figure('transfers', transfers, '1/s', 'committed to disk with group commit', [1_000, true]),
        figure('clock', median(tickMs), 'ms', 'per one-second timer tick', [100, false]),
        figure('memory', memoryMB, 'MB', 'resident memory of the process'),
        figure('crashes', survived.crashes, '', `injected between store writes, during ${survived.commands} commands`),
        figure('crashes.faults', survived.faults, '', 'unbalanced ledger or lost acknowledged command', [0, false]),
        figure('crashes.differing', survived.differing, '', 'accounts that differ from a market without crashes', [
          0,
          false,
        ]),
        figure(
          'allocation',
          100 * mean(gains),
          '%',
          'of the optimal tenant surplus (all orders known, islands switched hourly)',
          [95, true],
        ),
        figure(
          'allocation.worst',
          100 * Math.min(...gains),
          '%',
          'worst of 100 small markets; an early order can take islands that a later one values more',
        ),
        figure('imbalance', imbalanceOf(load.market) === undefined ? 0 : 1, '', 'all balances must sum to 0', [
          0,
          false,
        ]),
        ...(await roundChecks(short)),
      ],
      json,
    );
    return true;
  } finally {
    await store.close();
    rmSync(folder, { recursive: true, force: true });
  }
}

function timed(work: () => unknown): number {
  const startMs = performance.now();
  work();
  return performance.now() - startMs;
}

const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;

/** Commands that are committed together. */
const BATCH_SIZE = 200;

class LoadGenerator {
  readonly market = newMarket();
  readonly #store: MarketStore;
  #commands = 0;

  constructor(store: MarketStore) {
    this.#store = store;
  }

  do(by: string | null, command: Command): { readonly done: CommandResult; readonly written: Promise<void> } {
    const asked = { command, id: `c${++this.#commands}`, by, nowS: NOW_S, heardS: () => NOW_S };
    const done = executeCommand(this.market, asked);
    return { done, written: this.#store.write(done) };
  }

  /** @returns commands committed to disk per second */
  async all(
    count: number,
    make: (i: number) => readonly [by: string, command: Command],
    each: (done: CommandResult, ms: number) => void = () => {},
  ): Promise<number> {
    const startMs = performance.now();
    let written: Promise<void>[] = [];
    for (let i = 0; i < count; i++) {
      const atMs = performance.now();
      const one = this.do(...make(i));
      each(one.done, performance.now() - atMs);
      written.push(one.written);
      if (written.length === BATCH_SIZE) {
        await Promise.all(written);
        written = [];
      }
    }
    await Promise.all(written);
    return (1_000 * count) / (performance.now() - startMs);
  }
}

import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import type { Command } from 'commander';
import { expect, it } from 'vitest';
import { cannotTrain, offerArguments } from '../../src/cli/market/provide.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { earnings } from '../../src/coordinator/run/market/machine-offer.ts';
import { serviceFor } from '../../src/energy/provider/service.ts';
import {
  BEGINNING,
  hoursOf,
  needsOf,
  requireRentable,
  wantsFor,
  wantsOf,
  withRunFileRequirements,
} from '../../src/market/agents/tenant/requirements.ts';
import { ROOT } from '../e2e/command.ts';
import { OFFER } from '../market/world.ts';

it('every market and ledger command that a message mentions exists', () => {
  const program = buildProgram(() => {});
  const known = new Set(
    program.commands
      .filter((command) => ['market', 'ledger'].includes(command.name()))
      .flatMap((group: Command) => group.commands.map((command) => `${group.name()} ${command.name()}`)),
  );
  const files = ['src', 'docs'].flatMap((folder) =>
    readdirSync(path.join(ROOT, folder), { recursive: true, encoding: 'utf8' })
      .filter((file) => /\.(ts|md)$/.test(file))
      .map((file) => path.join(ROOT, folder, file)),
  );
  const named = files.flatMap((file) =>
    [...readFileSync(file, 'utf8').matchAll(/heliotrope ((?:market|ledger) [a-z-]+)/g)].map(([, name]) => name!),
  );
  // Signed texts have the same prefix as commands.
  const signed = new Set(['market message', 'market reading']);
  expect(named.length).toBeGreaterThan(20);
  expect([...new Set(named)].filter((name) => !known.has(name) && !signed.has(name))).toEqual([]);
});

it('every command in the guide has the arguments that it requires', () => {
  const program = buildProgram(() => {});
  const guide = ['market', 'verification']
    .map((name) => readFileSync(path.join(ROOT, `docs/guides/${name}.md`), 'utf8'))
    .join('\n');
  const incomplete = [...guide.matchAll(/heliotrope (market|ledger)\s([a-z-]+)([^`#\n]*)/g)].filter(
    ([, group, name, rest]) => {
      const command = program.commands.find((each) => each.name() === group)!.commands.find((c) => c.name() === name);
      const given = rest!.split(' --')[0]!.split(' ').filter(Boolean);
      return given.length < (command?.registeredArguments.filter(({ required }) => required).length ?? 0);
    },
  );
  expect(incomplete.map(([text]) => text)).toEqual([]);
});

it.each([
  ['22:00-06:00', '20:00', 2, 10],
  ['22:00-06:00', '23:00', 0, 7],
  ['18:00-24:00', '10:00', 8, 14],
  ['00:00-24:00', '10:00', 0, 14],
  ['09:00-12:00', '10:00', 0, 2],
  ['09:00-12:00', '13:00', 20, 23],
])('resolves the hours %s at %s', (hours, now, from, until) => {
  const nowMs = new Date(`2026-06-01T${now}:00`).getTime();
  const { fromS, untilS } = hoursOf(hours, nowMs);
  expect([(fromS - nowMs / 1000) / 3_600, (untilS - nowMs / 1000) / 3_600]).toEqual([from, until]);
});

it("options override the run file's market section", () => {
  const market = { maxPrice: 0.02, maxCarbon: 50, prefer: 'carbon' } as const;
  const wishes = withRunFileRequirements({ market }, { maxCarbon: 100 });
  expect(wishes.prefer).toBe('carbon');
  expect(wantsOf(2, 1e6, wishes)).toEqual({
    islands: 2,
    flopPerToken: 6e6,
    maxPerMTokensMicro: 20_000,
    maxGPerKWh: 100,
  });
});

it('a run requires enough memory for its model and enough throughput for its deadline', () => {
  const job = (more: object) => resolveJob(parseRunFile(JSON.stringify({ data: 'x.txt', ...more }), 'x.yaml'), 'x');
  const nowMs = Date.parse('2027-01-01T00:00:00Z');
  expect(needsOf(job({}), 2, 1e9, BEGINNING, nowMs)).toEqual({
    memoryGB: 20,
    acceleratorMemory: [{ accelerator: 'gpu', minGB: 0, plans: expect.any(Array) }],
  });
  const plan = { energy: { plan: { deadline: '2027-01-01T01:00:00Z' } }, stop: { tokens: 7_200_000 } };
  expect(needsOf(job({ ...plan, model: { base: 'b', lora: {} } }), 2, 1e9, BEGINNING, nowMs)).toEqual({
    memoryGB: 11,
    tokensPerS: 1_000,
  });
  // Half of the run is done, and two non-rented islands are training.
  expect(needsOf(job(plan), 2, 1e9, { done: 0.5, others: 2 }, nowMs).tokensPerS).toBe(250);
  // An SDL cannot lower the memory requirement below the model's need.
  const machines = { islands: 1, memoryGB: 2 };
  expect(wantsFor(job({}), 1, 1e9, { machines }).memoryGB).toBe(20);
  expect(() => requireRentable(job({ data: { paths: 'x.txt', private: true } }))).toThrow('rented islands have none');
});

it('the service restarts the market offer with the same options', () => {
  const { files } = serviceFor({
    platform: 'linux',
    program: ['/usr/bin/node', 'main.js'],
    name: 'home',
    siteFile: '/state/site/site.yaml',
    folder: '/state/site',
    link: 'https://market:7440/#fingerprint=ab',
    offers: offerArguments({
      market: 'https://market:7440/#fingerprint=ab',
      price: '0.1',
      gracePeriod: 30,
      uplink: 40,
      attribute: { tier: 'gold' },
    }),
  })!;
  const text = files.map(({ content }) => content).join('\n');
  expect(text).toContain(
    '"provide" "--market" "https://market:7440/#fingerprint=ab" "--price" "0.1" "--grace-period" "30s" "--uplink" "40Mbit/s" "--attribute" "tier=gold"',
  );
  expect(text).toContain("HELIOTROPE_MARKET='https://market:7440/#fingerprint=ab'");
});

it('estimates daily earnings from the solar windows and utilization', () => {
  const window = { islands: 1, chance: 0.5, perHourMicro: 100_000, gPerKWh: 41 };
  const sunny = { ...OFFER, perHourMicro: 100_000, windows: [{ ...window, fromS: 0, untilS: 8 * 3_600 }] };
  expect(earnings(sunny, { offered: 3, rented: 2 })).toBe(
    "expected training time: 2.0 h a day, earning at most 0.2 credits for 0.4 kWh; 0.1 credits at this market's current utilization (50 %)",
  );
  expect(earnings({ ...sunny, windows: [] }, { offered: 0, rented: 0 })).toContain(
    '24.0 h a day, earning at most 2.4 credits',
  );
});

it.each([
  ['trains', 'present', { link: 'joined' }, true],
  ['has lost its host', 'present', { link: 'reconnecting' }, false],
  ['is in a paused run', 'present', { link: 'joined', isRunPaused: true }, false],
  ['is paused by its owner', 'away', { link: 'joined' }, false],
])('the time of an island that %s is billed only if it can train', (_, state, island, isBilled) => {
  expect(cannotTrain({ standing: { state }, island } as never)).toBe(!isBilled);
});

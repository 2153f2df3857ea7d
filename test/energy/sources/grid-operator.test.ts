import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import * as fc from 'fast-check';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { type GridOperatorConfig, gridOperatorSchema } from '../../../src/energy/site/grid-operator-schema.ts';
import { GridOperator } from '../../../src/energy/sources/grid-operator.ts';
import { durationMs, eventSchema } from '../../../src/energy/sources/openadr.ts';
import { adrEvent, type LocalVtn, localVtn } from '../../services/vtn.ts';
import { windowsOf } from '../../shared/event-windows.ts';

const NOON = Date.parse('2026-03-10T12:00:00Z');
const MINUTE = 60_000;
const MACHINE = { idleW: 40, leastW: 150, mostW: 250 };

let vtn: LocalVtn;
let folder: string;
let nowMs: number;
let said: string[];
beforeEach(async () => {
  vtn = await localVtn();
  folder = mkdtempSync(path.join(tmpdir(), 'operator-'));
  [nowMs, said] = [NOON, []];
});
afterEach(async () => {
  await vtn.device.stop();
  rmSync(folder, { recursive: true });
});

const operator = (change: Partial<Record<keyof GridOperatorConfig, unknown>> = {}): GridOperator =>
  new GridOperator(
    gridOperatorSchema.parse({
      kind: 'openadr-3',
      baseUrl: vtn.baseUrl,
      program: 'Flex',
      clientId: { text: 'home-7' },
      clientSecret: { env: 'SECRET' },
      ...change,
    }),
    {
      nowMs: () => nowMs,
      random: () => 0.5,
      cacheFolder: folder,
      env: { SECRET: 's3cret', WRONG: 'guess' },
      say: (sentence) => said.push(sentence),
      timeoutMs: 1_500,
    },
  );
const asked = async (events: readonly unknown[], change: Parameters<typeof operator>[0] = {}) => {
  vtn.events = [...events];
  const made = operator(change);
  await made.poll();
  return made.signals(nowMs, MACHINE);
};

describe('the limit that an event requests', () => {
  const FROM = 'The grid operator (Flex: evening peak)';
  const untilMs = NOON + 60 * MINUTE;
  it.each([
    ['IMPORT_CAPACITY_LIMIT', 2, { limitW: 2_000, of: 'home' }],
    ['DISPATCH_SETPOINT', 0.2, { limitW: 200 }],
    ['LOAD_DISPATCH', 0, { limitW: 0 }],
    ['SIMPLE', 1, { limitW: 150 }],
    ['SIMPLE', 2, { limitW: 0 }],
    ['SIMPLE', 3, { limitW: 0 }],
    ['ALERT_GRID_EMERGENCY', 'save power', { limitW: 0 }],
  ])('%s of %j', async (type, value, limit) => {
    expect(await asked([adrEvent({ type, value })])).toEqual([{ from: FROM, untilMs, ...limit }]);
  });

  it('a relative reduction uses the power at the start of the event as its baseline', async () => {
    vtn.events = [adrEvent({ type: 'DISPATCH_SETPOINT_RELATIVE', value: -0.05 })];
    const made = operator();
    await made.poll();
    expect(made.signals(NOON, MACHINE, 230)).toMatchObject([{ limitW: 180 }]);
    expect(made.signals(NOON + MINUTE, MACHINE, 180)).toMatchObject([{ limitW: 180 }]);
    expect(made.signals(NOON + 61 * MINUTE, MACHINE, 180)).toEqual([]);
    expect(made.signals(NOON, MACHINE, 40)).toMatchObject([{ limitW: 0 }]);
  });

  it.each([
    ['DISPATCH_SETPOINT_RELATIVE', 0.1],
    ['SIMPLE', 0],
    ['PRICE', 0.3],
    ['GHG', 500],
  ])('%s of %j sets no limit', async (type, value) => {
    expect(await asked([adrEvent({ type, value })])).toEqual([]);
    expect(said).toEqual([]);
  });

  it('uses the stated unit, defaults to kW, and reports and ignores unknown units once', async () => {
    const units = (unit: string) =>
      adrEvent({
        type: 'DISPATCH_SETPOINT',
        value: 80,
        payloadDescriptors: [{ payloadType: 'DISPATCH_SETPOINT', units: unit }],
      });
    expect(await asked([units('W')])).toMatchObject([{ limitW: 80 }]);
    expect(await asked([units('PERCENT')])).toMatchObject([{ limitW: 200 }]);
    expect(await asked([adrEvent({ type: 'DISPATCH_SETPOINT', value: 80, payloadDescriptors: null })])).toMatchObject([
      { limitW: 80_000 },
    ]);
    vtn.events = [units('VOLTS')];
    const made = operator();
    for (let i = 0; i < 3; i++, nowMs += MINUTE) await made.poll();
    expect(made.signals(NOON, MACHINE)).toEqual([]);
    expect(said).toEqual([
      'the event evening peak of the grid operator uses DISPATCH_SETPOINT in VOLTS, which is not supported and is ignored',
    ]);
  });

  it('intervals follow each other unless one has its own start, and then the event ends', async () => {
    const at = (value: number, period?: unknown) => ({
      payloads: [{ type: 'DISPATCH_SETPOINT', values: [value] }],
      intervalPeriod: period ?? null,
    });
    const event = eventSchema.parse(
      adrEvent({
        intervalPeriod: { start: '2026-03-10T12:00:00Z', duration: 'PT15M' },
        intervals: [at(1), at(2), at(3, { start: '2026-03-10T18:00:00Z', duration: 'PT1H' }), at(4)],
      }),
    );
    const windows = windowsOf(event, 0, () => {});
    expect(windows.map(({ startMs, endMs }) => [(startMs - NOON) / MINUTE, (endMs! - NOON) / MINUTE])).toEqual([
      [0, 15],
      [15, 30],
      [360, 420],
      [420, 435],
    ]);
  });

  it('"now" and "forever" follow the specification, and a randomized start stays in its range', () => {
    const event = (intervalPeriod: unknown, share = 0.5) =>
      windowsOf(eventSchema.parse(adrEvent({ intervalPeriod })), share, () => {})[0]!;
    expect(event({ start: '0001-01-01T00:00:00Z', duration: 'P9999Y' })).toMatchObject({
      startMs: NOON - 60 * MINUTE,
      endMs: null,
    });
    const randomized = { start: '2026-03-10T12:00:00Z', duration: 'PT1H', randomizeStart: 'PT10M' };
    expect(event(randomized, 0.75)).toMatchObject({ startMs: NOON + 5 * MINUTE, endMs: NOON + 65 * MINUTE });
    // User Guide 7.3: the offset is positive or negative.
    expect(event(randomized, 0.25)).toMatchObject({ startMs: NOON - 5 * MINUTE, endMs: NOON + 55 * MINUTE });
    expect([durationMs('PT90M'), durationMs('P1DT2H'), durationMs('P2W'), durationMs('an hour')]).toEqual([
      5.4e6,
      9.36e7,
      1.2096e9,
      null,
    ]);
  });

  it('an event for other targets is ignored if the site has targets', async () => {
    const targets = ['group-2'];
    expect(await asked([adrEvent({ targets })], { targets: ['group-1'] })).toEqual([]);
    expect(await asked([adrEvent({ targets })], { targets: ['group-1', 'group-2'] })).toHaveLength(1);
    expect(
      await asked([adrEvent({ targets: [{ type: 'VEN_NAME', values: ['home-7'] }] })], { targets: ['home-7'] }),
    ).toHaveLength(1);
    expect(await asked([adrEvent({ targets })])).toHaveLength(1);
  });
});

describe('polling a grid operator', () => {
  it('an event starts, ends and is cancelled, with a poll every ten seconds', async () => {
    vtn.events = [adrEvent({ start: '2026-03-10T12:05:00Z' })];
    const made = operator();
    await made.poll();
    const active = (atMs: number) => made.signals(atMs, MACHINE).length;
    expect([active(NOON), active(NOON + 5 * MINUTE), active(NOON + 65 * MINUTE)]).toEqual([0, 1, 0]);
    const before = vtn.device.asked.length;
    nowMs += 9_000;
    await made.poll();
    expect(vtn.device.asked.length).toBe(before);
    vtn.events = [];
    nowMs += 1_000;
    await made.poll();
    expect([vtn.device.asked.length, active(NOON + 5 * MINUTE)]).toEqual([before + 1, 0]);
  });

  it('known events stay in force while the VTN is down, also across a restart; outage and recovery are logged once', async () => {
    vtn.events = [adrEvent()];
    const made = operator();
    await made.poll();
    vtn.instead = { status: 503, body: '' };
    for (let i = 0; i < 4; i++) {
      nowMs += MINUTE;
      await made.poll();
    }
    expect(made.signals(nowMs, MACHINE)).toHaveLength(1);
    expect(made.standing).toEqual({
      isHeard: false,
      heardMs: NOON,
      problem: expect.stringContaining('returned HTTP 503'),
    });
    expect(said).toEqual([
      expect.stringMatching(
        /^the grid operator is unavailable: .* returned HTTP 503\. Known events stay in force, but new ones are missed\./,
      ),
    ]);
    const again = operator();
    await again.poll();
    expect(again.signals(nowMs, MACHINE)).toHaveLength(1);
    // The cached events do not apply to another program.
    expect(operator({ program: 'ResTOU' }).signals(nowMs, MACHINE)).toEqual([]);
    vtn.instead = undefined;
    nowMs += MINUTE;
    await made.poll();
    expect([said.at(-1), made.standing.isHeard]).toEqual(['the grid operator is reachable again', true]);
  });

  it('a revoked token is renewed', async () => {
    vtn.events = [adrEvent()];
    const made = operator();
    await made.poll();
    vtn.tokens = 41;
    nowMs += MINUTE;
    await made.poll();
    expect([made.standing.isHeard, vtn.tokens]).toEqual([true, 42]);
  });

  it('events beyond the first page are read', async () => {
    vtn.events = Array.from({ length: 120 }, (_, i) => adrEvent({ id: `e-${i}` }));
    const made = operator();
    await made.poll();
    expect(made.signals(NOON, MACHINE)).toHaveLength(120);
  });

  it('the secret is in no message and no file', async () => {
    vtn.events = [adrEvent()];
    await operator().poll();
    vtn.instead = { status: 500, body: 's3cret' };
    nowMs += MINUTE;
    await operator().poll();
    expect(said.join('\n') + readFileSync(path.join(folder, 'grid-operator.json'), 'utf8')).not.toMatch(
      /s3cret|Bearer/,
    );
  });
});

describe('grid operator errors', () => {
  const problem = async (change: Parameters<typeof operator>[0] = {}): Promise<string | null> => {
    const made = operator(change);
    await made.poll();
    return made.standing.problem;
  };
  it('a rejected secret, an unknown program and an unset variable', async () => {
    expect(await problem({ clientSecret: { env: 'WRONG' } })).toMatch(/token endpoint\) at .* refused \(401\)/);
    expect(await problem({ program: 'Summer' })).toBe(
      'The grid operator’s VTN has no program Summer; it has ResTOU, Flex.',
    );
    expect(() => operator({ clientSecret: { env: 'NOT_SET' } })).toThrow(
      /There is no gridOperator\.clientSecret in the variable NOT_SET/,
    );
  });

  it.each([
    ['HTML', { body: '<html>' }, /HTML instead of JSON/],
    ['another shape', { body: { access_token: 'a\nb' } }, /unexpected JSON: access_token/],
    ['an oversized response', { body: 'x'.repeat(3_000_000) }, /more than 2097152 bytes/],
    ['a redirect', { status: 302, headers: { location: 'http://127.0.0.1:1/' }, body: '' }, /returned HTTP 302/],
  ])('%s', async (_, instead, message) => {
    vtn.instead = instead;
    expect(await problem()).toMatch(message);
  });

  it('a malformed event is reported and does not hide others', async () => {
    const many = Array.from({ length: 1_001 }, () => ({ payloads: [] }));
    const evil = adrEvent({ id: 'e-2', eventName: `x\u001b[2J\n${'y'.repeat(150)}` });
    const signals = await asked([adrEvent(), { programID: 'p-1', id: 5 }, adrEvent({ intervals: many }), evil]);
    expect(signals.map(({ from }) => from)).toEqual([
      'The grid operator (Flex: evening peak)',
      expect.stringMatching(/^The grid operator \(Flex: x \[2J y+\)$/),
    ]);
    expect(signals[1]!.from.length).toBeLessThan(120);
    expect(said).toEqual(['2 or more events of the grid operator cannot be read and are ignored']);
  });

  it('a corrupt event cache is ignored', async () => {
    writeFileSync(path.join(folder, 'grid-operator.json'), '{"about":');
    expect(await asked([adrEvent()])).toHaveLength(1);
  });

  it('any event yields valid powers and times', async () => {
    const any = fc.record({
      id: fc.string({ maxLength: 20 }),
      createdDateTime: fc.option(fc.oneof(fc.string(), fc.constant('2026-03-10T12:00:00Z'))),
      intervalPeriod: fc.option(
        fc.record({
          start: fc.option(fc.constantFrom('now', '', '0000-00-00', '2026-03-10T12:00:00Z', '+275760-09-13T00:00:00Z')),
          duration: fc.option(fc.constantFrom('PT1H', 'P9999Y', 'PT0S', '-PT1H', 'P99999999999Y')),
          randomizeStart: fc.option(fc.constantFrom('PT5M', 'P9999Y', 'x')),
        }),
      ),
      intervals: fc.array(
        fc.record({
          payloads: fc.array(
            fc.record({
              type: fc.constantFrom('SIMPLE', 'DISPATCH_SETPOINT', 'IMPORT_CAPACITY_LIMIT', 'toString'),
              values: fc.array(fc.oneof(fc.double(), fc.string(), fc.constant(null), fc.constantFrom(1, 2, -5)), {
                maxLength: 2,
              }),
            }),
            { maxLength: 3 },
          ),
        }),
        { maxLength: 4 },
      ),
    });
    await fc.assert(
      fc.property(any, fc.double({ min: 0, max: 1, noNaN: true }), (claimed, share) => {
        for (const { startMs, endMs, wish } of windowsOf(eventSchema.parse(claimed), share, () => {})) {
          expect(Number.isFinite(startMs)).toBe(true);
          expect(endMs === null || endMs >= startMs).toBe(true);
          if (wish.kind === 'home') expect(wish.limitW).toBeGreaterThanOrEqual(0);
          if (wish.kind === 'machine') expect(wish.most).toBeGreaterThanOrEqual(0);
        }
      }),
    );
  });
});

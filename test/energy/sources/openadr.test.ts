/** Expected values: OpenADR 3.1.0 Definitions ("Object Privacy") and User Guide (sections named in the titles). */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { gridOperatorSchema } from '../../../src/energy/site/grid-operator-schema.ts';
import { GridOperator } from '../../../src/energy/sources/grid-operator.ts';
import { eventSchema } from '../../../src/energy/sources/openadr.ts';
import { type HttpDevice, httpDevice, type Said } from '../../services/http-device.ts';
import { adrEvent } from '../../services/vtn.ts';
import { windowsOf } from '../../shared/event-windows.ts';

const NOON = Date.parse('2026-03-10T12:00:00Z');
const HOUR = 3_600_000;
const MACHINE = { idleW: 40, leastW: 150, mostW: 250 };
const simple = (values: number | number[], intervalPeriod?: unknown) => ({
  intervalPeriod,
  payloads: [{ type: 'SIMPLE', values: [values].flat() }],
});

describe('event timing', () => {
  /** Limits in hours after noon, and what was reported. */
  const timing = (change: Record<string, unknown>) => {
    const reported: string[] = [];
    const windows = windowsOf(eventSchema.parse(adrEvent(change)), 0.5, (what) => reported.push(what));
    const hours = windows.map(({ startMs, endMs }) => [(startMs - NOON) / HOUR, endMs && (endMs - NOON) / HOUR]);
    return { hours, reported };
  };
  const daily = [simple(2), simple(0, { duration: 'PT23H' })];

  it('7.3: event.duration repeats the intervals', () => {
    expect(timing({ duration: 'P7D', intervals: daily }).hours).toEqual(
      [0, 1, 2, 3, 4, 5, 6].map((day) => [24 * day, 24 * day + 1]),
    );
  });

  it('7.3: event.duration cuts the intervals short, and its schema default does not', () => {
    const intervals = [simple(2), simple(2), simple(2)];
    expect(timing({ duration: 'PT90M', intervals }).hours).toEqual([
      [0, 1],
      [1, 1.5],
    ]);
    expect(timing({ duration: 'PT0S', intervals }).hours).toHaveLength(3);
  });

  it.each(['0001-01-01', '0001-01-01T00:00:00', '0001-01-01T00:00:00Z'])(
    '7.3: an interval that starts at %s follows the previous one, or the start of the event',
    (start) => {
      const intervalPeriod = { start: '2026-03-10T17:00:00Z', duration: 'PT1H' };
      expect(timing({ intervalPeriod, intervals: [simple(0), simple(2, { start })] }).hours).toEqual([[6, 7]]);
      expect(timing({ intervalPeriod, intervals: [simple(2, { start })] }).hours).toEqual([[5, 6]]);
    },
  );

  it('7.3: several values divide an interval', () => {
    expect(timing({ intervals: [simple([0, 2, 0, 3], { duration: 'PT4H' })] }).hours).toEqual([
      [1, 2],
      [3, 4],
    ]);
  });

  it('a month is a calendar month', () => {
    expect(timing({ intervals: [simple(2, { duration: 'P1M' })] }).hours).toEqual([[0, 31 * 24]]);
  });

  it('7.9: the minimal start and duration cancel an event', () => {
    const intervals = [simple(2)];
    const start = '0001-01-01';
    expect(timing({ intervalPeriod: { start, duration: 'PT0S' }, duration: 'P7D', intervals }).hours).toEqual([]);
    expect(timing({ intervalPeriod: { start, duration: 'PT4H' }, duration: 'PT0S', intervals }).hours).toEqual([]);
    const doItNow = { intervalPeriod: { start, duration: 'P9999Y' }, duration: 'PT0S', intervals };
    expect(timing(doItNow).hours).toEqual([[-1, null]]);
  });

  it.each([
    [{ start: 'tonight', duration: 'PT1H' }, 'the start "tonight"'],
    [{ start: '2026-03-10T12:00:00', duration: 'PT1H' }, 'the start "2026-03-10T12:00:00"'],
    [{ start: '2026-03-10T12:00:00Z', duration: '1h' }, 'the duration "1h"'],
  ])('%j is reported instead of guessed', (intervalPeriod, what) => {
    expect(timing({ intervalPeriod, intervals: [simple(2)] })).toEqual({ hours: [], reported: [what] });
  });

  it.each(['CONTROL_LEVEL_OFFSET', 'ALERT_FIRE', 'PRIVATE_SHED'])('the payload type %s is reported', (type) => {
    expect(timing({ type })).toEqual({ hours: [], reported: [`the payload type ${type}`] });
  });
});

describe('a VTN that enforces object privacy', () => {
  type Row = Record<string, unknown>;
  let server: HttpDevice;
  let folder: string;
  let nowMs: number;
  let said: string[];
  let objects: Record<'/programs' | '/events' | '/vens' | '/resources', Row[]>;
  let override: (url: URL) => Said | undefined;

  beforeEach(async () => {
    [nowMs, said, override] = [NOON, [], () => undefined];
    objects = { '/programs': [{ id: 'p-1', programName: 'Flex' }], '/events': [], '/vens': [], '/resources': [] };
    folder = mkdtempSync(path.join(tmpdir(), 'openadr-'));
    server = await httpDevice(({ path: asked, headers }) => {
      const url = new URL(asked, 'http://vtn');
      const special = override(url);
      if (special !== undefined) return special;
      if (url.pathname === '/auth/server') return { body: { tokenURL: `http://${server.host}/identity/token` } };
      if (url.pathname === '/identity/token') return { body: { access_token: 't', expires_in: '3600' } };
      const rows = objects[url.pathname as keyof typeof objects];
      if (rows === undefined) return { status: 404, body: {} };
      if (headers.authorization !== 'Bearer t') return { status: 403, body: {} };
      const wanted = url.searchParams.getAll('targets');
      const isVisible = (row: Row): boolean => {
        const targets = (row.targets ?? []) as string[];
        if (url.pathname === '/vens' || url.pathname === '/resources') return true;
        if (url.searchParams.has('active') && row.isOver === true) return false;
        return wanted.length === 0 ? targets.length === 0 : wanted.every((each) => targets.includes(each));
      };
      const skip = Number(url.searchParams.get('skip'));
      return { body: rows.filter(isVisible).slice(skip, skip + 50) };
    });
  });
  afterEach(async () => {
    await server.stop();
    rmSync(folder, { recursive: true });
  });

  async function polled(change: Row = {}): Promise<GridOperator> {
    const config = gridOperatorSchema.parse({
      kind: 'openadr-3',
      baseUrl: `http://${server.host}`,
      program: 'Flex',
      clientId: { text: 'home-7' },
      clientSecret: { text: 'secret' },
      ...change,
    });
    const say = (sentence: string): number => said.push(sentence);
    const operator = new GridOperator(config, {
      nowMs: () => nowMs,
      random: () => 0,
      cacheFolder: folder,
      env: {},
      say,
    });
    await operator.poll();
    return operator;
  }
  const limits = (operator: GridOperator, atMs = nowMs, drawsW = 250): number[] =>
    operator.signals(atMs, MACHINE, drawsW).map(({ limitW }) => limitW);
  const stop = (change: Row = {}): Row => adrEvent({ type: 'SIMPLE', value: 2, ...change });

  it('gives the events for each target and those for everyone, each once', async () => {
    objects['/programs'] = [{ id: 'p-1', programName: 'Flex', targets: ['town'] }];
    objects['/events'] = [
      stop({ id: 'street', targets: ['street-7'] }),
      stop({ id: 'both', targets: ['street-7', 'town'], value: 1 }),
      stop({ id: 'other', targets: ['street-8'] }),
      adrEvent({ id: 'everyone' }),
    ];
    expect(limits(await polled({ targets: ['street-7', 'town'] }))).toEqual([2_000, 0, 150]);
    expect(said).toEqual([]);
  });

  it('6.7: without targets in the site file, those of the ven and its resources are used', async () => {
    objects['/vens'] = [{ id: 'v-1', clientID: 'home-7', targets: ['street-7'] }];
    objects['/resources'] = [{ id: 'r-1', targets: ['computers'] }];
    objects['/events'] = [stop({ targets: ['street-7'] }), adrEvent({ id: 'e-2', targets: ['computers'] })];
    expect(limits(await polled())).toEqual([0, 2_000]);
  });

  it('while the ven object cannot be read, the known targets stay, and that is reported', async () => {
    objects['/vens'] = [{ id: 'v-1', targets: ['street-7'] }];
    objects['/events'] = [stop({ targets: ['street-7'] })];
    const operator = await polled();
    for (const status of [403, 500]) {
      override = ({ pathname }) => (pathname === '/vens' ? { status, body: {} } : undefined);
      nowMs += 6 * 60_000;
      await operator.poll();
      expect([limits(operator), operator.standing.isHeard]).toEqual([[0], true]);
    }
    expect(said).toEqual([expect.stringContaining('the targets of this home cannot be read')]);
  });

  it('a server that rejects `targets` is still obeyed, and that is reported once', async () => {
    override = (url) => (url.searchParams.has('targets') ? { status: 400, body: {} } : undefined);
    objects['/events'] = [stop()];
    expect(limits(await polled({ targets: ['street-7'] }))).toEqual([0]);
    expect(said).toEqual([expect.stringContaining('rejects queries for the target "street-7"')]);
  });

  it('a failed query for one target does not lift its stop', async () => {
    objects['/events'] = [stop({ targets: ['street-7'] })];
    const operator = await polled({ targets: ['street-7'] });
    for (const status of [503, 403]) {
      override = (url) => (url.searchParams.has('targets') ? { status, body: {} } : undefined);
      nowMs += 60_000;
      await operator.poll();
      expect([limits(operator), operator.standing.isHeard]).toEqual([[0], false]);
    }
  });

  it('rejected credentials name the settings to check', async () => {
    override = (url) => (url.pathname === '/identity/token' ? { status: 400, body: {} } : undefined);
    await polled();
    expect(said).toEqual([expect.stringMatching(/refused \(400\).*`clientId`, `clientSecret` and `scope`/)]);
  });

  it('an advertised token endpoint that fails gives way to /auth/token', async () => {
    override = ({ pathname }) =>
      ({ '/identity/token': { status: 502, body: '' }, '/auth/token': { body: { access_token: 't' } } })[pathname];
    expect((await polled()).standing.isHeard).toBe(true);
  });

  it('7.1: the highest priority decides among events of one payload type', async () => {
    objects['/events'] = [
      stop({ id: 'long', priority: 5, intervalPeriod: { start: '2026-03-10T12:00:00Z', duration: 'PT3H' } }),
      stop({ id: 'all-clear', priority: 1, value: 0, start: '2026-03-10T13:00:00Z' }),
      adrEvent({ id: 'capacity', priority: null, start: '2026-03-10T13:00:00Z' }),
    ];
    const operator = await polled();
    expect([0, 1, 2].map((hour) => limits(operator, NOON + hour * HOUR))).toEqual([[0], [2_000], [0]]);
  });

  it('7.6: the program gives the units that an event leaves out', async () => {
    const payloadDescriptors = [{ payloadType: 'DISPATCH_SETPOINT', units: 'W' }];
    objects['/programs'] = [{ id: 'p-1', programName: 'Flex', payloadDescriptors }];
    objects['/events'] = [adrEvent({ type: 'DISPATCH_SETPOINT', value: 180, payloadDescriptors: null })];
    expect(limits(await polled())).toEqual([180]);
  });

  it('an event that repeats forever is obeyed years later, after a restart with the VTN down', async () => {
    objects['/events'] = [stop({ duration: 'P9999Y', intervals: [simple(2), simple(0, { duration: 'PT23H' })] })];
    await polled();
    override = () => ({ status: 503, body: '' });
    nowMs += 3_000 * 24 * HOUR;
    const operator = await polled();
    expect([0.5, 1.5, 24.5].map((hour) => limits(operator, nowMs + hour * HOUR))).toEqual([[0], [], [0]]);
  });

  it('a "do it now" event without a creation date runs from its first receipt, also after a restart', async () => {
    objects['/events'] = [stop({ createdDateTime: '14:13:26', start: '0001-01-01' })];
    expect((await polled()).signals(nowMs, MACHINE)).toMatchObject([{ untilMs: NOON + HOUR }]);
    nowMs += HOUR / 2;
    const operator = await polled();
    expect(operator.signals(nowMs, MACHINE)).toMatchObject([{ untilMs: NOON + HOUR }]);
    for (let i = 0; i < 2; i++) {
      nowMs += HOUR;
      await operator.poll();
    }
    expect([limits(operator), limits(await polled())]).toEqual([[], []]);
  });

  it('relative reductions in consecutive intervals do not compound', async () => {
    const less = { payloads: [{ type: 'DISPATCH_SETPOINT_RELATIVE', values: [-0.05] }] };
    objects['/events'] = [adrEvent({ intervals: [less, less] })];
    const operator = await polled();
    expect([limits(operator, NOON, 250), limits(operator, NOON + HOUR, 200)]).toEqual([[200], [200]]);
  });

  it('a stop behind 600 past events is found', async () => {
    const past = Array.from({ length: 600 }, (_, i) =>
      stop({ id: `${i}`, start: '2025-01-01T00:00:00Z', isOver: true }),
    );
    objects['/events'] = [...past, stop()];
    expect([limits(await polled()), said]).toEqual([[0], []]);
  });

  it('a flex alert stops training', async () => {
    objects['/events'] = [adrEvent({ type: 'ALERT_FLEX_ALERT', value: 'Conserve from 4 to 9' })];
    expect(limits(await polled())).toEqual([0]);
  });
});

import { symlinkSync } from 'node:fs';
import path from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Curve, Events, EventView, Timeline } from '../../../src/api/schemas/history.ts';
import type { IslandView } from '../../../src/api/schemas/islands.ts';
import type { Run } from '../../../src/api/schemas/runs.ts';
import { isFalling } from '../../../src/coordinator/run/views/overview.ts';
import { OTHER_ROUTES, READ_ROUTES, WRITE_ROUTES } from '../../../src/host/api/routes.ts';
import { cases } from '../../soak.ts';
import { apiOver, newRuns, T, WALL_S, writeRun } from './fixtures.ts';

it('a loss counts as falling after one increase, but not after several', () => {
  expect(isFalling([5, 4])).toBe(true);
  expect(isFalling([4.2, 4, 3.79, 3.71, 3.74])).toBe(true);
  expect(isFalling([4, 3.7, 3.71, 3.8])).toBe(true);
  expect(isFalling([3.7, 3.71, 3.8, 3.9])).toBe(false);
  expect(isFalling([4, 4, 4, 4])).toBe(false);
});

it('`latest` resolves to the newest remaining run after the newest was removed', async () => {
  const runs = newRuns();
  await writeRun(runs, 'sun', KINDS[0][1]);
  symlinkSync('removed', path.join(runs, 'latest'));
  const answer = await apiOver(runs).as('viewer')('/v1/runs/latest');
  expect(await answer.json()).toMatchObject({ run: 'sun' });
});

const KINDS = [
  ['with its series', { stored: true, summary: true }],
  ['of an earlier version', { stored: false, summary: true }],
  ['that nobody goes on with', { stored: true, summary: false }],
] as const;

describe.each(KINDS)('a run %s', (_, kind) => {
  const shown = async () => {
    const runs = newRuns();
    await writeRun(runs, 'sun', kind);
    const { as, faults } = apiOver(runs);
    const ask = as('viewer');
    const read = async <R>(at: string): Promise<R> => {
      const answer = await ask(`/v1/runs/latest${at}`);
      expect(answer.status, await answer.clone().text()).toBe(200);
      return (await answer.json()) as R;
    };
    return { read, faults };
  };

  it('has an overview', async () => {
    const { read } = await shown();
    const run = await read<Run>('');
    expect(run).toMatchObject({ run: 'sun', steps: 600, runStep: 600, tokens: 120_000, merges: 10, wallS: WALL_S });
    expect(run.losses).toEqual(Array.from({ length: 10 }, (_, i) => expect.closeTo(5 - (i + 1) / 5, 5)));
    expect(run.validationLoss).toBeCloseTo(3);
    expect(run.perplexity).toBeCloseTo(Math.exp(3));
    expect(run.sentence).toMatch(/3\.000/);
    expect([run.startedAtS, run.state]).toEqual([T, kind.summary ? 'finished' : 'suspended']);
  });

  it('has cumulative curves with at most the requested number of points', async () => {
    const { read } = await shown();
    const curve = await read<Curve>('/curve?points=60');
    const columns = Object.values(curve).filter(Array.isArray);
    expect(new Set(columns.map(({ length }) => length)).size).toBe(1);
    expect(curve.atS.length).toBeLessThanOrEqual(60);
    expect(curve.atS.length).toBeGreaterThan(50);
    const last = curve.atS.length - 1;
    expect([curve.tokens[last], curve.step[last], curve.wallS[last], curve.sentBytes[last]]).toEqual([
      120_000, 600, 600, 1_200_000,
    ]);
    // 2 islands × 2,160 CPU seconds at 10 W.
    expect(curve.energyWh[last]).toBeCloseTo((2 * 2_160 * 10) / 3_600);
    expect(curve.gCO2e[last]).toBeCloseTo(((2 * 2_160 * 10) / 3_600 / 1_000) * 475);
    for (const sum of [curve.tokens, curve.wallS, curve.energyWh, curve.atS] as number[][])
      expect(sum).toEqual(sum.toSorted((a, b) => a - b));
    const at = curve.wallS.findIndex((wallS) => wallS >= 300);
    const around = 5 - curve.wallS[at]! / 300;
    expect(curve.lossLow[at]).toBeCloseTo(around, 1);
    expect(curve.loss[at]).toBeCloseTo(around + 0.5, 1);
    expect(curve.lossHigh[at]).toBeCloseTo(around + 1, 1);
    expect(curve.validationLoss.filter((loss) => loss !== null)).toHaveLength(10);
    expect(curve.tokensPerS[at]).toBeCloseTo(200);
  });

  it('has islands, a timeline and events', async () => {
    const { read } = await shown();
    const { total, islands } = await read<{ total: number; islands: IslandView[] }>('/islands?search=ATT');
    expect([total, islands.map(({ island, tokens, share }) => [island, tokens, share])]).toEqual([
      1,
      [['attic', 60_000, 0.5]],
    ]);
    const energy = await read<{ wh: { unallocated: number[] } }>('/energy?points=7');
    expect(energy.wh.unallocated.reduce((sum, wh) => sum + wh, 0)).toBeCloseTo(12);
    const timeline = await read<Timeline>('/timeline');
    expect(timeline.merges.map(({ atS }) => atS - T)).toEqual(Array.from({ length: 10 }, (_, i) => 60 * (i + 1)));
    const trained = timeline.islands[0]!.spans.filter(({ activity }) => activity === 'train').reduce(
      (sum, span) => sum + span.toS - span.fromS,
      0,
    );
    expect(trained).toBeGreaterThan(0.95 * WALL_S);
    expect(islands[0]!.standing).toMatchObject({
      state: kind.summary ? 'finished' : 'gone',
      reason: kind.summary ? 'run-is-over' : 'coordinator-restarted',
    });
    const { events } = await read<Events>('/events?search=TOO+LATE');
    expect(events).toMatchObject([{ kind: 'left-out', island: 'cellar', level: 'attention' }]);
    // The run has continued since, so no fix is suggested.
    const { events: pauses } = await read<Events>('/events?search=too+few');
    expect(pauses).toMatchObject([{ kind: 'phase', level: 'info', fix: null }]);
  });

  it('can omit routine events', async () => {
    const { read } = await shown();
    const { events } = await read<Events>('/events?routine=false');
    expect(events.map(({ kind }) => kind).toSorted()).toEqual([
      'island',
      'island',
      'left-out',
      'phase',
      'phase',
      'phase',
    ]);
  });

  it('pages its events without duplicates or gaps', async () => {
    const { read } = await shown();
    const all = await read<Events>('/events?most=500');
    const paged: EventView[] = [];
    for (let before: number | null = 1e11; before !== null;) {
      const page: Events = await read<Events>(`/events?most=3&before=${before}`);
      paged.push(...page.events);
      before = page.fromS;
    }
    expect(all).toMatchObject({ fromS: null, toS: T + WALL_S, events: { length: 26 } });
    expect(paged).toEqual(all.events);
  });
});

describe('the API', () => {
  const ROUTES = Object.values({ ...READ_ROUTES, ...WRITE_ROUTES, ...OTHER_ROUTES });

  it('lists every route in /v1/openapi.json, and each response matches its schema', async () => {
    const runs = newRuns();
    await writeRun(runs, 'sun', { stored: true, summary: true });
    const { ask, as, app } = apiOver(runs);
    const { paths, openapi } = (await (await ask('/v1/openapi.json')).json()) as {
      paths: Record<string, Record<string, unknown>>;
      openapi: string;
    };
    expect(openapi).toBe('3.1.0');
    const answering = app.routes.filter(({ path, method }) => method !== 'ALL' && !/\*|openapi\.json$/.test(path));
    for (const { path, method } of answering)
      expect(Object.keys(paths[path.replace(/:(\w+)/g, '{$1}')] ?? {}), `${method} ${path}`).toContain(
        method.toLowerCase(),
      );
    expect(await (await as('viewer')('/v1/runs/sun/file')).text()).toContain('data:');
    for (const { path, responses } of Object.values(READ_ROUTES)) {
      const at = path.replace('{run}', 'sun').replace('{island}', 'attic');
      const answer = await as('viewer')(at);
      expect(answer.status, at).toBe(200);
      responses[200].content['application/json'].schema.parse(await answer.json());
    }
  });

  it('never returns a server error for arbitrary input', async () => {
    const runs = newRuns();
    await writeRun(runs, 'sun', { stored: true, summary: true });
    const { as, faults, post } = apiOver(runs);
    const ask = as('operator');
    const odd = fc.oneof(
      fc.string({ unit: 'binary', maxLength: 300 }),
      fc.constantFrom(
        '',
        'sun',
        'attic',
        '..',
        '../..',
        '%2e%2e',
        'null',
        '-1',
        '1e999',
        'NaN',
        "' OR 1=1--",
        '__proto__',
        'constructor',
      ),
      fc.integer().map(String),
      fc.double().map(String),
    );
    const names = fc.constantFrom(
      'search',
      'island',
      'kind',
      'before',
      'most',
      'from',
      'fromS',
      'toS',
      'points',
      'sort',
      'status',
      'descending',
      'run',
    );
    const query = fc.array(fc.tuple(names, odd), { maxLength: 4 });
    const known = fc.boolean();
    const json = fc.oneof(
      fc.json(),
      fc.string(),
      fc
        .record({ kind: fc.constantFrom('stop', 'remove', 'island', 'mode'), island: odd })
        .map((x) => JSON.stringify(x)),
    );
    await fc.assert(
      fc.property(fc.constantFrom(...ROUTES), query, odd, known, json, async (route, asked, part, isKnown, body) => {
        if (route.path === '/v1/events') return;
        const fill = isKnown ? { run: 'sun', island: 'attic', checkpoint: 'final', format: 'hf' } : {};
        const at = route.path.replace(/\{(\w+)\}/g, (_, name) =>
          encodeURIComponent(((fill as Record<string, string>)[name] ?? part).toWellFormed()),
        );
        // `..` can turn the URL into that of a dashboard page.
        if (!new URL(at, 'http://host').pathname.startsWith('/v1/')) return;
        const search = new URLSearchParams(
          asked.map(([name, value]): [string, string] => [name, value.toWellFormed()]),
        );
        const init = route.method === 'get' ? {} : { ...post(body.toWellFormed()), method: route.method.toUpperCase() };
        const answer = await ask(`${at}?${search}`, init);
        const text = await answer.text();
        expect(answer.status, `${route.method} ${at}?${search}: ${text}`).toBeLessThan(500);
        if (answer.status >= 400) expect(JSON.parse(text)).toMatchObject({ status: answer.status });
      }),
      { numRuns: cases(300) },
    );
    expect(faults).toEqual([]);
  });
});

it('a page that is still being built reloads itself with a script that the security policy allows', async () => {
  const { ask } = apiOver(newRuns());
  const page = await ask('/');
  expect(page.status).toBe(503);
  const script = await ask(/<script src="(\/[^"]+)"/.exec(await page.text())![1]!);
  expect(script.headers.get('content-type')).toContain('text/javascript');
  expect(await script.text()).toContain('location.reload()');
});

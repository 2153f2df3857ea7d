import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type ConnectionEnd, type Route, RouteSearch } from '../../src/island/transport/route-search.ts';

const routes = (count: number): readonly Route[] =>
  Array.from({ length: count }, (_, i) => ({
    url: `ws://10.0.0.${i + 1}:7420/v1/run`,
    fingerprint: undefined,
    localAddress: undefined,
  }));
const failed: ConnectionEnd = { why: 'ECONNREFUSED', heardMs: null, joinedMs: null, silent: false, retryAfterS: null };
const hostOf = ({ url }: Route): string => new URL(url).hostname;

describe('RouteSearch', () => {
  it('tries every route, backs off after each round, and reports each failure', () => {
    const search = new RouteSearch(routes(3), 60, 0, () => 1);
    const tried: [string, number][] = [];
    let nowMs = 0;
    for (let waitMs: number | null = 0; waitMs !== null;) {
      const host = hostOf(search.route);
      nowMs += 1_000;
      waitMs = search.after({ ...failed, why: `${host} is away` }, nowMs);
      tried.push([host, waitMs ?? -1]);
      nowMs += waitMs ?? 0;
    }
    expect(tried.slice(0, 9)).toEqual([
      ['10.0.0.1', 0],
      ['10.0.0.2', 0],
      ['10.0.0.3', 200],
      ['10.0.0.1', 0],
      ['10.0.0.2', 0],
      ['10.0.0.3', 400],
      ['10.0.0.1', 0],
      ['10.0.0.2', 0],
      ['10.0.0.3', 800],
    ]);
    expect(nowMs).toBeGreaterThan(60_000);
    expect(nowMs).toBeLessThan(70_000);
    expect(search.unreachable).toMatchObject({ code: 'HELIO-4002', exitCode: 3 });
    for (const { url } of routes(3))
      expect(search.unreachable.message).toContain(`${new URL(url).host} (${new URL(url).hostname} is away)`);
  });

  it.each([
    ['at once', 10_500],
    ['after a while', 20_000],
  ])('returns to the first route when the coordinator signals %s that it works again', (_, atMs) => {
    const search = new RouteSearch(routes(3), 60, 0, () => 1);
    const joined = { ...failed, joinedMs: 0, heardMs: 10_000 };
    search.after(failed, 0);
    search.after(joined, 10_000);
    expect(hostOf(search.route)).toBe('10.0.0.2');
    search.after({ ...joined, joinedMs: 10_000, toFirst: true }, atMs);
    expect(hostOf(search.route)).toBe('10.0.0.1');
  });

  it('returns to a recovered first route without the accumulated backoff', () => {
    const search = new RouteSearch(routes(2), 60, 0, () => 1);
    for (let i = 0; i < 11; i++) search.after(failed, 1_000 * i);
    const called = { ...failed, joinedMs: 11_000, heardMs: 11_500, toFirst: true };
    expect(search.after(called, 11_500)).toBeLessThanOrEqual(200);
    expect(hostOf(search.route)).toBe('10.0.0.1');
  });

  it('doubles its jittered delay, capped at five seconds initially and thirty overall', async () => {
    await fc.assert(
      fc.property(fc.array(fc.double({ min: 0, max: 1, noNaN: true }), { minLength: 1, maxLength: 60 }), (draws) => {
        let draw = 0;
        const search = new RouteSearch(routes(1), 1e9, 0, () => draws[draw++ % draws.length]!);
        let nowMs = 0;
        for (let round = 0; round < 40; round++) {
          const waitMs = search.after(failed, nowMs)!;
          const bound = Math.min(200 * 2 ** round, Math.max(5_000, nowMs / 10), 30_000);
          expect(waitMs).toBeGreaterThanOrEqual(bound / 2);
          expect(waitMs).toBeLessThanOrEqual(bound);
          nowMs += waitMs;
        }
      }),
    );
  });

  it('counts the timeout from the coordinator’s last message', () => {
    const search = new RouteSearch(routes(1), 60, 0, () => 1);
    expect(search.after({ ...failed, joinedMs: 1_000, heardMs: 3_600_000 }, 3_615_000)).toBe(200);
    expect(search.after(failed, 3_659_000)).not.toBeNull();
    expect(search.after(failed, 3_661_000)).toBeNull();
  });

  it('tries every route before giving up', () => {
    const search = new RouteSearch(routes(2), 0, 0, () => 1);
    expect(search.after(failed, 100_000)).toBe(0);
    expect(search.after(failed, 100_001)).toBeNull();
  });

  it('stays on a working route, leaves a silent one, and backs off after short connections', () => {
    const search = new RouteSearch(routes(2), 60, 0, () => 1);
    const joined: ConnectionEnd = { ...failed, why: 'closed: 1012', joinedMs: 0, heardMs: 20_000 };
    expect([search.after(joined, 20_000), hostOf(search.route)]).toEqual([200, '10.0.0.1']);
    expect([search.after({ ...joined, silent: true }, 20_000), hostOf(search.route)]).toEqual([0, '10.0.0.2']);
    const brief = (nowMs: number): ConnectionEnd => ({ ...joined, joinedMs: nowMs - 10, heardMs: nowMs });
    const waits = Array.from({ length: 8 }, (_, i) => search.after(brief(20_000 + i), 20_000 + i));
    expect(waits).toEqual([0, 200, 0, 400, 0, 800, 0, 1_600]);
  });

  it('follows the coordinator’s retry delay on the same route, without timing out', () => {
    const search = new RouteSearch(routes(2), 10, 0, () => 0);
    const full: ConnectionEnd = { ...failed, why: 'refused: The run is full.', retryAfterS: 30 };
    for (let nowMs = 0; nowMs < 1e6; nowMs += 30_000)
      expect([search.after(full, nowMs), hostOf(search.route)]).toEqual([30_000, '10.0.0.1']);
    expect(search.after({ ...full, retryAfterS: 1e9 }, 1e6)).toBe(3_600_000);
    expect(search.after({ ...full, retryAfterS: 0 }, 1e6)).toBeGreaterThan(0);
  });

  it('follows a proxy’s Retry-After for up to a minute if all routes send one, and still times out', () => {
    const search = new RouteSearch(routes(2), 1_000, 0, () => 0);
    const busy: ConnectionEnd = { ...failed, why: 'HTTP 429', routeAfterS: 7 };
    expect([search.after({ ...busy, routeAfterS: 9 }, 0), search.after(busy, 0)]).toEqual([0, 7_000]);
    expect([search.after(failed, 0), search.after(busy, 0)]).toEqual([0, 200]);
    expect([search.after({ ...busy, routeAfterS: 1e9 }, 0), search.after({ ...busy, routeAfterS: 1e9 }, 0)]).toEqual([
      0, 60_000,
    ]);
    search.after(busy, 1_001_000);
    expect(search.after(busy, 1_001_000)).toBeNull();
  });

  it('raises the connect timeout each round', () => {
    const search = new RouteSearch(routes(2), 60, 0, () => 0);
    const times: number[] = [];
    for (let i = 0; i < 10; i++) {
      times.push(search.connectMs(0));
      search.after(failed, 0);
    }
    expect(search.connectMs(45_500)).toBe(14_500);
    expect(search.connectMs(59_999)).toBe(3_000);
    expect(times).toEqual([5_000, 5_000, 10_000, 10_000, 15_000, 15_000, 20_000, 20_000, 20_000, 20_000]);
  });
});

import { describe, expect, it } from 'vitest';
import type { ClusterSnapshot } from '../../../src/host/failover/presence.ts';
import {
  type FailoverState,
  lostRuns,
  MAX_CONCURRENT_TAKEOVERS,
  runsToRelease,
  runsToTake,
} from '../../../src/host/failover/takeover-policy.ts';

const run = (copy: string, host: string, term = 1) =>
  ({ name: copy, copy, host, term, hosting: { stage: 'live' } }) as const;
const peer = (host: string, runs: number, mostRuns = 1_000) => ({
  host,
  name: host,
  version: '0.1.0',
  addresses: [],
  fingerprint: null,
  runs,
  mostRuns,
});
const at: FailoverState = {
  host: 'me',
  held: new Map(),
  load: 0,
  mostRuns: 1_000,
  taking: 0,
  seen: new Map(),
  avoided: new Set(),
};
type Seen = Omit<ClusterSnapshot, 'isOutdated'>;
const taken = (seen: Seen, change: Partial<FailoverState> = {}) =>
  runsToTake({ ...seen, isOutdated: false }, { ...at, ...change }).map(({ copy }) => copy);

describe('a host', () => {
  it('takes over only released runs and those of a failed host', () => {
    const runs = [run('a', 'gone'), run('b', ''), run('c', 'there')];
    expect(taken({ peers: [peer('there', 1)], gone: ['gone'], runs })).toEqual(['a', 'b']);
  });

  it('takes over a few runs at a time, within its capacity', () => {
    const look = { peers: [], gone: ['gone'], runs: Array.from({ length: 100 }, (_, i) => run(`r${i}`, 'gone')) };
    expect(taken(look)).toHaveLength(MAX_CONCURRENT_TAKEOVERS);
    expect(taken(look, { taking: MAX_CONCURRENT_TAKEOVERS })).toEqual([]);
    expect(taken(look, { load: 9, mostRuns: 11 })).toHaveLength(2);
  });

  it('defers for a few polls to a peer with fewer runs, unless that peer is full', () => {
    const runs = [run('a', 'gone')];
    expect(taken({ peers: [peer('idle', 0)], gone: ['gone'], runs }, { load: 5 })).toEqual([]);
    const seen = new Map([['a', 3]]);
    expect(taken({ peers: [peer('idle', 0)], gone: ['gone'], runs }, { load: 5, seen })).toEqual(['a']);
    expect(taken({ peers: [peer('full', 0, 0)], gone: ['gone'], runs }, { load: 5 })).toEqual(['a']);
  });

  it('skips runs that it failed to resume', () => {
    const runs = [run('a', 'gone')];
    expect(taken({ peers: [], gone: ['gone'], runs }, { avoided: new Set(['a']) })).toEqual([]);
  });

  it('with a full disk releases its runs if a peer has capacity', () => {
    const held = [run('a', 'me'), { ...run('b', 'me'), hosting: { stage: 'paused' } as const }];
    expect(runsToRelease(held, [peer('there', 1)], true)).toEqual([held[0]]);
    expect(runsToRelease(held, [peer('full as well', 1, 0)], true)).toEqual([]);
    expect(runsToRelease(held, [peer('there', 1)], false)).toEqual([]);
  });

  it('loses a run only to a higher term, and ignores stale snapshots', () => {
    const held = new Map([
      ['a', { term: 3 }],
      ['b', { term: 3 }],
    ]);
    const runs = [run('a', 'other', 4), run('b', 'before', 2)];
    expect(lostRuns({ peers: [], gone: [], runs, isOutdated: false }, { held }).map(({ copy }) => copy)).toEqual(['a']);
  });
});

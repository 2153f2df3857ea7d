import type { Sweep, SweepList } from '../schemas/sweeps.ts';
import type { Connection } from './connection.ts';
import { findNamed } from './find-named.ts';

export const sweepPathOf = (id: string): string => `/v1/sweeps/${encodeURIComponent(id)}`;

export async function listSweeps(connection: Connection): Promise<readonly Sweep[]> {
  const all: Sweep[] = [];
  for (;;) {
    const after = all.length === 0 ? '' : `?after=${encodeURIComponent(all.at(-1)!.id)}`;
    const { sweeps, hasMore } = await connection.json<SweepList>({ method: 'GET', at: `/v1/sweeps${after}` });
    all.push(...sweeps);
    if (!hasMore) return all;
  }
}

export async function findSweep(connection: Connection, named: string, retryS?: number): Promise<Sweep> {
  return findNamed(named, {
    kind: 'sweep',
    origin: connection.origin,
    byId: () => connection.json<Sweep>({ method: 'GET', at: sweepPathOf(named), retryS }),
    list: () => listSweeps(connection),
  });
}

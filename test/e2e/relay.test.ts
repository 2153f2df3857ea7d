import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import type { RunRecord } from '../../src/coordinator/core/events.ts';
import { IS_SOAK } from '../soak.ts';
import { type Running, scratch, start, tinyRun } from './command.ts';

/** Real islands behind two relays, one of which is killed while they train. */

const LINK = /https?:\/\/[^'\s]+\/join\/[^'\s]+/;

async function relayed(link: string, name: string, folder: string): Promise<{ relay: Running; link: string }> {
  const relay = start(['relay', link, '--name', name, '--port', '0', '--tls', 'self-signed', '--json'], folder);
  let told = '';
  relay.child.stdout!.on('data', (data) => {
    told += data;
  });
  await relay.said('islands can now join');
  await expect.poll(() => told).toMatch(LINK);
  return { relay, link: (JSON.parse(told) as { link: string }).link };
}

it.runIf(IS_SOAK)(
  '[soak] a run survives a relay crash: its islands keep their names and lose at most one round',
  async () => {
    const folder = scratch();
    const file = tinyRun(folder, 'regions', { islands: 3, stop: { steps: 60 } });
    const serving = start(['serve', file, '--port', '0', '--json'], folder);
    await serving.said(LINK);
    const root = LINK.exec(serving.stderr())![0];
    const [lisbon, oslo] = await Promise.all(['lisbon', 'oslo'].map((name) => relayed(root, name, folder)));
    const join = (link: string, name: string): Running =>
      start(['join', link, '--name', name, '--threads', '1', '--state', path.join(folder, name)], folder);
    const islands = [join(lisbon!.link, 'faro'), join(lisbon!.link, 'porto'), join(oslo!.link, 'bergen')];
    await serving.said(/step [5-9]\d of 180/);
    lisbon!.relay.child.kill('SIGKILL');
    expect((await serving.done).status).toBe(0);
    for (const { done } of islands) expect((await done).status).toBe(0);
    expect((await oslo!.relay.done).status).toBe(0);

    const lines = readFileSync(path.join(folder, 'runs/regions/metrics.jsonl'), 'utf8').trim().split('\n');
    const merges = lines.map((line) => JSON.parse(line) as RunRecord).filter((record) => record.kind === 'merge');
    const waysOf = (name: string): ReadonlySet<string | undefined> =>
      new Set(
        merges
          .flatMap(({ contributions }) => contributions.filter(({ island }) => island === name))
          .map((c) => c.relay),
      );
    expect(['faro', 'porto', 'bergen'].map((name) => [...waysOf(name)])).toEqual([
      ['lisbon', undefined],
      ['lisbon', undefined],
      ['oslo'],
    ]);
    for (const name of ['faro', 'porto'])
      expect(
        merges.filter(({ contributions }) => !contributions.some(({ island }) => island === name)).length,
      ).toBeLessThan(2);
  },
);

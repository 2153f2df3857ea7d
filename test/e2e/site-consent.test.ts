import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { linkIn, runWarm, scratch, startWarm } from './command.ts';

const NO_CONSENT = { HELIOTROPE_ALLOW_UNMASKED: undefined };

/** Serves a private table, and returns how each site joins. */
async function federation(islands: number) {
  const folder = scratch();
  const rows = Array.from({ length: 100 }, (_, i) => `${i / 7},${i < 50 ? 'well' : 'ill'}\n`);
  writeFileSync(path.join(folder, 't.csv'), `dose,outcome\n${rows.join('')}`);
  const file = { data: { table: 't.csv', target: 'outcome', private: true }, islands, stop: { steps: 4 } };
  writeFileSync(path.join(folder, 'f.yaml'), JSON.stringify(file));
  const host = startWarm(['serve', 'f.yaml', '--port', '0', '--no-lan'], folder);
  await host.said(/heliotrope join '/);
  const join = (name: string, ...more: string[]) =>
    runWarm(
      ['join', linkIn(host.stderr()), '--name', name, '--state', name, '--data', 't.csv', '--no-compare', ...more],
      folder,
      NO_CONSENT,
    );
  return { host, join, summary: () => JSON.parse(readFileSync(path.join(folder, 'runs/f/summary.json'), 'utf8')) };
}

it('a site sends nothing to a run without masks until it agrees', async () => {
  const { host, join } = await federation(1);
  expect(await join('north')).toMatchObject({ status: 4, stderr: expect.stringContaining('--allow-unmasked') });
  expect(host.stderr()).not.toContain('is ready');
  expect(await join('north', '--allow-unmasked')).toMatchObject({ status: 0 });
  await host.done;
});

it('three sites need no consent, and the host learns only the sum of their scores', async () => {
  const { host, join, summary } = await federation(3);
  for (const { status, stderr } of await Promise.all(['a', 'b', 'c'].map((name) => join(name))))
    expect(status, stderr).toBe(0);
  await host.done;
  expect(summary()).toMatchObject({ validationLoss: { after: expect.any(Number) }, metrics: { examples: 30 } });
  expect(summary().lossMeasuredBy.islands.toSorted()).toEqual(['a', 'b', 'c']);
  expect(JSON.stringify(summary().islandDetails)).not.toMatch(/"(validationLoss|accuracy)":\d/);
});

import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { storedBans } from '../../../../src/coordinator/run/market/bans.ts';
import { runIdentity } from '../../../../src/coordinator/run-folder/run-identity.ts';
import { SqlRunStore } from '../../../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../../../src/coordinator/store/sqlite.ts';
import { scratch } from '../../run-folder/energy-records.ts';
import { settingsFor } from '../../world.ts';

const lineOf = (island: string): string =>
  `${JSON.stringify({ kind: 'offence', island, reason: 'forged', offences: 1, banned: true, atS: 1 })}\n`;

/** A run that has banned `attic`, and only warned `cellar`. */
async function runWith(metrics: string, database = 'run.sqlite'): Promise<string> {
  const folder = scratch();
  writeFileSync(path.join(folder, 'run.yaml'), 'name: rented\ndata: a.txt\nislands: 2\nstop: { steps: 50 }\n');
  writeFileSync(path.join(folder, 'run.id'), '0123abcd');
  writeFileSync(path.join(folder, 'metrics.jsonl'), metrics);
  const store = await SqlRunStore.open(openSqlite(path.join(folder, database)), runIdentity('rented', folder));
  await store.beginSession(settingsFor({}, { expectedIslands: 2 }));
  for (const island of ['attic', 'cellar']) {
    store.append(1, { kind: 'joined', island, key: `key-${island}`, invitation: null, holds: [] });
    store.append(1, { kind: 'offended', island, reason: 'forged', bans: island === 'attic' });
  }
  await store.close();
  return folder;
}

it.each([
  ['cut', lineOf('attic').slice(0, -20)],
  ['of a damaged kind', lineOf('attic').replace('offence', 'offense')],
  ['rotated away', ''],
])('a ban holds if its line is %s', async (_, metrics) =>
  expect(await storedBans(await runWith(metrics), expect.unreachable)).toEqual(new Map([['attic', 'forged']])),
);

it("reads a cluster's bans from its database", async () => {
  const folder = await runWith('', 'cluster.sqlite');
  const shared = openSqlite(path.join(folder, 'cluster.sqlite'));
  onTestFinished(() => shared.close());
  expect([...(await storedBans(folder, expect.unreachable, shared.read)).keys()]).toEqual(['attic']);
});

it('a ban that only the log has holds, and a damaged store is reported', async () => {
  const [folder, said] = [await runWith(lineOf('barn')), [] as string[]];
  const banned = async () => [...(await storedBans(folder, (notice) => said.push(notice))).keys()];
  expect([await banned(), said]).toEqual([['attic', 'barn'], []]);
  writeFileSync(path.join(folder, 'run.sqlite'), 'x'.repeat(4_096));
  expect([await banned(), said]).toEqual([['barn'], [expect.stringContaining('HELIO-3001')]]);
  rmSync(path.join(folder, 'run.sqlite'));
  expect([await banned(), said.length]).toEqual([['barn'], 1]);
});

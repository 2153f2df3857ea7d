/**
 * Writes test/fixtures/releases/COMMIT/interface.json from a released commit's own code.
 *
 * Usage: node scripts/generate/write-release-interface.ts [COMMIT...]
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { publicInterfaceOf } from '../../test/compat/public-interface.ts';
import { checkOut, fixturesOf, RELEASES } from '../../test/compat/releases.ts';

const wanted = process.argv.slice(2);
for (const { commit, hasPublicModules } of RELEASES) {
  if (wanted.length > 0 && !wanted.includes(commit)) continue;
  const groups = Object.entries(await publicInterfaceOf(checkOut(commit), hasPublicModules));
  const lines = groups.map(([owner, names]) => `${JSON.stringify(owner)}: ${JSON.stringify(names)}`);
  mkdirSync(fixturesOf(commit), { recursive: true });
  writeFileSync(path.join(fixturesOf(commit), 'interface.json'), `{\n${lines.join(',\n')}\n}\n`);
  console.log(
    `${commit}: ${groups.reduce((sum, [, names]) => sum + names.length, 0)} names in ${groups.length} groups`,
  );
}

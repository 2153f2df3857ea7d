/** Writes test/fixtures/releases/COMMIT/interface.json for each released commit, from that commit's own code. */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { publicInterfaceOf } from '../test/compat/public-interface.ts';
import { checkOut, fixturesOf, RELEASES } from '../test/compat/releases.ts';

for (const { commit, hasPublicModules } of RELEASES) {
  const groups = Object.entries(await publicInterfaceOf(checkOut(commit), hasPublicModules));
  const lines = groups.map(([owner, names]) => `${JSON.stringify(owner)}: ${JSON.stringify(names)}`);
  mkdirSync(fixturesOf(commit), { recursive: true });
  writeFileSync(path.join(fixturesOf(commit), 'interface.json'), `{\n${lines.join(',\n')}\n}\n`);
  console.log(
    `${commit}: ${groups.reduce((sum, [, names]) => sum + names.length, 0)} names in ${groups.length} groups`,
  );
}

/**
 * Writes the latest release's interface.json in test/fixtures/releases/, from that commit's own code.
 *
 * Usage: node scripts/generate/write-release-interface.ts
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { publicInterfaceOf } from '../../test/compat/public-interface.ts';
import { checkOut, fixturesOf, RELEASES } from '../../test/compat/releases.ts';

const { commit } = RELEASES.at(-1)!;
const groups = Object.entries(await publicInterfaceOf(checkOut(commit)));
const lines = groups.map(([owner, names]) => `${JSON.stringify(owner)}: ${JSON.stringify(names)}`);
mkdirSync(fixturesOf(commit), { recursive: true });
writeFileSync(path.join(fixturesOf(commit), 'interface.json'), `{\n${lines.join(',\n')}\n}\n`);

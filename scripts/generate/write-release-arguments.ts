/**
 * Writes arguments.json and python-arguments.json in test/fixtures/releases/COMMIT/ from a released commit's own source.
 * They describe the parameters of all that was public in that release. An entry that an earlier release already has
 * is left out, because the tests compare every release.
 *
 * Usage: node scripts/generate/write-release-arguments.ts COMMIT. It needs `npm run pytorch`, or HELIOTROPE_PYTHON.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { type Signatures, signaturesOf } from '../../test/compat/arguments.ts';
import { publicNames } from '../../test/compat/released-modules.ts';
import { checkOut, fixturesOf, RELEASES, ROOT } from '../../test/compat/releases.ts';

type Snapshot<Entry> = Readonly<Record<string, Entry>>;

const commit = process.argv[2]!;
const index = RELEASES.findIndex((release) => release.commit === commit);
if (index < 0) throw new Error(`Add ${commit} to test/compat/releases.ts first.`);
const releases = RELEASES.slice(0, index + 1);

const earlier = <Entry>(file: string): readonly Snapshot<Entry>[] =>
  releases.slice(0, -1).map((each) => JSON.parse(readFileSync(path.join(fixturesOf(each.commit), file), 'utf8')));

/** @param isPublic whether a new entry is public. A method that was added to a class of a deep import is not. */
function write<Entry>(file: string, snapshot: Snapshot<Entry>, isPublic: (name: string) => boolean): void {
  const before = earlier<Entry>(file);
  const lines = Object.entries(snapshot)
    .filter(([name]) => isPublic(name) || before.some((each) => Object.hasOwn(each, name)))
    .filter(([name, entry]) => !before.some((each) => isDeepStrictEqual(each[name], entry)))
    .map(([name, entry]) => `\n${JSON.stringify(name)}: ${JSON.stringify(entry)}`);
  writeFileSync(path.join(fixturesOf(commit), file), `{${lines.join(',')}\n}\n`);
  console.log(`${commit}/${file}: ${lines.length} of ${Object.keys(snapshot).length} entries`);
}

function pythonSignatures(checkout: string): Snapshot<string> {
  const python = process.env.HELIOTROPE_PYTHON ?? path.join(ROOT, '.heliotrope/python/bin/python');
  // With -P, the script's folder cannot shadow a module, as its `torch/` would.
  const printed = execFileSync(python, ['-P', path.join(ROOT, 'python/tests/released_arguments.py')], {
    input: JSON.stringify(Object.fromEntries(publicNames('python', releases))),
    env: { ...process.env, PYTHONPATH: path.join(checkout, 'python/src') },
    encoding: 'utf8',
    maxBuffer: 2 ** 28,
  });
  return JSON.parse(printed);
}

const checkout = checkOut(commit);
const [modules, pythonModules] = [publicNames('module', [RELEASES[index]!]), publicNames('python', [RELEASES[index]!])];
write(
  'arguments.json',
  signaturesOf(checkout, publicNames('module', releases), earlier<Signatures[string]>('arguments.json')),
  (name) => modules.has(name.split('#')[0]!),
);
write('python-arguments.json', pythonSignatures(checkout), (name) => pythonModules.has(name.split(':')[0]!));

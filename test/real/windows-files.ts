/** Runs on Windows (windows.test.ts) and exits with an error if a check fails. The argument is an empty folder. */
import assert from 'node:assert/strict';
import { closeSync, existsSync, openSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createRunFolder, findRun } from '../../src/coordinator/run-folder/run-folder.ts';
import { removeRunFolder } from '../../src/coordinator/run-folder/run-secrets.ts';
import { scriptPriceMicro } from '../../src/market/agents/provider/prices.ts';
import { renamePathAsync } from '../../src/util/platform/files.ts';

const folder = process.argv[2]!;
const [from, to, script] = ['from', 'to', 'price list.cmd'].map((name) => path.join(folder, name)) as [
  string,
  string,
  string,
];

// A file is replaced as soon as its reader closes it.
writeFileSync(from, 'new');
writeFileSync(to, 'old');
const reader = openSync(to, 'r');
assert.throws(() => renameSync(from, to), { code: 'EPERM' });
setTimeout(() => closeSync(reader), 200);
await renamePathAsync(from, to);
assert.equal(readFileSync(to, 'utf8'), 'new');

// `latest` works without a link, and a locked run can be removed.
const run = createRunFolder(folder, 'first');
writeFileSync(path.join(run.folder, 'run.yaml'), '');
assert(existsSync(path.join(findRun(folder, 'latest'), 'run.yaml')));
removeRunFolder(run.folder, run.unlock);
run.unlock();
assert(!existsSync(run.folder));
assert.throws(() => createRunFolder(folder, 'aux'), /Windows reserves the name aux/);

writeFileSync(script, '@echo 0.25\r\n');
assert.equal(await scriptPriceMicro(script, {}), 250_000);

/**
 * Writes test/fixtures/training-reference.json: this engine's results on small runs, which the Python island's tests
 * use as a reference.
 */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { ownTextReference } from '../../test/island/own-text-reference.ts';
import { trainingReference } from '../../test/island/training-reference.ts';

const { runs, ...common } = await trainingReference();
// One line per run, for readable diffs.
const lines = runs.map((run) => `  ${JSON.stringify(run)}`).join(',\n');
const head = JSON.stringify({ ...common, ownText: ownTextReference() });
const file = path.resolve(import.meta.dirname, '../../test/fixtures/training-reference.json');
writeFileSync(file, `${head.slice(0, -1)},"runs":[\n${lines}\n]}\n`);

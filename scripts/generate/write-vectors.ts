/**
 * Writes src/exchange/protocol/vectors/, the test vectors for islands implemented in other languages. With `--check`, only
 * verifies that they are current. With `--session`, also re-records the sessions between an island and a real
 * coordinator.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { recordSessions } from '../../test/exchange/protocol/record-session.ts';
import { vectors } from '../../test/exchange/protocol/vectors.ts';

const folder = path.resolve(import.meta.dirname, '../../src/exchange/protocol/vectors');
const made = await vectors();
const stale = Object.entries(made).flatMap(([name, content]) => {
  const file = path.join(folder, `${name}.json`);
  const text = `${JSON.stringify(content, null, 2)}\n`;
  if (!process.argv.includes('--check')) {
    mkdirSync(folder, { recursive: true });
    writeFileSync(file, text);
    return [];
  }
  return readFileSync(file, 'utf8') === text ? [] : [file];
});
if (process.argv.includes('--session')) {
  for (const [name, lines] of Object.entries(await recordSessions()))
    writeFileSync(path.join(folder, `${name}.jsonl`), lines.map((line) => `${JSON.stringify(line)}\n`).join(''));
}
console.log(
  stale.length === 0 ? 'src/exchange/protocol/vectors is current' : `stale: ${stale.join(', ')}: npm run vectors`,
);
process.exitCode = stale.length === 0 ? 0 : 1;
process.exit();

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { type EnergyInterval, readInterval } from '../energy/accounting/index.ts';
import { type HomeRecord, type HomeTotals, homeRecordSchema, totalsOf } from '../simulate/home-records.ts';
import { type HomesFile, parseHomes } from '../simulate/homes-file.ts';
import { readSource } from './source-file.ts';

/** @throws HelioError HELIO-1011 if the file is unreadable or invalid, with line and column */
export function readHomes(file: string): HomesFile {
  const where = 'See examples/homes.yaml for an example.';
  return parseHomes(readSource(file, { code: 'HELIO-1011', what: 'homes file', where }), file);
}

/** A simulated home's activity in 15-minute records. Truncated lines are skipped. */
export const readHomeRecords = (folder: string, home: string): readonly HomeRecord[] =>
  readLines(folder, home, 'day.jsonl', (line) => homeRecordSchema.parse(JSON.parse(line)));

/** A simulated home's energy log. Skips truncated lines, and intervals that overlap because the clock was set back. */
export function readHomeIntervals(folder: string, home: string): readonly EnergyInterval[] {
  let untilMs = 0;
  return readLines(folder, home, 'energy.jsonl', readInterval).filter(({ startMs, endMs }) => {
    if (startMs < untilMs) return false;
    untilMs = endMs;
    return true;
  });
}

function readLines<Line>(
  folder: string,
  home: string,
  name: string,
  read: (line: string, where: string) => Line,
): readonly Line[] {
  const file = path.join(folder, 'islands', home, name);
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch {
    return [];
  }
  return text.split('\n').flatMap((line, i) => {
    try {
      return [read(line, `${file} line ${i + 1}`)];
    } catch {
      return [];
    }
  });
}

/** Each home's training time and energy by source. */
export const totalsOfHomes = (folder: string, { homes }: HomesFile): readonly HomeTotals[] =>
  homes.map(({ name }) => totalsOf(name, readHomeRecords(folder, name), readHomeIntervals(folder, name)));

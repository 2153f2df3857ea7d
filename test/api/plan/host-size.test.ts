/** The reference is what a real coordinator holds: its run folder and the unlinked files that it has open. */
import { existsSync, readdirSync, readFileSync, readlinkSync, statSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { hostDiskBytes, hostMemoryBytes } from '../../../src/api/plan/host-size.ts';
import type { Summary } from '../../../src/coordinator/report/summary.ts';
import { coordinatorBytes } from '../../../src/island/core/memory-need.ts';
import { orUndefined } from '../../../src/util/attempt.ts';
import { scratch, start, tinyRun } from '../../e2e/command.ts';

const EXCHANGE = { kind: 'rounds', fragments: 1, codec: 'int4' } as const;

const sum = (sizes: readonly (number | undefined)[]): number =>
  sizes.reduce<number>((all, each) => all + (each ?? 0), 0);
const sizeOf = (file: string): number | undefined => orUndefined(() => statSync(file).size);
const entriesOf = (folder: string, recursive = false): readonly string[] =>
  (orUndefined(() => readdirSync(folder, { recursive, encoding: 'utf8' })) ?? []).map((name) =>
    path.join(folder, name),
  );

/** Leaves out the local islands' folders, and the database, logs and report, which do not grow with the model. */
function tensorBytesIn(run: string): number {
  const isTensors = (file: string): boolean =>
    /(\/[0-9a-f]{64}|\.safetensors)$/.test(file) && !file.includes('/islands/');
  const children = entriesOf('/proc').filter((each) =>
    orUndefined(
      () =>
        readFileSync(`${each}/cmdline`, 'utf8').includes('\0serve\0') &&
        readlinkSync(`${each}/cwd`) === path.dirname(path.dirname(run)),
    ),
  );
  const unlinked = children
    .flatMap((each) => entriesOf(`${each}/fd`))
    .filter((fd) => orUndefined(() => readlinkSync(fd))?.match(`^${run}/.*\\(deleted\\)$`));
  return sum([...entriesOf(run, true).filter(isTensors), ...unlinked].map(sizeOf));
}

it.skipIf(!existsSync('/proc/self/fd'))(
  "covers the disk of a real run's coordinator",
  { timeout: 400_000 },
  async () => {
    const folder = scratch();
    const file = tinyRun(folder, 'disk', {
      model: { layers: 2, width: 128, heads: 2 },
      ...{ context: 16, batch: 1, islands: 2, inner: {}, stop: { steps: 18 }, evaluation: { tokens: 64 } },
      // As `plan` prints them. Runs of its length also average their weights.
      outer: { innerSteps: 1, upCodec: 'int4', downCodec: 'int4', tailAverage: 8 },
    });
    const running = start(['train', file, '--json'], folder, { HELIOTROPE_SPILL_MB: '1' });
    let peakBytes = 0;
    const observe = (): void => {
      peakBytes = Math.max(peakBytes, tensorBytesIn(path.join(folder, 'runs/disk')));
    };
    const timer = setInterval(observe, 100);
    const { status, stdout, stderr } = await running.done.finally(() => clearInterval(timer));
    expect(status, stderr).toBe(0);
    observe();
    const { parameters } = JSON.parse(stdout) as Summary;
    expect(peakBytes).toBeLessThanOrEqual(hostDiskBytes(parameters, 2, EXCHANGE));
    expect(peakBytes).toBeGreaterThan(hostDiskBytes(parameters, 2, EXCHANGE) / 2);
  },
);

it('asks for no less memory than a coordinator requires at its start, with any number of fragments', () => {
  const required = coordinatorBytes({ trained: 10e9, frozen: 0 });
  expect(hostMemoryBytes(10e9, 8, { ...EXCHANGE, kind: 'decoupled', fragments: 32 })).toBeGreaterThan(required);
  // `npm run bench memory` measured 1.63 GB for SmolLM2-135M on two islands.
  expect(hostMemoryBytes(134.5e6, 2, EXCHANGE) / 1.63e9).toSatisfy((ratio: number) => ratio >= 1 && ratio < 1.1);
});

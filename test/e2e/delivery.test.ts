import { existsSync, mkdirSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { runWarm, scratch, startWarm, tinyRun, type WarmCommand } from './command.ts';

/** Islands that have only an invitation link, and no data files. */

const running: WarmCommand[] = [];
afterEach(() => {
  for (const { child } of running.splice(0)) child.kill('SIGKILL');
});
const started = (...args: Parameters<typeof startWarm>): WarmCommand => {
  const one = startWarm(...args);
  running.push(one);
  return one;
};
async function serve(
  more: Readonly<Record<string, unknown>>,
): Promise<{ readonly serving: WarmCommand; readonly link: string }> {
  const folder = scratch();
  const serving = started(['serve', tinyRun(folder, 'alone', more), '--port', '0', '--json'], folder);
  await serving.said(/heliotrope join '/);
  return { serving, link: /heliotrope join '(http[^']+)'/.exec(serving.stderr())![1]! };
}
/** Simulates another machine: an empty folder, and no option that names a file of the run. */
function machine(name: string): { readonly folder: string; join(link: string): WarmCommand } {
  const folder = path.join(scratch(), name);
  mkdirSync(folder);
  return { folder, join: (link) => started(['join', link, '--name', name, '--threads', '1'], folder, SLOW_STEPS) };
}

describe('an island that joins by link', () => {
  it('trains, and reuses its cached pieces after it is killed', async () => {
    // With this quorum, the run cannot finish before the killed island is back.
    const outer = { innerSteps: 20, graceS: 60, quorum: 2 };
    const { serving, link } = await serve({ islands: 2, stop: { steps: 100 }, outer });
    const [attic, lab] = [machine('attic'), machine('lab')];
    const [first, other] = [attic.join(link), lab.join(link)];
    await first.said('training from step');
    first.child.kill('SIGKILL');
    await first.done;
    const state = path.join(attic.folder, 'home/islands');
    const pieces = path.join(state, readdirSync(state)[0]!, 'pieces');
    expect(readdirSync(pieces).length).toBeGreaterThan(0);
    const again = await attic.join(link).done;
    expect([again.status, again.stderr]).toEqual([
      0,
      expect.stringContaining('the run is over for this island: finished'),
    ]);
    expect((await other.done).status).toBe(0);
    const { stdout, status } = await serving.done;
    const { validationLoss, islandDetails } = JSON.parse(stdout) as Summary;
    expect([status, islandDetails.map(({ island }) => island).sort()]).toEqual([0, ['attic', 'lab']]);
    expect(validationLoss.after!).toBeLessThan(validationLoss.before! - 0.5);
    // The cache is deleted when the run ends.
    expect(existsSync(pieces)).toBe(false);
  });

  it('fails at once with a remedy if the data are private', async () => {
    const data = path.resolve(import.meta.dirname, '../../data/austen/persuasion.txt');
    const { link } = await serve({ islands: 1, data: { paths: [data], private: true } });
    const { folder } = machine('attic');
    const { status, stderr } = await runWarm(['join', link, '--name', 'attic', '--threads', '1'], folder);
    expect([status, stderr]).toEqual([
      2,
      expect.stringMatching(/HELIO-1007.*does not distribute data.*heliotrope join LINK --data \.\/my-texts/s),
    ]);
  });
});

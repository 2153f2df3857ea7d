import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { runEnergy } from '../../../../src/coordinator/features/energy/run-energy.ts';
import { summarize } from '../../../../src/coordinator/run/lifecycle/summarize.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { NO_PROGRESS } from '../../../../src/exchange/protocol/messages.ts';
import { seededRandom } from '../../../../src/util/random.ts';
import { newRuns } from '../../../host/api/fixtures.ts';
import type { Lie } from '../../liars.ts';
import { settingsFor, World } from '../../world.ts';

// The world's run: three islands take 50 steps of 100 tokens each.
const FILE =
  'data: a.txt\nislands: 3\nbatchSize: 5\nsequenceLength: 20\nstop: { steps: 50 }\nouter: { innerSteps: 10 }';

it('a summary keeps unmerged tokens, but not a count that the run rules out', async () => {
  const folder = newRuns();
  writeFileSync(path.join(folder, 'a.txt'), 'The sun rises over the barn. '.repeat(500));
  const prepared = await prepareRun(
    resolveRunFile(`${FILE}\ntokenizer: { vocabularySize: 257 }`, 'run.yaml', folder),
    folder,
  );
  const claims = (tokens: number): Lie => ({
    says: (said) => (said.kind === 'due' ? [{ kind: 'progress', ...NO_PROGRESS, tokens }, said] : [said]),
  });
  const { state } = new World({
    settings: settingsFor(),
    islands: 3,
    random: seededRandom(1),
    chances: {},
    stepMs: () => 100,
    lies: { 'island-1': claims(5_000), 'island-2': claims(9_000), 'island-3': claims(Number.MAX_SAFE_INTEGER) },
  }).run(900_000);
  const energy = runEnergy({ islands: [], coordinatorCpuS: 0, networkBytes: 0 }, prepared.job.energy);
  const otherTraffic = { sentBytes: 0, receivedBytes: 0 };
  const costs = { startedAt: '', wallS: 1, cpuS: 0, traffic: new Map(), otherTraffic, machines: new Map() };
  const summary = summarize(prepared, { state, energy }, { status: 'finished', reason: '' }, null, costs, []);
  expect(summary.islandDetails.map(({ tokens, isTokenClaimRejected }) => [tokens, isTokenClaimRejected])).toEqual([
    [5_000, undefined],
    [9_000, undefined],
    [5_000, true],
  ]);
  expect(summary.tokens).toBe(19_000);
});

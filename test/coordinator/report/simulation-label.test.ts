import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { runLineSchema } from '../../../src/api/schemas/runs.ts';
import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../../src/api/simulate/world-file.ts';
import { createReplayFolder, describe as describeWorld } from '../../../src/api/simulate.ts';
import { runs } from '../../../src/cli/commands/runs.ts';
import { worldLines } from '../../../src/coordinator/report/simulation-text.ts';
import type { Summary } from '../../../src/coordinator/report/summary.ts';
import { reportLines } from '../../../src/coordinator/report/summary-text.ts';
import { openEndedRun } from '../../../src/coordinator/run/views/ended-run.ts';
import { runOf } from '../../../src/coordinator/run/views/overview.ts';
import { simulationOf } from '../../../src/coordinator/run-folder/folder-simulation.ts';

const world = parseWorld(
  '{ run: { parameters: 1000000, steps: 20, tokensPerStep: 180 }, islands: [{ name: lab, tokensPerS: 1, powerW: 500 }] }',
  'lab.yaml',
) as WorldFile;

/** A folder of `simulate --out`, and its summary as released versions wrote it: without the field `simulation`. */
function simulated() {
  const parent = mkdtempSync(path.join(tmpdir(), 'heliotrope-label-'));
  onTestFinished(() => rmSync(parent, { recursive: true, force: true }));
  const folder = path.join(parent, 'lab');
  const shown = createReplayFolder(folder, world, 'lab.yaml');
  const outcome = simulateWorld(describeWorld(world, 'lab.yaml'), { witness: shown });
  shown.conclude(outcome);
  const { simulation, ...old } = JSON.parse(readFileSync(path.join(folder, 'summary.json'), 'utf8')) as Summary;
  const write = (file: string, value: object): void => writeFileSync(path.join(folder, file), JSON.stringify(value));
  return { parent, folder, outcome, simulation, old, write };
}

async function answerOf(folder: string) {
  const run = await openEndedRun(folder);
  onTestFinished(() => run.close());
  return runOf(run, () => false);
}

describe('a run of simulate', () => {
  it('is labelled in its summary, its terminal report and the API, also if it was interrupted', async () => {
    const { folder, outcome, simulation } = simulated();
    expect(simulation).toMatchObject({ kind: 'world', note: expect.stringContaining('accelerated time') });
    expect(worldLines(world, outcome)[1]).toMatch(/^Simulated run: .*kWh.* simulated machines in accelerated time/);
    const answer = await answerOf(folder);
    expect(answer.simulation).toEqual(simulation);
    expect(answer.sentence).toBe('The simulated run finished after 60 min 00 s and 500 Wh.');
    rmSync(path.join(folder, 'summary.json'));
    expect(simulationOf({ folder })).toEqual(simulation);
  });

  it('is labelled in a folder of an earlier version', async () => {
    const { folder, old, write } = simulated();
    write('summary.json', old);
    write('costs.json', {});
    expect((await answerOf(folder)).simulation?.kind).toBe('world');
    expect(reportLines(old, folder, false).join('\n')).toMatch(
      /Simulated run.*\b500 Wh, \S+ gCO2e \(location-based\), simulated/s,
    );
    expect(reportLines(old, folder, false).join('\n')).not.toMatch(/loss|examples|heliotrope eval/);
  });
});

describe('a run in simulated homes of an earlier version', () => {
  function trained() {
    const { old, ...made } = simulated();
    const { simulated: _, ...real } = old;
    made.write('costs.json', {});
    return { ...made, real };
  }

  it('is recognized by homes.json, which may appear while a page is open', async () => {
    const { folder, real, write } = trained();
    write('summary.json', real);
    const run = { folder };
    expect(simulationOf(run)).toBeUndefined();
    expect((await answerOf(folder)).simulation).toBeNull();
    expect(reportLines(real, folder, false).join('\n')).not.toContain('Simulated');
    write('homes.json', { clock: { realStartMs: 0, siteStartMs: 0, speed: 1440 }, homes: [] });
    expect(simulationOf(run)?.note).toContain('simulated machines in accelerated time (1,440 × real time)');
    expect((await answerOf(folder)).sentence).toMatch(/\. Its simulated homes used 500 Wh\.$/);
  });

  it('is recognized by its summary alone, as after an import, and is marked in the list of runs', async () => {
    const { parent, folder, real, write } = trained();
    write('summary.json', { ...real, homes: [] });
    mkdirSync(path.join(parent, 'real'));
    write('../real/run.yaml', {});
    write('../real/summary.json', real);
    expect(reportLines({ ...real, homes: [] }, folder, false).join('\n')).toMatch(
      /Simulated homes.*gCO2e \(location-based\), simulated/s,
    );
    const out = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
    await runs({ json: false, runs: parent, environment: {} }).finally(() => {
      const lines = out.mock.calls.map(([text]) => String(text));
      out.mockRestore();
      expect(lines.find((line) => line.includes(' lab '))).toMatch(/simulated homes\n$/);
      expect(lines.find((line) => line.includes(' real '))).not.toContain('simulated');
    });
  });
});

it("the list of runs shows one machine's checkpoint step, and islands only if a run has several", async () => {
  const { parent, old, write } = simulated();
  const listed = async (islands: number) => {
    write('summary.json', { ...old, status: 'interrupted', islands, steps: 0, checkpointStep: 3, work: undefined });
    const out = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
    onTestFinished(() => out.mockRestore());
    out.mockClear();
    await runs({ json: false, runs: parent, environment: {} });
    return out.mock.calls.map(([text]) => String(text));
  };
  expect(await listed(1)).toEqual([
    expect.stringMatching(/^ +run +status +loss +steps +time\n$/),
    expect.stringMatching(/ lab +interrupted +– +3 /),
  ]);
  const [heading, row] = await listed(2);
  expect(heading).toMatch(/^ +run +status +loss +islands +steps +exchanged +time\n$/);
  expect(heading!.length).toBeLessThanOrEqual(80);
  expect(row).toMatch(/ lab +interrupted +– +2 +0 /);
});

it('a run list from a host of an earlier version, without the field, is still valid', async () => {
  const { simulation: _, ...old } = await answerOf(simulated().folder);
  expect(runLineSchema.safeParse(old).success).toBe(true);
});

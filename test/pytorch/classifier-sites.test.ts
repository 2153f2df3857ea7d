import { cpSync, existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { selfTestFolder } from '../../src/ml/engine-choice/self-test.ts';
import { runWarm, scratch, start, startWarm } from '../e2e/command.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { expectPipeline, classifierFixture as fixture } from './classifier-fixtures.ts';
import { forkedPython, PYTHON } from './python.ts';

if (PYTHON !== undefined) process.env.HELIOTROPE_PYTHON = forkedPython();

const LINK = /heliotrope join '(http[^']+)'/;
/** All islands share the results of the engine's self-test, which costs more than their training. */
const SELF_TESTS = scratch();

async function serve(folder: string, runFile: object) {
  writeFileSync(path.join(folder, 'shared.yaml'), JSON.stringify(runFile));
  const host = startWarm(['serve', 'shared.yaml', '--port', '0', '--json'], folder);
  onTestFinished(() => host.child.kill('SIGKILL'));
  await host.said(LINK);
  const summary = async (): Promise<Summary> => {
    const { status, stdout, stderr } = await host.done;
    expect(status, stderr).toBe(0);
    return JSON.parse(stdout);
  };
  const joinAs = (name: string): string[] => ['join', LINK.exec(host.stderr())![1]!, '--name', name, '--threads', '1'];
  const homeOf = (name: string): string => {
    const selfTests = selfTestFolder({ HELIOTROPE_HOME: path.join(folder, name, 'home') });
    mkdirSync(path.dirname(selfTests), { recursive: true });
    if (!existsSync(selfTests)) symlinkSync(SELF_TESTS, selfTests);
    return path.join(folder, name);
  };
  return { host, summary, joinAs, homeOf };
}

/** Copies photos, by their numbers, from the fixture's classes into folders of the given names. */
function copyPhotos(to: string, names: Readonly<Record<string, string>>, first: number, count: number): string {
  for (const [color, name] of Object.entries(names))
    for (let i = first; i < first + count; i++)
      cpSync(path.join(fixture('photos'), color, `${i}.png`), path.join(to, name, `${i}.png`));
  return to;
}

describe.skipIf(PYTHON === undefined)('a pretrained classifier on several machines', () => {
  it('learns all classes from three sites that each lack one, under secure aggregation', async () => {
    const folder = scratch();
    const images = copyPhotos(path.join(folder, 'examples'), { blue: 'blue', green: 'green', red: 'red' }, 0, 2);
    const { summary, joinAs, homeOf } = await serve(folder, {
      ...{ model: fixture('resnet'), data: { images, private: true }, islands: 3 },
      ...{ outer: { secureAggregation: { minSites: 3 }, learningRate: 0.01 }, stop: { steps: 30 } },
    });
    const join = (name: string, classes: Record<string, string>, first: number) =>
      runWarm(
        [...joinAs(name), '--data', copyPhotos(path.join(homeOf(name), 'photos'), classes, first, 11)],
        homeOf(name),
      );
    const stranger = await join('stranger', { blue: 'blue', red: 'crimson' }, 2);
    expect([stranger.status, stranger.stderr]).toEqual([2, expect.stringMatching(/crimson.*blue.*green.*red/s)]);
    const own = copyPhotos(path.join(homeOf('north'), 'photos'), { blue: 'blue', green: 'green' }, 2, 11);
    const review = await runWarm(['site', 'review', ...joinAs('north').slice(1, 4), '--data', own], homeOf('north'));
    expect(review.stdout, review.stderr).toMatch(/your data +22 examples.*No images of 1 of the 3 classes: "red"/s);
    const sites = await Promise.all([
      join('north', { blue: 'blue', green: 'green' }, 2),
      join('east', { green: 'Green', red: 'red' }, 13),
      join('west', { blue: 'BLUE', red: 'red' }, 2),
    ]);
    for (const { status, stderr } of sites) expect(status, stderr).toBe(0);
    expect((await summary()).steps).toBe(30);
    const unseen = ['blue', 'green', 'red'].map((color) => path.join(images, color, '0.png'));
    const predictions = await expectPipeline(path.join(folder, 'runs/shared'), unseen, 'image', unseen);
    expect(predictions.map(({ prediction }) => prediction)).toEqual(['blue', 'green', 'red']);
  });

  it('keeps the ε of site-level differential privacy', async () => {
    const folder = scratch();
    writeFileSync(path.join(folder, 'examples.csv'), 'text,label\nawful,bad\ngreat,good\nokay,mixed\n');
    const { summary, joinAs, homeOf } = await serve(folder, {
      ...{ model: fixture('bert'), data: { paths: 'examples.csv', private: true }, islands: 3, stop: { steps: 10 } },
      // With only three sites, the noise for the default clipping norm ruins the model in some runs.
      outer: { innerSteps: 5, secureAggregation: {}, differentialPrivacy: { epsilon: 8, delta: 1e-5, clip: 0.01 } },
    });
    const sites = ['east', 'west', 'north'].map((name) =>
      runWarm([...joinAs(name), '--data', fixture('reviews.csv')], homeOf(name)),
    );
    for (const { status, stderr } of await Promise.all(sites)) expect(status, stderr).toBe(0);
    const { privacy, trainedParameters } = await summary();
    expect(privacy).toMatchObject({ sums: 2, epsilon: expect.closeTo(8, 1) });
    // The pooler and the output layer.
    expect(trainedParameters).toBe(33 * 32 + 33 * 3);
  });

  it('sends images to an island without them, and finishes after the other is killed', async () => {
    const folder = scratch();
    const { host, summary, joinAs, homeOf } = await serve(folder, {
      ...{ model: fixture('vit'), data: fixture('photos'), islands: 2 },
      ...{ inner: { learningRate: 0.01 }, stop: { epochs: 20 } },
    });
    const leaving = start(joinAs('leaving'), homeOf('leaving'), SLOW_STEPS);
    onTestFinished(() => void leaving.child.kill('SIGKILL'));
    await host.said('leaving is ready');
    const staying = runWarm(joinAs('staying'), homeOf('staying'));
    await host.said('staying is ready');
    leaving.child.kill('SIGKILL');
    expect((await summary()).metrics).toMatchObject({ accuracy: 1 });
    expect((await staying).status).toBe(0);
    const { id2label } = JSON.parse(readFileSync(path.join(folder, 'runs/shared/config.json'), 'utf8'));
    expect(id2label).toEqual({ 0: 'blue', 1: 'green', 2: 'red' });
  });
});

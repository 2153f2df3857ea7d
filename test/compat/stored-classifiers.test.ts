import { writeFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { forkedPython, PYTHON } from '../pytorch/python.ts';
import { expectSuccess, itTrains, returningLink, unpack } from './release-data.ts';
import { RELEASES } from './releases.ts';

/** Opens what scripts/generate/write-release-classifiers.ts wrote. Expected values are those that the release reported. */

interface Expected {
  readonly predictions: readonly { prediction: string; probabilities: Record<string, number> }[];
  readonly link: string;
  readonly interrupted: Summary;
  readonly federation: { link: string; summary: Summary; losses: { last: number; earlier: number } };
}

describe.each(RELEASES.filter(({ hasClassifiers }) => hasClassifiers))('classifiers written by $version', (release) => {
  const open = () => unpack<Expected>(release.commit, 'classifiers.tar.gz');

  it("have a federation's earlier model and each site's losses", async () => {
    const { at, json, expected } = open();
    const { losses, summary } = expected.federation;
    const lossOf = async (model: string) => (await json(['eval', at(model), '--data', at('north.csv')])).loss;
    expect(await lossOf('runs/federation')).toBeCloseTo(losses.last, 5);
    expect(await lossOf('runs/federation/earlier-model')).toBeCloseTo(losses.earlier, 5);
    expect(summary.lossByIsland).toHaveLength(3);
    expect(await json(['runs'])).toContainEqual(
      expect.objectContaining({ summary: expect.objectContaining({ lossByIsland: summary.lossByIsland }) }),
    );
  });

  itTrains(release, "have a federation's validations paired with those before the upgrade", async () => {
    const { at, text, warm, serve, expected } = open();
    const { link, summary } = expected.federation;
    const longer = text('runs/federation/run.yaml').replace(
      /^( +steps:) (\d+)$/m,
      (_, key, steps) => `${key} ${+steps + 20}`,
    );
    writeFileSync(at('runs/federation/run.yaml'), longer);
    const { host, invitation } = await serve(['--resume', 'federation', '--islands', '3']);
    const returning = returningLink(link, readLink(invitation).addresses[0]!);
    const site = (name: string) =>
      warm(['join', returning, '--name', name, '--state', name, '--data', `${name}.csv`, '--no-compare']);
    await expectSuccess(host, ...['north', 'south', 'east'].map(site));
    const firstOf = ({ lossByIsland }: Summary) => lossByIsland!.map(({ island, first }) => [island, first]).toSorted();
    const after: Summary = JSON.parse(text('runs/federation/summary.json'));
    expect(after.steps).toBeGreaterThan(summary.steps);
    expect(firstOf(after)).toEqual(firstOf(summary));
  });

  describe.skipIf(PYTHON === undefined)('with PyTorch', () => {
    const environment = () => ({ HELIOTROPE_PYTHON: forkedPython() });

    it('predict the same', async () => {
      const { warm, expected } = open();
      const { stdout, stderr } = await warm(['predict', 'finished', '--data', 'reviews.csv', '--json'], environment())
        .done;
      expect(JSON.parse(stdout).predictions, stderr).toMatchObject(
        expected.predictions.map(({ prediction, probabilities }) => ({
          prediction,
          probabilities: { good: expect.closeTo(probabilities.good!, 4) },
        })),
      );
    });

    itTrains(release, 'are resumed with their own split and length', async () => {
      const { text, warm, serve, expected } = open();
      const { host, invitation, fromStep } = await serve(['--resume', 'interrupted'], environment());
      expect(fromStep).toBe(expected.interrupted.steps);
      const link = returningLink(expected.link, readLink(invitation).addresses[0]!);
      await expectSuccess(host, warm(['join', link, '--name', 'attic', '--state', 'attic'], environment()));
      const after = JSON.parse(text('runs/interrupted/summary.json'));
      expect(after).toMatchObject({ status: 'finished', steps: 100, metrics: { accuracy: 1 } });
      expect(JSON.parse(text('runs/interrupted/preparation.json')).split).toBe('stratified');
    });
  });
});

import { describe, expect, it, onTestFinished } from 'vitest';
import { readLink } from '../../src/protocol/invitation.ts';
import type { Summary } from '../../src/report/summary.ts';
import { CliProcess } from './cli-process.ts';
import { expectSuccess, itTrains, returningLink, unpack } from './release-data.ts';
import { checkOut, RELEASES } from './releases.ts';

/** Opens what scripts/generate/write-release-runs.ts wrote. Expected values are those that the release reported. */

interface InterruptedRun {
  readonly link: string;
  readonly summary: Summary;
  /** The result when the release itself resumed the run. */
  readonly resumed: Summary;
}
interface Expected {
  readonly epochs: InterruptedRun;
  readonly handOver: InterruptedRun;
  /** From 0.5.0 on. */
  readonly mixture: InterruptedRun;
  readonly budget: { readonly dataSets: readonly { readonly epsilon: number; readonly caps: readonly object[] }[] };
}

const join = (link: string, name: string): string[] => [
  'join',
  link,
  '--name',
  name,
  '--threads',
  '1',
  '--state',
  name,
];

describe.each(RELEASES.filter(({ hasCommunity }) => hasCommunity))('run data written by $version', (release) => {
  const { commit } = release;
  const open = () => unpack<Expected>(commit, 'runs.tar.gz');

  /** Results depend on the CPU's vector instructions, so an exact comparison needs the release's on this machine. */
  async function resumedByRelease(run: string): Promise<Summary> {
    const { folder, text } = open();
    const start = (args: readonly string[]): CliProcess => {
      const started = new CliProcess(checkOut(commit), folder, args);
      onTestFinished(() => started.stop());
      return started;
    };
    const host = start(['serve', '--resume', run, '--port', '0', '--no-lan', '--jsonl']);
    await Promise.all([start(join(await host.link(), 'shed')).succeeds(), host.succeeds()]);
    return JSON.parse(text(`runs/${run}/summary.json`));
  }

  itTrains(
    release,
    'has its default run of epochs resumed by both islands, to the length that it began with',
    async () => {
      const { warm, serve, text, expected } = open();
      const { link, summary, resumed } = expected.epochs;
      const { host, invitation, fromStep } = await serve(['--resume', 'epochs']);
      expect(fromStep).toBe(summary.steps);
      const returning = returningLink(link, readLink(invitation).addresses[0]!);
      await expectSuccess(host, warm(join(returning, 'attic')), warm(join(returning, 'barn')));

      const after: Summary = JSON.parse(text('runs/epochs/summary.json'));
      expect(after).toMatchObject({ status: 'finished', steps: resumed.steps, startedAt: summary.startedAt });
      expect(after.islandDetails).toMatchObject(['attic', 'barn'].map((island) => ({ island, joins: 2 })));
      // The measured schedule follows the islands' speeds. Sharing the steps between them would halve the tokens.
      expect(Math.abs(after.tokens / resumed.tokens - 1)).toBeLessThan(0.25);
      expect(after.validationLoss.after).toBeLessThan(resumed.validationLoss.after! + 0.2);
    },
  );

  itTrains(
    release,
    'has its hand-over run continued by a new island from the optimizer backup, with the same result',
    async () => {
      const { warm, serve, text, expected } = open();
      const { summary, resumed } = expected.handOver;
      const { host, invitation, fromStep } = await serve(['--resume', 'hand-over']);
      expect(fromStep).toBe(summary.steps);
      const island = warm(join(invitation, 'shed'));
      await expectSuccess(host, island);

      expect(island.stderr()).toContain("continuing with the run's optimizer state");
      const after: Summary = JSON.parse(text('runs/hand-over/summary.json'));
      expect(after).toMatchObject({ status: 'finished', steps: resumed.steps, tokens: resumed.tokens });
      expect(after.best!.lastLoss).toBeCloseTo((await resumedByRelease('hand-over')).best!.lastLoss!, 5);
    },
  );

  itTrains(release, 'has its privacy ledger read, and counted against the cap in a new run', async () => {
    const { warm, serve, json, expected } = open();
    const { epsilon, caps } = expected.budget.dataSets[0]!;
    expect((await json(['site', 'budget'])).dataSets).toMatchObject([
      { epsilon: expect.closeTo(epsilon, 3), caps, runs: [{ steps: 10 }] },
    ]);
    // On its own, the run's ε of 4 would fit under the cap of 4.2.
    const { invitation } = await serve(['study.yaml']);
    const { stderr } = await warm([...join(invitation, 'clinic'), '--data', 'clinic.csv']).done;
    expect(stderr).toMatch(/HELIO-4012.*above\s+its\s+cap/s);
  });
});

it.each(RELEASES.filter(({ hasBackups }) => hasBackups))(
  'resumes a data mixture of $version after its merged ranges, so that each batch is trained on once',
  async ({ commit }) => {
    const { warm, serve, text, expected } = unpack<Expected>(commit, 'runs.tar.gz');
    const { link, summary, resumed } = expected.mixture;
    const { host, invitation, fromStep } = await serve(['--resume', 'mixture']);
    expect(fromStep).toBe(summary.steps);
    const returning = returningLink(link, readLink(invitation).addresses[0]!);
    await expectSuccess(host, warm(join(returning, 'loft')), warm(join(returning, 'porch')));

    const after: Summary = JSON.parse(text('runs/mixture/summary.json'));
    const { islands: _, ...work } = resumed.work!;
    expect(work).toMatchObject({ steps: work.plannedSteps, isShort: false, coverage: null });
    expect(after).toMatchObject({ status: 'finished', startedAt: summary.startedAt, work });
    expect(after.islandDetails).toMatchObject(['loft', 'porch'].map((island) => ({ island, joins: 2 })));
    expect(after.sources).toMatchObject(
      resumed.sources!.map(({ validationLoss, ...source }) => ({
        ...source,
        validationLoss: { before: validationLoss!.before, after: expect.closeTo(validationLoss!.after!, 0) },
      })),
    );
  },
);

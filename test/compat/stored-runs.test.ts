import { writeFileSync } from 'node:fs';
import { describe, expect, onTestFinished } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { bundleOf, CliProcess } from './cli-process.ts';
import { expectFinished, join, serve } from './in-process.ts';
import { itTrains, returningLink, unpack } from './release-data.ts';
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

describe.each(RELEASES.filter(({ hasCommunity }) => hasCommunity))('run data written by $version', (release) => {
  const { commit } = release;
  const open = () => unpack<Expected>(commit, 'runs.tar.gz');

  /** The hand-over run, set to stop at its next merge. Over many steps, training amplifies the engines' rounding. */
  function openForOneRound() {
    const opened = open();
    const file = 'runs/hand-over/run.yaml';
    const limit = `stop:\n  tokens: ${opened.expected.handOver.summary.tokens + 1}\n`;
    writeFileSync(opened.at(file), opened.text(file).replace(/^stop:\n/m, limit));
    return opened;
  }

  /** Results depend on the CPU's vector instructions, so an exact comparison needs the release's on this machine. */
  async function roundOfRelease(run: string): Promise<Summary> {
    const { folder, text } = openForOneRound();
    const bundle = bundleOf(checkOut(commit));
    const start = (args: readonly string[]): CliProcess => {
      const started = new CliProcess(bundle, folder, args);
      onTestFinished(() => started.stop());
      return started;
    };
    const host = start(['serve', '--resume', run, '--port', '0', '--no-lan', '--jsonl']);
    const island = start([
      'join',
      await host.link(),
      ...'--name shed --state shed --device cpu --threads 1'.split(' '),
    ]);
    await Promise.all([island.succeeds(), host.succeeds()]);
    return JSON.parse(text(`runs/${run}/summary.json`));
  }

  itTrains(
    release,
    'has its default run of epochs resumed by both islands, to the length that it began with',
    async () => {
      const { folder, text, expected } = open();
      const { link, summary, resumed } = expected.epochs;
      const { host, invitation, fromStep } = await serve(folder, { resume: 'epochs' });
      expect(fromStep).toBe(summary.steps);
      const returning = returningLink(link, readLink(invitation).addresses[0]!);
      await expectFinished(host, join(folder, returning, 'attic'), join(folder, returning, 'barn'));

      const after: Summary = JSON.parse(text('runs/epochs/summary.json'));
      expect(after).toMatchObject({ status: 'finished', steps: resumed.steps, startedAt: summary.startedAt });
      expect(after.islandDetails).toMatchObject(['attic', 'barn'].map((island) => ({ island, joins: 2 })));
      // The measured schedule follows the islands' speeds. Sharing the steps between them would halve the tokens.
      expect(Math.abs(after.tokens / resumed.tokens - 1)).toBeLessThan(0.25);
      expect(after.validationLoss.after).toBeLessThan(resumed.validationLoss.after! + 0.2);
    },
  );

  /** Continues a copy of the hand-over run with a new island. */
  async function handOver({ folder, text }: ReturnType<typeof open>) {
    const { host, invitation, fromStep } = await serve(folder, { resume: 'hand-over' });
    const island = join(folder, invitation, 'shed');
    await expectFinished(host, island);
    return { fromStep, said: island.output(), after: JSON.parse(text('runs/hand-over/summary.json')) as Summary };
  }

  itTrains(
    release,
    'has its hand-over run continued by a new island from the optimizer backup, with the same result',
    async () => {
      const whole = open();
      const { summary, resumed } = whole.expected.handOver;
      // Each host first waits for the earlier island, so the three run side by side.
      const [{ fromStep, said, after }, { after: round }, released] = await Promise.all([
        handOver(whole),
        handOver(openForOneRound()),
        roundOfRelease('hand-over'),
      ]);
      expect(fromStep).toBe(summary.steps);
      expect(said).toContain("continuing with the run's optimizer state");
      expect(after).toMatchObject({ status: 'finished', steps: resumed.steps, tokens: resumed.tokens });
      expect(round.steps).toBeGreaterThan(summary.steps);
      expect(round.steps).toBe(released.steps);
      expect(round.best!.lastLoss).toBeCloseTo(released.best!.lastLoss!, 5);
    },
    1,
  );

  itTrains(release, 'has its privacy ledger read, and counted against the cap in a new run', async () => {
    const { folder, at, json, expected } = open();
    const { epsilon, caps } = expected.budget.dataSets[0]!;
    expect((await json(['site', 'budget'])).dataSets).toMatchObject([
      { epsilon: expect.closeTo(epsilon, 3), caps, runs: [{ steps: 10 }] },
    ]);
    // On its own, the run's ε of 4 would fit under the cap of 4.2.
    const { invitation } = await serve(folder, { file: 'study.yaml' });
    const { ended } = join(folder, invitation, 'clinic', { data: [at('clinic.csv')] });
    await expect(ended).rejects.toMatchObject({ code: 'HELIO-4012', what: expect.stringContaining('above its cap') });
  });
});

describe.each(RELEASES.filter(({ hasBackups }) => hasBackups))('a data mixture of $version', (release) => {
  itTrains(release, 'is resumed after its merged ranges, so that each batch is trained on once', async () => {
    const { folder, text, expected } = unpack<Expected>(release.commit, 'runs.tar.gz');
    const { link, summary, resumed } = expected.mixture;
    const { host, invitation, fromStep } = await serve(folder, { resume: 'mixture' });
    expect(fromStep).toBe(summary.steps);
    const returning = returningLink(link, readLink(invitation).addresses[0]!);
    await expectFinished(host, join(folder, returning, 'loft'), join(folder, returning, 'porch'));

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
  });
});

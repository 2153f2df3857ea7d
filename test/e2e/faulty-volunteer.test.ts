/** A public run with a real host, islands and Chromium, which spends a night alone with a faulty volunteer. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import { JOIN_DEFAULTS } from '../../src/api/join/options.ts';
import { joinRun } from '../../src/api/join.ts';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import { openRun } from '../../src/coordinator/run/lifecycle/open-run.ts';
import { RunHost } from '../../src/host/host.ts';
import { hostOptions } from '../host/host-options.ts';
import { scratch } from './command.ts';
import { lightRun } from './light-run.ts';

const WAIT = { timeout: 120_000, interval: 20 };

it.skipIf(findChromium() === undefined)(
  'suspends the volunteer, undoes its updates, offers the sound checkpoint, and tells the owner',
  async () => {
    const folder = scratch();
    const runs = path.join(folder, 'runs');
    const file = lightRun(folder, 'open', {
      islands: 1,
      stop: { totalSteps: 100_000 },
      outer: { innerSteps: 20 },
      evaluation: { tokens: 512, everyMerges: 1 },
      publish: { page: { allowLocalData: true } },
    });
    const opened = await openRun({ kind: 'file', file, runs });
    const records: LiveRecord[] = [];
    const host = await RunHost.open(
      hostOptions(runs, {
        ...{ folder: opened.folder, isLasting: false, leaseS: 60, waitsForIslands: true },
        emit(_, line) {
          if (line.kind === 'record') records.push(line.record);
        },
      }),
    );
    onTestFinished(() => host.close());
    const hosted = await host.begin(opened);
    const { life, source } = hosted.stage as typeof hosted.stage & { kind: 'live' };
    const join = (name: string, data?: string[]) => {
      const leave = new AbortController();
      const options = {
        ...JOIN_DEFAULTS,
        name,
        threads: 1,
        engine: 'embedded',
        device: 'cpu',
        ...(data && { data }),
      } as const;
      const environment = { HELIOTROPE_HOME: path.join(folder, name) };
      const left = joinRun(life.invitation, options, { environment, signal: leave.signal, notify: () => {} });
      onTestFinished(() => leave.abort());
      return { left, leave };
    };
    const validations = () => records.filter((record) => record.kind === 'evaluation');
    const trainUntil = async (runStep: number): Promise<void> => {
      const { left, leave } = join('ada');
      await vi.waitFor(() => expect(validations().at(-1)?.runStep).toBeGreaterThanOrEqual(runStep), WAIT);
      leave.abort();
      await left;
    };

    await trainUntil(100);
    const evening = Math.min(...validations().map(({ loss }) => loss));
    const notes = path.join(folder, 'notes.txt');
    writeFileSync(notes, 'backup finished without errors, next backup in one hour\n'.repeat(4_000));
    await expect(join('night', [notes]).left).rejects.toThrow(/night is suspended .*the validation loss rose/);
    await vi.waitFor(() => expect(source.now().state).toBe('paused'), WAIT);
    const { toStep } = life.server.state.rollbacks!.at(-1)!;
    expect(source.now().validationLoss).toBeLessThanOrEqual(1.02 * evening);
    await expect.poll(async () => (await life.offered.newest())?.runStep, WAIT).toBe(toStep);

    await buildWeb();
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const page = await browser.newPage();
    await page.goto(host.dashboard);
    await page.waitForURL(({ hash }) => hash === '');
    await page.goto(new URL('/runs/open', page.url()).href);
    const suspensions = page.getByRole('region', { name: 'Suspended islands' });
    expect(await suspensions.textContent()).toMatch(/night was suspended at step \d+: after its updates/);
    await suspensions.getByRole('button', { name: 'Readmit night' }).click();
    await suspensions.waitFor({ state: 'detached' });

    // The night's undone validations had later steps.
    records.length = 0;
    await trainUntil(toStep + 100);
    expect(validations().at(-1)!.loss).toBeLessThan(evening);
  },
  WAIT.timeout * 2,
);

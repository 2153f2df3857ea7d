/** One fine-tune on a real machine, as its tenant and the machine's owner see it. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import type { JobList } from '../../src/api/schemas/community.ts';
import type { SweepList } from '../../src/api/schemas/sweeps.ts';
import { jobLines } from '../../src/cli/tenant/job-text.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { copyMarketAccount, readMarketAccount } from '../../src/energy/provider/overview/market-account.ts';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { MarketClient } from '../../src/market/agents/market-client.ts';
import { finishFigure } from '../../web/src/pages/job/text.ts';
import { credits } from '../../web/src/pages/market/prices.ts';
import { startCommunity, startProvider } from '../host/community/server.ts';
import { CONVERSATIONS, writeTinyBase } from '../host/new-run/fixtures.ts';
import { check } from './home-page.ts';

const NAME = 'Fahrräder <b> 自転車';
const JARGON = /\b(islands?|bids?|leases?|deployments?|orders?|codecs?|hosts?|job-[0-9a-f]+)\b/i;

it('writes a small amount as a number, which any sentence can take', () => {
  expect([40, 0.2, 0, -40, 12_340].map(credits)).toEqual(['0.00004', '0.000001', '0.00', '-0.00004', '0.012']);
});

it('says when a job finishes, and whether that is after its deadline', () => {
  const figure = (endsAtS: number | null) =>
    finishFigure({ createdAtS: 0, endedAtS: null, endsAtS, deadlineS: 9_000 }, 1e6);
  expect(figure(1_000 + 8 * 3_600)).toMatchObject({
    value: expect.stringMatching(/^8 h/),
    note: expect.stringContaining('after the deadline'),
  });
  expect([figure(900).value, figure(null).note]).toEqual(['< 1 min', 'not known yet']);
});

it.skipIf(findChromium() === undefined)(
  'shows a job by its name, with its results and a plain log',
  async () => {
    await buildWeb();
    const server = await startCommunity();
    onTestFinished(() => server.close());
    const alice = await server.invite('alice');
    const provider = await startProvider(server.url, server.folder);
    onTestFinished(() => provider.stop());
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: 'reduce' });
    page.setDefaultTimeout(0);
    const errors: string[] = [];
    page.on('pageerror', (error) => errors.push(error.message));
    const region = (name: string) => page.getByRole('region', { name, exact: true });
    const link = (name: string) => page.getByRole('link', { name, exact: true });

    await alice.upload('chats.jsonl', CONVERSATIONS);
    await page.goto((await alice.ask<{ link: string }>('POST', '/v1/tenant/links', {})).link);
    await link('New job').click();
    await page.getByLabel('Upload a folder').setInputFiles(writeTinyBase(path.join(server.folder, 'tiny')));
    await page.getByRole('radio', { name: 'tiny On this server', checked: true }).waitFor();
    await page.getByLabel('Job name').fill(NAME);
    await page.getByLabel('Steps').fill('12');
    await page.getByLabel("Show the job's name").check();
    await page.getByLabel('Budget in credits').fill('4');
    await page.getByRole('radio', { name: 'chats.jsonl' }).check();
    await region('Summary')
      .getByText(/^about [\d.]+ credits$/)
      .waitFor();
    expect(await page.getByRole('main').textContent()).not.toMatch(JARGON);
    await page.getByRole('button', { name: 'Submit job' }).click();

    await region('Before and after').getByRole('columnheader', { name: 'After' }).waitFor();
    const job = (await alice.ask<JobList>('GET', '/v1/jobs')).jobs[0]!;
    const written = (file: string): string => readFileSync(path.join(server.runs, job.id, file), 'utf8');
    const { before, after } = (JSON.parse(written('summary.json')) as Summary).validationLoss;
    const cells = await region('Before and after').getByRole('cell').allInnerTexts();
    expect(cells.slice(1, 3)).toEqual([before!.toFixed(3), after!.toFixed(3)]);
    await page.getByRole('heading', { name: 'Loss vs. steps' }).waitFor();
    await region('Work by machine').getByRole('cell', { name: 'home', exact: true }).waitFor();
    await region('Log').getByText('The model is trained.').waitFor();
    await region('Log').getByText('The machine home is training.').waitFor();
    expect(await page.getByRole('main').textContent()).not.toMatch(JARGON);
    await page.getByText('Settings and ID').click();
    await page.getByText('steps: 12').waitFor();
    await page.getByLabel('Show details').check();
    await region('Log')
      .getByText(/^Lease/)
      .first()
      .waitFor();
    await check(page, 'job');

    const [download] = await Promise.all([page.waitForEvent('download'), link('GGUF').click()]);
    expect(download.suggestedFilename()).toBe('Fahrräder-b-自転車-final-f16.gguf');
    expect(written('README.md')).toMatch(/^# Fahrräder .* 自転車$/m);
    expect(written('README.md')).not.toMatch(/adapter\/|job-[0-9a-f]|\.community/);
    expect(jobLines(job)).toContainEqual(expect.stringMatching(/^ +home: .* tokens in 12 steps$/));
    expect(jobLines(job)).toContainEqual(expect.stringMatching(/^ +emissions .* Wh \(assumed\)$/));
    expect(await page.locator('[data-figure=Energy] + dd').textContent()).toContain('assumed');

    // Islands receive the run file, so the name reaches only the providers of the job's leases.
    expect(written('run.yaml')).not.toContain('Fahrr');
    await copyMarketAccount(provider.client, server.url, server.folder, 'UTC');
    expect(Object.values(readMarketAccount(server.folder)!.runs)).toMatchObject([{ title: NAME }]);
    expect(await (await MarketClient.open(server.url, await newIdentity())).titles()).toEqual({});
    await provider.stop();

    await link('New job').click();
    await page.getByRole('radio', { name: 'tiny On this server' }).check();
    await page.getByRole('radio', { name: 'chats.jsonl' }).check();
    await page.getByLabel('Budget in credits').fill('1');
    await page
      .getByRole('textbox', { name: 'Run file' })
      .fill(
        'name: rates\nmodel: ./tiny\ndata: chats.jsonl\nsweep: { parameters: { inner.learningRate: [0.01, 0.02] } }',
      );
    await page.getByRole('button', { name: 'Submit job' }).click();
    await page.waitForURL(/sweeps/);
    expect((await alice.ask<SweepList>('GET', '/v1/sweeps')).sweeps).toMatchObject([
      { name: 'rates', trials: [{ sharesName: false }, { sharesName: false }] },
    ]);
    expect([errors, server.faults]).toEqual([[], []]);
  },
  600_000,
);

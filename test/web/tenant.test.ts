import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import type { HostedJob, Invited, JobList } from '../../src/api/schemas/community.ts';
import { reasonOf } from '../../web/src/pages/job/text.ts';
import { Caller, startCommunity, startProvider } from '../host/community/server.ts';
import { CONVERSATIONS, writeTinyBase } from '../host/new-run/fixtures.ts';
import { firstVariants } from '../soak.ts';
import { expectAccessible, expectActionsReachable } from './page-checks.ts';

it('says when a waiting job expects to continue, unless that time has passed', () => {
  const reason = (state: HostedJob['state'], atS: number | null) =>
    reasonOf({ state, status: { state, reason: 'night', next: { what: 'no island is on', atS }, fix: null } }, 1e6);
  expect(reason('waiting', 1_000 + 8 * 3_600)).toMatch(/^No island is on\. Expected to continue in about 8 h/);
  expect(reason('queued', 1_000 + 8 * 3_600)).toContain('Expected to start');
  for (const text of [reason('waiting', 900), reason('waiting', null), reason('running', 5_000)])
    expect(text).toBe('No island is on.');
});

it.skipIf(findChromium() === undefined).each(
  firstVariants(1, [
    { isTrained: false, later: 'cancels' },
    { isTrained: true, later: 'downloads its model, trains longer, cancels' },
  ]),
)(
  'an invited tenant submits a job at night, then $later and deletes it',
  async ({ isTrained }) => {
    await buildWeb();
    const server = await startCommunity({ operator: 'The <b>lab</b>, room 4' });
    onTestFinished(() => server.close());
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 390, height: 800 }, reducedMotion: 'reduce' });
    page.setDefaultTimeout(0);
    const errors: string[] = [];
    page.on('pageerror', (error) => errors.push(error.message));
    page.on(
      'request',
      (request) => request.url().endsWith('/') && request.url().includes('/v1/') && errors.push(request.url()),
    );
    const region = (name: string) => page.getByRole('region', { name, exact: true });
    const link = (name: string) => page.getByRole('link', { name, exact: true });
    const headline = (name: string) => page.getByRole('heading', { level: 1, name }).waitFor();
    async function confirm(name: string, fields: Readonly<Record<string, string>> = {}): Promise<void> {
      await page.getByRole('button', { name, exact: true }).first().click();
      const dialog = page.getByRole('dialog');
      for (const [label, text] of Object.entries(fields)) await dialog.getByLabel(label).fill(text);
      await expectActionsReachable(page);
      await dialog.getByRole('button', { name, exact: true }).click();
      await dialog.waitFor({ state: 'hidden' });
    }

    await page.goto(server.url);
    await page.getByText('The <b>lab</b>, room 4').waitFor();
    await page.getByText('Tenants join by invitation.').waitFor();
    const invited = await server.operator.ask<Invited>('POST', '/v1/tenants', { name: 'alice', credits: '10' });
    await page.goto(`${invited.link}&fingerprint=00`);
    await link('Submit your first job').click();
    await region('Data')
      .getByText(/Before you upload: .*operator.*providers.*can read your data/)
      .waitFor();
    await expectActionsReachable(page);
    await page.getByLabel('Upload a folder').setInputFiles(writeTinyBase(path.join(server.folder, 'tiny')));
    await page.getByRole('radio', { name: 'tiny On this server', checked: true }).waitFor();
    await page.getByLabel('Job name').fill('Fahrräder & Co');
    await page.getByLabel('Steps').fill('3');
    const chats = { name: 'chats.jsonl', mimeType: 'text/plain', buffer: Buffer.from(CONVERSATIONS) };
    await page.getByLabel('Upload files').setInputFiles(chats);
    await region('Summary').getByText('No offer fits the job now').waitFor();
    await region('Summary').getByText("The machines' work is checked").waitFor();
    await region('Summary').getByText("The machines' work is checked").click();
    await page.getByLabel('Budget in credits').fill('11');
    await page.getByText('The budget exceeds your credits.').waitFor();
    await expectActionsReachable(page);
    await page.getByLabel('Budget in credits').fill('4');
    await expectAccessible(page);
    await page.getByRole('button', { name: 'Submit job' }).click();
    await page.getByRole('heading', { name: /^Fahrräder & Co is (waiting|in the queue)/ }).waitFor();
    await page
      .locator('.reason')
      .getByText(/offer|machine/i)
      .waitFor();
    await confirm('Change limits', { 'More credits': '1' });
    await page.getByText('of 5.00').waitFor();
    await region('Log').getByText('The job was extended.').waitFor();

    await link('Account').click();
    await page.getByText('and 5.00 reserved for jobs').waitFor();
    await confirm('New token', { 'Token name': 'laptop' });
    const program = new Caller(server.url, (await page.getByText(/^heliot_/).textContent())!);
    const [job] = (await program.ask<JobList>('GET', '/v1/jobs')).jobs;
    expect(job).toMatchObject({ name: 'Fahrräder & Co', budgetMicro: 5e6, steps: 3 });
    await expectAccessible(page);

    await link('Jobs').click();
    await link('Fahrräder & Co').click();
    if (isTrained) {
      // In the morning, a provider comes online.
      const provider = await startProvider(server.url, server.folder);
      onTestFinished(() => provider.stop());
      await headline('has finished');
      const [download] = await Promise.all([page.waitForEvent('download'), link('GGUF').click()]);
      expect(readFileSync(await download.path()).toString('latin1', 0, 4)).toBe('GGUF');
      await region('Work by machine')
        .getByText(/1\.33 epochs, [\d,]+ tokens in 3 steps/)
        .waitFor();
      await region('Try it').getByText('The model of step 3').waitFor();
      await expectAccessible(page);
      await link('Technical details').click();
      await page.getByRole('heading', { name: 'Checkpoints' }).waitFor();
      await link('← Job').click();

      await link('New job').click();
      await page.getByRole('radio', { name: 'tiny On this server' }).check();
      await page.getByRole('radio', { name: 'chats.jsonl' }).check();
      await region('Summary')
        .getByText(/^about [\d.]+ credits$/)
        .waitFor();
      expect(await region('Summary').textContent()).toMatch(/Finishes\s*about .*Emissions\s*[\d.]+ g CO₂e/s);
      await expectActionsReachable(page);
      await page.goBack();

      await provider.stop();
      await confirm('Train longer', { 'More steps': '2' });
      await page.getByText('of 5', { exact: true }).waitFor();
    }
    await confirm('Cancel job');
    await headline('was cancelled');
    await confirm('Delete');
    await headline('You have no jobs yet');

    await link('Account').click();
    await region('Uploads').getByText('chats.jsonl', { exact: true }).waitFor();
    await confirm('Delete');
    await region('Uploads').getByText('chats.jsonl', { exact: true }).waitFor({ state: 'detached' });
    await page.getByRole('listitem').filter({ hasText: 'laptop' }).getByRole('button').click();
    await page.getByRole('dialog').getByRole('button', { name: 'Revoke' }).click();
    await expect.poll(async () => (await program.fetch('GET', '/v1/jobs')).status).toBe(401);
    await confirm('Sign out');
    await page.getByText('Tenants join by invitation.').waitFor();
    expect([errors, server.faults]).toEqual([[], []]);
  },
  600_000,
);

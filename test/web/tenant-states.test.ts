/** A tenant's actions keep the limits, data and input that the pages show. */
import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import type { JobList } from '../../src/api/schemas/community.ts';
import { type Caller, runFile, startCommunity, startProvider, TEXT } from '../host/community/server.ts';

it.skipIf(findChromium() === undefined)(
  'keeps no other limits, data or input than those shown',
  async () => {
    await buildWeb();
    const server = await startCommunity();
    onTestFinished(() => server.close());
    const [alice, bob] = [await server.invite('alice'), await server.invite('bob')];
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ reducedMotion: 'reduce' });
    page.setDefaultTimeout(300_000);
    const signIn = async (tenant: Caller): Promise<void> => {
      await page.goto('about:blank');
      await page.goto((await tenant.ask<{ link: string }>('POST', '/v1/tenant/links', {})).link);
      await page.getByRole('link', { name: 'New job', exact: true }).click();
    };
    const press = (name: string) => page.getByRole('button', { name, exact: true }).first().click();
    const [dialog, summary] = [page.getByRole('dialog'), page.getByRole('region', { name: 'Summary' })];
    const runFileBox = page.getByRole('textbox', { name: 'Run file' });

    await alice.upload('text.txt', TEXT);
    await signIn(alice);
    await page.getByRole('radio', { name: 'text.txt' }).check();
    await page.getByRole('radio', { name: /new model/i }).check();
    await page.getByLabel('Job name').fill('Secret plans');
    await summary.getByText('No machine is on offer').waitFor();
    await summary.getByText('26 steps on 1 machine').waitFor();
    await page.getByLabel('Machines, at most').fill('10');
    await summary.getByText('26 steps on up to 10 machines').waitFor();
    await page.getByLabel('Machines, at most').fill('500');
    await page.getByRole('alert').getByText(/100/).waitFor();
    await page.getByLabel('Machines, at most').fill('');

    await runFileBox.fill(runFile(10));
    await summary.getByText('No machine is on offer').waitFor();
    const provider = await startProvider(server.url, server.folder);
    onTestFinished(() => provider.stop());
    await summary.getByText(/^about [\d.]+ credits$/).waitFor();

    // The server takes the job, and its response is lost.
    await page.route('**/v1/jobs', (route) => route.fetch().then(() => route.abort()), { times: 1 });
    await page.getByLabel('Budget in credits').fill('5');
    await press('Submit job');
    await page.getByRole('alert').getByText('The host is not responding').waitFor();
    await page.getByLabel('Budget in credits').fill('0.5');
    await press('Submit job');
    await page
      .getByRole('alert')
      .getByText(/budget/i)
      .waitFor();
    const { jobs } = await alice.ask<JobList>('GET', '/v1/jobs');
    expect(jobs.map(({ budgetMicro }) => budgetMicro)).toEqual([5e6]);

    await signIn(bob);
    expect(await page.getByLabel('Job name').inputValue()).toBe('');
    expect(await page.textContent('main')).not.toMatch(/Secret plans|text\.txt/);
    await page.getByRole('link', { name: 'Account' }).click();
    await page.getByText(/^Chrom\w+ on Linux/).waitFor();

    const { id } = await alice.until(jobs[0]!.id);
    await provider.stop();
    await signIn(alice);
    await page.goto(`${server.url}/jobs/${id}`);
    await press('Train longer');
    await dialog.getByLabel('More steps').fill('7');
    await dialog.getByRole('button', { name: 'Cancel' }).click();
    await alice.ask('DELETE', '/v1/files?path=text.txt');
    await alice.upload('text.txt', TEXT.toUpperCase());
    await press('Train longer');
    expect(await dialog.getByLabel('More steps').inputValue()).toBe('');
    await dialog.getByLabel('More steps').fill('5');
    await dialog.getByRole('button', { name: 'Train longer' }).click();
    await dialog.getByText('The job "Secret plans" cannot be extended: its data have been replaced.').waitFor();
    await alice.ask('DELETE', '/v1/files?path=text.txt');
    await alice.upload('text.txt', TEXT);
    await dialog.getByRole('button', { name: 'Train longer' }).click();
    await page.getByText('of 15', { exact: true }).waitFor();

    await server.operator.ask('POST', `/v1/jobs/${id}/cancel`, {});
    await page.getByRole('region', { name: 'Log' }).getByText("The server's operator cancelled the job.").waitFor();
    expect(server.faults).toEqual([]);
  },
  900_000,
);

import { readFileSync } from 'node:fs';
import { parse } from 'csv-parse/sync';
import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { MarketClient } from '../../src/market/agents/market-client.ts';
import { startCommunity, TEXT } from '../host/community/server.ts';
import { OFFER } from '../market/world.ts';
import { expectActionsReachable, violationsIn } from './page-checks.ts';

const PASSWORD = 'five quite random words';
const [PHONE, DESKTOP] = [390, 1280];

it.skipIf(findChromium() === undefined)(
  'an operator sets a password, invites a class and deals with what needs attention, all in the browser',
  async () => {
    await buildWeb();
    const server = await startCommunity({ providers: 'approved' });
    onTestFinished(() => server.close());
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const page = await (await browser.newContext({ reducedMotion: 'reduce' })).newPage();
    page.setDefaultTimeout(0);
    const errors: string[] = [];
    page.on('pageerror', (error) => errors.push(error.message));
    const link = (name: string) => page.getByRole('link', { name, exact: true });
    const button = (name: string) => page.getByRole('button', { name, exact: true });
    const shows = (text: string | RegExp) => page.getByText(text).filter({ visible: true }).first().waitFor();
    async function confirm(name: string, fields: Readonly<Record<string, string>> = {}): Promise<void> {
      await button(name).first().click();
      const dialog = page.getByRole('dialog');
      for (const [label, text] of Object.entries(fields)) await dialog.getByLabel(label).fill(text);
      await dialog.getByRole('button', { name, exact: true }).click();
      await dialog.waitFor({ state: 'hidden' });
    }
    /** Checks a page at both widths. The steps in between alternate between them. */
    const widths = [PHONE, DESKTOP];
    async function check(text: string | RegExp): Promise<void> {
      await shows(text);
      for (const width of widths.reverse()) {
        await page.setViewportSize({ width, height: 800 });
        expect(await page.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(width);
      }
      expect(await violationsIn(page)).toEqual([]);
      await expectActionsReachable(page);
    }

    await page.goto(server.host.dashboard);
    await link('Set a password').click();
    await confirm('Set password', { 'New password': PASSWORD, 'Repeat it': PASSWORD });
    await check('The password is saved.');
    await page.context().clearCookies();
    await page.goto(server.url);
    await link('Sign in as the operator').click();
    await page.getByLabel('Password').fill(PASSWORD);
    await button('Sign in').click();

    await link('Invite people').click();
    await link('Import a class list').click();
    const choose = (credits: string) =>
      page.getByLabel('Choose a CSV').setInputFiles({
        name: 'class.csv',
        mimeType: 'text/csv',
        buffer: Buffer.from(
          `Name;Class;Credits\r\nZoë O'Neil;Class 7B;200\r\n=1+1 <b>Bo</b>;Class 7B;${credits}\r\nAnn Lee;Staff;5\r\n`,
          'latin1',
        ),
      });
    await choose('twenty');
    await check('"twenty" is not an amount');
    expect(await button('Import and create links').isDisabled()).toBe(true);
    await choose('');
    await shows('1 new account gets no credits');
    await choose('20,5');
    await page.getByRole('cell', { name: '20.5', exact: true }).waitFor();
    await shows('Preview: 3 new');
    await button('Import and create links').click();
    await check('3 invitations');
    await shows('=1+1 <b>Bo</b>');
    const [download] = await Promise.all([page.waitForEvent('download'), button('Download CSV').click()]);
    const links = parse<Record<string, string>>(readFileSync(await download.path()), { bom: true, columns: true });
    expect(links.map(({ Name }) => Name)).toEqual(["Zoë O'Neil", "'=1+1 <b>Bo</b>", 'Ann Lee']);
    await page.emulateMedia({ media: 'print' });
    expect(await page.getByRole('img', { name: 'QR code' }).count()).toBe(3);
    expect(await page.getByRole('button').or(page.getByRole('navigation')).count()).toBe(0);
    await page.emulateMedia({ media: 'screen' });
    // The operator who only checks a link is asked first, and the link stays unused.
    const tab = await page.context().newPage();
    const asked = tab.waitForEvent('dialog', { timeout: 0 }).then((dialog) => dialog.dismiss());
    await Promise.all([asked, tab.goto(links[0]!.Link!, { timeout: 0 })]);
    await tab.close();
    const pupil = await browser.newPage();
    await pupil.goto(links[0]!.Link!, { timeout: 0 });
    await pupil.getByText("Welcome, Zoë O'Neil.").waitFor({ timeout: 0 });
    await pupil.close();

    await button('Done').click();
    await page.getByLabel('Select all').check();
    await page.getByLabel('Filter by group').selectOption('Class 7B');
    await confirm('Add credits', { 'Credits per person': '1' });
    await confirm('Set quotas', { 'Uploads (GB)': '0,5' });
    await check('21.50');
    expect(await server.operator.ask('GET', '/v1/tenants')).toMatchObject([
      { availableMicro: 21.5e6, quotas: { storageBytes: 5e8, running: 4 } },
      { name: 'ann-lee', availableMicro: 5e6, quotas: { storageBytes: 20e9 } },
      { availableMicro: 201e6, quotas: { storageBytes: 5e8 } },
    ]);

    const zoe = await server.invite('zoe-oneil', {});
    await zoe.upload('text.txt', TEXT);
    await zoe.submit({ name: 'Poems about rain' });
    const home = await MarketClient.open(server.url, await newIdentity());
    await home.send({ kind: 'offer', offer: { ...OFFER, name: 'roof-pc' } });
    const command = { kind: 'top-up', account: home.identity.publicKey, amountMicro: 3e6, reference: 'pay' };
    await server.operator.ask('POST', '/v1/market/operator/commands', { id: 'top-up-of-the-home', command });
    await home.send({ kind: 'payout', amountMicro: 3e6, to: 'IBAN DE02 1203 0000 0000 2020 51' });
    await link('Overview').click();
    await shows('1 machine waits for approval');
    await check("“Poems about rain” by Zoë O'Neil is stuck");
    await link('Review payouts').click();
    await check('roof-pc asks for 3 credits');
    await confirm('Mark as paid');
    await shows('No request is waiting.');
    await link('Queue').click();
    await check('Poems about rain');
    await confirm('Cancel job');
    await shows('No job is training or waiting.');
    await link('Storage').click();
    await check('are free');

    await link("Zoë O'Neil").click();
    await confirm('Take back credits', { Credits: '180', Note: 'Typed 200 for 20' });
    await confirm('Edit', { Name: "Zoë O'Neill" });
    await confirm('Suspend');
    await check('Taken back: Typed 200 for 20');
    await expect(zoe.ask('GET', '/v1/tenant')).rejects.toThrow(/^403/);
    await confirm('End suspension');
    expect(await zoe.ask('GET', '/v1/tenant')).toMatchObject({ displayName: "Zoë O'Neill", availableMicro: 21e6 });
    await confirm('Delete');
    await shows('2 people');
    await confirm('Invite', { Name: 'Ann Lee' });
    await shows('ann-lee-2');

    await link('Market').click();
    await link('Invite people').waitFor();
    expect(await page.locator('main').textContent()).not.toMatch(/ask (the operator|them)/i);
    expect([...errors, ...server.faults]).toEqual([]);
  },
  600_000,
);

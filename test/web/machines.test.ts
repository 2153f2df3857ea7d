import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { zipSync } from 'fflate';
import type { Locator, Page } from 'playwright-core';
import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import type { Invited } from '../../src/api/schemas/community.ts';
import { machineCodeIn } from '../../src/market/agents/machine-link.ts';
import { idleMachine } from '../host/community/idle-machine.ts';
import { startCommunity, TEXT } from '../host/community/server.ts';
import { downloadFromInvitation } from './invitation-path.ts';
import { expectAccessible } from './page-checks.ts';

const GROUP = 'Room 12/<b>Süd</b>';

/** Opens the dialog of a button, and confirms it. */
async function confirm(within: Page | Locator, name: string, fill?: (dialog: Locator) => Promise<void>): Promise<void> {
  await within.getByRole('button', { name, exact: true }).click();
  const dialog = within.getByRole('dialog');
  await fill?.(dialog);
  await dialog.getByRole('button', { name, exact: true }).click();
  await dialog.waitFor({ state: 'hidden' });
}

async function expectAccessibleAtBothWidths(page: Page): Promise<void> {
  for (const width of [1280, 390]) {
    await page.setViewportSize({ width, height: 800 });
    await expectAccessible(page);
  }
}

it.skipIf(findChromium() === undefined)(
  'the operator approves one of two machines, and a tenant restricts a job and sees who held its data',
  async () => {
    await buildWeb();
    const server = await startCommunity();
    onTestFinished(() => server.close());
    const lab = await idleMachine(server, { name: 'lab-pc', accelerator: 'rtx4070', acceleratorMemoryGB: 12 });
    const unknown = await idleMachine(server, { name: 'unknown', perHourMicro: 1 });
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const errors: string[] = [];
    const open = async (link: string): Promise<Page> => {
      const page = await browser.newPage({ viewport: { width: 390, height: 800 }, reducedMotion: 'reduce' });
      page.setDefaultTimeout(0);
      page.on('pageerror', (error) => errors.push(error.message));
      await page.goto(link);
      return page;
    };
    const operator = await open(server.host.dashboard.replace('/#', '/admin/machines#'));
    const section = (name: string): Locator => operator.getByRole('region', { name, exact: true });
    await operator.getByRole('status').getByText('This server is open').waitFor();
    await confirm(operator, 'Add group', (dialog) => dialog.getByLabel('Group name').fill(GROUP));
    await confirm(operator.getByRole('listitem').filter({ hasText: lab.id }), 'Approve', async (dialog) => {
      await dialog.getByLabel('Name').fill('Physics PC');
      await dialog.getByLabel(GROUP).check();
    });

    const { link } = await server.operator.ask<Invited>('POST', '/v1/tenants', { name: 'alice', credits: '10' });
    const tenant = await open(link);
    await tenant.getByRole('link', { name: 'Submit your first job' }).click();
    await tenant.getByText(/Before you upload: .*This server is open/).waitFor();
    await tenant.getByRole('radio', { name: 'Train a new model' }).check();
    await tenant.getByLabel('Machines that may receive the data').selectOption(GROUP);
    await tenant.getByLabel('Job name').fill('Essays');
    await tenant.getByLabel('Steps').fill('3');
    await tenant.getByLabel('Budget in credits').fill('4');
    const file = { name: 'text.txt', mimeType: 'text/plain', buffer: Buffer.from(TEXT) };
    await tenant.getByLabel('Upload files').setInputFiles(file);
    await tenant.getByRole('button', { name: 'Submit job' }).click();
    const holders = tenant.getByRole('region', { name: 'Machines that held the data' });
    await holders.getByText(`restricted to the group "${GROUP}"`).waitFor();
    await section('Approved').getByText('Trains Essays for alice').waitFor();

    const fault = { what: 'Its disk is full.', isOfMachine: true };
    await lab.client.send({ kind: 'close-lease', lease: (await lab.client.mine()).leases[0]!.id, fault });
    await section('Approved').getByText(fault.what).waitFor();

    await confirm(operator, 'Require approval');
    await section('Waiting for approval').getByText('unknown', { exact: true }).waitFor();
    await confirm(operator, 'Invite', (dialog) => dialog.getByLabel('Name of the machine').fill('Library'));
    const invitation = (await section('Invitations').locator('code').first().textContent())!;
    await section('Invitations').getByText('has no download of Heliotrope yet').waitFor();
    await expectAccessibleAtBothWidths(operator);
    await confirm(section('Approved'), 'Retry');
    await section('Approved').getByText('Benched until').waitFor({ state: 'hidden' });
    await confirm(section('Approved'), 'Suspend');
    await holders.getByText('Physics PC (approved, now suspended; its owner calls it lab-pc)').waitFor();
    await expectAccessibleAtBothWidths(tenant);
    expect(await holders.getByRole('listitem').count()).toBe(1);
    expect(unknown.invitations).toEqual([]);

    const archive = path.join(server.folder, 'heliotrope-home-0.6.0-windows-x64.zip');
    writeFileSync(archive, zipSync({ 'README.txt': Buffer.from(TEXT) }));
    const downloaded = await downloadFromInvitation(browser, server, invitation, archive);
    expect(readFileSync(downloaded)).toEqual(readFileSync(archive));
    await idleMachine(server, {}, machineCodeIn(invitation));
    await confirm(section('Waiting for approval'), 'Remove');
    await operator.getByText('1 removed machine').waitFor();
    await section('Approved').getByText('Library', { exact: true }).waitFor();
    expect([...errors, ...server.faults]).toEqual([]);
  },
  900_000,
);

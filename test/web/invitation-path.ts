/** A homeowner's steps in Chromium, from a community's invitation to a paid round. The caller starts the provider. */
import { createHash } from 'node:crypto';
import { copyFileSync, mkdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { expect } from 'vitest';
import type { InvitedMachine } from '../../src/api/schemas/machines.ts';
import { type CommunityServer, TEXT } from '../host/community/server.ts';
import { check, openHomePage, SCREENSHOTS, TIMEOUT_MS } from './home-page.ts';

/** The user agents of Chrome. */
export const USER_AGENTS = {
  windows:
    'Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/130.0.0.0 Safari/537.36',
  linux: 'Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/130.0.0.0 Safari/537.36',
} as const;

export const inviteMachine = async ({ operator }: CommunityServer): Promise<string> =>
  (await operator.ask<InvitedMachine>('POST', '/v1/operator/machine-invitations', { name: 'Home PC' })).link;

async function expectNoCommand(page: Page, name: string): Promise<void> {
  expect(await page.textContent('main'), name).not.toMatch(/heliotrope [a-z]|npm run| --[a-z]|terminal|Ctrl-C/);
  if (SCREENSHOTS !== undefined) await check(page, `invitation-${name}`);
}

/**
 * The operator adds `archive` while the invitation's page is open, and a visitor with its system downloads it.
 * @returns the downloaded file, which has the same name
 */
export async function downloadFromInvitation(
  browser: Browser,
  server: CommunityServer,
  invitation: string,
  archive: string,
): Promise<string> {
  const name = path.basename(archive);
  const page = await browser.newPage({ userAgent: USER_AGENTS[name.includes('-windows-') ? 'windows' : 'linux'] });
  page.setDefaultTimeout(TIMEOUT_MS);
  await page.goto(invitation);
  await page.getByText('This server has no download for').waitFor();
  await expectNoCommand(page, 'without-archive');
  copyFileSync(archive, path.join(server.runs, '.community/archives', name));
  await page.reload();
  await page.getByText(createHash('sha256').update(readFileSync(archive)).digest('hex')).waitFor();
  await expectNoCommand(page, 'with-archive');
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    page.getByRole('link', { name: 'Download for' }).click(),
  ]);
  expect(download.suggestedFilename()).toBe(name);
  mkdirSync(path.join(server.folder, 'Downloads'), { recursive: true });
  const file = path.join(server.folder, 'Downloads', name);
  await download.saveAs(file);
  expect(await page.locator('.command code').textContent()).toBe(invitation);
  await page.close();
  return file;
}

/**
 * Sets up a new home without panels, pastes the invitation, and waits until a tenant's job has been paid for.
 * @param pageLink the sign-in link of the provider's page
 */
export async function earnWithInvitation(server: CommunityServer, pageLink: string, invitation: string): Promise<Page> {
  const { page, errors, press, sees } = await openHomePage(pageLink);
  await page.getByLabel('Town', { exact: true }).fill('munich');
  await page.getByRole('button', { name: /^Munich, DE/ }).click();
  await expectNoCommand(page, 'setup');
  await press('Continue');
  await page.getByLabel('I have solar panels').uncheck();
  for (const _ of ['Solar', 'Meter']) await press('Continue');
  await page.getByLabel('Name').fill('Home PC');
  await press('Continue');
  await page.getByLabel('Asking price').fill('100');
  await press('Save');
  await sees('Your home is set up');
  await page.getByLabel('Invitation').fill(invitation.slice(0, -5));
  await press('Join');
  await page.getByRole('alert').getByText('This invitation is incomplete').waitFor();
  await expectNoCommand(page, 'refused');
  await page.getByLabel('Invitation').fill(` "${invitation}" `);
  await page.getByLabel('Download PyTorch').uncheck();
  await press('Join');
  await page.getByRole('heading', { name: 'Community' }).waitFor();
  await expectNoCommand(page, 'joined');

  const alice = await server.invite('alice');
  await alice.upload('text.txt', TEXT);
  const job = await alice.until((await alice.submit({ budget: '10' })).id);
  const log = await alice.ask('GET', `/v1/jobs/${job.id}/events`);
  expect(job.state, JSON.stringify({ job, log })).toBe('succeeded');
  await page.locator('[data-figure=Balance]', { hasText: /[1-9]/ }).waitFor();
  await expectNoCommand(page, 'paid');
  expect([...errors, ...server.faults]).toEqual([]);
  return page;
}

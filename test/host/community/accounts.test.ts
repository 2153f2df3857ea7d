import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest';
import type { ClassListImport, CreditEntry } from '../../../src/api/schemas/administration.ts';
import type { Invited, IssuedToken, TenantAccount } from '../../../src/api/schemas/community.ts';
import { Credits } from '../../../src/host/community/credits.ts';
import { startWarm } from '../../e2e/command.ts';
import { Caller, type CommunityServer, startCommunity, TEXT } from './server.ts';

let server: CommunityServer;
beforeAll(async () => {
  server = await startCommunity();
});
afterAll(() => server.close());
afterEach(() => void vi.restoreAllMocks());

const account = (name: string): Promise<TenantAccount> =>
  server.operator.ask('GET', `/v1/tenants/${encodeURIComponent(name)}`);
const change = (name: string, body: object): Promise<TenantAccount> =>
  server.operator.ask('PATCH', `/v1/tenants/${name}`, body);
const importList = (text: string, more: object = {}): Promise<ClassListImport> =>
  server.operator.ask('POST', '/v1/operator/people/import', { base64: Buffer.from(text).toString('base64'), ...more });

const browse = (cookie: string, method: string, at: string, body?: object): Promise<Response> =>
  fetch(server.url + at, {
    method,
    headers: { cookie, 'content-type': 'application/json' },
    body: body === undefined ? null : JSON.stringify(body),
  });
const cookieOf = (response: Response): string => response.headers.get('set-cookie')!.split(';')[0]!;
const open = async (link: string): Promise<string> =>
  cookieOf(await browse('', 'POST', '/v1/session', { code: link.split('#open=')[1] }));
const statusOf = async (cookie: string): Promise<number> => (await browse(cookie, 'GET', '/v1/session')).status;

it('accepts a display name wherever it accepts an account name, unless two people have it', async () => {
  await server.invite('Class 7B');
  await server.invite('class  7b');
  expect(await account('Class 7B')).toMatchObject({
    name: 'class-7b',
    displayName: 'Class 7B',
    availableMicro: 20e6,
    access: 'signed-in',
  });
  await server.invite('Class 7B', { isNew: true });
  await expect(server.invite('Class 7B')).rejects.toThrow(/^409.*class-7b or class-7b-2/);
  for (const name of [' ', '..', 'a\nb', 'a\u202eb']) await expect(server.invite(name)).rejects.toThrow(/^400/);
});

it('imports a list once, however often it is previewed, interrupted or repeated', async () => {
  const list = "Name;Credits\nZoë O'Neil;2,5\n王芳;";
  const defaults = { group: '7B', credits: '4', quotas: { running: 1 } };
  expect((await importList(list, { ...defaults, isPreview: true })).invitations).toEqual([]);
  await expect(importList(`${list}\nBo;-3`)).rejects.toThrow(/^400.*Line 4/);
  await expect(account('zoe-oneil')).rejects.toThrow(/^404/);

  // The import fails before its first grant, and then after it.
  const { grant } = Credits.prototype;
  vi.spyOn(Credits.prototype, 'grant')
    .mockRejectedValueOnce(new Error('killed'))
    .mockImplementationOnce(async function (this: Credits, ...given) {
      await grant.apply(this, given);
      throw new Error('killed');
    });
  for (const _ of [1, 2]) await expect(importList(list, defaults)).rejects.toThrow(/^500/);
  const [{ invitations }] = await Promise.all([importList(list, defaults), importList(list, defaults)]);
  await open(invitations[0]!.link);
  await change('zoe-oneil', { displayName: 'Zoë Smith', group: '7C' });
  const again = await importList(list, defaults);
  expect(again.rows.map(({ action }) => action)).toEqual(['keep', 'keep']);
  expect(again.invitations.map(({ displayName }) => displayName)).toEqual(['王芳']);
  expect(await account('zoe-oneil')).toMatchObject({ displayName: 'Zoë Smith', group: '7C', availableMicro: 2.5e6 });
  expect(await account('王芳')).toMatchObject({
    group: '7B',
    availableMicro: 4e6,
    access: 'invited',
    quotas: { running: 1 },
  });
});

it('counts a repeated change of credits once, also with an edited note', async () => {
  await server.invite('retried');
  for (const note of ['Prise', 'Prize', undefined]) {
    await change('retried', { credits: '5', key: 'up', note });
    await change('retried', { removeCredits: '1', key: 'down', note });
  }
  await expect(change('retried', { credits: '6', key: 'up' })).rejects.toThrow('balance of retried by 5 credits');
  expect((await change('retried', { credits: '5', key: 'u' })).availableMicro).toBe(19e6);
});

it('changes nobody if a class would get more credits than the ledger holds', async () => {
  const [list, credits] = ['Name\nRich A\nRich B', '5000000000'];
  await expect(importList(list, { credits })).rejects.toThrow('Nothing was changed');
  await importList(list, { credits: '2' });
  await expect(
    server.operator.ask('PATCH', '/v1/operator/people', { names: ['rich-a', 'rich-b'], credits }),
  ).rejects.toThrow('Nothing was changed');
  expect((await account('rich-a')).availableMicro).toBe(2e6);
});

it('takes back mistyped credits once, and never those that a job has reserved', async () => {
  const carol = await server.invite('carol', { credits: '1000' });
  await carol.upload('text.txt', TEXT);
  const job = await carol.submit({ name: 'Poems', budget: '5' });
  for (const _ of [1, 2]) await change('carol', { removeCredits: '990', note: 'Typed 1000: meant 10', key: 'k' });
  await server.invite('dave');
  await expect(
    server.operator.ask('PATCH', '/v1/operator/people', { names: ['dave', 'carol'], removeCredits: '6' }),
  ).rejects.toThrow('carol has 5 credits available');
  expect((await account('dave')).availableMicro).toBe(10e6);
  await change('carol', { isSuspended: true });
  expect(await server.operator.ask('GET', '/v1/operator/queue')).toMatchObject([
    { name: 'Poems', isStuck: true, status: { reason: 'suspended' } },
  ]);
  await change('carol', { isSuspended: false });
  await carol.ask('POST', `/v1/jobs/${job.id}/cancel`, {});
  await carol.until(job.id);
  expect(await server.operator.ask<CreditEntry[]>('GET', '/v1/tenants/carol/credits')).toMatchObject([
    { kind: 'refund', note: 'Poems', amountMicro: 5e6, balanceMicro: 10e6 },
    { kind: 'correction', note: 'Typed 1000: meant 10', amountMicro: -990e6 },
    { kind: 'budget', note: 'Poems', amountMicro: -5e6 },
    { kind: 'grant', note: null, amountMicro: 1000e6 },
  ]);
  await server.operator.ask('DELETE', '/v1/tenants/carol/tokens');
  await expect(carol.job(job.id)).rejects.toThrow(/^401/);
});

it("lets a class behind one address keep its pages open, and ends a suspended pupil's", async () => {
  const pupils = [await server.invite('gil'), await server.invite('hal')];
  const pages: Response[] = [];
  for (let i = 0; i < 34; i++) pages.push(await pupils[i % 2]!.fetch('GET', '/v1/events'));
  expect(pages.filter(({ ok }) => !ok)).toEqual([]);
  await change('gil', { isSuspended: true });
  await pages.shift()!.text();
  await Promise.all(pages.map(({ body }) => body!.cancel()));
});

it('manages a class from the command line', async () => {
  const run = async (...words: string[]): Promise<string> => {
    const { status, stdout, stderr } = await startWarm(['community', ...words, '--runs', server.runs], server.folder)
      .done;
    expect(status, stderr).toBe(0);
    return stdout;
  };
  writeFileSync(path.join(server.folder, 'class.csv'), 'Name\nRenée Roy\n');
  expect(await run('import', 'class.csv', '--group', 'Year 9', '--credits', '30')).toContain(
    `Renée Roy,renee-roy,Year 9,,${server.url}/#open=`,
  );
  writeFileSync(path.join(server.folder, 'class.csv'), 'Name,Account\nRenée King,renee-roy\n');
  const unconfirmed = await startWarm(['community', 'import', 'class.csv', '--runs', server.runs], server.folder).done;
  expect(unconfirmed).toMatchObject({ status: 2, stderr: expect.stringContaining('add --yes') });
  expect(await run('set-group', 'year 9', '--remove-credits', '27')).toMatch(
    /^renee-roy \(Renée Roy, Year 9\): 3 credits.*\n$/,
  );
  expect(await run('status')).toContain('Enrollment is open');
});

it("keeps the operator's routes from tenants, viewers and visitors", async () => {
  const viewer = await server.operator.ask<{ link: string }>('POST', '/v1/links', { role: 'viewer' });
  const tenant = await server.operator.ask<Invited>('POST', '/v1/tenants', { name: 'eve' });
  const routes = server.host.routes.filter(
    ({ method, path }) => method !== 'ALL' && /^\/v1\/(operator|tenants|password|sessions)/.test(path),
  );
  expect(routes.length).toBeGreaterThan(15);
  for (const cookie of ['', await open(viewer.link), await open(tenant.link)])
    for (const { method, path } of routes)
      expect((await browse(cookie, method, path.replace(':name', 'eve'))).status, `${method} ${path}`).toBe(
        cookie === '' ? 401 : 403,
      );
});

it('serves the 420 requests of a class behind one address in one instant', async () => {
  vi.spyOn(performance, 'now').mockReturnValue(performance.now());
  for (let i = 0; i < 420; i++) await expect(server.operator.ask('GET', '/v1/session')).resolves.toBeDefined();
});

it('signs the operator in with a password, and limits guesses', async () => {
  const signIn = (password: string): Promise<Response> => browse('', 'POST', '/v1/session/password', { password });
  expect((await signIn('')).status).toBe(401);
  await expect(server.operator.ask('POST', '/v1/password', { password: 'short' })).rejects.toThrow(/^400.*15/);
  await server.operator.ask('POST', '/v1/password', { password: 'five words by Zoë' });
  expect((await signIn('five words by Zoe')).status).toBe(401);
  const [desk, phone] = [
    cookieOf(await signIn('five words by Zoë')),
    cookieOf(await signIn('five words by Zoe\u0308')),
  ];
  const linked = await open(server.host.dashboard);
  await browse(desk, 'POST', '/v1/password', { password: 'another long password' });
  expect(await Promise.all([desk, phone, linked].map(statusOf))).toEqual([200, 401, 200]);
  await browse(desk, 'DELETE', '/v1/sessions');
  expect(await Promise.all([desk, linked].map(statusOf))).toEqual([200, 401]);
  vi.spyOn(performance, 'now').mockReturnValue(performance.now());
  await browse(desk, 'DELETE', '/v1/password');
  for (let i = 0; i < 10; i++) expect((await signIn('another long password')).ok).toBe(false);
  await browse(desk, 'POST', '/v1/password', { password: 'another long password' });
  expect((await signIn('another long password')).status).toBe(429);
});

// Last, because the server's clock does not return from the future.
it('keeps logins for years while they are used, and ends unused ones and dated tokens', async () => {
  const terminal = await server.invite('frank');
  const browser = async (): Promise<string> =>
    open((await terminal.ask<{ link: string }>('POST', '/v1/tenant/links', {})).link);
  const [used, unused] = [
    [await browser(), await open(server.host.dashboard)],
    [await browser(), await open(server.host.dashboard)],
  ];
  const dated = new Caller(
    server.url,
    (await terminal.ask<IssuedToken>('POST', '/v1/tenant/tokens', { name: 'script' })).token,
  );
  const [startMs, clock] = [Date.now(), vi.spyOn(Date, 'now')];
  for (let day = 100; day <= 800; day += 100) {
    clock.mockReturnValue(startMs + day * 86_400_000);
    for (const cookie of used) {
      const response = await browse(cookie, 'GET', '/v1/session');
      expect(response.status).toBe(200);
      expect(response.headers.get('set-cookie')).toContain(`${cookie}; Max-Age=34560000`);
    }
    await terminal.ask('GET', '/v1/session');
    expect((await dated.fetch('GET', '/v1/session')).ok).toBe(day < 365);
  }
  expect(await Promise.all(unused.map(statusOf))).toEqual([401, 401]);
});

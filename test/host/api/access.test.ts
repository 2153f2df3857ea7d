import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { beforeEach, describe, expect, it } from 'vitest';
import type { RunCommand } from '../../../src/api/schemas/commands.ts';
import type { Run } from '../../../src/api/schemas/runs.ts';
import { Grants } from '../../../src/host/auth/grants.ts';

import { apiOver, newRuns, writeRun } from './fixtures.ts';

let runs: string;
beforeEach(async () => {
  runs = newRuns();
  await writeRun(runs, 'sun', { stored: true, summary: true });
  await writeRun(runs, 'moon', { stored: true, summary: true });
});
const NOBODY = { run: null, island: null } as const;
const cookieOf = (answer: Response): string => answer.headers.get('set-cookie')!.split(';')[0]!;

describe('a sign-in link', () => {
  it('works once, even for concurrent requests', async () => {
    const { ask, post, grants } = apiOver(runs);
    const { secret } = grants.make({ kind: 'link', name: 'x', role: 'operator', ...NOBODY, forS: 60 });
    const answers = await Promise.all([1, 2, 3].map(() => ask('/v1/session', post({ code: secret }))));
    expect(answers.map(({ status }) => status).toSorted()).toEqual([200, 401, 401]);
    const opened = answers.find(({ ok }) => ok)!;
    expect(opened.headers.get('set-cookie')).toMatch(
      /^heliotrope=helio_\S+; Max-Age=\d+; Path=\/; HttpOnly; SameSite=Strict$/,
    );
    const cookie = cookieOf(opened);
    expect((await ask('/v1/runs', { headers: { cookie } })).status).toBe(200);
    expect((await ask('/v1/runs')).status).toBe(401);
    await ask('/v1/session', {
      ...post({}),
      method: 'DELETE',
      headers: { cookie, 'content-type': 'application/json' },
    });
    expect((await ask('/v1/runs', { headers: { cookie } })).status).toBe(401);
  });

  it('expires and is not a token, and its session survives a restart', async () => {
    const { ask, post, grants } = apiOver(runs);
    const { secret } = new Grants(runs, () => Date.now() / 1000 - 100).make({
      kind: 'link',
      name: 'x',
      role: 'viewer',
      ...NOBODY,
      forS: 60,
    });
    expect((await ask('/v1/session', post({ code: secret }))).status).toBe(401);
    const { secret: fresh } = grants.make({ kind: 'link', name: 'x', role: 'viewer', ...NOBODY, forS: 60 });
    expect((await ask('/v1/runs', { headers: { authorization: `Bearer ${fresh}` } })).status).toBe(401);
    const cookie = cookieOf(await ask('/v1/session', post({ code: fresh })));
    const { ask: askNext } = apiOver(runs);
    expect((await askNext('/v1/runs', { headers: { cookie } })).status).toBe(200);
  });

  it('sets a Secure cookie when TLS is on', async () => {
    const { ask, post, grants } = apiOver(runs, { secure: true });
    const { secret } = grants.make({ kind: 'link', name: 'x', role: 'viewer', ...NOBODY, forS: 60 });
    const answer = await ask('/v1/session', post({ code: secret }, { host: 'localhost:7420' }));
    expect(answer.headers.get('set-cookie')).toMatch(/^__Host-heliotrope7420=.*; Secure/);
  });
});

describe('a visitor', () => {
  it('can see and do only what the role allows', async () => {
    const acted: RunCommand[] = [];
    const { as, post } = apiOver(runs, {
      runs: await acting(acted),
    });
    const run = async (role: 'viewer' | 'operator') => (await (await as(role)('/v1/runs/sun')).json()) as Run;
    expect((await run('viewer')).may).toEqual([]);
    expect((await run('operator')).may).toEqual(['stop']);
    const stop = post({ kind: 'stop' });
    const pause = (island: string) => post({ kind: 'island', island, what: 'pause' });
    const owner = as('owner', { run: 'sun', island: 'attic' });
    expect((await as('viewer')('/v1/runs/sun/commands', stop)).status).toBe(403);
    expect((await owner('/v1/runs/sun/commands', stop)).status).toBe(403);
    expect((await owner('/v1/runs/sun/commands', pause('cellar'))).status).toBe(403);
    expect((await owner('/v1/runs/moon/commands', pause('attic'))).status).toBe(404);
    expect((await as('viewer')('/v1/links', post({ role: 'viewer' }))).status).toBe(403);
    expect(acted).toEqual([]);
    expect((await owner('/v1/runs/sun/commands', pause('attic'))).status).toBe(204);
    expect((await as('operator')('/v1/runs/sun/commands', stop)).status).toBe(204);
    expect(acted).toEqual([{ kind: 'island', island: 'attic', what: 'pause' }, { kind: 'stop' }]);
  });

  it("is the operator of exactly one run with that run's run.admin token", async () => {
    const { ask } = apiOver(runs);
    const headers = { authorization: `Bearer ${'a'.repeat(30)}-sun` };
    expect((await ask('/v1/runs/sun', { headers })).status).toBe(200);
    expect((await ask('/v1/runs/moon', { headers })).status).toBe(401);
    expect((await ask('/v1/runs/latest', { headers })).status).toBe(401);
    expect((await ask('/v1/runs', { headers })).status).toBe(401);
  });

  it('is rejected with a revoked, foreign or altered token, or a damaged grant file', async () => {
    const { ask, grants } = apiOver(runs);
    const { secret, grant } = grants.make({ kind: 'token', name: 'x', role: 'viewer', ...NOBODY, forS: 60 });
    const statusOf = async (token: string) =>
      (await ask('/v1/runs', { headers: { authorization: `Bearer ${token}` } })).status;
    expect(await statusOf(secret)).toBe(200);
    // The error says that the token is invalid, not that it is missing.
    const refused = await ask('/v1/runs', { headers: { authorization: 'Bearer x' } });
    expect(await refused.text()).toContain('expired, was revoked, or belongs to another host');
    for (const wrong of [
      `${secret.slice(0, -1)}${secret.endsWith('A') ? 'B' : 'A'}`,
      'x',
      '../../etc/passwd',
      `helio_${'a'.repeat(10)}_x`,
    ])
      expect(await statusOf(wrong)).toBe(401);
    const file = path.join(runs, '.host', `${grant.id}.json`);
    writeFileSync(file, '{');
    expect(await statusOf(secret)).toBe(401);
    const { secret: other, grant: revoked } = grants.make({
      kind: 'token',
      name: 'x',
      role: 'viewer',
      ...NOBODY,
      forS: 60,
    });
    grants.revoke(revoked.id);
    expect(await statusOf(other)).toBe(401);
  });

  it('is rate-limited after failed attempts, without locking out valid tokens', async () => {
    const { ask, as } = apiOver(runs);
    const wrong = async () => (await ask('/v1/runs', { headers: { authorization: 'Bearer wrong' } })).status;
    const answers: number[] = [];
    for (let i = 0; i < 40; i++) answers.push(await wrong());
    expect(answers.filter((status) => status === 401).length).toBeLessThan(25);
    expect(answers.at(-1)).toBe(429);
    expect((await as('viewer')('/v1/runs')).status).toBe(200);
  });
});

describe('a cross-site request', () => {
  it('is rejected by its origin, its host name or its form content type', async () => {
    const { as, post, faults } = apiOver(runs);
    const ask = as('operator');
    const stop = { kind: 'stop' };
    const status = async (init: Parameters<typeof ask>[1], at = '/v1/runs/sun/commands') =>
      (await ask(at, init)).status;
    expect(await status({ headers: { host: 'evil.example' } }, '/v1/runs')).toBe(421);
    expect(await status({ headers: { origin: 'http://evil.example' } }, '/v1/runs')).toBe(403);
    expect(await status({ headers: { origin: 'null' } }, '/v1/runs')).toBe(403);
    expect(await status(post(stop, { origin: 'http://localhost:1' }))).toBe(403);
    expect(await status(post(stop, { 'sec-fetch-site': 'cross-site' }))).toBe(403);
    expect(await status(post(stop, { 'sec-fetch-site': 'same-site' }))).toBe(403);
    expect(await status(post(stop, { 'content-type': 'text/plain' }))).toBe(415);
    expect(await status(post('kind=stop', { 'content-type': 'application/x-www-form-urlencoded' }))).toBe(415);
    expect(await status(post('{"kind":'))).toBe(400);
    expect(await status(post(stop, { 'content-length': '999999999' }))).toBe(413);
    // A same-origin request passes the guard, and fails only because the run has ended.
    expect(await status(post(stop, { origin: 'http://localhost', 'sec-fetch-site': 'same-origin' }))).toBe(409);
    expect(faults).toEqual([]);
  });

  it('cannot read, frame or embed any response', async () => {
    const { ask } = apiOver(runs);
    for (const at of ['/', '/v1/runs', '/runs/sun', '/join/sun', '/assets/x.js', '/nothing']) {
      const { headers } = await ask(at);
      const policy = headers.get('content-security-policy')!;
      expect(policy).toMatch(/default-src 'none'.*frame-ancestors 'none'/);
      expect(policy).not.toMatch(/unsafe-inline|'unsafe-eval'|\*|https?:/);
      expect(headers.get('x-content-type-options')).toBe('nosniff');
      expect(headers.get('access-control-allow-origin')).toBeNull();
    }
    const { headers } = await ask('/join/sun');
    expect([headers.get('cross-origin-opener-policy'), headers.get('cross-origin-embedder-policy')]).toEqual([
      'same-origin',
      'require-corp',
    ]);
  });
});

/** The folder's runs, made to look live. */
async function acting(acted: RunCommand[]) {
  const { EndedRuns } = await import('../../../src/coordinator/run/views/ended-runs.ts');
  const ended = new EndedRuns(runs);
  return {
    list: () => ended.list(),
    submit: () => ended.submit(),
    find: async (run: string) => {
      const source = await ended.find(run);
      if (source === undefined) return undefined;
      const act = async (command: RunCommand): Promise<void> => void acted.push(command);
      return { ...source, possible: () => ['stop' as const], act };
    },
  };
}

it('a coordinator route of an inactive run reports that the run is not running', async () => {
  const answer = await apiOver(newRuns()).as('operator')('/v1/runs/sun/coordinator/invitations');
  expect(answer.status).toBe(404);
  expect(await answer.json()).toMatchObject({ detail: 'sun is not running on this host.' });
});

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { coordinatorRoute } from '../../src/net/paths.ts';
import { ADMIN, type Hosted, hosted, Puppet } from '../coordinator/hosted.ts';
import { fixturesOf, RELEASES } from './releases.ts';

let run: Hosted;
beforeAll(async () => {
  run = await hosted();
});
afterAll(() => run.close());

function island(name: string): Puppet {
  const puppet = new Puppet(run.server.port, name);
  onTestFinished(() => puppet.close());
  return puppet;
}

const request = (route: string, body?: object, token = ADMIN): Promise<Response> =>
  fetch(`http://127.0.0.1:${run.server.port}${route}`, {
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    ...(body === undefined ? {} : { method: 'POST', body: JSON.stringify(body) }),
  });

describe('/v1/knocks', () => {
  it('lists and answers join requests, for the host only', async () => {
    const attic = island('attic');
    await attic.hello(null);
    await attic.hears('standing');
    expect((await request('/v1/knocks', undefined, 'wrong')).status).toBe(401);
    expect((await request('/v1/knocks/attic', { letIn: true }, 'wrong')).status).toBe(401);
    expect(await (await request('/v1/knocks')).json()).toEqual([
      { island: 'attic', key: (await attic.identity).publicKey, address: '127.0.0.1' },
    ]);
    expect((await request('/v1/knocks/attic', { letIn: 'yes' })).status).toBe(400);
    expect((await request('/v1/knocks/nobody', { letIn: true })).status).toBe(404);
    expect(await (await request('/v1/knocks/attic', { letIn: true })).json()).toEqual({ island: 'attic', letIn: true });
    await attic.hears('welcome');
  });

  it('is routed to the coordinator when a host is in front of it', () => {
    expect(coordinatorRoute('/v1/knocks/attic')).toEqual({ run: undefined, path: '/v1/knocks/attic' });
  });

  it('is marked as deprecated in the OpenAPI document', async () => {
    expect(await (await request('/v1/openapi.json')).json()).toMatchObject({
      paths: { '/v1/knocks': { get: { deprecated: true } }, '/v1/knocks/{island}': { post: { deprecated: true } } },
    });
  });
});

describe('/metrics', () => {
  it.each(RELEASES)('serves every coordinator metric of $commit', async ({ commit }) => {
    const { metrics } = JSON.parse(readFileSync(path.join(fixturesOf(commit), 'interface.json'), 'utf8'));
    const text = await (await request('/metrics')).text();
    // The host adds heliotrope_runs; test/host/api/metrics.test.ts covers it.
    for (const name of metrics) if (name !== 'heliotrope_runs') expect(text).toContain(`# TYPE ${name} `);
  });

  it('gives each deprecated gauge the value of the counter that replaced it', async () => {
    const barn = island('barn');
    await barn.untilPulled(run.invite());
    await barn.contribute([1, 1, 1, 1, 1, 1]);
    await barn.hears('receipt');
    const text = await (await request('/metrics')).text();
    const value = (name: string): number => Number(new RegExp(`^${name}\\{.*\\} (\\S+)$`, 'm').exec(text)?.[1]);
    for (const name of ['merges', 'merged_tokens', 'sent_bytes', 'received_bytes'].map((end) => `heliotrope_${end}`)) {
      expect(text).toContain(`# TYPE ${name} gauge`);
      expect(value(name), name).toBeGreaterThan(0);
      expect(value(name), name).toBe(value(`${name}_total`));
    }
  });
});

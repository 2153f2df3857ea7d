import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import type { Credential, HostedJob, JobEvents, JobQuote, TenantAccount } from '../../../src/api/schemas/community.ts';
import type { Sweep } from '../../../src/api/schemas/sweeps.ts';
import { tokenOf } from '../../../src/data/hub/local-cache.ts';
import { placeOfModel } from '../../../src/data/hub/model.ts';
import type { DataList } from '../../../src/host/new-run/schema.ts';
import { type Caller, type CommunityServer, runFile, startCommunity, startProvider, TEXT } from './server.ts';

/** Alice trains a model on a real island. Bob, another tenant, then calls every route that the server has registered. */

const SECRET_FILE = 'secret-notes.txt';
const SECRET_TEXT = 'zebrafinch';
const SECRET_NAME = 'project-okapi';
const SEEDS = { sweep: { parameters: { seed: [1, 2] } } };

let server: CommunityServer;
let alice: Caller;
let bob: Caller;
let quote: JobQuote;
let job: HostedJob;
let earnedMicro: number;
let aliceFolder: string;
let operatorsModel: string;

beforeAll(async () => {
  vi.stubEnv('HF_TOKEN', 'hf_of_the_operator');
  // Nothing in this file may reach the Hub.
  vi.stubEnv('HF_HUB_OFFLINE', '1');
  operatorsModel = placeOfModel('hf://operator/private', '');
  server = await startCommunity();
  [alice, bob] = [await server.invite('alice'), await server.invite('bob')];
  await alice.upload(SECRET_FILE, `${SECRET_TEXT} ${TEXT}`);
  await bob.upload('text.txt', TEXT);
  aliceFolder = path.join(
    server.runs,
    '.community',
    'uploads',
    (await alice.ask<{ id: string }>('GET', '/v1/tenant')).id,
  );
  const provider = await startProvider(server.url, server.folder);
  const file = runFile(20, { data: SECRET_FILE, reportTo: 'tensorboard' });
  do quote = await alice.ask('POST', '/v1/quotes', { file });
  while ('pending' in quote);
  job = await alice.until((await alice.submit({ name: SECRET_NAME, file, budget: quote.suggestedBudget })).id);
  earnedMicro = (await provider.client.mine()).funds.availableMicro;
  await provider.stop();
}, 900_000);

afterAll(async () => {
  await server.close();
  vi.unstubAllEnvs();
});

it('trains a job on a rented island, at the quoted cost, and refunds the rest of its budget', async () => {
  expect(job).toMatchObject({ state: 'succeeded', step: 20, tokens: 640, hasModel: true, spentMicro: earnedMicro });
  expect(earnedMicro).toBeGreaterThan(0);
  // A bid's price per token is at most twice the quoted one, and each of the two payments is rounded up.
  expect(earnedMicro).toBeLessThanOrEqual(2 * quote.costMicro! + 2);
  expect(await alice.ask('GET', '/v1/tenant')).toMatchObject({ availableMicro: 10e6 - earnedMicro, reservedMicro: 0 });
  const { events } = await alice.ask<JobEvents>('GET', `/v1/jobs/${job.id}/events`);
  expect(events.some(({ metrics }) => metrics?.step === 20)).toBe(true);
  expect(JSON.stringify(events)).not.toMatch(/#open=|helio_/);
  expect(JSON.stringify(events)).not.toContain(server.runs);
  expect(server.faults).toEqual([]);
});

/** The names by which a request can refer to a tenant's things. */
interface Names {
  readonly job: string;
  readonly sweep: string;
  readonly file: string;
  readonly folder: string;
  readonly tenant: string;
  readonly token: string;
}

/** Valid bodies, so that a request gets past validation to the code that must refuse it. */
function bodyOf(route: string, { job, file, folder }: Names): object | string | undefined {
  if (route.startsWith('GET')) return undefined;
  const named = { file: runFile(20, { data: path.join(folder, file) }) };
  const bodies: Readonly<Record<string, object | string>> = {
    'POST /v1/drafts': { name: 'run', data: { folder, name: file } },
    'POST /v1/previews': { ...named, name: 'run' },
    'POST /v1/quotes': named,
    'POST /v1/jobs': { ...named, name: 'run', budget: '1' },
    'POST /v1/sweeps': { name: 'run', budget: '1', file: runFile(20, { data: path.join(folder, file), ...SEEDS }) },
    'POST /v1/jobs/:job/extend': { steps: 10 },
    'POST /v1/runs/:run/generate': { prompt: 'It', maxTokens: 1 },
    'POST /v1/runs/:run/predict-table': 'a,b\n1,2\n',
    'POST /openai/v1/chat/completions': { model: job, messages: [{ role: 'user', content: 'It' }] },
    'POST /openai/v1/fine_tuning/jobs': { model: job, training_file: file },
  };
  return bodies[route] ?? {};
}

/** The status and body of a route, with the given names replaced. An event stream is read up to its first event. */
async function outcomeOf(caller: Caller, route: string, names: Names, query = ''): Promise<string> {
  const [method, pattern] = route.split(' ') as [string, string];
  const values: Readonly<Record<string, string>> = {
    name: names.tenant,
    id: route.includes('/tokens/') ? names.token : names.job,
    sweep: names.sweep,
    island: 'home',
    checkpoint: 'final',
    format: 'hf',
  };
  const at = pattern
    .replace(/:(\w+)(\{[^/]*\})?/g, (_, name: string) => values[name] ?? names.job)
    .replace('*', 'status');
  const response = await caller.fetch(method, at + query, bodyOf(route, names));
  if (response.status === 429) return sleep(1_000).then(() => outcomeOf(caller, route, names, query));
  let text = '';
  for await (const piece of response.body ?? []) {
    text += Buffer.from(piece).toString();
    if (response.headers.get('content-type') === 'text/event-stream' && text.includes('data:')) break;
  }
  return `${response.status} ${text}`;
}

const masked = (outcome: string, names: Names): string =>
  Object.entries(names).reduce((text, [kind, name]) => text.replaceAll(name, `<${kind}>`), outcome);

it("shows no tenant another's runs or files on any route, and changes nothing", async () => {
  const [token] = await alice.ask<Credential[]>('GET', '/v1/tenant/tokens');
  const file = runFile(20, { data: SECRET_FILE, ...SEEDS });
  const sweep = await alice.ask<Sweep>('POST', '/v1/sweeps', { name: SECRET_NAME, file, budget: '1' });
  for (const { id } of sweep.trials)
    await alice.until(id, ({ status }) => ['no-offers', 'nobody-fits'].includes(status.reason));
  const real: Names = {
    job: job.id,
    sweep: sweep.id,
    file: SECRET_FILE,
    folder: aliceFolder,
    tenant: 'alice',
    token: token!.id,
  };
  const fake: Names = {
    job: `job-${'f'.repeat(10)}-${'e'.repeat(16)}`,
    sweep: `sweep-${'f'.repeat(10)}-${'e'.repeat(14)}`,
    file: 'absent-notes.txt',
    folder: path.join(aliceFolder, '..', 'f'.repeat(10)),
    tenant: 'carol',
    token: 'd'.repeat(12),
  };
  const stateOfAlice = () =>
    Promise.all(
      ['tenant', 'tenant/tokens', 'files', 'jobs', 'sweeps', 'runs'].map((at) => alice.ask('GET', `/v1/${at}`)),
    );
  const before = await stateOfAlice();
  const routes = [
    ...new Set(
      server.host.routes.filter(({ method }) => method !== 'ALL').map((each) => `${each.method} ${each.path}`),
    ),
  ];
  const api = routes.filter((route) => / \/(v1|openai|metrics)/.test(route));
  expect(api).toEqual(expect.arrayContaining(['GET /v1/events', 'GET /metrics', 'POST /v1/runs/:run/generate']));
  // The clock and the IDs of bob's own new links differ between any two requests.
  const stable = (text: string): string => text.replace(/heliot_[\w-]+|"(atS|nowS|fromS|untilS)":[\d.]+/g, '');
  for (const route of api) {
    const queries = ({ job, sweep, file, folder }: Names): readonly string[] => [
      '',
      ...(route.includes('/v1/files') ? [`?path=${file}`, `?path=../${path.basename(folder)}/${file}`] : []),
      ...(route === 'GET /v1/sweeps' ? [`?after=${sweep}`] : []),
      ...(route.startsWith('GET') && !route.includes(':') ? [`?run=${job}`, `?after=${job}`] : []),
    ];
    for (const [i, query] of queries(real).entries()) {
      const seen = await outcomeOf(bob, route, real, query);
      const expected = await outcomeOf(bob, route, fake, queries(fake)[i]);
      const hide = (text: string, names: Names): string =>
        stable(masked(text, names).replaceAll(path.basename(names.folder), '<id>'));
      expect(hide(seen, real), route + query).toBe(hide(expected, fake));
      expect(seen, route + query).not.toMatch(new RegExp(`^5|${SECRET_TEXT}|${SECRET_NAME}`));
      if (route.includes(':')) expect(seen, route).toMatch(/^4/);
    }
  }
  expect(await stateOfAlice()).toEqual(before);
  // The same requests succeed for the owner, so the refusals above are not due to a malformed request.
  const owned = api.filter(
    (route) => /^GET \/v1\/(jobs|sweeps|runs)\/:|generate$/.test(route) && !/:island|offer/.test(route),
  );
  expect(owned.length).toBeGreaterThan(15);
  for (const route of owned) expect((await outcomeOf(alice, route, real)).slice(0, 300), route).toMatch(/^200/);
  await alice.ask('POST', `/v1/sweeps/${sweep.id}/cancel`, {});
  for (const { id } of sweep.trials) await alice.until(id);
  expect(server.faults).toEqual([]);
}, 900_000);

it("counts only a tenant's own runs in metrics and events, and has no `latest`", async () => {
  const text = async (caller: Caller, route: string): Promise<string> => outcomeOf(caller, route, {} as Names);
  expect(await text(alice, 'GET /metrics')).toContain('heliotrope_runs{state="finished"} 1');
  expect(await text(bob, 'GET /metrics')).not.toMatch(/^heliotrope\S* [1-9]/m);
  expect(await text(alice, 'GET /v1/events')).toContain(job.id);
  expect(await text(bob, 'GET /v1/events')).toContain('"runs":[]');
  for (const caller of [alice, bob]) expect((await caller.fetch('GET', '/v1/runs/latest')).status).toBe(404);
});

describe("a tenant's run file", () => {
  const refusal = async (change: object, from?: string): Promise<string> => {
    const response = await bob.fetch('POST', '/v1/previews', { name: 'run', file: runFile(20, change), from });
    return `${response.status} ${await response.text()}`;
  };
  const fineTune = (base: string): object => ({ model: { base }, tokenizer: undefined });

  it.each<[string, (place: string) => object]>([
    ['model.base', fineTune],
    ['data', (place) => ({ data: path.join(place, 'run.yaml') })],
    ['a glob', (place) => ({ data: path.join(place, '*.yaml') })],
    ['tokenizer.path', (place) => ({ tokenizer: { path: path.join(place, 'tokenizer.json') } })],
    ['tasks', (place) => ({ tasks: [{ file: path.join(place, 'run.yaml') }] })],
  ])("cannot read or detect another's run or the operator's files through %s", async (_, keys) => {
    const [real, fake] = [path.join(server.runs, job.id), path.join(server.runs, 'absent')];
    const seen = await refusal(keys(real));
    expect(seen).toMatch(/^403 .*HELIO-1007/);
    expect(seen.replaceAll(real, '')).toBe((await refusal(keys(fake))).replaceAll(fake, ''));
  });

  it('cannot start its paths in, or base an adapter on, a folder of another', async () => {
    expect(await refusal({ data: SECRET_FILE }, aliceFolder)).toMatch(/^403 .*HELIO-1007/);
    const config = {
      peft_type: 'LORA',
      r: 1,
      lora_alpha: 1,
      target_modules: ['c_attn'],
      base_model_name_or_path: path.join(server.runs, job.id),
    };
    await bob.upload('adapter/adapter_config.json', JSON.stringify(config));
    await bob.upload('adapter/adapter_model.safetensors', 'x');
    expect(await refusal(fineTune('./adapter'))).toMatch(/^403 .*not inside the host's data folders/);
  });

  it('cannot make the server request a URL', async () => {
    const data = `${server.url.replace('http', 'https')}/healthz#sha256=${'0'.repeat(64)}`;
    expect(await refusal({ data })).toMatch(/^403 .*does not fetch URLs/);
    await expect(bob.submit({ file: runFile(20, { data }) })).rejects.toThrow(/does not fetch URLs/);
  });

  it("gets neither the operator's Hub token nor the models that the operator has downloaded", async () => {
    expect(tokenOf(process.env)).toBeUndefined();
    mkdirSync(operatorsModel, { recursive: true });
    writeFileSync(path.join(operatorsModel, 'config.json'), '{}');
    const seen = await refusal(fineTune('operator/private'));
    expect(seen).toContain('offline mode is on');
    expect(seen.replaceAll('private', 'absent')).toBe(await refusal(fineTune('operator/absent')));
  });
});

it('trains longer under the same ID, also after a restart, and then deletes the job with its run', async () => {
  await expect(alice.ask('POST', `/v1/jobs/${job.id}/extend`, {})).rejects.toThrow(/number of steps to add/);
  const queued = await alice.ask('POST', `/v1/jobs/${job.id}/extend`, { steps: 10, budget: '1' });
  expect(queued).toMatchObject({ state: 'queued', steps: 30, budgetMicro: job.budgetMicro! + 1e6 });
  await server.restart();
  const provider = await startProvider(server.url, server.folder);
  const longer = await alice.until(job.id);
  const [lease] = (await provider.client.mine()).leases;
  await provider.stop();
  expect(longer).toMatchObject({
    state: 'succeeded',
    step: 30,
    tokens: 960,
    spentMicro: earnedMicro + lease!.billedMicro,
  });
  expect(lease!.tokens).toBe(320);
  expect(JSON.stringify(await alice.ask('GET', `/v1/jobs/${job.id}/events`))).not.toContain('no longer verified');
  expect((await alice.ask<TenantAccount>('GET', '/v1/tenant')).availableMicro).toBe(10e6 - longer.spentMicro);

  await alice.ask('DELETE', `/v1/jobs/${job.id}`);
  expect((await alice.fetch('GET', `/v1/jobs/${job.id}`)).status).toBe(404);
  await expect.poll(() => readdirSync(server.runs)).not.toContain(job.id);
  await server.operator.ask('DELETE', '/v1/tenants/alice');
  expect(existsSync(aliceFolder)).toBe(false);
  expect((await alice.fetch('GET', '/v1/tenant')).status).toBe(401);
  expect(server.faults).toEqual([]);
}, 900_000);

it("lists and drafts a tenant's uploads without the server's paths", async () => {
  const list = await bob.ask<DataList>('GET', '/v1/files');
  const { folder, name } = list.entries.find(
    (entry) => entry.folder === list.uploads!.folder && entry.name === 'text.txt',
  )!;
  const draft = await bob.ask<{ file: string; from: string }>('POST', '/v1/drafts', {
    name: 'run',
    data: { folder, name },
  });
  const preview = await bob.ask('POST', '/v1/previews', { name: 'run', file: draft.file, from: draft.from });
  expect(JSON.stringify([list, draft, preview])).not.toContain(path.basename(server.folder));
}, 900_000);

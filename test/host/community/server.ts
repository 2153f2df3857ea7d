import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { vi } from 'vitest';
import type { HostedJob, Invited, IssuedToken } from '../../../src/api/schemas/community.ts';
import { type Identity, newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { Grants } from '../../../src/host/auth/grants.ts';
import type { CommunitySettings } from '../../../src/host/community/community.ts';
import { RunHost, type RunHostOptions } from '../../../src/host/host.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { Provider } from '../../../src/market/agents/provider/provider.ts';
import type { OfferTerms } from '../../../src/market/core/model/terms.ts';
import { NOVEL, type start, startWarm } from '../../e2e/command.ts';
import { OFFER } from '../../market/world.ts';
import { hostOptions } from '../host-options.ts';

export const TEXT = readFileSync(NOVEL, 'utf8').slice(0, 20_000);

/** A run file for the upload `text.txt`. One step trains 32 tokens. */
export const runFile = (steps = 20, change: object = {}): string =>
  JSON.stringify({
    data: 'text.txt',
    tokenizer: { vocabularySize: 272 },
    model: { layers: 1, width: 8, heads: 1 },
    context: 16,
    batch: 2,
    islands: 1,
    outer: { innerSteps: 10 },
    stop: { steps },
    evaluation: { tokens: 256 },
    sample: { tokens: 4 },
    ...change,
  });

/** Calls the API with one token. */
export class Caller {
  readonly token: string;
  url: string;

  constructor(url: string, token: string) {
    this.url = url;
    this.token = token;
  }

  fetch(method: string, at: string, body?: object | string): Promise<Response> {
    const type = typeof body === 'string' ? 'application/octet-stream' : 'application/json';
    return fetch(this.url + at, {
      method,
      headers: { authorization: `Bearer ${this.token}`, 'content-type': type },
      ...(body !== undefined && { body: typeof body === 'string' ? body : JSON.stringify(body) }),
    });
  }

  /** @throws Error with the status and the body of a refusal */
  async ask<T>(method: string, at: string, body?: object | string): Promise<T> {
    const response = await this.fetch(method, at, body);
    const text = await response.text();
    if (!response.ok) throw new Error(`${response.status} ${text}`);
    return text === '' ? (undefined as T) : JSON.parse(text);
  }

  upload(name: string, text: string): Promise<void> {
    return this.ask('PUT', `/v1/files?path=${name}`, text);
  }

  submit(request: object = {}): Promise<HostedJob> {
    return this.ask('POST', '/v1/jobs', { name: 'a job', file: runFile(), budget: '1', ...request });
  }

  job(id: string): Promise<HostedJob> {
    return this.ask('GET', `/v1/jobs/${id}`);
  }

  /** Waits until the job satisfies the condition, or has ended. */
  async until(id: string, isReached: (job: HostedJob) => boolean = () => false): Promise<HostedJob> {
    let job: HostedJob | undefined;
    const look = async (): Promise<HostedJob> => {
      job = await this.job(id);
      if (isReached(job) || job.endedAtS !== null) return job;
      throw new Error('not yet');
    };
    return vi.waitFor(look, { timeout: 600_000, interval: 250 }).catch(async (cause: unknown) => {
      const log = await this.ask('GET', `/v1/jobs/${id}/events`);
      throw new Error(`the job is still at ${JSON.stringify({ job, log }, null, 1)}`, { cause });
    });
  }
}

export const operatorOf = (runs: string, url: string): Caller =>
  new Caller(
    url,
    new Grants(runs).make({ kind: 'token', name: 'test', role: 'operator', run: null, island: null, forS: 3_600 })
      .secret,
  );

/** Invites a tenant, and logs it in. */
export async function invite(operator: Caller, name: string, terms: object = { credits: '10' }): Promise<Caller> {
  const { link } = await operator.ask<Invited>('POST', '/v1/tenants', { name, ...terms });
  const code = new URLSearchParams(new URL(link).hash.slice(1)).get('open');
  return new Caller(
    operator.url,
    (await new Caller(operator.url, '').ask<IssuedToken>('POST', '/v1/login', { code })).token,
  );
}

/** A community server in this process, on a free port. */
export async function startCommunity(
  settings: Partial<CommunitySettings> = {},
  change: Partial<RunHostOptions> = {},
  parent = tmpdir(),
) {
  const folder = mkdtempSync(path.join(parent, 'heliotrope-community-'));
  const runs = path.join(folder, 'runs');
  const faults: string[] = [];
  const open = async (port: number): Promise<RunHost> => {
    const host = await RunHost.open(
      hostOptions(runs, {
        port,
        waitsForIslands: true,
        // A restart keeps the stored choice of providers.
        community: { isFree: false, operator: null, maxJobs: 8, ...(port === 0 && { providers: 'open' }), ...settings },
        emit: (_, line) => void (line.kind === 'fault' && faults.push(`${line.place}: ${line.what}`)),
        ...change,
      }),
    );
    await host.resumeAll();
    return host;
  };
  const host = await open(0);
  const { port } = host.address.listens;
  const url = `http://127.0.0.1:${port}`;
  const operator = operatorOf(runs, url);
  const server = {
    folder,
    runs,
    url,
    host,
    operator,
    /** Internal errors that the server has logged. */
    faults,
    invite: (name: string, terms?: object): Promise<Caller> => invite(operator, name, terms),
    async restart(whileStopped?: () => unknown): Promise<void> {
      await server.host.close();
      await whileStopped?.();
      server.host = await open(port);
    },
    async close(whenStopped?: () => void): Promise<void> {
      await server.host.close();
      whenStopped?.();
      rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
    },
  };
  return server;
}
export type CommunityServer = Awaited<ReturnType<typeof startCommunity>>;

/** A provider's agent with one island, which is a real `heliotrope join` process. It has no energy policy. */
export async function startProvider(url: string, folder: string, offer: Partial<OfferTerms> = {}, identity?: Identity) {
  const client = await MarketClient.open(url, identity ?? (await newIdentity()));
  const stop = new AbortController();
  const islands: ReturnType<typeof start>[] = [];
  const ended = new Provider({
    client,
    name: 'home',
    offer: () => ({ ...OFFER, islands: 1, perHourMicro: 100e6, ...offer }),
    rules: { noticeS: 0, validS: 120 },
    folder: path.join(folder, 'leases'),
    startIsland: ({ name, folder: state, invitation }) => {
      const options = [
        '--name',
        name,
        '--state',
        state,
        '--threads',
        '1',
        '--engine',
        'embedded',
        '--device',
        'cpu',
        '--yes',
      ];
      const island = startWarm(['join', invitation, ...options], folder);
      islands.push(island);
      return {
        trains: Promise.resolve(),
        ended: island.done.then(({ status }) => status),
        stop: () => void island.child.kill('SIGTERM'),
      };
    },
    say: () => {},
    signal: stop.signal,
  }).run();
  await vi.waitUntil(async () => (await client.mine()).offer !== null, { timeout: 60_000, interval: 100 });
  return {
    client,
    /** Every island process so far, oldest first. */
    islands,
    async stop(): Promise<void> {
      stop.abort();
      await ended;
    },
  };
}

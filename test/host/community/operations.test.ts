import { readFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { findPrometheus } from '../../../scripts/install/prometheus.mjs';
import type { TenantAccount } from '../../../src/api/schemas/community.ts';
import type { DiskReport } from '../../../src/api/schemas/operations.ts';
import type { JobRecord } from '../../../src/host/community/job-record.ts';
import { quotaObstacle, type TenantWithResults } from '../../../src/host/community/resource-quotas.ts';
import { DEFAULT_QUOTAS } from '../../../src/host/community/tenants.ts';
import { ROOT } from '../../e2e/command.ts';
import { prometheus } from '../../services/prometheus.ts';
import { type Caller, type CommunityServer, runFile, startCommunity, startProvider, TEXT } from './server.ts';

describe('the default quotas', () => {
  const jobs = (count: number, resultGB: number, memoryGB: number): JobRecord[] =>
    Array.from(
      { length: count },
      (_, i) =>
        ({ id: `${i}`, plan: { needs: { resultBytes: 1e9 * resultGB, memoryBytes: 1e9 * memoryGB } } }) as JobRecord,
    );
  const reason = ([job, ...running]: JobRecord[], stored: Record<string, number> = {}, own = {}): string | undefined =>
    quotaObstacle(
      job!,
      {
        quotas: { ...DEFAULT_QUOTAS, ...own },
        storedBytes: new Map(Object.entries(stored)),
      } as unknown as TenantWithResults,
      running,
    )?.reason;

  // Qwen3-8B has 16.4 GB in bfloat16, and 175 M trained parameters at LoRA rank 64.
  it('hold ten fine-tunes of an 8 B model, of which four run', () => {
    expect(reason(jobs(4, 19.9, 2.3), { others: 6 * 19.9e9 })).toBeUndefined();
    expect(reason(jobs(4, 19.9, 2.3), { others: 7 * 19.9e9 })).toBe('result-quota');
  });

  it('admit a job of any memory, as version 0.4.0 did', () => {
    expect(reason(jobs(1, 1, 29.2))).toBeUndefined();
    expect(reason(jobs(1, 1, 2_000))).toBeUndefined();
  });

  it('share a limit of memory among running jobs, and count an extended job once', () => {
    expect(
      [jobs(1, 1, 9), jobs(2, 1, 9), jobs(1, 1, 17)].map((each) => reason(each, {}, { memoryBytes: 16e9 })),
    ).toEqual([undefined, 'memory-quota', 'over-quota']);
    expect(reason(jobs(1, 150, 1), { 0: 150e9 })).toBeUndefined();
  });
});

describe('an offline server with one ended job', () => {
  let server: CommunityServer;
  let provider: Awaited<ReturnType<typeof startProvider>>;
  let alice: Caller;
  let model: string;
  const setQuotas = (quotas: object): Promise<unknown> =>
    server.operator.ask('PATCH', '/v1/tenants/alice', { quotas: { ...DEFAULT_QUOTAS, ...quotas } });

  beforeAll(async () => {
    vi.stubEnv('HF_HUB_OFFLINE', '1');
    server = await startCommunity();
    alice = await server.invite('alice', { credits: '1000' });
    await alice.upload('text.txt', TEXT);
    provider = await startProvider(server.url, server.folder);
    model = (await alice.until((await alice.submit({ budget: '100' })).id)).id;
  }, 600_000);
  afterAll(async () => {
    vi.unstubAllEnvs();
    await provider.stop().finally(server.close);
  });

  it('names neither its cache nor its environment for a missing Hub model', async () => {
    const file = JSON.stringify({ data: 'text.txt', model: { base: 'hf://example/absent' } });
    const error = await vi.waitUntil(() => alice.ask('POST', '/v1/quotes', { file }).then(() => '', String), 200_000);
    expect(error).toMatch(/example\/absent.*offline mode is on.*Ask the server's operator/);
    expect(error).not.toMatch(/\.community|HF_HUB|hf download/);
  });

  it('answers 429 beyond the chat quota, and 403 without one', async () => {
    const chat = { model, messages: [{ role: 'user', content: 'a' }], max_tokens: 2 };
    const generate = (): Promise<Response> =>
      alice.fetch('POST', `/v1/runs/${model}/generate`, { prompt: 'The', maxTokens: 2 });
    await setQuotas({ chatRequests: 2 });
    // The first request has to start the model's process.
    const responses = await Promise.all(Array.from({ length: 8 }, generate));
    expect(responses.map(({ status }) => status).sort()).toEqual([200, 200, ...Array(6).fill(429)]);
    await Promise.all(responses.map((response) => response.text()));
    await setQuotas({ chatRequests: 0 });
    expect((await alice.fetch('POST', '/openai/v1/chat/completions', chat)).status).toBe(403);
  });

  it('counts the results, and refuses a job once they fill the quota', async () => {
    const { resultBytes } = (await alice.ask<TenantAccount>('GET', '/v1/tenant')).usage;
    expect(resultBytes).toBeGreaterThan(readFileSync(path.join(server.runs, model, 'model.safetensors')).length);
    expect((await server.operator.ask<DiskReport>('GET', '/v1/operator/disk')).tenants).toMatchObject([
      { name: 'alice', uploadBytes: Buffer.byteLength(TEXT), resultBytes },
    ]);
    await setQuotas({ resultBytes });
    await expect(alice.submit()).rejects.toThrow('Download and delete jobs');
    await setQuotas({ resultBytes: resultBytes + 1 });
    const { id } = await alice.submit({ file: runFile(), budget: '100' });
    await expect.poll(async () => (await alice.job(id)).status.reason).toBe('result-quota');
    await setQuotas({ memoryBytes: 1e6 });
    await expect.poll(async () => (await alice.job(id)).status.next?.what).toContain("of the server's memory");
  });

  it.skipIf(findPrometheus() === undefined)(
    'gives Prometheus every metric of the alerts, and tenants none',
    async () => {
      expect(await (await alice.fetch('GET', '/metrics')).text()).not.toContain('heliotrope_community');
      const file = path.join(ROOT, 'deploy/prometheus-community-rules.yaml');
      const { ask, stop } = await prometheus(new URL(server.url).host, server.operator.token, [file]);
      onTestFinished(stop);
      const valuesOf = async (query: string): Promise<unknown> =>
        (await ask(`heliotrope_community_${query}`)).data?.result;
      for (const query of [
        'jobs{state="queued"}',
        'waiting_jobs{reason="over-quota"}',
        'admitted_machines{activity="idle"}',
      ])
        await expect.poll(() => valuesOf(query)).toMatchObject([{ value: [expect.anything(), '1'] }]);
      for (const [, name] of readFileSync(file, 'utf8').matchAll(/heliotrope_community_(\w+)/g))
        expect(await valuesOf(name!), name).not.toHaveLength(0);
    },
  );
});

/**
 * A tenant's program: fills its queue to the given length, and prints the API's median latencies as JSON.
 *
 * Usage: node queue-client.ts URL TOKEN RUN_FILE JOBS
 */
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { HostedJob, JobList, TenantAccount } from '../../src/api/schemas/community.ts';
import { median } from '../common/figures.ts';
import { DATA_FILE } from './jobs.ts';

export interface Latencies {
  readonly submitMs: number;
  readonly listMs: number;
  readonly statusMs: number;
}

const SAMPLES = 20;
const [url, token, runFile, jobs] = process.argv.slice(2) as [string, string, string, string];

/** Calls the API, and waits out its rate limit. @returns the answer and the duration of the accepted request */
async function call<Answer>(
  route: string,
  method = 'GET',
  body: string | null = null,
): Promise<{ readonly answer: Answer; readonly ms: number }> {
  for (let attempt = 0; ; attempt++) {
    const startMs = performance.now();
    const response = await fetch(`${url}${route}`, {
      headers: {
        authorization: `Bearer ${token}`,
        'content-type': `application/${method === 'PUT' ? 'octet-stream' : 'json'}`,
      },
      method,
      body,
    });
    const text = await response.text();
    if (response.ok) return { answer: JSON.parse(text || 'null') as Answer, ms: performance.now() - startMs };
    if (response.status !== 429 || attempt === 60) throw new Error(`${route}: HTTP ${response.status} ${text}`);
    await sleep(1_000);
  }
}

async function medianMs(route: string): Promise<number> {
  const durations: number[] = [];
  for (let sample = 0; sample < SAMPLES; sample++) durations.push((await call(route)).ms);
  return median(durations);
}

const file = readFileSync(runFile, 'utf8');
const { usage } = (await call<TenantAccount>('/v1/tenant')).answer;
if (usage.jobs === 0) await call(`/v1/files?path=${DATA_FILE}`, 'PUT', readFileSync(DATA_FILE, 'utf8'));
const submissionsMs: number[] = [];
for (let queued = usage.jobs; queued < Number(jobs); queued++)
  submissionsMs.push(
    (await call<HostedJob>('/v1/jobs', 'POST', JSON.stringify({ file, name: `job-${queued}`, budget: '1' }))).ms,
  );
const [newest] = (await call<JobList>('/v1/jobs')).answer.jobs;
const latencies: Latencies = {
  submitMs: median(submissionsMs.slice(-SAMPLES)),
  listMs: await medianMs('/v1/jobs'),
  statusMs: await medianMs(`/v1/jobs/${newest!.id}`),
};
console.log(JSON.stringify(latencies));

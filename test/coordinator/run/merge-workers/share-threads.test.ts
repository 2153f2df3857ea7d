import { tmpdir } from 'node:os';
import { expect, it, onTestFinished, vi } from 'vitest';
import { openShare } from '../../../../src/coordinator/run/merge-workers/share-threads.ts';

const TIMEOUT_MS = 10_000;

/** No call of this test uses the bucket or the folder. */
const SETUP = {
  bucket: { url: 's3://runs', run: 'run', endpoint: 'http://s3.invalid', region: 'us-east-1' },
  environment: { AWS_ACCESS_KEY_ID: 'unused', AWS_SECRET_ACCESS_KEY: 'unused' },
  folder: tmpdir(),
  values: 1,
};

it("a worker's watchdog gives up a thread that stops answering, but not one that is starting, idle or ended", async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  onTestFinished(() => void vi.useRealTimers());
  const lost: string[] = [];
  const share = openShare(SETUP, { timeoutMs: TIMEOUT_MS, say: () => {}, onLost: (why) => lost.push(why) });
  onTestFinished(() => share.end());
  // The clock advances synchronously, so no answer of the thread can arrive meanwhile.
  const silentFor = (timeouts: number): void => void vi.advanceTimersByTime(timeouts * TIMEOUT_MS);
  // The thread answers earlier pings before this call.
  const answers = (): Promise<unknown> => share.call('release', [[]]);

  silentFor(3);
  await answers();
  for (let i = 0; i < 3; i++) {
    silentFor(1);
    await answers();
  }
  expect(lost).toEqual([]);

  silentFor(1.2);
  expect(lost).toEqual(['a merge thread hung for 10 s']);

  await share.end();
  silentFor(3);
  expect(lost).toHaveLength(1);
});

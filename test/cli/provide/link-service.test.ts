import { expect, it } from 'vitest';
import { joinAsService, type ServiceAttempt } from '../../../src/cli/provide/link-service.ts';
import { FINAL_STATUSES } from '../../../src/energy/provider/service/definition.ts';
import { type ErrorCode, HelioError } from '../../../src/util/errors.ts';

const statusAfter = (join: ServiceAttempt['join'], more: Partial<ServiceAttempt> = {}): Promise<number> =>
  joinAsService({ join, say: () => {}, signal: new AbortController().signal, retryMs: 1, ...more });
const failing = (code: ErrorCode) => () => Promise.reject(new HelioError(code, 'A fault.', 'A remedy.'));

it.each<[ErrorCode, string]>([
  ['HELIO-4003', 'a run that has ended, and may be resumed'],
  ['HELIO-4004', 'a malformed message'],
  ['HELIO-4009', 'damaged data from the host'],
  ['HELIO-1005', 'a 404 from a proxy'],
  ['HELIO-2003', 'memory that a game holds'],
])('a service is restarted after %s: %s', async (code) => {
  const said: string[] = [];
  const status = await statusAfter(failing(code), { say: (sentence) => said.push(sentence) });
  expect([0, 130, ...FINAL_STATUSES]).not.toContain(status);
  expect(said).toEqual([`${code} A fault. A remedy.`, expect.stringContaining('tries again in 15 minutes')]);
});

it.each<ErrorCode>(['HELIO-1011', 'HELIO-4005', 'HELIO-6104'])('%s is left to the owner', async (code) => {
  await expect(statusAfter(failing(code))).rejects.toMatchObject({ code });
});

it('a service ends with its run, but not when the host stops the run', async () => {
  expect(await statusAfter(async () => ({ status: 0, isStoppedByHost: false }))).toBe(0);
  expect(await statusAfter(async () => ({ status: 0, isStoppedByHost: true }))).toBe(3);
});

it('the owner can stop a service that waits', async () => {
  const stop = new AbortController();
  const waiting = { signal: stop.signal, retryMs: 3_600_000, say: () => stop.abort() };
  expect(await statusAfter(failing('HELIO-4003'), waiting)).toBe(130);
});

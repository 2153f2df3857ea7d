import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { type CallLimits, ProcessPool } from '../../src/util/process-pool.ts';
import { SettingError } from '../../src/util/setting-error.ts';
import { scratch } from '../e2e/command.ts';

const ENTRY = new URL('./pool-process', import.meta.url);
const LIMITS: CallLimits = { cpuS: 600, wallS: 600, isShort: false };
const NEVER = new AbortController().signal;
const [alice, bob] = [{}, {}];

const callerOf =
  (pool: ProcessPool) =>
  (method: string, args: readonly unknown[] = [], limits: Partial<CallLimits> = {}, client = alice, signal = NEVER) =>
    pool.run({ client, method, args, input: 'the file', limits: { ...LIMITS, ...limits }, signal });
const call = callerOf(new ProcessPool(ENTRY));

it("reuses a process with the parent's current environment, and keeps the class of an error", async () => {
  const pid = await call('pid');
  vi.stubEnv('POOL_TEST', 'set');
  expect(await call('variable', ['POOL_TEST'])).toBe('set');
  vi.unstubAllEnvs();
  expect(await call('variable', ['POOL_TEST'])).toBeUndefined();
  const error = await call('refuse').catch((thrown: unknown) => thrown);
  expect(error).toBeInstanceOf(SettingError);
  expect(error).toMatchObject({ keys: ['seed'], code: 'HELIO-1001', what: 'The seed is odd.' });
  expect(await call('pid', [], {}, bob)).toBe(pid);
});

it.each([
  ['compute', { cpuS: 0.1 }, 'of CPU time'],
  ['block', { wallS: 0.1 }, 'takes more than'],
  ['fillBuffers', { memoryBytes: 50e6 }, 'needs more than 50'],
] as const)('ends the process of %s at its limit', async (method, limits, text) => {
  const pid = (await call('pid')) as number;
  await expect(call(method, ['/no/such/file'], limits)).rejects.toMatchObject({
    code: 'HELIO-1003',
    what: expect.stringContaining(text),
  });
  expect(() => process.kill(pid, 0)).toThrow('ESRCH');
});

it("survives a full heap, and applies the pool's memory limit to a call that has none", async () => {
  await expect(callerOf(new ProcessPool(ENTRY, 150e6))('fillBuffers')).rejects.toThrow('needs more than 150');
  vi.stubEnv('NODE_OPTIONS', '--max-old-space-size=48');
  const quiet = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  onTestFinished(() => {
    quiet.mockRestore();
    vi.unstubAllEnvs();
  });
  await expect(call('fillHeap')).rejects.toThrow('needs more memory than this host allows');
});

it("answers a client's other calls and other clients during slow calls, and limits each client", async () => {
  const folder = scratch();
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const [pool, file, left] = [new ProcessPool(ENTRY), path.join(folder, 'go'), new AbortController()];
  const own = callerOf(pool);
  const slow = [own('block', [file])];
  await own('pid');
  slow.push(own('block', [file]));
  const waiting = Array.from({ length: 6 }, () => own('pid', [], {}, alice, left.signal).catch(String));
  await expect(own('pid')).rejects.toThrow('busy');
  await own('pid', [], {}, bob);
  await own('pid', [], { isShort: true });
  left.abort();
  expect(await Promise.all(waiting)).toEqual(Array(6).fill(expect.stringContaining('cancelled')));
  const ofBob = own('block', [`${file}-never`], {}, bob).catch(String);
  await pool.cancel(bob);
  writeFileSync(file, '');
  expect(await Promise.all([ofBob, ...slow])).toEqual([expect.stringContaining('cancelled'), undefined, undefined]);
});

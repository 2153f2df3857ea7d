import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { compareSteps } from '../../../src/ml/engine-choice/compare-steps.ts';
import { type ProbeRequest, type ProbeResult, probeEngine } from '../../../src/ml/engine-choice/probe.ts';
import { selfTest } from '../../../src/ml/engine-choice/self-test.ts';

const request: ProbeRequest = { task: 'check', selection: { device: 'webgpu', mayFallBack: true }, threads: 1 };

it('accepts rounding, and rejects a wrong loss, a wrong gradient and NaN', () => {
  const steps = (gradNorm: number, ...losses: number[]) => losses.map((loss) => ({ loss, gradNorm }));
  const compare = (got: ReturnType<typeof steps>, precision = 'float32') =>
    compareSteps(got, steps(2, 5.5, 5), precision);
  expect(compare(steps(2.001, 5.5001, 5.001))).toBeUndefined();
  expect(compare(steps(2.02, 5.51, 5.01), 'bfloat16')).toBeUndefined();
  expect(compare(steps(2, 5.5, 5.02))).toBe("its loss at step 2 is 5.020, but the CPU's is 5.000");
  expect(compare(steps(2, 5.5, 5.5), 'bfloat16')).toMatch(/loss at step 2/);
  expect(compare(steps(4, 5.5, 5))).toMatch(/gradient norm at step 1/);
  expect(compare(steps(2, Number.NaN, 5))).toMatch(/is NaN/);
});

it('caches a result until the driver changes, and a failure for an hour', async () => {
  const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-self-test-'));
  vi.useFakeTimers({ toFake: ['Date'] });
  onTestFinished(() => {
    vi.useRealTimers();
    rmSync(home, { recursive: true });
  });
  const test = (driver: string, result: ProbeResult, retests = false) =>
    selfTest(
      request,
      [{ vendor: 'amd', name: 'Radeon', integrated: false, driver }],
      { environment: { HELIOTROPE_HOME: home }, say: () => {}, retests },
      async () => result,
    );
  const failed = { failure: 'out of memory' };
  expect([await test('1', {}), await test('1', failed)]).toEqual([{}, {}]);
  expect([await test('2', failed), await test('2', {})]).toEqual([failed, failed]);
  vi.advanceTimersByTime(3_600_001);
  expect([await test('1', failed), await test('2', {})]).toEqual([{}, {}]);
  expect(await test('1', failed, true)).toEqual(failed);
});

it.each<[ProbeResult, ProbeResult]>([
  [{ speedup: 0.5 }, {}],
  [{ failure: 'its adapter is slow' }, { failure: 'checked anew' }],
])('after a comparison with the result %j, a check gives %j', async (compared, checked) => {
  const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-self-test-'));
  onTestFinished(() => rmSync(home, { recursive: true }));
  const context = { environment: { HELIOTROPE_HOME: home }, say: () => {} };
  await selfTest({ ...request, task: 'compare' }, [], context, async () => compared);
  expect(await selfTest(request, [], context, async () => ({ failure: 'checked anew' }))).toEqual(checked);
});

it('repeats a failed test at once if the user named the engine', async () => {
  const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-self-test-'));
  onTestFinished(() => rmSync(home, { recursive: true }));
  const named = { ...request, selection: { ...request.selection, mayFallBack: false } };
  const test = (result: ProbeResult) =>
    selfTest(named, [], { environment: { HELIOTROPE_HOME: home }, say: () => {} }, async () => result);
  const failed = { failure: 'it needs libvulkan.so.1' };
  expect([await test(failed), await test({}), await test(failed)]).toEqual([failed, {}, {}]);
});

it.each([
  ['hangs', 'Atomics.wait(new%20Int32Array(new%20SharedArrayBuffer(4)),0,0)', 200, /^it did not finish in /],
  ['crashes', 'process.exit(7)', 60_000, /^it crashed \(exit code 7\)$/],
])('survives a test process that %s', async (_, code, timeoutMs, failure) => {
  const environment = { ...process.env, NODE_OPTIONS: `--import=data:text/javascript,${code}` };
  expect((await probeEngine(request, environment, undefined, timeoutMs)).failure).toMatch(failure);
});

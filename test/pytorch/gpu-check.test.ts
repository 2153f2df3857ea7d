import { expect, it } from 'vitest';
import { checkGpu, gpuFindings, type TrialRequest, type TrialResult } from '../../src/cli/doctor/gpu-check.ts';
import { HelioError } from '../../src/util/errors.ts';
import { forkedPython, PYTHON } from './python.ts';

const OPTIONS = { signal: new AbortController().signal, say: () => {} };

it.skipIf(PYTHON === undefined)('every check of `doctor --gpu` passes on the CPU', { timeout: 300_000 }, async () => {
  const env = { OMP_NUM_THREADS: '1' };
  const findings = await checkGpu({ kind: 'pytorch', python: forkedPython(), device: 'cpu', env }, OPTIONS);
  expect(findings.filter(({ ok }) => !ok)).toEqual([]);
  const [plain, paused, resumed, streamed, nf4, peak] = findings.map(({ found }) => found);
  const [, first, last] = /^loss ([\d.]+) to ([\d.]+)/.exec(plain!)!;
  // A device that trained nothing would differ by more than the self-test's tolerance.
  expect(Number(first) - Number(last)).toBeGreaterThan(0.06);
  for (const each of [paused, resumed, streamed]) expect(each).toContain(`to ${last};`);
  expect(resumed).not.toContain(`loss ${first}`);
  expect(streamed).toMatch(/4 layers streamed.*activation offloading/);
  expect(nf4).toContain('nf4 base');
  expect(peak).toMatch(/^not recorded by this device, planned/);
});

it.each<[string, (request: TrialRequest) => boolean, Partial<TrialResult> | HelioError]>([
  ['Resume', (request) => request.resumes === true, { steps: [5, 4].map((loss) => ({ loss, gradNorm: 1 })) }],
  [
    'Pause',
    (request) => 'pausesAfter' in request,
    { steps: [5, 4, Number.NaN, 2].map((loss) => ({ loss, gradNorm: 1 })) },
  ],
  ['Streamed base', (request) => request.streams === true, new HelioError('HELIO-2005', 'It crashed.', 'Retry.')],
  ['Peak memory', (request) => request.isLong === true, { peakBytes: 5e9 }],
])('a fault in "%s" fails only that check', async (name, isFaulty, fault) => {
  const trial = async (request: TrialRequest): Promise<TrialResult> => {
    if (isFaulty(request) && fault instanceof HelioError) throw fault;
    const losses = [5, 4, 3, 2].slice(request.resumes ? 2 : 0).slice(0, request.steps);
    const facts = { precision: 'bfloat16', plan: '', tokensPerS: 1, plannedBytes: 4e9, peakBytes: 4e9, notices: [] };
    return { ...facts, steps: losses.map((loss) => ({ loss, gradNorm: 1 })), ...(isFaulty(request) && fault) };
  };
  const findings = await gpuFindings(trial, OPTIONS);
  expect([findings.length, ...findings.filter(({ ok }) => !ok).map((each) => each.name)]).toEqual([6, name]);
});

it('a missing library gets its own remedy, and other faults ask for a report', async () => {
  const trial = async ({ quantization }: TrialRequest): Promise<TrialResult> => {
    throw new HelioError(quantization ? 'HELIO-4006' : 'HELIO-2005', 'It failed.', 'Run `pip install bitsandbytes`.');
  };
  const others = (await gpuFindings(trial, OPTIONS)).filter(({ fix }) => !fix!.includes('GPU report'));
  expect(others).toMatchObject([{ name: 'NF4 base', fix: 'Run `pip install bitsandbytes`.' }]);
});

/** Every use of a base, by engines that are told that it does not fit. The reference is an engine that holds it. */

import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { JOIN_DEFAULTS } from '../../src/api/join/options.ts';
import { joinRun } from '../../src/api/join.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { loadLanguageModel } from '../../src/coordinator/run/checkpoints/trained-model.ts';
import { trainBpe } from '../../src/data/bpe-training.ts';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { islandPath } from '../../src/exchange/protocol/messages.ts';
import { type ExplainedStatus, explainedStatus } from '../../src/exchange/protocol/status.ts';
import type { OwnerRules } from '../../src/island/core/platform.ts';
import { runIsland } from '../../src/island/node/run-island.ts';
import { pythonEnvironment } from '../../src/ml/accelerator/install/environment.ts';
import { openInference } from '../../src/ml/engine-choice/open-inference.ts';
import type { InferenceEngine } from '../../src/ml/inference/inference-engine.ts';
import { PyTorchInference } from '../../src/ml/pytorch/pytorch-inference.ts';
import { ROOT, scratch, startWarm } from '../e2e/command.ts';
import { expectVerified, verifiedRun, WAIT } from '../e2e/verified-run.ts';
import { writeRlRun } from '../real/rl-run.ts';
import { forkedPython, PYTHON } from './python.ts';
import { selectedCpu } from './selected-cpu.ts';

const SCRIPT = path.join(import.meta.dirname, 'scarce_memory.py');
const STEPS = 12;
const LINK = /heliotrope join '(https?:[^']+)'/;
/** Each failed attempt builds an error, and these waits are long. */
const LONG_WAIT = { ...WAIT, interval: 250 };
const folder = scratch();
const [base, scarcePython] = [path.join(folder, 'base'), path.join(folder, 'python')];

function useEnvironment(variables: Readonly<Record<string, string>>): void {
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
}

/** An island whose owner can pause it. */
async function home(link: string, name: string, python: string, onStep: () => void = () => {}) {
  const { addresses, run, invitation } = readLink(link);
  const [leave, said] = [new AbortController(), [] as string[]];
  let changed = (): void => {};
  const rules = {
    rest: null as ExplainedStatus | null,
    dutyShare: 1,
    watch: (watcher) => {
      changed = watcher;
    },
    stepped: onStep,
  } satisfies OwnerRules;
  const engine = { kind: 'pytorch', python, device: 'cpu' } as const;
  const ended = runIsland({
    routes: [{ url: `ws://${addresses[0]}${islandPath(run)}`, fingerprint: undefined, localAddress: undefined }],
    identity: await newIdentity(),
    software: 'heliotrope 0.0.0',
    stateFolder: () => path.join(folder, `${run}-${name}`),
    data: { kind: 'delivered' },
    engine,
    devices: { best: () => ({ engine, device: 'cpu' }), improved: new Promise(() => {}) },
    log: (sentence) => void said.push(sentence),
    ...{ name, invitation, rules, signal: leave.signal, threads: 1, device: 'cpu', cacheBytes: 2 ** 20 },
    ...{ patienceS: 600, evaluates: true, traceFile: undefined },
  }).catch((error: unknown) => void said.push(String(error)));
  onTestFinished(async () => {
    leave.abort();
    await ended;
  });
  return {
    count: (text: string): number => said.filter((sentence) => sentence.includes(text)).length,
    pause(isPaused: boolean): void {
      rules.rest = isPaused ? explainedStatus('away', 'paused-by-owner', 'Paused by you.') : null;
      changed();
    },
  };
}

describe.skipIf(PYTHON === undefined)('a streamed base', () => {
  beforeAll(() => {
    execFileSync(forkedPython(), [SCRIPT, 'base', base], { env: pythonEnvironment(process.env), stdio: 'ignore' });
    writeFileSync(path.join(base, 'tokenizer.json'), JSON.stringify(trainBpe(['to be'], 257)));
    const engine = `[ "$2" = heliotrope.engine ] && exec '${forkedPython()}' '${SCRIPT}' engine "$3"`;
    writeFileSync(scarcePython, `#!/bin/sh\n${engine}\nexec '${forkedPython()}' "$@"\n`, { mode: 0o755 });
  });

  it('is paused, handed over, validated and verified, and ends like a resident one', async () => {
    const start = (python: string) => {
      useEnvironment({ HELIOTROPE_PYTHON: python });
      return verifiedRun((root) => {
        const text = readFileSync(path.join(ROOT, 'data/austen/persuasion.txt'), 'utf8');
        writeFileSync(path.join(root, 'text.txt'), text.slice(0, 20_000));
        const runFile = {
          model: { base, lora: { rank: 2 }, quantization: 'nf4' },
          ...{ data: 'text.txt', islands: 1, batch: 2, context: 16, stop: { steps: STEPS } },
          inner: { optimizer: 'adamw', learningRate: 0.003 },
          outer: { innerSteps: 3, handOver: true },
          ...{ evaluation: { tokens: 64 }, checkpoints: { keepBest: false }, sample: { tokens: 1 } },
        };
        writeFileSync(path.join(root, 'tiny.yaml'), JSON.stringify(runFile));
        return path.join(root, 'tiny.yaml');
      });
    };
    const lossesOf = async (run: Awaited<ReturnType<typeof start>>) => {
      await expect.poll(() => run.run.stage.kind, LONG_WAIT).toBe('over');
      const { validationLoss }: Summary = JSON.parse(readFileSync(path.join(run.folder, 'summary.json'), 'utf8'));
      return validationLoss.onIslands ?? validationLoss;
    };
    const resident = await start(forkedPython());
    const alone = await home(resident.invitation, 'alone', forkedPython());
    const expected = await lossesOf(resident);
    expect(alone.count('streamed')).toBe(0);

    const streamed = await start(scarcePython);
    let steps = 0;
    const attic = await home(streamed.invitation, 'attic', scarcePython, () => ++steps === 4 && attic.pause(true));
    await expect.poll(() => attic.count('memory is free'), LONG_WAIT).toBe(1);
    const barn = await home(streamed.invitation, 'barn', scarcePython, () => ++steps === 8 && barn.pause(true));
    await expect.poll(() => barn.count('memory is free'), LONG_WAIT).toBe(1);
    attic.pause(false);
    const { before, after } = await lossesOf(streamed);
    expect([attic.count('6 layers streamed'), barn.count('6 layers streamed'), steps]).toEqual([2, 1, STEPS]);
    for (const name of ['attic', 'barn']) expectVerified(streamed, name);
    expect(before).toBeCloseTo(expected.before!, 4);
    expect(after).toBeCloseTo(expected.after!, 4);
    expect(after).toBeLessThan(before! - 0.05);
  });

  it('gives the scores and the text of a resident one, and leaves no file', async () => {
    const state = path.join(folder, 'evaluation');
    useEnvironment({ HELIOTROPE_PYTHON: scarcePython, HELIOTROPE_HOME: state });
    const { model, parameters } = loadLanguageModel(folder, base);
    const notices: string[] = [];
    const options = { purpose: 'scores', device: 'cpu', threads: 1 } as const;
    const streamed = await openInference(model, parameters, { ...options, notify: (each) => notices.push(each) });
    onTestFinished(() => streamed.release());
    expect(notices.at(-1)).toBe(`5 layers do not fit, so they are streamed from ${state}, which is slower.`);
    const resident = await PyTorchInference.create(
      { kind: 'pytorch', python: forkedPython(), device: 'cpu' },
      { model, parameters, threads: 1, isExact: true, storages: ['nf4'] },
    );
    onTestFinished(() => resident.release());
    const resultsOf = async (engine: InferenceEngine) => {
      const ids = Array.from({ length: 20 }, (_, i) => 7 * i);
      const results = [...(await engine.logLikelihoods([Uint32Array.from(ids)]))];
      for await (const token of engine.continue(ids, { temperature: 1 }, 1)) if (results.push(token) > 8) break;
      return results;
    };
    expect(await resultsOf(streamed)).toEqual((await resultsOf(resident)).map((each) => expect.closeTo(each, 3)));
    expect(readdirSync(state, { withFileTypes: true }).filter((each) => each.isFile())).toEqual([]);
  });

  it('generates rollouts that a streaming learner accepts', async () => {
    writeRlRun(folder, 2, {
      ...{ model: { base, lora: { rank: 2 } }, tokenizer: undefined, sample: { tokens: 1 } },
      // A third of all bytes are printable, so the rewards differ even within a small group.
      rl: {
        reward: { kind: 'regex', pattern: '^[ -~]' },
        maxTokens: 2,
        maxStaleness: 0,
        groupSize: 3,
        heldOutPrompts: 2,
      },
    });
    const host = startWarm(['serve', 'rl.yaml', '--port', '0', '--no-lan'], folder, {
      HELIOTROPE_PYTHON: forkedPython(),
    });
    const leave = new AbortController();
    onTestFinished(() => {
      leave.abort();
      host.child.kill('SIGKILL');
    });
    await host.said(LINK);
    const join = async (role: 'learner' | 'rollout'): Promise<void> => {
      const said: string[] = [];
      const options = {
        name: role,
        role,
        state: path.join(folder, role),
        threads: 1,
        selected: selectedCpu(scarcePython),
      };
      const context = {
        environment: process.env,
        signal: leave.signal,
        notify: (each: string) => void said.push(each),
      };
      const result = await joinRun(LINK.exec(host.stderr())![1]!, { ...JOIN_DEFAULTS, ...options }, context);
      expect(result?.ending, said.join('\n')).toBe('finished');
      expect(said.join('\n')).toMatch(/\d layers streamed/);
    };
    await Promise.all([
      host.done.then(({ status, stderr }) => expect(status, stderr).toBe(0)),
      join('learner'),
      join('rollout'),
    ]);
    const { rl }: Summary = JSON.parse(readFileSync(path.join(folder, 'runs/rl/summary.json'), 'utf8'));
    expect(rl).toMatchObject({ groups: { accepted: 8, rejected: 0 } });
  });
});

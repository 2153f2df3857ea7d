import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Content } from '../../src/exchange/protocol/frame.ts';
import type { CoordinatorMessage, IslandMessage } from '../../src/exchange/protocol/messages.ts';
import type { RlPrompts, RlRollouts } from '../../src/exchange/protocol/rl.ts';
import { rlSchema } from '../../src/exchange/protocol/run-file/rl.ts';
import { type ExplainedStatus, explainedStatus } from '../../src/exchange/protocol/status.ts';
import { OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../src/exchange/protocol/versions.ts';
import { islandMemoryNeed } from '../../src/island/core/memory-need.ts';
import type { CoordinatorConnection, Incoming, OwnerRules } from '../../src/island/core/platform.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import { IslandSession } from '../../src/island/runtime.ts';
import { type RolloutPlatform, RolloutTrainer } from '../../src/island/trainer/rollout-trainer.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { fragmentsOf, modelOf } from '../../src/ml/layout/layout.ts';
import { type LanguageConfig, parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters, type ParameterArrays } from '../../src/ml/tensor/parameters.ts';
import { layOutSafetensors } from '../../src/ml/tensor/safetensors-layout.ts';
import { inMemory } from '../../src/ml/tensor/tensor-source.ts';
import { StepInterrupted } from '../../src/ml/training/step-interrupted.ts';
import { maxDifference, recomputed } from '../ml/rl/decoder-contract.ts';
import { fakeHost, realExchange } from './fakes.ts';
import { jobOf } from './training-reference.ts';

/** A real session, exchange and engine, with a scripted coordinator. Each step is one forward pass. */

const SIZES = { kind: 'text', vocabularySize: 32 } as const;
const job = { ...jobOf({ model: { layers: 1, width: 16, heads: 2 } }), rl: rlSchema.parse({ groupSize: 4 }) };
const model = modelOf(job, SIZES) as LanguageConfig;
const fragments = fragmentsOf(model, job.outer);
/** Policy versions 0 and 1, whose log-probabilities differ clearly. */
const VERSIONS = [1, 2].map((seed): ParameterArrays => {
  const initial = initializeParameters(parametersOf(model), seed);
  return new Map([...initial].map(([name, data]) => [name, data.map((x) => 4 * x)]));
});

const platformWith = (change: Partial<RolloutPlatform> = {}): RolloutPlatform => ({
  runtime: async () => nodeRuntime(),
  dataSizes: () => SIZES,
  openBase: () => expect.unreachable(),
  say: () => {},
  ...change,
});

const told = (message: CoordinatorMessage): Incoming => ({ kind: 'told', message });
function received(content: Content, parameters?: ParameterArrays): Incoming {
  const floats = fragments[0]!.tensors.flatMap(({ name }) => [...(parameters?.get(name) ?? [])]);
  return { kind: 'received', hash: '', sinceMs: 0, payload: new Uint8Array(Float32Array.from(floats).buffer), content };
}
const place = (version: number): Incoming =>
  told({ kind: 'place', fragment: 0, version, stepsUntilDue: 1, round: version });

function joining(fragmentsSent: number[]): Incoming[] {
  let offset = 0;
  const tensors = fragments[0]!.tensors.map(({ name, elements }) => {
    const { shape } = parametersOf(model).find((spec) => spec.name === name)!;
    offset += elements;
    return { name, shape: [...shape], role: 'other', fragment: 0, offset: offset - elements } as const;
  });
  return [
    { kind: 'connected' },
    told({ kind: 'challenge', protocol: PROTOCOL_VERSION, oldest: OLDEST_PROTOCOL, nonce: 'a'.repeat(32), run: 'r' }),
    told({ kind: 'admitted', protocol: PROTOCOL_VERSION, capabilities: ['prompt-fields'], run: 'r', leaseS: 10 }),
    told({
      ...{ kind: 'welcome', run: 'r', role: 'rollout', manifest: { tensors }, hostKey: '', job },
      data: { kind: 'delivered', path: '/v1/data', token: 'a-token-of-this-island' },
      ...{ shard: { index: 0, count: 1 }, restore: null, beginnings: [], fragments: fragmentsSent },
    }),
  ];
}

const PROMPT = [3, 14, 15];
const prompts = (id: number): RlPrompts => ({
  ...{ kind: 'rl-prompts', prompts: [{ id, tokens: PROMPT, seed: id }] },
  ...{ completions: 4, temperature: 1, maxTokens: 8, stopTokens: [] },
});

/** Starts an island at version 0. `afterStep` runs between two forward passes. */
function start(afterStep: (step: number) => void | Promise<void>) {
  const script: Incoming[] = [
    ...joining([0]),
    received({ kind: 'preparation' }),
    place(0),
    received({ kind: 'global', fragment: 0, version: 0, runStep: 0 }, VERSIONS[0]),
    told({ kind: 'start' }),
    told(prompts(1)),
  ];
  const sent: IslandMessage[] = [];
  const connection: CoordinatorConnection = {
    ...{ transfer: async () => {}, wake() {}, sleep() {}, awaken() {}, close() {}, beginnings: [] },
    send: (message) => void sent.push(message),
    next: async () => script.shift() ?? nextTurn('timeout'),
  };
  const counted = { steps: 0, tokens: 0 };
  const rules: OwnerRules & { rest: ExplainedStatus | null } = {
    ...{ rest: null, dutyShare: 1, watch() {} },
    stepped(tokens) {
      counted.tokens += tokens;
      void afterStep(++counted.steps);
    },
  };
  const trainer = new RolloutTrainer(platformWith(), 0);
  const ended = new IslandSession(fakeHost({ rules }), connection, trainer, realExchange()).run();
  onTestFinished(async () => {
    script.push(told({ kind: 'stop', reason: 'finished' }));
    expect(await ended).toBe('finished');
    await trainer.release();
  });
  const until = async (isIt: (message: IslandMessage) => boolean): Promise<IslandMessage> => {
    while (!sent.some(isIt)) await Promise.race([nextTurn(), ended]);
    return sent.find(isIt)!;
  };
  const group = (id: number) => until((m) => m.kind === 'rl-rollouts' && m.id === id) as Promise<RlRollouts>;
  const uploaded = () => sent.flatMap((message) => (message.kind === 'rl-rollouts' ? [message.id] : []));
  return { script, sent, rules, counted, until, group, uploaded };
}

async function errorUnder(version: number, { completions: [completion] }: RlRollouts): Promise<number> {
  const { tokens, logProbs } = completion!;
  return maxDifference(logProbs, await recomputed({ model, parameters: VERSIONS[version]! }, PROMPT, tokens, 1));
}

describe('a rollout island', () => {
  it('finishes a group with the version that it began with, and uses a new version for the next', async () => {
    const island = start((step) => {
      if (step !== 2) return;
      const content = {
        kind: 'merged',
        fragment: 0,
        version: 1,
        runStep: 1,
        form: 'parameters',
        codec: 'f32',
      } as const;
      island.script.push(place(1), received(content, VERSIONS[1]));
    });
    const first = await island.group(1);
    await island.until((message) => message.kind === 'rl-request' && message.version === 1);
    expect(island.sent.filter(({ kind }) => kind === 'rl-request').at(-1)).toEqual({
      ...{ kind: 'rl-request', version: 1, groups: 8 },
    });
    island.script.push(told(prompts(2)));
    const second = await island.group(2);
    expect([first.version, second.version, first.quantized]).toEqual([0, 1, false]);
    expect(await errorUnder(0, first)).toBeLessThan(2e-4);
    expect(await errorUnder(1, second)).toBeLessThan(2e-4);
    expect(await errorUnder(0, second)).toBeGreaterThan(0.1);
    expect(island.counted).toEqual({ steps: 16, tokens: 64 });
    expect(island.sent.map(({ kind }) => kind)).not.toContain('due');
  });

  it('stops after the current token when its owner pauses it, and takes new work afterwards', async () => {
    const island = start((step) => {
      if (step === 3) island.rules.rest = explainedStatus('away', 'policy', 'the sun has set');
    });
    await island.until((message) => message.kind === 'standing' && message.state === 'away');
    island.rules.rest = null;
    await island.until((message) => message.kind === 'standing' && message.state === 'training');
    expect(island.counted.steps).toBe(3);
    island.script.push(told({ kind: 'start' }), told(prompts(2)));
    expect(await errorUnder(0, await island.group(2))).toBeLessThan(2e-4);
    expect(island.uploaded()).toEqual([2]);
  });

  it('drops unfinished work when its connection is lost, and keeps its role', async () => {
    const island = start((step) => {
      if (step === 3) island.script.push({ kind: 'lost' }, ...joining([]), told({ kind: 'start' }), told(prompts(2)));
    });
    expect(await errorUnder(0, await island.group(2))).toBeLessThan(2e-4);
    expect(island.uploaded()).toEqual([2]);
    expect(island.sent.findLast(({ kind }) => kind === 'hello')).toMatchObject({ role: 'rollout' });
  });
});

it("stops loading the base at the owner's pause, and loads it again for the next request", async () => {
  const adapted = { ...job, model: { ...job.model, lora: { rank: 2, alpha: 2 } } } as typeof job;
  const withAdapters = modelOf(adapted, SIZES);
  const cut = fragmentsOf(withAdapters, adapted.outer);
  const frozen = parametersOf(withAdapters).filter((spec) => spec.frozen === true);
  const file = layOutSafetensors(
    new Map(frozen.map(({ name, shape }) => [name, inMemory(shape, VERSIONS[0]!.get(name)!)])),
  );
  const base = new Uint8Array(Buffer.concat([...file.pieces()].map((piece) => Buffer.from(piece))));
  const platform = Object.assign(new NodeTrainerPlatform(), { dataSizes: () => SIZES, memoryBytes: () => 4e9 });
  let [reads, allowedReads] = [0, 3];
  platform.mustYield = () => ++reads > allowedReads;
  const trainer = new RolloutTrainer(platform);
  onTestFinished(() => trainer.release());
  const assignment = { job: adapted, fragments: cut, base, threads: 1, device: 'cpu' };
  await trainer.prepare(assignment as never, [new Float32Array(cut[0]!.elements)]);
  expect(reads).toBe(4);
  await expect(trainer.generate(prompts(1))).rejects.toThrow(StepInterrupted);
  allowedReads = Number.POSITIVE_INFINITY;
  expect(await trainer.generate({ ...prompts(1), maxTokens: 1 })).toMatchObject({ isDone: true });
});

describe('on a small machine', () => {
  // 17.3 million parameters take 69 MB in float32.
  const wide = { ...jobOf({ model: { layers: 1, width: 1024, heads: 8, hiddenWidth: 4256 } }), rl: job.rl };
  const cut = fragmentsOf(modelOf(wide, SIZES), wide.outer);

  it.each([
    { memoryBytes: 4e8, quantized: true, said: ['generating with int8 weights, to fit in 400 MB of memory'] },
    { memoryBytes: 4e9, quantized: false, said: [] },
  ])('quantizes weights that do not fit: $memoryBytes bytes', async ({ memoryBytes, quantized, said }) => {
    const lines: string[] = [];
    const trainer = new RolloutTrainer(platformWith({ memoryBytes: () => memoryBytes, say: (s) => lines.push(s) }));
    onTestFinished(() => trainer.release());
    const assignment = { job: wide, fragments: cut, base: null, threads: 1, device: 'cpu' };
    await trainer.prepare(assignment as never, [new Float32Array(cut[0]!.elements)]);
    expect(await trainer.generate({ ...prompts(1), maxTokens: 1 })).toMatchObject({ quantized, isDone: true });
    expect(lines).toEqual(said);
  });

  it('needs one byte per parameter to be admitted', () => {
    const [generating, training] = [islandMemoryNeed(wide, cut, 'rollout')!, islandMemoryNeed(wide, cut, 'learner')!];
    expect(generating.residentBytes).toBe(cut[0]!.elements);
    expect(training.residentBytes).toBeGreaterThanOrEqual(12 * cut[0]!.elements);
  });
});

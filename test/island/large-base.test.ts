import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { PLAN_DEFAULTS, type PlanOptions, planResultOf, planTraining } from '../../src/api/plan.ts';
import { checkCombinations } from '../../src/coordinator/config/checks/combination-checks.ts';
import { whyUnverifiable } from '../../src/coordinator/run/verification/verifiable.ts';
import { requireTabMemory } from '../../src/island/browser/memory-limit.ts';
import { islandMemoryNeed } from '../../src/island/core/memory-need.ts';
import { DEFAULT_BASE_CACHE_BYTES } from '../../src/island/node/storage/base-cache.ts';
import { maxDownloadBytes } from '../../src/island/transport/download-limits.ts';
import { LeaseMonitor } from '../../src/market/agents/tenant/lease-monitor.ts';
import { type Conditions, wantsFor } from '../../src/market/agents/tenant/requirements.ts';
import { screen } from '../../src/market/core/matching/screen.ts';
import type { Offer } from '../../src/market/core/model/state.ts';
import { capabilityAttributes, type OfferTerms, orderRequirementsSchema } from '../../src/market/core/model/terms.ts';
import { offeredCapabilities } from '../../src/ml/engine-choice/offered-capabilities.ts';
import { EMBEDDED_CPU } from '../../src/ml/engine-choice/selection.ts';
import { BEGIN_S, keyOf, OFFER, World } from '../market/world.ts';
import { largeJob, QWEN3_8B, QWEN3_8B_PARAMETERS } from './large-job.ts';

const NF4 = largeJob({ quantization: 'nf4' });

describe('plan, for Qwen3-8B on 8 GB cards,', () => {
  function plan(options: Partial<PlanOptions>) {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-plan-'));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    writeFileSync(path.join(folder, 'config.json'), JSON.stringify(QWEN3_8B));
    const given = { islands: '4', device: 'rtx-4060', up: 20, tokens: 3e7, lora: 16, sequenceLength: 2_048 } as const;
    return planResultOf(planTraining(folder, { ...PLAN_DEFAULTS, ...given, ...options }, () => {}));
  }

  it('fits an nf4 base on one card, and exchanges only the adapter', () => {
    const { question, plan: found, verdict } = plan({ quantization: 'nf4' });
    // The adapter's size is PEFT's, for rank 16 on all linear layers.
    expect(question.model).toMatchObject({ parameters: QWEN3_8B_PARAMETERS, adapter: { parameters: 43_646_976 } });
    expect(verdict.works).toBe(true);
    expect(found).toMatchObject({ islands: [{ count: 4, devices: 1, fits: true }], loss: null });
    expect(found.bytesPerMerge).toBeLessThan(43_646_976);
  });

  it.each([{ quantization: 'int8' }, { sequenceLength: 8_192 }] as const)(
    'streams layers with %j, and is slower',
    (options) => {
      const [held, streamed] = [{}, options].map((each) => plan(each).plan.islands[0]!);
      expect([held!.gpuPlan!.streamedLayers, streamed!.gpuPlan!.streamedLayers > 0]).toEqual([0, true]);
      expect(streamed!.tokensPerS).toBeLessThan(held!.tokensPerS);
    },
  );

  it('does not fit 32,768 tokens', () => {
    expect(plan({ sequenceLength: 32_768 }).verdict).toMatchObject({ works: false, obstacles: [{ kind: 'memory' }] });
  });
});

describe('the market, for Qwen3-8B,', () => {
  const PC = { ...OFFER, accelerator: 'rtx4060', acceleratorMemoryGB: 8.6, attributes: capabilityAttributes(['nf4']) };
  function fails(change: Partial<OfferTerms>, job = NF4, options: Conditions = {}) {
    const wants = orderRequirementsSchema.parse(wantsFor(job, 1, QWEN3_8B_PARAMETERS, options));
    return screen(new World().market, { provider: keyOf('pc'), terms: { ...PC, ...change } } as Offer, wants, BEGIN_S)
      .fails;
  }

  it('rents a PC with an 8 GB card and 16 GB of RAM', () => {
    expect([fails({}), fails({}, largeJob())]).toEqual([[], []]);
  });

  it('excludes machines that cannot train it, whatever else the tenant asks for', () => {
    expect(fails({ acceleratorMemoryGB: 6.4 }, NF4, { minGpuMemory: 4 })).toEqual(['accelerator']);
    expect(fails({}, largeJob({ quantization: 'int8' }))).toEqual(['accelerator']);
    expect(fails({ accelerator: null, memoryGB: 4 })).toEqual(['memory']);
    expect(fails({ attributes: { tier: 'a' } }, NF4, { attribute: { tier: 'a' } })).toEqual(['attributes']);
  });

  it('does not ask for float32 memory for a base of three of its layers either', () => {
    const job = largeJob();
    const config = { ...QWEN3_8B, num_hidden_layers: 3 };
    // 1.8 billion parameters take 7.3 GB in float32.
    const { memoryGB } = wantsFor({ ...job, model: { ...job.model, config } }, 1, 1.83e9, {});
    expect(memoryGB).toBeGreaterThan(1.83);
    expect(memoryGB).toBeLessThan(4);
  });

  it('gives an island time to start PyTorch before it joins', () => {
    const monitor = new LeaseMonitor(16e9, true);
    const states = [0, 100, 300].map((atS) => monitor.observe({ id: 'l', provider: 'p' }, [], atS, atS)?.state);
    expect(states).toEqual([undefined, undefined, 'not-connected']);
  });

  it('is verified by steps', () => {
    for (const job of [NF4, largeJob()]) expect(whyUnverifiable(job, 0)).toBeUndefined();
  });
});

const WITH_TRANSFORMERS = ['transformers', 'any-model-type', 'router-loss'];
const WITHOUT_PYTORCH = ['modules-to-save', 'token-rows', 'attn-factor', 'prompt-fields'];

it.each([
  [{}, ['torch', 'transformers', 'peft', 'bitsandbytes'], [...WITH_TRANSFORMERS, 'nf4', 'dpo', 'expert-lora']],
  [{}, ['torch', 'transformers'], ['dpo', 'expert-lora']],
  [{}, ['torch', 'transformers', 'accelerate'], ['classifiers', 'dpo', 'expert-lora']],
  [{}, ['bitsandbytes'], []],
  [{ engine: 'embedded' }, ['torch'], []],
] as const)('a provider with %j and the packages %j offers %j', async (options, found, expected) => {
  const offered = await offeredCapabilities(EMBEDDED_CPU, options, { HELIOTROPE_PYTHON: 'python' }, async () => found);
  expect(offered.toSorted()).toEqual([...expected, ...WITHOUT_PYTORCH].toSorted());
});

it('an island downloads and caches nine billion 16-bit weights', () => {
  expect(Math.min(maxDownloadBytes({ kind: 'base' }, undefined), DEFAULT_BASE_CACHE_BYTES)).toBeGreaterThan(18e9);
});

it('a base needs no RAM on a GPU island, and is too large for a tab', () => {
  expect(
    islandMemoryNeed(largeJob({ quantization: 'none' }), undefined, undefined, 'cuda')!.residentBytes,
  ).toBeLessThan(1e9);
  expect(() => requireTabMemory(islandMemoryNeed(largeJob(), undefined)!)).toThrow('a browser tab can use at most');
});

it('DP-SGD is refused with a feature that needs PyTorch', () => {
  const inner = { ...NF4.inner, differentialPrivacy: { epsilon: 8 } as never };
  const data = { ...NF4.data, packing: false };
  // A run file with DP-SGD gets no hand-over by default.
  const outer = { ...NF4.outer, handOver: false };
  expect(() => checkCombinations({ ...NF4, inner, data, outer })).toThrow(/DP-SGD.*nf4/);
  expect(() => checkCombinations({ ...largeJob(), inner, data, outer })).not.toThrow();
});

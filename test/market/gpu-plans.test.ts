/** Offers for a base that is larger than their GPU. Sizes follow from the shapes of Qwen3-32B, at 0.5625 bytes in NF4. */
import { describe, expect, it } from 'vitest';
import { MODELS } from '../../bench/gpu-trace/cases.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { type Conditions, wantsFor } from '../../src/market/agents/tenant/requirements.ts';
import { bidsOn } from '../../src/market/core/matching/bidding.ts';
import { screenAll, screeningSentences } from '../../src/market/core/matching/screen.ts';
import type { Market, Offer } from '../../src/market/core/model/state.ts';
import { type OfferTerms, offerSchema, orderRequirementsSchema } from '../../src/market/core/model/terms.ts';
import { largeJob } from '../island/large-job.ts';
import { BEGIN_S, keyOf, OFFER, World } from './world.ts';

const PARAMETERS = 32.8e9;
const LORA = largeJob({ ...MODELS['qwen3-32b'], lora: { rank: 8, alpha: 16 } });
const FLOP_PER_S = 80e12;

const pc = (acceleratorMemoryGB: number, memoryGB = 32, diskGB = 54, more: Partial<OfferTerms> = {}): OfferTerms =>
  offerSchema.parse({
    ...OFFER,
    ...{ accelerator: 'rtx', acceleratorMemoryGB, memoryGB, gpuHost: { memoryGB, diskGB } },
    speeds: [{ flopPerToken: 1e9, flopPerS: FLOP_PER_S }],
    ...more,
  });

const wantsOf = (job: Job = LORA, options: Conditions = {}, parameters = PARAMETERS) =>
  orderRequirementsSchema.parse(wantsFor(job, 1, parameters, options));

function screening(offers: readonly OfferTerms[], wants = wantsOf()) {
  const entries = offers.map((terms, i) => [keyOf(`${i}`), { provider: keyOf(`${i}`), terms } as Offer] as const);
  return screenAll({ ...new World().market, offers: new Map(entries) as unknown as Market['offers'] }, wants, BEGIN_S);
}
const fails = (offer: OfferTerms, wants = wantsOf()) =>
  screening([offer], wants).excluded.map(({ condition }) => condition);
const speedOf = (offer: OfferTerms): number =>
  bidsOn({ id: 'o', wants: wantsOf(), room: 1 }, offer, [], { noticeS: 0, validS: 60 }, BEGIN_S)[0]!.tokensPerS;

describe('for a base of 32 B parameters,', () => {
  it('a GPU that holds it bids its full speed, and one that streams it less, most of all from disk', () => {
    const computeS = (6 * PARAMETERS) / FLOP_PER_S;
    expect(speedOf(pc(25.7))).toBeCloseTo(1 / computeS, 6);
    // A 16 GB card streams 13 to 17.6 GB, twice per pass of 2,048 or 4,096 tokens, at 12 GB/s.
    const fromRamS = 1 / speedOf(pc(17.1)) - computeS;
    expect(fromRamS).toBeGreaterThan((2 * 13) / 12 / 4_096);
    expect(fromRamS).toBeLessThan((2 * 17.6) / 12 / 2_048);
    expect((1 / speedOf(pc(17.1, 8)) - computeS) / fromRamS).toSatisfy((times: number) => times > 3 && times <= 4);
  });

  it('screening prefers the GPU that holds it, and says that the other speed is modelled', () => {
    const found = screening([pc(12.8), pc(25.7)]);
    expect(found.fit.map(({ offer }) => offer.terms.acceleratorMemoryGB)).toEqual([25.7, 12.8]);
    expect(screeningSentences(found, wantsOf())[1]).toMatch(/^1 of them would stream the base.*modelled/);
  });

  it("an offer is judged by its RAM and its owner's disk limit", () => {
    // Without offloading, the checkpoints of 2,048 tokens take 2.7 GB more of the GPU.
    expect([fails(pc(6.4)), fails(pc(6.4, 6)), fails(pc(4))]).toEqual([[], ['memory'], ['accelerator']]);
    // An 80 GB GPU would store the base with 16 bits.
    expect([fails(pc(12.8, 32, 20)), fails(pc(85)), fails(pc(85, 32, 90))]).toEqual([['memory'], ['memory'], []]);
  });

  it("the tenant's own conditions still hold", () => {
    expect(fails(pc(12.8), wantsOf(LORA, { minGpuMemory: 16 }))).toEqual(['accelerator']);
    expect(fails(pc(12.8), wantsOf(LORA, { machines: { islands: 1, memoryGB: 48 } }))).toEqual(['memory']);
  });

  it('an island of an earlier version, which cannot stream, must hold it', () => {
    const earlier = (cardGB: number) => pc(cardGB, 64, 54, { gpuHost: undefined });
    expect([fails(earlier(12.8)), fails(earlier(25.7))]).toEqual([['accelerator'], []]);
  });
});

it('pretraining 2 B parameters, with 24 GB of state, needs GPUs that can pool that much', () => {
  const job = { ...largeJob(), model: { architecture: 'llama', layers: 36, width: 2_048, heads: 16 } } as const;
  const wants = wantsOf(job, {}, 2e9);
  const [one, four] = [1, 4].map((acceleratorCount) => pc(17.1, 128, 500, { acceleratorCount }));
  expect([fails(one!, wants), fails(four!, wants)]).toEqual([['accelerator'], []]);
  // Such an island was never judged by its GPU, and may train on its CPU.
  expect(fails(pc(8, 128, 500, { gpuHost: undefined }), wants)).toEqual([]);
});

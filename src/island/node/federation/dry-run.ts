import { shapeOf, unpack } from '../../../exchange/outer/fragments/fragments.ts';
import { weightInMerge } from '../../../exchange/outer/merge.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { newIdentity } from '../../../exchange/protocol/identity.ts';
import type { IslandMessage } from '../../../exchange/protocol/messages.ts';
import type { Site } from '../../../exchange/protocol/secure-sum.ts';
import type { EngineChoice } from '../../../ml/pytorch/engine-choice.ts';
import { inMemory, type TensorSource } from '../../../ml/tensor/tensor-source.ts';
import { FragmentExchange } from '../../core/fragment-exchange.ts';
import { type Masked, SecAggClient } from '../../features/secagg/client.ts';
import { LocalTrainer } from '../../trainer/local-trainer.ts';
import { NodeTrainerPlatform } from '../trainer/platform.ts';
import type { RunOfferWithModel } from './read-terms.ts';

/** The update that a federation site would upload for its first round. */
export interface FirstRound {
  readonly steps: number;
  readonly tokens: number;
  /** Training loss at the first and last step. */
  readonly loss: readonly [first: number, last: number];
  /** Parameter change per tensor name. With secure aggregation, this is never sent unmasked. */
  readonly update: ReadonlyMap<string, TensorSource>;
  /** One upload per fragment, with the hash that identifies it in the site's audit log. */
  readonly sent: readonly {
    readonly content: Readonly<Record<string, unknown>>;
    readonly payload: Uint8Array;
    /** The secret shares that accompany a masked update. */
    readonly shares?: IslandMessage & { readonly kind: 'shares' };
  }[];
}

/**
 * Trains a site's first round on its own data and encodes the update, without sending anything. With secure
 * aggregation, the other sites are simulated, since masks are random anyway.
 * @param folder scratch folder for training
 */
export async function trainFirstRound(
  { terms, job, preparation, model }: RunOfferWithModel,
  island: string,
  files: readonly string[],
  folder: string,
  threads: number,
  engine: EngineChoice = { kind: 'embedded' },
): Promise<FirstRound> {
  const platform = new NodeTrainerPlatform();
  platform.useEngine(engine);
  const trainer = new LocalTrainer(platform);
  const { fragments, parameters, base } = model;
  try {
    await trainer.prepare(
      {
        run: terms.run,
        job,
        fragments,
        island,
        data: {
          access: { kind: 'own', paths: files },
          offer: { kind: 'private' },
          shard: { index: 0, count: 1 },
          evaluates: true,
        },
        preparation,
        base,
        threads,
        device: 'cpu',
        stateFolder: folder,
      },
      parameters,
    );
    const steps = Math.min(job.outer.innerSteps, job.stop.steps);
    const losses: number[] = [];
    let tokens = 0;
    while (losses.length < steps) {
      const result = await trainer.step();
      if (result === null) continue;
      losses.push(result.loss);
      tokens += result.tokens;
    }
    const exchange = new FragmentExchange(fragments, job.outer, parameters);
    const masks =
      job.outer.secureAggregation === undefined
        ? undefined
        : await simulatedSum(job.outer.secureAggregation.minSites, terms.run, island);
    const update = new Map<string, TensorSource>();
    const sent: FirstRound['sent'][number][] = [];
    for (const [fragment, layout] of fragments.entries()) {
      const own = await trainer.snapshot(fragment);
      for (const [name, moved] of unpack(
        layout,
        own.map((value, i) => value - parameters[fragment]![i]!),
      ))
        update.set(name, inMemory(shapeOf(layout.tensors.find((tensor) => tensor.name === name)!), moved));
      const content = { kind: 'contribution', fragment, version: 0, round: 1, steps, tokens };
      if (masks === undefined) {
        const { payload, ...form } = exchange.contribute(fragment, own, 1);
        sent.push({ content: { ...content, ...form, sha256: await contentHash(payload) }, payload });
        continue;
      }
      const wholeWeight = weightInMerge(job.outer, { island, tokens, steps });
      const { hiding, shares }: Masked = await masks.site.mask(
        terms.run,
        job.outer,
        0,
        { session: '0-0', sites: masks.sites, wholeWeight },
        { fragment, round: 1, steps, tokens, model: 'dry run' },
      );
      const { payload, ...form } = exchange.contributeMasked(fragment, own, hiding).encoded;
      const hash = await contentHash(payload);
      sent.push({ content: { ...content, ...form, sha256: hash }, payload, shares: { ...shares, hash } });
    }
    return { steps, tokens, loss: [losses[0]!, losses.at(-1)!], update, sent };
  } finally {
    await trainer.release();
  }
}

/** A secure sum over this site and simulated ones, `count` in total. */
async function simulatedSum(
  count: number,
  run: string,
  island: string,
): Promise<{ readonly site: SecAggClient; readonly sites: Site[] }> {
  const members = await Promise.all(
    Array.from({ length: count }, async (_, i) => {
      const identity = await newIdentity();
      const name = i === 0 ? island : `made-up-${i}`;
      const site = new SecAggClient(name, identity);
      return { site, entry: { island: name, key: identity.publicKey, ...(await site.maskingKey(run)) } };
    }),
  );
  return { site: members[0]!.site, sites: members.map(({ entry }) => entry) };
}

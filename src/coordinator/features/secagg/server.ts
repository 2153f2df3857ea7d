import { requireMasking } from '../../core/membership/admission.ts';
import type { Pulling } from '../../core/state.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import { SecureSums } from './server-sums.ts';

/** Secure aggregation: islands upload masked updates, and only their sum is unmasked. */
export function secaggFeature(context: FeatureContext): ServerFeature {
  const { options, state, take } = context;
  const sums = new SecureSums(options, context);
  return {
    messages: {
      async masking(peer, island, { kind, ...masking }) {
        await requireMasking(options.run, { island, key: peer.key, masking });
        take({ kind, island, masking });
      },
      shares: (_, island, message) => sums.handIn(island, message),
      witnessed: (_, island, message) => sums.witness(island, message),
      unmasked: (_, island, message) => sums.answer(island, message),
    },
    effects: {
      // First persists that these rounds may be unmasked, so that no sum reuses them after a restart.
      unmask: (effect) => options.store.flush().then(() => sums.ask(effect)),
    },
    async storeMasked(island, { fragment, version, steps, tokens, signature }, { hash, payload }) {
      // An update for an earlier sum is dropped; the island has also been pulled for the current one.
      if (!sums.isPart(fragment, island, { version, steps, tokens, hash, signature })) return false;
      const { sum } = state().fragments[fragment]!.stage as Pulling;
      await options.aggregation.contributeMasked(fragment, sum!.session, island, payload);
      return true;
    },
    merge({ fragment }) {
      const sum = sums.take(fragment);
      return sum && options.aggregation.mergeSum(fragment, sum);
    },
    onMerged(_, { within }) {
      if (within !== undefined) sums.measured(within);
    },
  };
}

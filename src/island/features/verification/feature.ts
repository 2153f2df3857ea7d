import { isSignedBy } from '../../../protocol/identity.ts';
import type { CoordinatorMessage } from '../../../protocol/messages.ts';
import { receiptText } from '../../../protocol/receipts.ts';
import type { IslandPlatform } from '../../core/platform.ts';

import type { IslandFeature } from '../../core/session/feature.ts';
import { CommitmentLog } from './commitment-log.ts';
import { releasedHostHooks } from './released-hosts.ts';

/** Verification of sampled steps, if the host asks for it in its first welcome. */
export const stepChecksFeature: IslandFeature = {
  messages: { challenges: (turn, message) => turn.effect(message) },
  session(context) {
    let log: CommitmentLog | undefined;
    return {
      effects: { challenges: (message) => log?.onChallenges(message) },
      onWelcome(welcome) {
        const { run, commits } = welcome;
        const store = commits === true ? context.platform.answers?.(run) : undefined;
        if (!context.state.prepared) log = store && new CommitmentLog(context, store);
        log?.hooks.onWelcome(welcome);
      },
      onStep: (...step) => log?.hooks.onStep(...step),
      beforeMerges: async () => log?.hooks.beforeMerges(),
      stepDelayMs: () => log?.hooks.stepDelayMs() ?? 0,
      encode: (...update) => log?.hooks.encode(...update),
      delaysEnd: () => log?.hooks.delaysEnd() ?? false,
    };
  },
};

/**
 * Verification of rounds, by hosts without `step-checks`. The island commits to each round, reveals its optimizer state when the host recomputes one
 * (the trainer retains it in `work-record.ts`), and stores the host's receipts.
 */
export const verificationFeature: IslandFeature = {
  messages: {
    'show-moments': (turn, message) => turn.effect(message),
    receipt: (turn, message) => turn.effect({ kind: 'receipt', message }),
  },
  session: (context) => ({
    ...releasedHostHooks(context),
    // The verification commitment includes a sketch of the update, which would leak a masked update, so omit it.
    planUpload: async ({ masked }) =>
      masked === undefined ? { work: (await context.trainer.account?.()) ?? null } : undefined,
    effects: {
      'show-moments': ({ hash }) =>
        context.inBackground(async () => {
          const moments = await context.trainer.moments?.(hash);
          // If that optimizer state is no longer retained, send nothing: the host checks another round.
          if (moments == null) return;
          const [payload, stored] = 'bytes' in moments ? [moments.bytes, moments] : [moments, undefined];
          try {
            if (context.state.link === 'joined')
              await context.connection.transfer({ content: { kind: 'moments' }, payload, hash }, 0);
          } finally {
            stored?.release();
          }
        }),
      receipt: ({ message }) => keepReceipt(context.platform, context.hostKey, message),
    },
  }),
};

/** Stores a receipt if it names this island and has a valid host signature. */
export async function keepReceipt(
  platform: Pick<IslandPlatform, 'name' | 'identity' | 'keepReceipt' | 'say'>,
  hostKey: string,
  { receipt, signature }: CoordinatorMessage & { readonly kind: 'receipt' },
): Promise<void> {
  const isMine = receipt.island === platform.name && receipt.key === platform.identity.publicKey;
  if (isMine && (await isSignedBy(hostKey, receiptText(receipt), signature)))
    platform.keepReceipt(receipt, signature, hostKey);
  else platform.say('ignored a receipt that is for another island or lacks a valid host signature');
}

import { isSignedBy } from '../../../exchange/protocol/identity.ts';
import type { CoordinatorMessage } from '../../../exchange/protocol/messages.ts';
import { receiptText } from '../../../exchange/protocol/receipts.ts';
import type { IslandPlatform } from '../../core/platform.ts';

import type { IslandFeature } from '../../core/session/feature.ts';
import { CommitmentLog } from './commitment-log.ts';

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

/** Stores the host's signed receipts for merged work. */
export const receiptsFeature: IslandFeature = {
  messages: { receipt: (turn, message) => turn.effect({ kind: 'receipt', message }) },
  session: (context) => ({
    effects: { receipt: ({ message }) => keepReceipt(context.platform, context.hostKey, message) },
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

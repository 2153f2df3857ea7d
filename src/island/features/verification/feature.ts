import { isSignedBy } from '../../../protocol/identity.ts';
import type { CoordinatorMessage } from '../../../protocol/messages.ts';
import { receiptText } from '../../../protocol/receipts.ts';
import type { IslandHost } from '../../core/platform.ts';

/** Stores a receipt if it names this island and has a valid host signature. */
export async function keepReceipt(
  platform: Pick<IslandHost, 'name' | 'identity' | 'keepReceipt' | 'say'>,
  hostKey: string,
  { receipt, signature }: CoordinatorMessage & { readonly kind: 'receipt' },
): Promise<void> {
  const isMine = receipt.island === platform.name && receipt.key === platform.identity.publicKey;
  if (isMine && (await isSignedBy(hostKey, receiptText(receipt), signature)))
    platform.keepReceipt(receipt, signature, hostKey);
  else platform.say('ignored a receipt that is for another island or lacks a valid host signature');
}

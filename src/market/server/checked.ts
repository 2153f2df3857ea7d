import { isSignedBy } from '../../protocol/identity.ts';
import { isGenuine } from '../../protocol/receipts.ts';
import { HelioError } from '../../util/errors.ts';
import { type CommandOf, islandText } from '../commands.ts';
import type { GenuineReceipt, Market } from '../state.ts';

/** Signatures inside a command, which the pure machine takes for granted. */

/** Each island has to have signed that it works for this provider: nobody is paid for the islands of others. @throws HelioError HELIO-7005 */
export async function requireIslands(market: Market, provider: string, command: CommandOf<'islands'>): Promise<void> {
  // Whoever has no such lease is told so, without a signature being looked at.
  if (market.leases.get(command.lease)?.provider !== provider) return;
  const text = islandText(command.lease, provider);
  const signed = await Promise.all(command.islands.map(({ key, signature }) => isSignedBy(key, text, signature)));
  const wrong = command.islands[signed.indexOf(false)];
  if (wrong === undefined) return;
  throw new HelioError(
    'HELIO-7005',
    `The island ${wrong.key} has not signed that it works in the lease ${command.lease}.`,
    'Sign it with the key of the island.',
  );
}

/** Those that the host of the lease's run has signed, and the island what it handed in. @param by who hands them in: nobody's else are looked at */
export async function genuineReceipts(
  market: Market,
  by: string,
  { lease, receipts }: CommandOf<'work'>,
): Promise<readonly GenuineReceipt[]> {
  const known = market.leases.get(lease);
  if (known === undefined || (known.provider !== by && known.tenant !== by)) return [];
  const { host } = known.run;
  const checked = await Promise.all(
    receipts.map(async ({ receipt, signature }) => ((await isGenuine(receipt, signature, host)) ? receipt : undefined)),
  );
  return checked.flatMap((receipt) => (receipt === undefined ? [] : [{ ...receipt, genuine: true as const }]));
}

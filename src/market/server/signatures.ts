import { isSignedBy } from '../../protocol/identity.ts';
import { isGenuine } from '../../protocol/receipts.ts';
import { HelioError } from '../../util/errors.ts';
import { type CommandOf, islandText } from '../core/model/commands.ts';
import type { GenuineReceipt, Market } from '../core/model/state.ts';

/** Verification of the signatures inside commands, which the pure state machine takes as given. */

/**
 * Checks that each island has signed that it works for this provider, so that no provider is paid for another's
 * islands.
 *
 * @throws HelioError HELIO-7005
 */
export async function requireIslands(market: Market, provider: string, command: CommandOf<'islands'>): Promise<void> {
  // The handler rejects an unknown lease, so skip the signature checks.
  if (market.leases.get(command.lease)?.provider !== provider) return;
  const text = islandText(command.lease, provider);
  const signed = await Promise.all(command.islands.map(({ key, signature }) => isSignedBy(key, text, signature)));
  const wrong = command.islands[signed.indexOf(false)];
  if (wrong === undefined) return;
  throw new HelioError(
    'HELIO-7005',
    `The island ${wrong.key} has not signed that it works in the lease ${command.lease}.`,
    "Sign it with the island's key.",
  );
}

/**
 * The receipts with valid signatures of the run's host and the island.
 *
 * @param by the sender; nothing is verified unless it is the lease's tenant or provider
 */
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

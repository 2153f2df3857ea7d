import path from 'node:path';
import type { Run } from '../../api/schemas/runs.ts';
import { type Coordinator, Rental, type RentalTerms } from '../../coordinator/run/market/rental.ts';
import { listRuns } from '../../coordinator/run-folder/run-folder.ts';
import type { ListedReceipt } from '../../coordinator/store/receipts.ts';
import { lastServed } from '../../host/listener/addresses.ts';
import { describeLeaseEnergy } from '../../market/agents/lease-energy.ts';
import { describeUnpaid } from '../../market/agents/lease-text.ts';
import type { TenantOptions } from '../../market/agents/tenant/options.ts';
import type { RentalSummary } from '../../market/agents/tenant/tenant.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import type { OrderRequirements } from '../../market/core/model/terms.ts';
import { HelioError } from '../../util/errors.ts';
import { count, integer } from '../../util/format.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import type { CommandContext } from '../common/context.ts';
import { askAboutRun, askCoordinator, type Status } from '../common/host-client.ts';

/** Rents for a run that any process on this machine hosts, until the signal aborts or the deployment closes. */
export async function rentFor(
  folder: string,
  wants: OrderRequirements,
  { receipts, ...terms }: Omit<RentalTerms, 'wants'> & Partial<Pick<TenantOptions, 'receipts'>>,
): Promise<RentalSummary> {
  const coordinator: Coordinator = {
    islands: async () => (await askCoordinator<Status>(folder, 'GET', '/v1/status')).islands,
    now: () => askAboutRun<Run>(folder),
    revoke: (id) =>
      askCoordinator(folder, 'POST', `/v1/invitations/${encodeURIComponent(id)}/revoke`, { islands: true }),
    receipts:
      receipts ??
      ((skip, from = 0) => askCoordinator<ListedReceipt[]>(folder, 'GET', `/v1/receipts?skip=${skip}&from=${from}`)),
  };
  return (await Rental.open(folder, coordinator, { ...terms, wants })).run();
}

/** @throws HelioError HELIO-1005 if the runs folder has no run with this id */
export function folderOfRun(id: string, { runs }: CommandContext): string {
  const folder = listRuns(runs)
    .map((name) => path.join(runs, name))
    .find((each) => unlessDamaged(() => lastServed(each))?.run === id);
  if (folder !== undefined) return folder;
  throw new HelioError(
    'HELIO-1005',
    `The run ${id} is not in ${runs}.`,
    'Pass the folder that contains it with --runs FOLDER.',
  );
}

export const rentedLines = ({ leases, tokens, billedMicro }: RentalSummary): readonly string[] => [
  `rented on the market: ${integer(tokens)} tokens for ${formatCredits(billedMicro)} credits`,
  ...leases.map(({ id, provider, islands, tokens: own, billedMicro: cost, energy, ...checked }) =>
    `  ${id}  ${count(islands, 'island')} of ${provider.slice(0, 8)}…  ${integer(own)} tokens  ${formatCredits(cost)} credits${describeLeaseEnergy(energy)}  ${describeUnpaid(checked)}`.trimEnd(),
  ),
];

import path from 'node:path';
import { readRunFile } from '../../config/run-file.ts';
import { lastServed, readServed } from '../../listener/addresses.ts';
import { describeLeaseEnergy, energyByIsland } from '../../market/agents/lease-energy.ts';
import { describeUnpaid } from '../../market/agents/lease-text.ts';
import type { MarketClient } from '../../market/agents/market-client.ts';
import type { SeenIsland } from '../../market/agents/tenant/lease-monitor.ts';
import type { TenantOptions } from '../../market/agents/tenant/options.ts';
import { type RentalSummary, Tenant } from '../../market/agents/tenant/tenant.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import type { LeaseEnergy, OrderRequirements } from '../../market/core/model/terms.ts';
import type { BidView, LeaseView } from '../../market/server/schema.ts';
import type { Preference } from '../../protocol/run-file/market.ts';
import type { Summary } from '../../report/summary.ts';
import { invitationTo, islandsOfLease } from '../../run/market/invitations.ts';
import { refutedIn, verificationNotice, verificationReader } from '../../run/market/verification-summary.ts';
import { hostedWorkloadOf } from '../../run/market/workload.ts';
import { writeRental } from '../../run-folder/rental-file.ts';
import { listRuns } from '../../run-folder/run-folder.ts';
import { runKeyOf } from '../../run-folder/run-key.ts';
import { HelioError } from '../../util/errors.ts';
import { readJson } from '../../util/files.ts';
import { count, integer } from '../../util/format.ts';
import type { CommandContext } from '../common/context.ts';
import { askCoordinator, type Status } from '../common/host-client.ts';
import { receiptsOf } from '../common/run-receipts.ts';

/** Runs a tenant's agent for a run hosted on this machine, using the keys in the run's folder. */
export async function rentFor(
  folder: string,
  wants: OrderRequirements,
  options: {
    readonly client: MarketClient;
    readonly budgetMicro: number;
    readonly accepts: boolean;
    readonly canAfford?: (bid: BidView) => boolean;
    readonly stands: boolean;
    readonly outlastsDeployment?: boolean;
    /** Default: asks the run's host. */
    readonly receipts?: TenantOptions['receipts'];
    readonly prefer?: Preference | undefined;
    readonly say: (sentence: string) => void;
    readonly signal: AbortSignal;
  },
): Promise<RentalSummary> {
  const host = await runKeyOf(folder);
  const notice = verificationNotice(folder, wants);
  if (notice !== undefined) options.say(notice);
  const tenant = new Tenant({
    ...options,
    wants: {
      ...wants,
      workload: wants.workload ?? (await hostedWorkloadOf(readRunFile(path.join(folder, 'run.yaml')).job, folder)),
    },
    run: { id: readServed(folder).run, host: host.publicKey },
    refuted: () => refutedIn(folder),
    verification: verificationReader(folder, wants),
    invite: (islands, reliability) => invitationTo(folder, islands, reliability),
    receipts: options.receipts ?? (() => receiptsOf(folder)),
    banned: () => bannedOf(folder),
    islands: () => islandsByLease(folder),
    energy: () => energyOf(folder),
    onNews: (deployment, mine) => writeRental(folder, deployment, mine),
  });
  return tenant.run();
}

/** Older coordinators do not report which invitation an island used. */
type ListedIsland = Status['islands'][number] & { readonly invitation?: string | null };

/** @returns undefined while the coordinator is unreachable */
async function islandsByLease(folder: string): Promise<((lease: LeaseView) => readonly SeenIsland[]) | undefined> {
  const asking = askCoordinator<{ readonly islands: readonly ListedIsland[] }>(folder, 'GET', '/v1/status');
  const status = await asking.catch(() => undefined);
  return status && ((lease) => islandsOfLease(status.islands, lease));
}

/** The ban reasons by island name; empty if the coordinator is unreachable. */
const bannedOf = (folder: string): Promise<ReadonlyMap<string, string>> =>
  askCoordinator<Pick<Status, 'islands'>>(folder, 'GET', '/v1/status').then(
    ({ islands }) =>
      new Map(
        islands.flatMap(({ island, status, standing }) =>
          status === 'banned' ? [[island, standing.next?.what ?? standing.reason]] : [],
        ),
      ),
    () => new Map(),
  );

/** Energy by island, from the coordinator or, after the run, from its summary. */
const energyOf = async (folder: string): Promise<ReadonlyMap<string, LeaseEnergy>> => {
  const now = await askCoordinator<Pick<Status, 'islands'>>(folder, 'GET', '/v1/status').catch(() => undefined);
  return energyByIsland(now?.islands ?? readJson<Summary>(path.join(folder, 'summary.json'))?.islandDetails ?? []);
};

/** @throws HelioError HELIO-1005 if the runs folder has no run with this id */
export function folderOfRun(id: string, { runs }: CommandContext): string {
  const folder = listRuns(runs)
    .map((name) => path.join(runs, name))
    .find((each) => lastServed(each)?.run === id);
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

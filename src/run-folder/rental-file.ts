import path from 'node:path';
import { flopPerTokenOf } from '../market/core/model/throughput.ts';
import { type ParticipantView, type Rental, rentalSchema } from '../market/server/schema.ts';
import { readJson, writeFileAtomic } from '../util/files.ts';

/** `rental.json`: the islands that a run rents. The dashboard shows them without querying the market. */
const fileOf = (folder: string): string => path.join(folder, 'rental.json');

/** Saves one deployment with its bids and leases. Invitation links are not stored. */
export function writeRental(
  folder: string,
  deployment: string,
  { deployments, orders, bids, leases }: ParticipantView,
): void {
  const own = deployments.find(({ id }) => id === deployment);
  if (own === undefined) return;
  const ordered = orders.filter((order) => order.deployment === deployment);
  const orderIds = new Set(ordered.map(({ id }) => id));
  const names = new Map(bids.map(({ id, name }) => [id, name]));
  const rental = {
    deployment: own,
    parameters: ordered[0] && ordered[0].wants.flopPerToken / flopPerTokenOf(1),
    bids: bids.filter(({ order, standing }) => orderIds.has(order) && standing.state === 'open'),
    leases: leases
      .filter((lease) => lease.deployment === deployment)
      .map((lease) => ({ ...lease, name: names.get(lease.id) ?? lease.provider })),
  };
  writeFileAtomic(fileOf(folder), JSON.stringify(rentalSchema.parse(rental)), 0o600);
}

/** @returns null if the run rents no islands */
export function readRental(folder: string): Rental | null {
  const { success, data } = rentalSchema.safeParse(readJson(fileOf(folder)));
  return success ? data : null;
}

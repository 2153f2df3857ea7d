import { existsSync } from 'node:fs';
import path from 'node:path';
import { flopPerTokenOf } from '../../market/core/model/throughput.ts';
import { type ParticipantView, type Rental, rentalSchema } from '../../market/server/schema.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';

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

/** Whether the run has rented islands, even if its file is damaged. */
export const hasRental = (folder: string): boolean => existsSync(fileOf(folder));

/** @returns null if the run rents no islands, or until its order replaces a damaged file */
export function readRental(folder: string): Rental | null {
  return readRebuildable(fileOf(folder), rentalSchema) ?? null;
}

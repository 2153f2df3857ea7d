import path from 'node:path';
import { type Mine, type Rental, rentalSchema } from '../../market/server/schema.ts';
import { writeWhole } from '../../util/files.ts';
import { readJson } from './run-folder.ts';

/** What a run rents, in its folder: its host shows it on the run's page, and asks no market for that. */
const fileOf = (folder: string): string => path.join(folder, 'rental.json');

/** What concerns one deployment. Links that let islands in stay with the market. */
export function writeRental(folder: string, deployment: string, { deployments, orders, bids, leases }: Mine): void {
  const own = deployments.find(({ id }) => id === deployment);
  if (own === undefined) return;
  const asked = new Set(orders.filter((order) => order.deployment === deployment).map(({ id }) => id));
  const names = new Map(bids.map(({ id, name }) => [id, name]));
  const rental = {
    deployment: own,
    bids: bids.filter(({ order, standing }) => asked.has(order) && standing.state === 'open'),
    leases: leases
      .filter((lease) => lease.deployment === deployment)
      .map((lease) => ({ ...lease, name: names.get(lease.id) ?? lease.provider })),
  };
  writeWhole(fileOf(folder), JSON.stringify(rentalSchema.parse(rental)), 0o600);
}

/** @returns null where it rents nothing */
export function readRental(folder: string): Rental | null {
  const { success, data } = rentalSchema.safeParse(readJson(fileOf(folder)));
  return success ? data : null;
}

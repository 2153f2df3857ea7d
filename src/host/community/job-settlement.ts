import { Rental } from '../../coordinator/run/market/rental.ts';
import { identityFromPem } from '../../exchange/protocol/identity.ts';
import { closeDeployments } from '../../market/agents/tenant/settlement.ts';
import type { OrderOptions } from './job-order.ts';
import type { JobRecord } from './job-record.ts';

/**
 * Ends a job's leases and pays for their work. It can be repeated, and needs no order of this process.
 * @param folder undefined if the run's records are lost. The market then pays what providers have proved, after its hold.
 * @param isFinal whether the job ends, so that no further check follows
 */
export async function settleJob(
  { keyPem, plan }: JobRecord,
  folder: string | undefined,
  isFinal: boolean,
  { connect, coordinator, say }: OrderOptions,
): Promise<void> {
  const client = await connect(await identityFromPem(keyPem));
  if (folder === undefined || (await client.mine()).leases.length === 0) return closeDeployments(client);
  const noOrder = { budgetMicro: 0, accepts: false, stands: false, signal: AbortSignal.abort() };
  const rental = await Rental.open(folder, coordinator, { ...noOrder, client, wants: plan!.order, say });
  await rental.settlement.settle(isFinal);
}

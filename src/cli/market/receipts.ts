import { describeLeaseEnergy } from '../../market/agents/lease-energy.ts';
import { describeLeaseChecks } from '../../market/agents/lease-text.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import { csvOf } from '../../market/core/ledger/statement.ts';
import type { LeaseView } from '../../market/server/schema.ts';
import { count, integer } from '../../util/format.ts';
import { type CommandContext, print, printJson } from '../common/context.ts';
import { type MarketOptions, openMarket } from './open.ts';
import { timeOf } from './windows.ts';

/** Lists each lease with its tokens, energy sources, cost and verification. */
export async function receipts(
  { csv, ...options }: MarketOptions & { readonly csv?: boolean },
  context: CommandContext,
): Promise<number> {
  const { leases, key } = await (await openMarket(options, context)).mine();
  if (csv === true) process.stdout.write(receiptsCsv(leases, key));
  else if (context.json) printJson(leases.map(({ invitation: _, ...receipt }) => receipt));
  else {
    for (const lease of leases) print(lineOf(lease, key));
    if (leases.length === 0) print('You have had no leases on this market in the last 24 hours.');
  }
  return 0;
}

function lineOf(lease: LeaseView, key: string): string {
  const { id, run, provider, islands, beganS, tokens, billedMicro, energy } = lease;
  const side = provider === key ? 'earned' : 'paid';
  return `${timeOf(beganS)}  ${id}  ${count(islands, 'island')} for ${run.id}  ${integer(tokens)} tokens  ${side} ${formatCredits(billedMicro)} credits${describeLeaseEnergy(energy)}  ${describeLeaseChecks(lease)}`.trimEnd();
}

const SOURCES = ['pv', 'battery', 'grid', 'unallocated'] as const;

const receiptsCsv = (leases: readonly LeaseView[], key: string): string =>
  csvOf(
    [
      ...['lease', 'run', 'role', 'began', 'islands', 'tokens', 'credits'],
      ...SOURCES.map((of) => `${of}Wh`),
      ...['gCO2e', 'verification', 'checksPassed', 'pendingCredits', 'withheldCredits'],
    ],
    leases.map(({ id, run, provider, islands, beganS, tokens, billedMicro, energy, ...checked }) => [
      id,
      run.id,
      provider === key ? 'provider' : 'tenant',
      new Date(1000 * beganS).toISOString(),
      islands,
      tokens,
      formatCredits(billedMicro),
      ...SOURCES.map((of) => energy?.computeWh[of].toFixed(3) ?? ''),
      energy?.gCO2e.toFixed(3) ?? '',
      checked.isRejected ? 'rejected' : (checked.verification?.method ?? ''),
      checked.verification?.passed ?? '',
      ...[checked.pendingMicro, checked.withheldMicro].map((micro) =>
        micro === undefined ? '' : formatCredits(micro),
      ),
    ]),
  );

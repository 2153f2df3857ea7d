/** A copy of this home's account on a market, which the provider's process keeps for the page and `status`. */

import path from 'node:path';
import { z } from 'zod';
import { jobEmissionsSchema, reportedEmissionsSchema } from '../../../api/schemas/emissions.ts';
import type { MarketClient } from '../../../market/agents/market-client.ts';
import { isIncome } from '../../../market/core/ledger/statement.ts';
import { amountOf } from '../../../market/core/model/state.ts';
import type { ParticipantView } from '../../../market/server/schema.ts';
import { jobTitlesSchema } from '../../../market/server/schema.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { writeEarnings } from './daily-counts.ts';

const accountSchema = z.object({
  /** The market's address, for a payout. */
  link: z.string(),
  atMs: z.number(),
  availableMicro: z.number(),
  /** Payouts that the operator has not sent yet. */
  heldMicro: z.number(),
  /** The amount that tenants still owe. */
  claimedMicro: z.number(),
  /** Payments that wait for verification, and withheld ones that can still be disputed. */
  unverifiedMicro: z.number().optional(),
  disputableMicro: z.number().optional(),
  /** Why the server gives this machine no work. */
  barred: z.object({ state: z.string(), text: z.string() }).optional(),
  /** By run id: the tenant's public key, what its leases have billed, and a job's name, or null if that is private. */
  runs: z.record(
    z.string(),
    z.object({
      tenant: z.string(),
      billedMicro: z.number(),
      title: z.string().nullish(),
      emissions: reportedEmissionsSchema.optional(),
    }),
  ),
});
export type MarketAccount = z.output<typeof accountSchema>;

const MAX_RUNS = 500;
const fileOf = (folder: string): string => path.join(folder, 'market-account.json');

/** Undefined if this home has never been on a market. */
export const readMarketAccount = (folder: string, say?: (notice: string) => void): MarketAccount | undefined =>
  readRebuildable(
    fileOf(folder),
    accountSchema,
    say,
    'The balance is not shown until it is read from the market again.',
  );

function barredBy(
  { admission, health }: Pick<ParticipantView, 'admission' | 'health'>,
  timeZone: string,
): MarketAccount['barred'] {
  if (admission?.isAdmitted === false) return { state: admission.state, text: admission.text };
  if (health?.state !== 'benched') return undefined;
  const format = { timeZone, weekday: 'long', hour: '2-digit', minute: '2-digit' } as const;
  const until =
    health.untilS === null ? 'for now' : `until ${new Date(1000 * health.untilS).toLocaleString('en-GB', format)}`;
  const text = `${sanitized(health.reason ?? '')} The server gives this machine no jobs ${until}. To end the wait after a repair, restart Heliotrope.`;
  return { state: 'benched', text: text.trim() };
}

/** Copies the balance, leases and daily income. @throws HelioError if the market or the disk fails */
export async function copyMarketAccount(
  client: MarketClient,
  link: string,
  folder: string,
  timeZone: string,
): Promise<void> {
  writeEarnings(folder, (await client.statement()).filter(isIncome), timeZone);
  const { funds, leases, payments, key, admission, health } = await client.mine();
  const current = new Map<string, MarketAccount['runs'][string]>();
  const own = leases.filter(({ provider }) => provider === key);
  const known = readMarketAccount(folder)?.runs ?? {};
  // A market of an earlier version has no titles.
  const titles = own.length === 0 ? {} : jobTitlesSchema.safeParse(await client.titles().catch(() => undefined)).data;
  const figures =
    own.length === 0 ? {} : jobEmissionsSchema.safeParse(await client.jobEmissions().catch(() => undefined)).data;
  for (const { run, tenant, billedMicro } of own) {
    const title = titles !== undefined && Object.hasOwn(titles, run.id) ? titles[run.id] : known[run.id]?.title;
    const emissions =
      figures !== undefined && Object.hasOwn(figures, run.id) ? figures[run.id] : known[run.id]?.emissions;
    current.set(run.id, {
      tenant,
      title,
      emissions,
      billedMicro: billedMicro + (current.get(run.id)?.billedMicro ?? 0),
    });
  }
  // The market forgets old leases.
  const earlier = Object.entries(known).filter(([run]) => !current.has(run));
  const runs = Object.fromEntries([...current, ...earlier].slice(0, MAX_RUNS));
  const unverifiedMicro = own
    .filter(({ verification }) => verification?.method === 'steps')
    .reduce((sum, { pendingMicro = 0 }) => sum + pendingMicro, 0);
  const disputableMicro = payments
    .filter(({ lease, standing }) => standing.state === 'objected' && own.some(({ id }) => id === lease))
    .reduce((sum, payment) => sum + amountOf(payment), 0);
  const barred = barredBy({ admission, health }, timeZone);
  const account: MarketAccount = { barred, link, atMs: Date.now(), ...funds, unverifiedMicro, disputableMicro, runs };
  writeFileAtomic(fileOf(folder), `${JSON.stringify(account)}\n`, 0o600);
}

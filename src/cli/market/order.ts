import path from 'node:path';
import { quotedVerification, verificationText } from '../../api/schemas/quote-text.ts';
import type { Run } from '../../api/schemas/runs.ts';
import { withSettingLine } from '../../coordinator/config/checks/setting-lines.ts';
import { readRunFile } from '../../coordinator/config/run-file.ts';
import { invitationTo } from '../../coordinator/run/market/invitations.ts';
import { hasStepChecks, verificationLines } from '../../coordinator/run/market/verification-summary.ts';
import { workloadOf } from '../../coordinator/run/market/workload.ts';
import { prepareRun } from '../../coordinator/run/prepare/prepare-run.ts';
import { verificationPackagesOf, whyHostCannotVerify } from '../../coordinator/run/verification/host-ability.ts';
import { whyUnverifiable } from '../../coordinator/run/verification/verifiable.ts';
import { readRunFileAndBase } from '../../coordinator/run-folder/find-model.ts';
import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { readStoredSummary } from '../../coordinator/run-folder/summary-file.ts';
import { describeAccelerators, describeBid } from '../../market/agents/bid-text.ts';
import { type Conditions, requireRentable, wantsFor } from '../../market/agents/tenant/requirements.ts';
import { formatCredits, parseCredits } from '../../market/core/ledger/money.ts';
import type { QuoteView } from '../../market/server/schema.ts';
import { HelioError } from '../../util/errors.ts';
import { count, integer } from '../../util/format.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { type CommandContext, onParentGone, print, printJson, stopSignal, tell } from '../common/context.ts';
import { askAboutRun } from '../common/host-client.ts';
import { printMarketResult } from './ledger.ts';
import { type MarketOptions, openMarket } from './open.ts';
import { folderOfRun, rentedLines, rentFor } from './rent.ts';
import { withSdl } from './sdl-option.ts';
import { timeOf } from './windows.ts';

/** Tenant commands: preview offers and prices, and rent islands for a run that is already hosted. */

type PlanOptions = MarketOptions & Conditions & { readonly islands?: number };

/** The market, and the order that a run file would place on it. */
async function plannedOrder(file: string, asked: PlanOptions, context: CommandContext) {
  const options = withSdl(asked);
  const market = await openMarket(options, context);
  const { job, folder } = await readRunFileAndBase(file);
  requireRentable(job);
  const { islands = job.islands, prefer = job.market?.prefer } = options;
  const prepared = await withSettingLine(file, prepareRun({ ...job, islands }, folder));
  const wants = {
    ...wantsFor(prepared.job, islands, prepared.parameterCount, options),
    workload: workloadOf(prepared),
  };
  const whyUnverified =
    whyUnverifiable(prepared.job, prepared.trainedCount) ??
    (await whyHostCannotVerify(verificationPackagesOf(prepared), context.environment));
  return { market, wants, prefer, whyUnverified };
}

/** Shows which offers match a run file, and why the others do not. Nothing is ordered. */
export async function plan(file: string, asked: PlanOptions, context: CommandContext): Promise<number> {
  const { market, wants } = await plannedOrder(file, asked, context);
  const found = await market.plan(wants);
  if (context.json) printJson(found);
  else {
    for (const { name, islands, freeIslands, tokensPerS, perMTokensMicro, gPerKWh } of found.fit)
      print(
        `${name.padEnd(24)} ${describeBid({ islands, perMTokensMicro, gPerKWh })}, ${integer(tokensPerS)} tokens/s each${freeIslands === 0 ? ' (rented out)' : ''}`,
      );
    for (const sentence of found.sentences) print(sentence);
  }
  return found.fit.length === 0 ? 1 : 0;
}

/** Shows a quote for an order's hours. `isDepth` also lists the matching offers that would not be accepted. */
export async function quote(
  file: string,
  isDepth: boolean,
  asked: PlanOptions,
  context: CommandContext,
): Promise<number> {
  const { market, wants, prefer, whyUnverified } = await plannedOrder(file, asked, context);
  const quoted = await market.quote({ ...wants, prefer });
  const verification = quotedVerification(whyUnverified);
  if (context.json) printJson({ ...quoted, verification });
  else {
    for (const line of quoteLines(quoted, wants.islands, isDepth)) print(line);
    print(verificationText(verification));
  }
  return quoted.filled === 0 ? 1 : 0;
}

function* quoteLines(
  { fromS, untilS, filled, tokens, costMicro, depth }: QuoteView,
  wanted: number,
  isDepth: boolean,
): Generator<string> {
  const sum = `${integer(tokens)} tokens for ${formatCredits(costMicro)} credits`;
  yield `${timeOf(fromS)} to ${timeOf(untilS)}: ${Math.floor(100 * filled)} % of ${count(wanted, 'island')}, ${sum}`;
  for (const level of depth) {
    if (!isDepth && level.taken === 0) continue;
    const { name, islands, taken, perMTokensMicro, gPerKWh, chance } = level;
    const hours = `${timeOf(level.fromS)} to ${timeOf(level.untilS)}`;
    const price = describeBid({ islands: isDepth ? islands : taken, perMTokensMicro, gPerKWh });
    yield `  ${name.padEnd(24)} ${hours}  ${price}${chance < 0.995 ? `, ${Math.round(100 * chance)} % likely` : ''}`;
  }
  if (depth.length === 0) yield 'No offer matches. To see why: heliotrope market plan RUN.yaml';
}

/** Lists all offers, or the open orders that this provider's offer matches. */
export async function list(
  kind: 'offers' | 'orders',
  options: MarketOptions,
  context: CommandContext,
): Promise<number> {
  const market = await openMarket(options, context);
  const offers = kind === 'offers' ? await market.offers() : [];
  const orders = kind === 'orders' ? (await market.mine()).asked : [];
  if (context.json) printJson(kind === 'offers' ? offers : orders);
  else {
    for (const { offer, freeIslands } of offers)
      print(
        `${offer.name.padEnd(24)} ${count(freeIslands, 'island')} free at ${formatCredits(offer.perHourMicro)} credits per hour, ${integer(offer.gPerKWh)} g/kWh${offer.accelerator === null ? '' : `, ${describeAccelerators(offer)}`}`,
      );
    for (const { id, run, room } of orders) print(`${id}  ${count(room, 'island')} for ${run.id}`);
    if (offers.length + orders.length === 0)
      print(kind === 'offers' ? 'No islands are on offer now.' : 'No open order matches your offer.');
  }
  return 0;
}

const OVER = new Set<Run['state']>(['finished', 'interrupted', 'failed']);
const POLL_INTERVAL_MS = 3_000;

/** Rents islands for a run that is hosted on this machine, until the run ends. */
export async function order(
  run: string,
  asked: MarketOptions &
    Conditions & {
      readonly budget: string;
      readonly islands?: number;
      readonly manual?: boolean;
      readonly keepOpen?: boolean;
      readonly exitOnStdinClose?: boolean;
    },
  context: CommandContext,
): Promise<number> {
  const options = withSdl(asked);
  const client = await openMarket(options, context);
  const folder = findRun(context.runs, run);
  const { parameters, runStep, steps, islands } = await askAboutRun<Run>(folder);
  const progress = { done: runStep / Math.max(1, steps), others: islands.training + islands.away };
  const { job } = readRunFile(path.join(folder, 'run.yaml'));
  requireRentable(job);
  const over = new AbortController();
  stopSignal().addEventListener('abort', () => over.abort());
  if (options.exitOnStdinClose === true) onParentGone(() => over.abort());
  let answeredMs = performance.now();
  const poll = setInterval(async () => {
    const stage = await stageOf(folder);
    if (stage === 'alive') answeredMs = performance.now();
    else if (stage === 'over' || performance.now() - answeredMs > HOST_RESTART_GRACE_MS) over.abort();
  }, POLL_INTERVAL_MS);
  try {
    const rented = await rentFor(folder, wantsFor(job, options.islands ?? job.islands, parameters, options, progress), {
      client,
      prefer: options.prefer ?? job.market?.prefer,
      budgetMicro: parseCredits(options.budget),
      accepts: options.manual !== true,
      stands: options.keepOpen === true,
      outlastsDeployment: true,
      say: tell,
      signal: over.signal,
    });
    if (context.json) printJson(rented);
    else for (const line of [...rentedLines(rented), ...verificationLines(folder)]) print(line);
  } finally {
    clearInterval(poll);
  }
  return 0;
}

/** How long islands stay rented after the run's host has stopped, in case it restarts. */
const HOST_RESTART_GRACE_MS = 60_000;

/**
 * The state of a run. If its host is unreachable, this falls back to summary.json, which may be from an earlier start.
 * Without a summary, the host is assumed to be restarting.
 */
async function stageOf(folder: string): Promise<'alive' | 'over' | 'stopped'> {
  try {
    const { state, endedAtS } = await askAboutRun<Run>(folder);
    // The host finishes its step checks after the last merge, and their results decide the last payments.
    return OVER.has(state) && (endedAtS !== null || !hasStepChecks(folder)) ? 'over' : 'alive';
  } catch {
    // With a damaged summary the run may still be alive, so its order stays open.
    const status = unlessDamaged(() => readStoredSummary(folder))?.status;
    return status === undefined ? 'alive' : status === 'finished' ? 'over' : 'stopped';
  }
}

/** Accepts a bid on one of this tenant's orders. The run must be hosted on this machine, to create the invitation. */
export async function accept(
  id: string,
  options: MarketOptions & { readonly islands?: number },
  context: CommandContext,
): Promise<number> {
  const client = await openMarket(options, context);
  const { bids, orders } = await client.mine();
  const bid = bids.find((each) => each.id === id);
  const asked = orders.find((each) => each.id === bid?.order);
  if (bid === undefined || asked === undefined)
    throw new HelioError(
      'HELIO-7005',
      `There is no bid ${id} for an order of yours.`,
      'See `heliotrope market status`.',
    );
  const folder = folderOfRun(asked.run.id, context);
  const islands = options.islands ?? Math.min(bid.islands, asked.room);
  await client.send({
    kind: 'accept',
    bid: id,
    islands,
    invitation: await invitationTo(folder, islands, bid.reliability),
  });
  return printMarketResult(
    { lease: id, islands },
    `Accepted: ${count(islands, 'island')} of ${bid.name} will join ${asked.run.id}. Lease ${id}.`,
    context,
  );
}

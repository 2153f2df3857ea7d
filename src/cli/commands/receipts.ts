import { existsSync } from 'node:fs';
import path from 'node:path';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { RECEIPTS_FILE, type ReceiptOfFile, readReceipts } from '../../coordinator/report/receipts-file.ts';
import { storedVerificationOf } from '../../coordinator/run/market/verification-summary.ts';
import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { isGenuine } from '../../exchange/protocol/receipts.ts';
import { unitOf } from '../../exchange/protocol/run-file/job.ts';
import { describeIslandVerification } from '../../market/core/model/verification.ts';
import { HelioError } from '../../util/errors.ts';
import { count, integer } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';
import { receiptsOf } from '../common/run-receipts.ts';

export interface ReceiptsOptions {
  readonly island?: string;
  /** The host key that must have signed the receipts; default: the key in each receipt. */
  readonly host?: string;
}

export function registerReceipts({ command, finish, context }: Registrar): void {
  command(
    'receipts <run>',
    "list each island's merged work and verify the host's signatures, from a local run or an island's receipts.jsonl",
    '  heliotrope receipts my-run --island attic\n  heliotrope receipts ./receipts.jsonl --host KEY',
  )
    .option('--island <name>', "show only this island's receipts")
    .option('--host <key>', 'public key of the host that must have signed the receipts')
    .action(async (run: string, options: ReceiptsOptions) => finish(await receipts(run, options, context())));
}

/** Summarizes each island's merged work and verifies the signatures, for a local run or an island's receipts file. */
export async function receipts(place: string, options: ReceiptsOptions, context: CommandContext): Promise<number> {
  const isFile = place.endsWith('.jsonl') && existsSync(place);
  const found = isFile ? await ofFile(place) : await ofRun(place, options, context);
  const unit = isFile ? 'tokens or examples' : unitOfRun(findRun(context.runs, place));
  const checked = await Promise.all(
    found
      .filter(({ receipt }) => options.island === undefined || receipt.island === options.island)
      .map(async ({ receipt, signature, host }) => {
        const key = options.host ?? host ?? missingHost(place);
        return { ...receipt, signature, host: key, valid: await isGenuine(receipt, signature, key) };
      }),
  );
  const wrong = checked.filter(({ valid }) => !valid).length;
  // Checks follow the merge, so their results are not part of the signed receipt.
  const verified = isFile ? null : storedVerificationOf(findRun(context.runs, place));
  const results = new Map(verified?.islands.map((each) => [each.key, each]));
  if (context.json) printJson(checked.map((each) => ({ ...each, verification: results.get(each.key) })));
  else {
    const byIsland = Map.groupBy(checked, ({ island }) => island);
    for (const [island, theirs] of byIsland) {
      // Every model fragment gets receipts for the same tokens, so take the maximum over fragments, not the sum.
      const byFragment = [...Map.groupBy(theirs, ({ fragment }) => fragment).values()];
      const tokens = Math.max(...byFragment.map((of) => of.reduce((sum, each) => sum + each.tokens, 0)));
      const last = new Date(1000 * theirs.reduce((newest, { atS }) => Math.max(newest, atS), 0)).toISOString();
      print(`${island.padEnd(24)} ${count(theirs.length, 'merge')}  ${integer(tokens)} ${unit}  last ${last}`);
      for (const key of new Set(theirs.map(({ key }) => key))) {
        const result = results.get(key);
        if (result !== undefined) print(`${''.padEnd(24)} ${sanitized(describeIslandVerification(result), 1_000)}`);
      }
    }
    if (verified?.whyNot != null) print(`The work of rented islands is not verified: ${verified.whyNot}`);
    if (checked.length === 0)
      print(options.island === undefined ? 'No receipts yet.' : `No receipts of ${options.island}.`);
    else print(verdict(checked.length, wrong, [...new Set(checked.map(({ host }) => sanitized(host, 64)))]));
  }
  return wrong === 0 ? 0 : 1;
}

/** The unit that a run counts in; unknown if its run file is missing. */
function unitOfRun(folder: string): string {
  const file = path.join(folder, 'run.yaml');
  return existsSync(file) ? unitOf(storedJobOf(folder)) : 'tokens or examples';
}

function verdict(all: number, wrong: number, hosts: readonly string[]): string {
  const whom = hosts.length === 1 ? `the host ${hosts[0]}` : `the hosts ${hosts.join(' and ')}`;
  return wrong === 0 ? `All are signed by ${whom}.` : `${integer(wrong)} of ${integer(all)} are NOT signed by ${whom}.`;
}

function missingHost(file: string): never {
  throw new HelioError(
    'HELIO-1006',
    `The receipts in ${file} do not name the host that signed them.`,
    "Pass the host's public key: --host KEY.",
  );
}

async function ofFile(file: string): Promise<readonly ReceiptOfFile[]> {
  const found: ReceiptOfFile[] = [];
  let cutOff = 0;
  for await (const each of readReceipts(file, () => cutOff++)) found.push(each);
  if (cutOff > 0) tell(`skipped ${cutOff} truncated lines of ${file}`);
  return found;
}

async function ofRun(
  run: string,
  { island }: ReceiptsOptions,
  context: CommandContext,
): Promise<readonly ReceiptOfFile[]> {
  const folder = findRun(context.runs, run);
  // An imported run has receipts that another host signed.
  const brought = path.join(folder, RECEIPTS_FILE);
  const before = existsSync(brought) ? await ofFile(brought) : [];
  return [...before, ...(await receiptsOf(folder, island))];
}

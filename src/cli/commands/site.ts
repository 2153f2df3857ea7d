import { readFileSync } from 'node:fs';
import path from 'node:path';
import { keptIdentity } from '../../config/identity-file.ts';
import { type Contract, contractSchema, contractText } from '../../island/contract.ts';
import { type AuditEntry, readAudit } from '../../island/node/audit-file.ts';
import { stateFolder } from '../../island/node/state-folder.ts';
import { auditHtml } from '../../report/audit-html.ts';
import { contractLines } from '../../report/contract-text.ts';
import { csvRow } from '../../util/csv.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { writeWhole } from '../../util/files.ts';
import { bytes, count } from '../../util/format.ts';
import { json, sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson } from '../context.ts';

/** Signs a contract with this site's key: `join --contract` takes part in that run alone. */
export async function approve(
  file: string,
  { state }: { readonly state?: string },
  { environment, json: asJson }: CommandContext,
): Promise<number> {
  const { terms } = readContract(file);
  const identity = await keptIdentity(path.join(state ?? stateFolder(environment), 'island.key'));
  const atS = Math.floor(Date.now() / 1000);
  const signature = await identity.sign(contractText(terms, atS));
  const contract: Contract = { terms, approval: { key: identity.publicKey, atS, signature } };
  writeWhole(file, `${JSON.stringify(contract, null, 2)}\n`);
  if (asJson) printJson(contract);
  else {
    for (const line of contractLines(terms)) print(line);
    print(`\nApproved by the key ${identity.publicKey}. Take part: heliotrope join LINK --data … --contract ${file}`);
  }
  return 0;
}

/** Takes an approval back: a site that takes part by it leaves within a second or two. */
export function revoke(file: string, { json: asJson }: CommandContext): number {
  const contract: Contract = { terms: readContract(file).terms, approval: null };
  writeWhole(file, `${JSON.stringify(contract, null, 2)}\n`);
  if (asJson) printJson(contract);
  else print('Taken back. What the site handed in before is part of the model, and cannot be taken out of it.');
  return 0;
}

/** @throws HelioError HELIO-1006 when it is none */
export function readContract(file: string): Contract {
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch (error) {
    throw explainSystemError(error, `read ${file}`);
  }
  const contract = contractSchema.safeParse(parsed(text));
  if (contract.success) return contract.data;
  throw new HelioError('HELIO-1006', `${file} is no contract.`, 'Make one: heliotrope site review LINK');
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Says what has left this site, and whether its log is as it was written. */
export async function audit(
  file: string,
  { csv, html }: { readonly csv?: boolean; readonly html?: string },
  { json: asJson }: CommandContext,
): Promise<number> {
  if (html !== undefined) {
    writeWhole(html, await auditHtml(file));
    print(`Written: ${html}. A browser prints it, also into a PDF.`);
    return 0;
  }
  const sums = new Map<string, { times: number; bytes: number }>();
  let entries = 0;
  let genuine = 0;
  let last = '';
  if (csv === true) print('time,what,bytes,sha256,content');
  for await (const entry of readAudit(file)) {
    entries++;
    if (entry.isGenuine) genuine++;
    last = entry.hash;
    const sum = sums.get(entry.sent.kind) ?? { times: 0, bytes: 0 };
    sums.set(entry.sent.kind, { times: sum.times + 1, bytes: sum.bytes + entry.bytes });
    if (csv === true) print(csvLine(entry));
  }
  const isWhole = entries === genuine;
  if (csv === true) return isWhole ? 0 : 1;
  if (asJson) printJson({ entries, isWhole, last, sent: Object.fromEntries(sums) });
  else {
    for (const [kind, sum] of sums)
      print(`${sanitized(kind).padEnd(14)} ${count(sum.times, 'time')}, ${bytes(sum.bytes)}`);
    print(
      isWhole
        ? `All ${entries} entries are as they were written, up to ${sanitized(last)}.`
        : `CHANGED after entry ${genuine} of ${entries}.`,
    );
  }
  return isWhole ? 0 : 1;
}

const csvLine = ({ atS, sent, bytes: sentBytes, sha256 = '' }: AuditEntry): string =>
  csvRow([new Date(1000 * atS).toISOString(), sent.kind, sentBytes, sha256, json(sent)]);

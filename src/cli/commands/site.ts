import { mkdtempSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import path from 'node:path';
import { Option } from 'commander';
import { loadOrCreateIdentity } from '../../coordinator/config/identity-file.ts';
import { auditHtml } from '../../coordinator/report/audit-html.ts';
import { capText, totalText } from '../../coordinator/report/budget-text.ts';
import { columnLines } from '../../coordinator/report/column-text.ts';
import { contractLines } from '../../coordinator/report/contract-text.ts';
import { numberLines } from '../../coordinator/report/question-terms.ts';
import { withOwnData } from '../../data/loading/data-access.ts';
import type { Preparation } from '../../data/loading/preparation.ts';
import { openOwnExamples } from '../../data/loading/run-data.ts';
import { type ColumnReport, reportTable } from '../../data/tables/column-report.ts';
import type { AnalyticsJob } from '../../exchange/protocol/run-file/job.ts';
import { pyTorchReason } from '../../exchange/protocol/run-file/requirements.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { type Contract, contractText } from '../../island/core/contract.ts';
import { type AuditEntry, readAudit } from '../../island/node/federation/audit-log.ts';
import { readContract } from '../../island/node/federation/contract-file.ts';
import { type FirstRound, trainFirstRound } from '../../island/node/federation/dry-run.ts';
import { openLedgerAccess } from '../../island/node/federation/ledger-access.ts';
import { ownNumbers } from '../../island/node/federation/question-data.ts';
import { type RunOffer, readModel, readTerms } from '../../island/node/federation/read-terms.ts';
import { LedgerStore } from '../../island/node/ledger/ledger-store.ts';
import { PrivacyLedger } from '../../island/node/ledger/privacy-ledger.ts';
import { BaseFiles } from '../../island/node/storage/base-file.ts';
import { requirePyTorch } from '../../ml/engine-choice/local-devices.ts';
import { writeSafetensors } from '../../ml/tensor/safetensors-file.ts';
import { csvRow } from '../../util/csv.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { bytes, count } from '../../util/format.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { json, sanitized } from '../../util/terminal-text.ts';
import { collect, number, reconnectTimeoutOption, seconds, whole } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, stopSignal } from '../common/context.ts';
import { type PreviewOptions, previewConnection, previewIdentity } from '../common/run-preview.ts';
import { type FetchOptions, fetchRun } from './share.ts';
import { type BudgetOptions, budget, spendingIn } from './site-budget.ts';

export function registerSite({ command, finish, context }: Registrar): void {
  const site = command(
    'site',
    "for a federation site: review and approve a run's terms, and audit what was uploaded",
    "  heliotrope site review 'https://…' --name north --data ./records.csv\n  heliotrope site dry-run 'https://…' --name north --data ./records.csv\n  heliotrope site approve contract.json\n  heliotrope join 'https://…' --name north --data ./records.csv --contract contract.json\n  heliotrope site audit ./audit.jsonl --csv",
  );
  const keyFolder = ['--state <folder>', "folder with this island's key; default: the same as for `join`"] as const;
  site
    .command('review <link>')
    .description("show a run's terms and save them as a contract; no training data or updates are uploaded")
    .requiredOption('--name <name>', "the site's name in the run")
    .option(
      '--data <path>',
      'check that these files have the required columns, and preview the answer to a federated query; may be repeated',
      collect,
    )
    .option('--out <file>', 'contract file to write', 'contract.json')
    .addOption(reconnectTimeoutOption(60))
    .option(...keyFolder)
    .action(async (link: string, options: Omit<ReviewOptions, 'link'>) =>
      finish(await review({ link, ...options }, context())),
    );
  site
    .command('dry-run <link>')
    .description('train the first round on your data and save the update locally instead of uploading it')
    .requiredOption('--name <name>', "the site's name in the run")
    .requiredOption('--data <path>', 'train on these files; may be repeated', collect)
    .option('--out <folder>', 'folder for the update', 'dry-run')
    .option('--threads <n>', 'CPU threads to use; default: all', whole(1, 1_024))
    .addOption(reconnectTimeoutOption(60))
    .option(...keyFolder)
    .action(async (link: string, options: Omit<DryRunOptions, 'link'>) =>
      finish(await dryRun({ link, ...options }, context())),
    );
  site
    .command('approve <contract>')
    .description("sign a contract with this site's key")
    .option(...keyFolder)
    .action(async (file: string, options: { readonly state?: string }) =>
      finish(await approve(file, options, context())),
    );
  site
    .command('revoke <contract>')
    .description('revoke an approval; an island that uses the contract leaves the run')
    .action((file: string) => finish(revoke(file, context())));
  site
    .command('fetch <link>')
    .description('download the result of an ended run that this site took part in')
    .option('--out <folder>', 'folder to create; default: NAME-result')
    .addOption(
      new Option('--timeout <seconds>', 'how long to wait for a run that has not ended')
        .argParser(seconds(0, 1e7))
        .default(10),
    )
    .option(...keyFolder)
    .action(async (link: string, options: FetchOptions) => finish(await fetchRun(link, options, context())));
  site
    .command('budget')
    .description("show the privacy budget that this site's data have spent over all runs, or cap it")
    .option('--data <path>', 'only this data set; may be repeated; default: every data set', collect)
    .option(
      '--cap <ε>',
      'refuse runs and queries without noise, and those that take ε per row above this',
      number(0, 1e6),
    )
    .option('--no-cap', 'lift the cap')
    .option('--delta <δ>', "δ at which ε is shown or capped; default: the cap's, or 0.00001", number(1e-15, 0.1))
    .option(...keyFolder)
    .action(async (options: BudgetOptions) => finish(await budget(options, context())));
  site
    .command('audit <file>')
    .description('summarize an audit log and verify that it was not modified')
    .option('--csv', 'print every entry as CSV')
    .option('--html <file>', 'write every entry to a printable HTML page')
    .action(async (file: string, options: { readonly csv?: boolean; readonly html?: string }) =>
      finish(await audit(file, options, context())),
    );
}

/** Signs a contract with this site's key. `join --contract` then joins only the run that it describes. */
export async function approve(
  file: string,
  { state }: { readonly state?: string },
  { environment, json: asJson }: CommandContext,
): Promise<number> {
  const { terms } = readContract(file);
  const identity = await loadOrCreateIdentity(path.join(state ?? stateFolder(environment), 'island.key'));
  const atS = Math.floor(Date.now() / 1000);
  const signature = await identity.sign(contractText(terms, atS));
  const contract: Contract = { terms, approval: { key: identity.publicKey, atS, signature } };
  writeFileAtomic(file, `${JSON.stringify(contract, null, 2)}\n`);
  if (asJson) printJson(contract);
  else {
    for (const line of contractLines(terms)) print(line);
    print(`\nApproved by the key ${identity.publicKey}. To join: heliotrope join LINK --data … --contract ${file}`);
  }
  return 0;
}

/** Revokes an approval. An island that uses the contract leaves the run within about two seconds. */
export function revoke(file: string, { json: asJson }: CommandContext): number {
  const contract: Contract = { terms: readContract(file).terms, approval: null };
  writeFileAtomic(file, `${JSON.stringify(contract, null, 2)}\n`);
  if (asJson) printJson(contract);
  else
    print('Approval revoked. Updates that the site has already uploaded are part of the model and cannot be removed.');
  return 0;
}

/** Summarizes what this site has sent, and verifies that its audit log is unmodified. */
export async function audit(
  file: string,
  { csv, html }: { readonly csv?: boolean; readonly html?: string },
  { json: asJson }: CommandContext,
): Promise<number> {
  if (html !== undefined) {
    writeFileAtomic(html, await auditHtml(file));
    print(`Written: ${html}. Open it in a browser to print it or save it as a PDF.`);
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
        ? `All ${entries} entries are unmodified, up to ${sanitized(last)}.`
        : `CHANGED after entry ${genuine} of ${entries}.`,
    );
  }
  return isWhole ? 0 : 1;
}

const csvLine = ({ atS, sent, bytes: sentBytes, sha256 = '' }: AuditEntry): string =>
  csvRow([new Date(1000 * atS).toISOString(), sent.kind, sentBytes, sha256, json(sent)]);

export interface DryRunOptions extends PreviewOptions {
  readonly data: readonly string[];
  readonly out: string;
  readonly threads?: number;
}

/** `site dry-run`: trains the site's first round and saves the update for review instead of uploading it. */
export async function dryRun(options: DryRunOptions, context: CommandContext): Promise<number> {
  const bases = new BaseFiles();
  return dryRunWith(bases, options, context).finally(() => bases.close());
}

async function dryRunWith({ sink }: BaseFiles, options: DryRunOptions, context: CommandContext): Promise<number> {
  const identity = await previewIdentity(options, context);
  const offer = await readModel(identity, { ...previewConnection(options, identity.say), sink }, stopSignal());
  if (offer === undefined) return 130;
  if (runKindOf(offer.job).name === 'analytics')
    throw new HelioError(
      'HELIO-1006',
      'This run is a federated query and trains no model.',
      'To see the exact values that this site would upload: heliotrope site review LINK --data FILE',
    );
  const files = options.data.map((file) => path.resolve(file));
  const reason = pyTorchReason(offer.job);
  const engine = reason === undefined ? undefined : await requirePyTorch(reason, { environment: context.environment });
  const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-dry-run-'));
  try {
    const round = await trainFirstRound(
      offer,
      options.name,
      files,
      scratch,
      options.threads ?? availableParallelism(),
      engine,
    );
    const written = writeRound(round, options.out);
    // DP-SGD does not compute the loss, which has no noise.
    const loss = offer.job.inner.differentialPrivacy === undefined ? round.loss : null;
    if (context.json) printJson({ steps: round.steps, tokens: round.tokens, loss, files: written });
    else for (const line of linesOf(round, loss, options.out)) print(sanitized(line));
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
  return 0;
}

function writeRound({ sent, update }: FirstRound, folder: string): readonly string[] {
  makeFolder(folder);
  const at = (name: string): string => path.join(folder, name);
  const updates = sent.map((_, i) => (sent.length === 1 ? 'update.bin' : `update-${i}.bin`));
  for (const [i, { payload }] of sent.entries()) writeFileAtomic(at(updates[i]!), payload);
  const messages = sent.flatMap(({ content, shares }) => [content, ...(shares === undefined ? [] : [shares])]);
  writeFileAtomic(at('messages.json'), `${json(messages, 2)}\n`);
  writeSafetensors(at('moved.safetensors'), update);
  return [...updates, 'messages.json', 'moved.safetensors'].map(at);
}

function linesOf({ steps, sent }: FirstRound, loss: FirstRound['loss'] | null, folder: string): readonly string[] {
  const size = sent.reduce((sum, { payload }) => sum + payload.length, 0);
  const progress =
    loss === null
      ? ', with DP-SGD, which reports no loss. The privacy ledger does not count these files, so do not share them'
      : `: the loss went from ${loss[0].toFixed(4)} to ${loss[1].toFixed(4)}`;
  const isMasked = sent.some(({ shares }) => shares !== undefined);
  return [
    `Trained ${count(steps, 'step')} on your data here${progress}. Nothing was sent.`,
    '',
    `In ${folder}:`,
    `  update*.bin         the exact upload of one round: ${bytes(size)}${isMasked ? ', hidden by masks' : ''}`,
    '  messages.json       the metadata that would be sent with it',
    `  moved.safetensors   the change of each parameter: ${isMasked ? 'hidden by the masks, and never uploaded' : 'WHAT THE HOST CAN READ in update.bin'}`,
  ];
}

export interface ReviewOptions extends PreviewOptions {
  readonly data?: readonly string[];
  readonly out: string;
}

/** `site review`: prints a run's terms and saves them as a contract to approve. It trains and uploads nothing. */
export async function review(options: ReviewOptions, context: CommandContext): Promise<number> {
  const identity = await previewIdentity(options, context);
  const offer = await readTerms(identity, previewConnection(options, identity.say), stopSignal());
  if (offer === undefined) return 130;
  const contract: Contract = { terms: offer.terms, approval: null };
  writeFileAtomic(options.out, `${JSON.stringify(contract, null, 2)}\n`);
  const ledger =
    options.data === undefined ? undefined : await openLedger(options, identity.identity.publicKey, context);
  const isCapped = ledger !== undefined && ledger.spent.caps.length > 0;
  if (!context.json) for (const line of contractLines(offer.terms, isCapped)) print(line);
  const more: OwnData = options.data === undefined ? {} : await checkOwnData(offer, options, context);
  const budget = ledger && checkBudget(offer, ledger, more.examples, context);
  if (context.json) printJson({ ...contract, ...more, ...budget });
  else if (budget?.refusal != null)
    print(`\nThe full terms are in ${options.out}. To change this site's cap: heliotrope site budget --help`);
  else print(`\nThe full terms are in ${options.out}. If this site agrees: heliotrope site approve ${options.out}`);
  return 0;
}

interface SiteSpending {
  readonly access: Awaited<ReturnType<typeof openLedgerAccess>>;
  readonly spent: ReturnType<typeof spendingIn>;
}

async function openLedger(
  { data, state }: ReviewOptions,
  key: string,
  { environment }: CommandContext,
): Promise<SiteSpending> {
  const files = data!.map((file) => path.resolve(file));
  const access = await openLedgerAccess(files, key, state, environment);
  const store = new LedgerStore(access.folders);
  store.locked(() => {});
  return { access, spent: spendingIn(store, access.data, access.earlierEpsilon ?? 0) };
}

/** Prints what the site's data have spent so far, and whether its cap rules the run out. */
function checkBudget(
  { terms, job }: RunOffer,
  { access, spent }: SiteSpending,
  examples: number | undefined,
  { json: asJson }: CommandContext,
): { readonly spent: SiteSpending['spent']; readonly refusal: string | null } {
  let refusal: string | null = null;
  try {
    new PrivacyLedger(access).check(terms.run, job, examples);
  } catch (error) {
    if (!(error instanceof HelioError) || error.code !== 'HELIO-4012') throw error;
    refusal = error.what;
  }
  if (asJson) return { spent, refusal };
  print(`${'spent so far'.padEnd(14)} ${totalText(spent)}`);
  for (const cap of spent.caps) print(`${'your cap'.padEnd(14)} ${capText(cap)}; no loss or validation score is sent`);
  if (refusal !== null) print(`${'WILL REFUSE'.padEnd(14)} ${refusal}`);
  else if (spent.caps.length > 0 && job.inner.differentialPrivacy !== undefined && examples === undefined)
    print(`${''.padEnd(14)} \`join\` checks the cap before training, when it has counted the documents`);
  return { spent, refusal };
}

/** The findings for `--json`. Only tables and images have a count of `examples`. */
interface OwnData {
  readonly examples?: number;
  readonly columns?: readonly ColumnReport[];
  readonly notices?: readonly string[];
  readonly numbers?: readonly number[];
}

/** Checks the site's data against the run, and prints the findings. */
async function checkOwnData(offer: RunOffer, { data }: ReviewOptions, context: CommandContext): Promise<OwnData> {
  const files = data!.map((file) => path.resolve(file));
  const { job } = offer;
  const kind = runKindOf(job);
  if (kind.name === 'analytics') return previewAnswer(kind.job, files, context);
  const preparation = JSON.parse(offer.preparation) as Preparation;
  // Text has no columns.
  if (preparation.kind === 'text') return {};
  let columns: readonly ColumnReport[] = [];
  if (preparation.kind === 'table') {
    columns = await reportTable(files, preparation.layout, preparation.scaling);
    if (!context.json) for (const line of columnLines(columns)) print(sanitized(line));
  }
  // Fails with the same errors as `join` if the data cannot be trained on.
  const { rows, notices = [] } = await openOwnExamples(withOwnData(job, files), preparation, files);
  const form = {
    table: 'with the columns',
    images: 'with the size and classes',
    classifier: 'with the inputs and labels',
  }[preparation.kind];
  if (!context.json) print(`${'your data'.padEnd(14)} ${count(rows.length, 'example')}, ${form} that the run reads`);
  if (!context.json) for (const notice of notices) print(sanitized(notice));
  return { examples: rows.length, columns, notices };
}

async function previewAnswer(
  { question }: AnalyticsJob,
  files: readonly string[],
  { json: asJson }: CommandContext,
): Promise<OwnData> {
  const own = await ownNumbers(question, files, () => {});
  if (asJson) return { numbers: [...own.numbers] };
  print(`\nSums over ${count(own.rows, 'row')} of your data, before noise and masking. Only these would be uploaded:`);
  for (const line of [...numberLines(question, own.numbers), ...own.notes]) print(sanitized(line));
  return {};
}

/** The subcommands of `runs` for a tenant of a community server, and uploads and downloads for any remote host. */

import { existsSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { openClient } from '../../api/client/client.ts';
import { Connection } from '../../api/client/connection.ts';
import type { Login } from '../../api/client/login.ts';
import { downloadModel, type RunBundle, uploadFiles } from '../../api/client/transfers.ts';
import type { Client, TransferOptions } from '../../api/client/types.ts';
import { type HostedJob, jobRequestSchema, MAX_DEADLINE_S, type TenantAccount } from '../../api/schemas/community.ts';
import type { DownloadFormat } from '../../api/schemas/inference.ts';
import { jobProgressOf, progressText } from '../../api/schemas/progress.ts';
import type { Sweep } from '../../api/schemas/sweeps.ts';
import { EARLIER_MODEL } from '../../exchange/protocol/result.ts';
import { formatCredits, parseCredits } from '../../market/core/ledger/money.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes, count } from '../../util/format.ts';
import { json, plain } from '../../util/terminal-text.ts';
import { confirmation } from '../common/confirm.ts';
import { type CommandContext, print, printJson, tell } from '../common/context.ts';
import { eventLine, holderLines, jobLine, jobLines, quoteLines, uploadLine } from './job-text.ts';
import { sweepLine, sweepLines, trialState } from './sweep-text.ts';

export interface JobOptions {
  /** Replaces the keys of the run file. */
  readonly document?: object | undefined;
  readonly name?: string;
  readonly budget?: string;
  /** Seconds from now. */
  readonly deadline?: number;
  readonly steps?: number;
  readonly yes?: boolean;
  readonly follow?: boolean;
  readonly details?: boolean;
  readonly shareName?: boolean;
  readonly format?: DownloadFormat;
  readonly out?: string;
  readonly remove?: string;
}

const PROGRESS_INTERVAL_MS = 5_000;
const LISTED_FILES = 5;

const bundleOf = async (file: string, document: object | undefined): Promise<RunBundle> =>
  (await import('../../api/client/run-bundle.ts')).bundleRun(file, document);
const deadlineOf = ({ deadline }: JobOptions): Date | undefined =>
  deadline === undefined ? undefined : new Date(Date.now() + deadline * 1000);
/** `run` is the key under which the other hosts' commands print a name. */
const withRun = (job: HostedJob) => ({ run: job.id, ...job });

function progress(verb: string): TransferOptions {
  let toldMs = performance.now();
  return {
    onProgress(doneBytes, totalBytes) {
      if (performance.now() - toldMs < PROGRESS_INTERVAL_MS) return;
      toldMs = performance.now();
      tell(`${verb} ${bytes(doneBytes)}${totalBytes === null ? '' : ` of ${bytes(totalBytes)}`}`);
    },
  };
}

async function requireConsent(question: string, { yes }: JobOptions): Promise<void> {
  const ask = confirmation(yes);
  if ((await ask?.(question)) === true) return;
  throw new HelioError(
    'HELIO-1006',
    `The question "${question}" was not confirmed.`,
    ask === undefined ? 'Without a terminal, add --yes.' : 'Run the command again to continue.',
  );
}

/** Refuses what the server would refuse only after the upload, which can take hours. */
function checkOptions({ name, budget, deadline = 0 }: JobOptions, { availableMicro }: TenantAccount): void {
  if (name !== undefined && !jobRequestSchema.shape.name.safeParse(name).success)
    throw new HelioError('HELIO-1006', '--name is invalid.', 'Use 1 to 100 characters, without control characters.');
  if (deadline > MAX_DEADLINE_S)
    throw new HelioError('HELIO-1006', '--deadline is too late.', `Use at most ${MAX_DEADLINE_S / 86_400}d.`);
  if (budget !== undefined && availableMicro !== null && parseCredits(budget) > availableMicro)
    throw new HelioError(
      'HELIO-7003',
      `The budget is ${budget} credits, and you have ${formatCredits(availableMicro)}.`,
      "Lower the budget, or ask the server's operator for more credits.",
    );
}

function filesText({ files }: RunBundle): string {
  const named = files.slice(0, LISTED_FILES).map(({ name }) => name.slice(name.indexOf('/') + 1));
  const size = bytes(files.reduce((sum, file) => sum + file.bytes, 0));
  return `${count(files.length, 'file')}, ${size}: ${named.join(', ')}${files.length > LISTED_FILES ? ', …' : ''}`;
}

/** Uploads the local files of a run for the operator of a host. */
export async function uploadRun(login: Login, file: string, document?: object): Promise<RunBundle> {
  const bundle = await bundleOf(file, document);
  for (const notice of bundle.notices) tell(notice);
  tell(`Uploading ${filesText(bundle)}. The islands that train the run can read them.`);
  await uploadFiles(new Connection({ ...login, onNotice: tell }), bundle.files, progress('uploaded'));
  return bundle;
}

/** Downloads a run's model from a host that has runs, and no jobs. */
export async function downloadRun(
  login: Login,
  run: string,
  options: JobOptions,
  context: CommandContext,
): Promise<number> {
  const connection = new Connection({ ...login, onNotice: tell });
  return printDownload(
    run,
    await downloadModel(connection, run, run, { ...options, ...progress('downloaded') }),
    context,
  );
}

function bestTrialOf({ name, best, trials, endedAtS, incomparable }: Sweep): HostedJob {
  const trial = trials.find(({ id }) => id === best);
  if (trial === undefined)
    throw new HelioError(
      'HELIO-1005',
      `The sweep ${name} has no best trial, because ${incomparable ?? 'none has finished'}.`,
      `Name a trial. \`heliotrope runs status ${trials[0]!.sweep}\` lists them.`,
    );
  tell(plain(`The best trial${endedAtS === null ? ' so far' : ''} is ${trial.name}.`));
  return trial;
}

function printDownload(run: string, out: string, context: CommandContext): number {
  if (context.json) printJson({ run, out });
  else print(out);
  const earlier = path.join(out, EARLIER_MODEL);
  if (existsSync(earlier)) tell(`An earlier model is in ${earlier}`);
  return 0;
}

/** Each method is a subcommand, and returns its exit status. */
export class JobCommands {
  readonly #client: Client<RunBundle>;
  readonly #isJson: boolean;
  readonly #context: CommandContext;
  readonly #told = new Set<string>();

  constructor(login: Login, context: CommandContext) {
    this.#client = openClient(
      { ...login, onNotice: (sentence) => this.#tellOnce(sentence) },
      async (bundle: RunBundle) => bundle,
    );
    this.#isJson = context.json;
    this.#context = context;
  }

  async quote(file: string, options: JobOptions): Promise<number> {
    const { quote } = await this.#quote(file, options);
    this.#show(quote, quoteLines(quote));
    return 0;
  }

  async submit(file: string, options: JobOptions): Promise<number> {
    const { bundle, quote } = await this.#quote(file, options);
    for (const line of quoteLines(quote)) tell(line);
    if (quote.isFree && options.budget !== undefined) tell('--budget has no effect, because jobs are free of charge.');
    const budget = quote.isFree ? undefined : (options.budget ?? quote.suggestedBudget);
    if (budget === null)
      throw new HelioError(
        'HELIO-1006',
        'The cost is unknown, because no provider has a matching offer now.',
        'Set the maximum cost with --budget CREDITS. The job then waits for providers.',
      );
    const share = budget === undefined || !quote.costMicro ? 1 : parseCredits(budget) / quote.costMicro;
    if (share < 1)
      tell(`The budget covers about ${Math.floor(100 * share)} % of the cost, so training would stop early.`);
    else if (budget !== undefined && parseCredits(budget) < (quote.costRange?.highMicro ?? 0))
      tell('The budget is within the likely range of the cost, so training may stop early.');
    const what = quote.trials === undefined ? 'the job' : `the ${quote.trials} trials`;
    await requireConsent(`Submit ${what}${budget === undefined ? '' : ` for at most ${budget} credits`}?`, options);
    const terms = { name: options.name, sharesName: options.shareName, budget, deadline: deadlineOf(options) };
    if (quote.trials !== undefined) {
      const sweep = await this.#client.submitSweep(bundle, terms);
      tell(`You can disconnect now. To compare the trials: heliotrope runs status ${sweep.id}`);
      return options.follow === true ? this.#followSweep(sweep) : this.#showSweep(sweep);
    }
    const job = await this.#client.submit(bundle, terms);
    const lines = [
      ...jobLines(job),
      `You can disconnect now. To follow the job: heliotrope runs logs ${job.id} --follow`,
    ];
    if (options.follow !== true) return this.#show(withRun(job), lines);
    for (const line of lines) tell(line);
    return this.logs(job.id, options);
  }

  async status(named: string | undefined): Promise<number> {
    if (named !== undefined) {
      const found = await this.#find(named);
      return 'trials' in found ? this.#showSweep(found) : this.#showJob(found);
    }
    const jobs = await this.#client.jobs();
    const sweeps = jobs.some(({ sweep }) => sweep !== undefined) && !this.#isJson ? await this.#client.sweeps() : [];
    const none = `You have no job on ${new URL(this.#client.url).origin}. Submit one: heliotrope runs submit RUN.yaml`;
    return this.#show(jobs.map(withRun), jobs.length === 0 ? [none] : [...jobs.map(jobLine), ...sweeps.map(sweepLine)]);
  }

  /** With --json, prints one event per line. With --follow, ends with the job, and fails unless it has succeeded. */
  async logs(named: string, { follow, details }: JobOptions): Promise<number> {
    const found = await this.#find(named);
    if ('trials' in found) return follow === true ? this.#followSweep(found) : this.#showSweep(found);
    const { id } = found;
    for await (const event of this.#client.logs(id, { follow })) {
      if (this.#isJson) print(json(event));
      else if (details === true || event.isDetail !== true) print(eventLine(event));
    }
    if (follow !== true) return 0;
    const job = await this.#client.job(id);
    for (const line of this.#isJson ? [json(withRun(job))] : jobLines(job)) print(line);
    return job.state === 'succeeded' ? 0 : 1;
  }

  async machines(named: string): Promise<number> {
    const held = await this.#client.machines(named);
    return this.#show(held, holderLines(held));
  }

  async cancel(named: string): Promise<number> {
    const found = await this.#find(named);
    if ('trials' in found) return this.#showSweep(await this.#client.cancelSweep(found.id));
    return this.#showJob(await this.#client.cancel(found.id));
  }

  async extend(named: string, options: JobOptions): Promise<number> {
    const found = await this.#find(named);
    if ('trials' in found)
      throw new HelioError(
        'HELIO-1006',
        `${named} is a sweep.`,
        `Name one of its trials, such as ${found.best ?? found.trials[0]!.id}.`,
      );
    return this.#showJob(await this.#client.extend(found.id, { ...options, deadline: deadlineOf(options) }));
  }

  async download(named: string, options: JobOptions): Promise<number> {
    const found = await this.#find(named);
    const job = 'trials' in found ? bestTrialOf(found) : found;
    const { id, state, hasModel } = job;
    if (hasModel && state !== 'succeeded')
      tell(`The job is ${state}, at ${progressText(jobProgressOf(job))}: its model is not final.`);
    return printDownload(id, await this.#client.download(id, { ...options, ...progress('downloaded') }), this.#context);
  }

  async remove(named: string): Promise<number> {
    const found = await this.#find(named);
    const { id, name } = found;
    await ('trials' in found ? this.#client.removeSweep(id) : this.#client.remove(id));
    return this.#show({ run: id, done: 'remove' }, [
      plain(`${name} (${id}) and its ${'trials' in found ? 'trials' : 'model'} are deleted.`),
      'Your uploads stay on the server. To list and delete them: heliotrope runs files',
    ]);
  }

  async files({ remove }: JobOptions): Promise<number> {
    if (remove !== undefined) await this.#client.removeFile(remove);
    const files = await this.#client.files();
    const lines = files.map(uploadLine);
    return this.#show(files, lines.length === 0 ? ['You have no uploads.'] : lines);
  }

  /** A quote needs the data on the server, so the tenant consents to the upload first. */
  async #quote(file: string, options: JobOptions) {
    const bundle = await bundleOf(file, options.document);
    const account = await this.#client.account();
    checkOptions(options, account);
    if (bundle.files.length > 0) {
      tell(`To upload to ${new URL(this.#client.url).origin}: ${filesText(bundle)}`);
      this.#tellOnce(account.notice);
      await requireConsent('Upload these files?', options);
    }
    return {
      bundle,
      quote: await this.#client.quote(bundle, { deadline: deadlineOf(options), ...progress('uploaded') }),
    };
  }

  /** The job or sweep with this id, or the only one with this name. */
  async #find(named: string): Promise<HostedJob | Sweep> {
    const orMissing = (error: unknown): HelioError => {
      if (error instanceof HelioError && error.code === 'HELIO-1005') return error;
      throw error;
    };
    const job = await this.#client.job(named).catch(orMissing);
    if (!(job instanceof HelioError) && job.id === named) return job;
    const sweep = await this.#client.sweep(named).catch(orMissing);
    if (sweep instanceof HelioError) {
      if (job instanceof HelioError) throw job;
      return job;
    }
    if (job instanceof HelioError || sweep.id === named) return sweep;
    throw new HelioError(
      'HELIO-1006',
      `A job and a sweep are both named ${named}.`,
      `Give the id instead: ${job.id} or ${sweep.id}.`,
    );
  }

  /** Tells each change of a trial's state, through any outage. Fails unless a trial has succeeded. */
  async #followSweep(submitted: Sweep): Promise<number> {
    const states = new Map<string, string>();
    for (let sweep = submitted; ;) {
      for (const trial of sweep.trials) {
        if (states.get(trial.id) !== trialState(trial)) tell(plain(`${trial.name}: ${trialState(trial)}`));
        states.set(trial.id, trialState(trial));
      }
      if (sweep.endedAtS !== null) {
        this.#showSweep(sweep);
        return sweep.trials.some(({ state }) => state === 'succeeded') ? 0 : 1;
      }
      await sleep(PROGRESS_INTERVAL_MS);
      sweep = await this.#client.sweep(sweep.id, { retryS: Number.POSITIVE_INFINITY });
    }
  }

  #showSweep(sweep: Sweep): number {
    return this.#show({ run: sweep.id, ...sweep }, sweepLines(sweep));
  }

  #tellOnce(sentence: string): void {
    if (!this.#told.has(sentence)) tell(sentence);
    this.#told.add(sentence);
  }

  #showJob(job: HostedJob): number {
    return this.#show(withRun(job), jobLines(job));
  }

  #show(value: unknown, lines: readonly string[]): number {
    if (this.#isJson) printJson(value);
    else for (const line of lines) print(line);
    return 0;
  }
}

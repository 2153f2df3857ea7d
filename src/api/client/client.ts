import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { HelioError } from '../../util/errors.ts';
import type { HostedJob, JobEvent, JobEvents, JobList, JobQuote, TenantAccount } from '../schemas/community.ts';
import type { JobMachines } from '../schemas/machines.ts';
import { Connection, type ConnectionOptions } from './connection.ts';
import { findNamed } from './find-named.ts';
import { findSweep, listSweeps, sweepPathOf } from './sweeps.ts';
import { downloadModel, type RunBundle, uploadFiles } from './transfers.ts';
import type { Client, ConnectOptions, LogOptions, SubmitOptions, TransferOptions, Upload } from './types.ts';

/** The log is polled quickly while events arrive, and slowly through a night. */
const POLL_MS = { min: 1_000, max: 10_000 } as const;

interface FileList {
  readonly entries: readonly (Omit<Upload, 'isComplete'> & { readonly folder: string })[];
  readonly uploads: { readonly folder: string; readonly incomplete?: readonly string[] } | null;
}

const pathOf = (id: string): string => `/v1/jobs/${encodeURIComponent(id)}`;

/** @param bundle lists the local files of a run */
export function openClient<Run>(
  options: ConnectionOptions & { readonly token: string },
  bundle: (run: Run, signal: AbortSignal | undefined) => Promise<RunBundle>,
): Client<Run> {
  const connection = new Connection(options);
  const account = () => connection.json<TenantAccount>({ method: 'GET', at: '/v1/tenant' });
  const job = (named: string) => findJob(connection, named);
  /** Files that this client has uploaded. Their names contain their hashes. */
  const uploaded = new Set<string>();
  const upload = async (run: Run, transfer: TransferOptions): Promise<RunBundle> => {
    const bundled = await bundle(run, transfer.signal);
    const files = bundled.files.filter(({ name }) => !uploaded.has(name));
    for (const notice of bundled.notices) connection.notify(notice);
    if (files.length > 0) connection.notify((await account()).notice);
    await uploadFiles(connection, files, transfer);
    for (const { name } of files) uploaded.add(name);
    return bundled;
  };
  /** The run file, with this machine's time zone if it may have `market.hours`. */
  const fileOf = async ({ text }: RunBundle): Promise<{ file: string; timeZone?: string }> =>
    text.includes('hours') && (await account()).serverTimeZone !== undefined
      ? { file: text, timeZone: new Intl.DateTimeFormat().resolvedOptions().timeZone }
      : { file: text };
  const sweep = (named: string, { retryS }: Pick<ConnectOptions, 'retryS'> = {}) =>
    findSweep(connection, named, retryS);
  const submit = async <T>(at: string, run: Run, submitOptions: SubmitOptions = {}): Promise<T> => {
    const { name, sharesName, budget, metadata, deadline, ...transfer } = submitOptions;
    const deadlineS = secondsOf(deadline);
    const bundled = await upload(run, transfer);
    const body = {
      ...(await fileOf(bundled)),
      name: name ?? bundled.name,
      sharesName,
      budget,
      metadata,
      deadlineS,
      key: randomUUID(),
    };
    return connection.json({ method: 'POST', at, body, isIdempotent: true, signal: transfer.signal });
  };
  return {
    url: options.url,
    token: options.token,
    account,
    job,
    jobs: () => listJobs(connection),
    machines: async (named) =>
      connection.json<JobMachines>({ method: 'GET', at: `${pathOf((await job(named)).id)}/machines` }),
    logs: (named, logOptions = {}) => readLog(connection, named, logOptions),
    async quote(run, { deadline, ...transfer } = {}) {
      const deadlineS = secondsOf(deadline);
      const body = { ...(await fileOf(await upload(run, transfer))), deadlineS };
      const { signal } = transfer;
      const request = { method: 'POST', at: '/v1/quotes', body, isIdempotent: true, signal } as const;
      for (;;) {
        const quote = await connection.json<JobQuote | { readonly pending: string }>(request);
        if (!('pending' in quote)) return quote;
        connection.notify(quote.pending);
        await sleep(POLL_MS.min, undefined, { signal });
      }
    },
    submit: (run, submitOptions) => submit('/v1/jobs', run, submitOptions),
    submitSweep: (run, submitOptions) => submit('/v1/sweeps', run, submitOptions),
    sweep,
    sweeps: () => listSweeps(connection),
    async cancelSweep(named) {
      const at = `${sweepPathOf((await sweep(named)).id)}/cancel`;
      return connection.json({ method: 'POST', at, body: {}, isIdempotent: true });
    },
    removeSweep: async (named) => connection.json({ method: 'DELETE', at: sweepPathOf((await sweep(named)).id) }),
    async cancel(named) {
      const at = `${pathOf((await job(named)).id)}/cancel`;
      return connection.json({ method: 'POST', at, body: {}, isIdempotent: true });
    },
    async extend(named, { steps, budget, deadline } = {}) {
      const body = { steps, budget, deadlineS: secondsOf(deadline) };
      return connection.json({ method: 'POST', at: `${pathOf((await job(named)).id)}/extend`, body });
    },
    async download(named, downloadOptions = {}) {
      const { id, name, state, hasModel } = await job(named);
      if (!hasModel)
        throw new HelioError(
          'HELIO-1005',
          `The job ${name} has no final model: its state is ${state}.`,
          `See what it is doing: \`heliotrope runs logs ${id}\`.`,
        );
      return downloadModel(connection, id, name, downloadOptions);
    },
    remove: async (named) => connection.json({ method: 'DELETE', at: pathOf((await job(named)).id) }),
    files: () => listUploads(connection),
    removeFile(name) {
      uploaded.clear();
      return connection.json({ method: 'DELETE', at: `/v1/files?${new URLSearchParams({ path: name })}` });
    },
  };
}

function secondsOf(deadline: Date | undefined): number | undefined {
  if (deadline === undefined) return undefined;
  if (deadline instanceof Date && !Number.isNaN(deadline.getTime())) return deadline.getTime() / 1000;
  throw new HelioError('HELIO-1006', `The deadline ${deadline} is invalid.`, 'It must be a Date.');
}

async function listJobs(connection: Connection): Promise<readonly HostedJob[]> {
  const all: HostedJob[] = [];
  for (;;) {
    const after = all.length === 0 ? '' : `?after=${encodeURIComponent(all.at(-1)!.id)}`;
    const { jobs, hasMore } = await connection.json<JobList>({ method: 'GET', at: `/v1/jobs${after}` });
    all.push(...jobs);
    if (!hasMore) return all;
  }
}

async function findJob(connection: Connection, named: string): Promise<HostedJob> {
  return findNamed(named, {
    kind: 'job',
    origin: connection.origin,
    byId: () => connection.json<HostedJob>({ method: 'GET', at: pathOf(named) }),
    list: () => listJobs(connection),
  });
}

async function* readLog(
  connection: Connection,
  named: string,
  { follow, signal }: LogOptions,
): AsyncGenerator<JobEvent> {
  const at = pathOf((await findJob(connection, named)).id);
  const request = { method: 'GET', signal, retryS: follow === true ? Number.POSITIVE_INFINITY : undefined } as const;
  let after = 0;
  let pollMs: number = POLL_MS.min;
  for (;;) {
    // The state is read first, so that the events which follow include the job's last.
    const isLast = follow !== true || (await connection.json<HostedJob>({ ...request, at })).endedAtS !== null;
    const { events, hasMore } = await connection.json<JobEvents>({ ...request, at: `${at}/events?after=${after}` });
    yield* events;
    after = events.at(-1)?.number ?? after;
    if (hasMore) continue;
    if (isLast) return;
    pollMs = events.length > 0 ? POLL_MS.min : Math.min(POLL_MS.max, 1.2 * pollMs);
    await sleep(pollMs, undefined, { signal });
  }
}

async function listUploads(connection: Connection): Promise<readonly Upload[]> {
  const { entries, uploads } = await connection.json<FileList>({ method: 'GET', at: '/v1/files' });
  return [
    ...entries
      .filter(({ folder }) => folder === uploads?.folder)
      .map(({ name, bytes, totalBytes, jobs }) => ({
        name,
        bytes,
        isComplete: true,
        ...(totalBytes !== undefined && { totalBytes }),
        ...(jobs && { jobs }),
      })),
    ...(uploads?.incomplete ?? []).map((name) => ({ name, bytes: null, isComplete: false })),
  ];
}

import { createReadStream, existsSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import path from 'node:path';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { EARLIER_MODEL, RESULT_FILE, type ResultList, resultSigner } from '../../../exchange/protocol/result.ts';
import { offersResult } from '../../../exchange/protocol/run-file/publish.ts';
import { Refused } from '../../../host/listener/refused.ts';
import { HelioError } from '../../../util/errors.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { ifDamaged, readRecord } from '../../../util/json-file.ts';
import { storedJobOf } from '../../config/run-file.ts';
import { joinRejection, totalProgress } from '../../core/membership/membership.ts';
import { allIslands } from '../../core/membership/roster.ts';
import type { RunState } from '../../core/state.ts';
import { refuseChangedWeights } from '../../run-folder/model-checks.ts';
import { runIdentity } from '../../run-folder/run-identity.ts';
import { type ResultFile, resultFiles } from './result-files.ts';

/** The public keys that may download a run's result. They are in a file because the coordinator has ended by then. */
const fileIn = (folder: string): string => path.join(folder, 'recipients.json');

/** Records the islands that joined, except those that were banned or removed, or that only reviewed the run. */
export function writeRecipients(folder: string, state: RunState): void {
  const keys = allIslands(state.islands)
    .filter(({ name, key }) => key !== '' && joinRejection(state, { island: name, key, invitation: null }) === null)
    .filter((island) => island.left !== 'reviewed' || island.status !== 'gone' || totalProgress(island) !== null)
    .map(({ key }) => key);
  writeFileAtomic(fileIn(folder), `${JSON.stringify([...new Set(keys)])}\n`);
}

/** Undefined for a run that has not ended, or whose data are not private. @throws DamagedFileError */
export function readRecipients(folder: string): readonly string[] | undefined {
  return readRecord(fileIn(folder), z.array(z.string()));
}

export interface ResultDownloadsOptions {
  readonly runs: string;
  /** Whether a run is training or being saved, in which case any model in its folder is outdated. */
  readonly isRunning: (run: string) => boolean;
  /** Lifts the limits on unauthenticated connections. */
  readonly letIn: (socket: Socket) => void;
  /** Waits until the bandwidth limit allows `bytes` to be sent. */
  readonly pace?: ((bytes: number) => Promise<void>) | undefined;
}

/** A client that reads nothing for so long is disconnected. */
const STALLED_MS = 60_000;
const MAX_OPEN_PER_SITE = 4;
const POLL_MS = 20;

export class ResultDownloads {
  readonly #options: ResultDownloadsOptions;
  /** The number of downloads in progress, by the site's public key. */
  readonly #open = new Map<string, number>();
  /** The sites that have been sent the last result file, each as "RUN KEY". */
  readonly #complete = new Set<string>();

  constructor(options: ResultDownloadsOptions) {
    this.#options = options;
  }

  /** @param name a file name, or undefined for the list of files */
  async answer(request: IncomingMessage, response: ServerResponse, run: string, name?: string): Promise<void> {
    try {
      const key = await this.#authenticate(request, run);
      this.#options.letIn(request.socket);
      const files = await filesOf(path.join(this.#options.runs, run));
      if (name === undefined) {
        response.writeHead(200, { 'content-type': 'application/json', 'cache-control': 'no-store' });
        response.end(JSON.stringify(listOf(files)));
        return;
      }
      const file = files.find((each) => each.name === name);
      if (file === undefined)
        throw new Refused(404, 'HELIO-1005', 'The result has no such file.', 'Request the list of files.');
      if ((await this.#send(key, file, response)) && file === files.at(-1)) this.#complete.add(`${run} ${key}`);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      const { status, code, what: detail, remedy, retryAfterS } = error;
      const retry = retryAfterS === undefined ? {} : { 'retry-after': String(retryAfterS) };
      response.writeHead(status, { 'content-type': 'application/problem+json', ...retry });
      response.end(JSON.stringify({ type: 'about:blank', title: 'Download refused', status, detail, code, remedy }));
    }
  }

  /** Waits until all sites have the result, or none has downloaded for `idleMs`. Returns those without it. */
  async waitFor<Site extends { readonly key: string }>(
    run: string,
    sites: readonly Site[],
    idleMs: number,
    signal: AbortSignal,
  ): Promise<readonly Site[]> {
    let untilMs = performance.now() + idleMs;
    for (;;) {
      const missing = sites.filter(({ key }) => !this.#complete.has(`${run} ${key}`));
      if (missing.some(({ key }) => this.#open.has(key))) untilMs = performance.now() + idleMs;
      if (missing.length === 0 || signal.aborted || performance.now() >= untilMs) return missing;
      await sleep(POLL_MS);
    }
  }

  /** @returns the site's public key @throws Refused */
  async #authenticate(request: IncomingMessage, run: string): Promise<string> {
    const folder = path.join(this.#options.runs, run);
    const job = ['run.yaml', 'run.id'].every((name) => existsSync(path.join(folder, name))) && storedJobOf(folder);
    const header = request.headers.authorization ?? '';
    const key = job && (await resultSigner(header, runIdentity(job.name, folder), Date.now() / 1000));
    if (!job || !key)
      throw new Refused(
        401,
        'HELIO-4003',
        `The request is not signed for a run ${run} of this host.`,
        "Use the link that this site joined with, and check this machine's clock.",
      );
    if (!job.data.private && !offersResult(job))
      throw new Refused(
        403,
        'HELIO-4003',
        `${run} is not a federation (data.private), so its model belongs to its host.`,
        `Ask the host to send it: \`heliotrope runs share ${run}\`.`,
      );
    if (this.#options.isRunning(run) || !existsSync(path.join(folder, 'summary.json')))
      throw new Refused(503, 'HELIO-1005', `The run ${run} has not ended yet.`, 'Try again when it has.', 1);
    const recipients = ifDamaged(
      () => readRecipients(folder),
      () => {
        const remedy = `Ask the host to send the result: \`heliotrope runs share ${run}\`.`;
        throw new Refused(404, 'HELIO-3001', `The list of the sites of ${run} (recipients.json) is damaged.`, remedy);
      },
    );
    if (recipients === undefined)
      throw new Refused(
        404,
        'HELIO-1005',
        `${run} has no list of its sites: it was imported, or ended under an older version.`,
        `Ask the host to send the result: \`heliotrope runs share ${run}\`.`,
      );
    if (recipients.includes(key)) return key;
    throw new Refused(
      403,
      'HELIO-4003',
      `This key did not take part in ${run}, or was removed from it.`,
      'Pass the --state folder that this site joined with.',
    );
  }

  /** @returns whether the whole file was sent */
  async #send(key: string, file: ResultFile, response: ServerResponse): Promise<boolean> {
    const open = this.#open.get(key) ?? 0;
    if (open >= MAX_OPEN_PER_SITE)
      throw new Refused(429, 'HELIO-3006', `This site has ${open} downloads open.`, 'Wait for them to finish.', 1);
    this.#open.set(key, open + 1);
    const { pace } = this.#options;
    try {
      response.setTimeout(STALLED_MS, () => response.destroy());
      response.writeHead(200, { 'content-type': 'application/octet-stream', 'content-length': file.bytes });
      await pipeline(
        'file' in file ? createReadStream(file.file) : Readable.from([Buffer.from(file.text)]),
        async function* (chunks: AsyncIterable<Buffer>) {
          for await (const chunk of chunks) {
            await pace?.(chunk.length);
            yield chunk;
          }
        },
        response,
      );
      return true;
    } catch {
      // The connection is closed, so the site sees a short file and tries again.
      return false;
    } finally {
      const left = this.#open.get(key)! - 1;
      if (left === 0) this.#open.delete(key);
      else this.#open.set(key, left);
    }
  }
}

function listOf(files: readonly ResultFile[]): ResultList {
  const listed = (folder: string): ResultList['files'] =>
    files
      .filter(({ name }) => path.posix.dirname(name) === folder)
      .map(({ name, bytes }) => ({ name: path.posix.basename(name), bytes }));
  const earlierModel = listed(EARLIER_MODEL);
  return { files: listed('.'), ...(earlierModel.length > 0 && { earlierModel }) };
}

/** The result files without custom model code. @throws Refused with a message that contains no host path */
async function filesOf(folder: string): Promise<readonly ResultFile[]> {
  try {
    await refuseChangedWeights(folder);
    return resultFiles(folder).filter(({ name }) => RESULT_FILE.test(path.posix.basename(name)));
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    if (error.code === 'HELIO-1006') throw new Refused(404, error.code, error.what, error.remedy);
    throw new Refused(404, 'HELIO-1005', 'The run ended without a result.', "Contact the host's operator.");
  }
}

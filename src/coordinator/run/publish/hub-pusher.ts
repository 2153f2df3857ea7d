/** Pushes a live run's newest checkpoint to the Hub at intervals, and then its result. A failure never stops the run. */

import { statSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { HubTokenError, uploadTarget } from '../../../data/hub/upload.ts';
import type { HubSettings } from '../../../exchange/protocol/run-file/publish.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { inBackgroundProcess } from '../../../util/background-process.ts';
import { HelioError } from '../../../util/errors.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { foreignCode } from '../../../util/foreign-errors.ts';
import { duration, bytes as formatBytes, integer } from '../../../util/format.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import type { Summary } from '../../report/summary.ts';
import { type CardFacts, checkpointCard } from '../checkpoints/checkpoint-card.ts';
import type { Checkpoints } from '../checkpoints/live-checkpoints.ts';
import { publicFilesOf } from './public-files.ts';
import type { PushRequest } from './push-process.ts';

export interface HubPusherOptions {
  readonly folder: string;
  readonly job: Job;
  /** The `publish` section of the run's run.yaml, which the operator may edit at any time. Default: that of `job`. */
  readonly readPublish?: () => Job['publish'];
  readonly parameters: number;
  readonly checkpoints: Pick<Checkpoints, 'list' | 'model'>;
  readonly say: (sentence: string) => void;
  /** How often the newest checkpoint is looked up, and the first delay after a failure. */
  readonly pollMs?: number;
}

/** The last successful push. It holds no token. */
const FILE = 'hub-push.json';
const pushedSchema = z.object({ repo: z.string(), checkpoint: z.string(), atS: z.number() });

const POLL_MS = 30_000;
const MAX_RETRY_MS = 3_600_000;
const FINAL_ATTEMPTS = 5;
/** An upload is abandoned after an hour plus its time at 1 Mbit/s. The next one skips the files that have arrived. */
const TIMEOUT = { baseMs: 3_600_000, bytesPerMs: 125, maxMs: 2 ** 31 - 1 } as const;

/** Checks the repository's name and the login, without a request. @throws HelioError HELIO-1006 */
export function checkHubLogin({ publish }: Job, environment: NodeJS.ProcessEnv = process.env): void {
  try {
    if (publish?.hub !== undefined) uploadTarget(publish.hub.repo, environment);
  } catch (error) {
    throw error instanceof HelioError ? new HelioError(error.code, `publish.hub: ${error.what}`, error.remedy) : error;
  }
}

/** The private storage of a free account (huggingface/hub-docs, `storage-limits.md`). */
const FREE_PRIVATE_BYTES = 100e9;
/** A quota that lasts for more pushes is not worth a notice. */
const MAX_NOTICED_PUSHES = 500;

/** The Hub keeps every pushed version. @returns when they fill a free account; undefined if that is far off */
export function storageNotice(hub: HubSettings, pushBytes: number): string | undefined {
  const pushes = Math.floor(FREE_PRIVATE_BYTES / pushBytes);
  if (hub.public || pushes > MAX_NOTICED_PUSHES) return undefined;
  const soonest = duration(60 * hub.everyMinutes * pushes);
  return `Each push adds ${formatBytes(pushBytes)} to the history of ${hub.repo}. That can fill a free account's ${formatBytes(FREE_PRIVATE_BYTES)} of private storage in ${soonest}, and the trained model is then refused too. To push less often, raise publish.hub.everyMinutes.`;
}

export class HubPusher {
  readonly #options: HubPusherOptions;
  /** The latest settings that had a repository. */
  #hub: HubSettings;
  #publish: Job['publish'];
  readonly #pollMs: number;
  readonly #stopped = new AbortController();
  /** One loop makes every push of a checkpoint, so that none overlap. */
  readonly #loop: Promise<void>;
  #hasEstimatedStorage = false;
  #pushed: z.output<typeof pushedSchema> | undefined;

  /** @param options of a job with `publish.hub` */
  constructor(options: HubPusherOptions) {
    this.#options = options;
    this.#publish = options.job.publish;
    this.#hub = options.job.publish!.hub!;
    this.#pollMs = options.pollMs ?? Math.min(POLL_MS, Math.max(1_000, 60_000 * this.#hub.everyMinutes));
    this.#pushed = readRebuildable(path.join(options.folder, FILE), pushedSchema, options.say);
    this.#loop = this.#pushAtIntervals();
  }

  /** Cancels a push in progress. The repository changes only with the last request of a push. */
  stop(): Promise<void> {
    this.#stopped.abort();
    return this.#loop;
  }

  /** Pushes the model in the run's folder, after {@link stop}. */
  async pushResult(summary: Summary, signal: AbortSignal): Promise<void> {
    const { folder, say } = this.#options;
    const runStep = summary.best?.step ?? summary.steps;
    const { validationLoss, isLossUnconfirmed, status } = summary;
    const facts = { runStep, validationLoss: validationLoss.after, isLossUnconfirmed, ending: status };
    for (let failures = 1; !signal.aborted; failures++) {
      try {
        if (!this.#isStillWanted()) return;
        if (failures === 1) say(`pushing the trained model to ${this.#hub.repo}`);
        return say(`pushed the trained model to ${await this.#upload(folder, facts, signal)}`);
      } catch (error) {
        if (failures === FINAL_ATTEMPTS) break;
        await this.#afterFailure(error, failures, signal);
      }
    }
    const command = `heliotrope export ${path.basename(folder)} --push ${this.#hub.repo}`;
    say(`The trained model was not pushed. To push it: \`${command}\`.`);
  }

  /** Adopts the current settings. @throws HelioError if run.yaml is invalid, so that nothing is pushed by old ones */
  #isStillWanted(): boolean {
    const { job, readPublish = () => job.publish, say } = this.#options;
    const publish = readPublish();
    if (publish?.hub === undefined && this.#publish?.hub !== undefined)
      say(`Pushes to ${this.#hub.repo} have stopped, because run.yaml no longer has publish.hub.`);
    this.#publish = publish;
    this.#hub = publish?.hub ?? this.#hub;
    return publish?.hub !== undefined;
  }

  async #pushAtIntervals(): Promise<void> {
    const { signal } = this.#stopped;
    for (let failures = 0; !signal.aborted;) {
      try {
        await this.#pushIfDue();
        failures = 0;
        await pause(this.#pollMs, signal);
      } catch (error) {
        await this.#afterFailure(error, ++failures, signal);
      }
    }
  }

  async #afterFailure(error: unknown, failures: number, signal: AbortSignal): Promise<void> {
    if (signal.aborted) return;
    const delayMs = Math.min(MAX_RETRY_MS, this.#pollMs * 2 ** (failures - 1));
    // Other remedies tell the user of `export --push` to repeat the command.
    const needsUser = (known: HelioError): boolean =>
      known instanceof HubTokenError || foreignCode('hub', known.what) === 'storage-full';
    const why = error instanceof HelioError ? `${error.what} ${needsUser(error) ? error.remedy : ''}` : error;
    this.#options.say(`The push to the Hub is repeated in ${duration(delayMs / 1000)}: ${String(why).trim()}`);
    await pause(delayMs, signal);
  }

  async #pushIfDue(): Promise<void> {
    const { folder, checkpoints, say } = this.#options;
    if (!this.#isStillWanted()) return;
    if (this.#pushed?.repo !== this.#hub.repo) this.#pushed = undefined;
    const listed = await checkpoints.list();
    const newest = listed.find(({ formats }) => formats.length > 0);
    if (newest === undefined || newest.id === this.#pushed?.checkpoint) return;
    // A checkpoint that a rollback has discarded is not listed, and is replaced without waiting.
    const isSound = listed.some(({ id }) => id === this.#pushed?.checkpoint);
    const atS = Date.now() / 1000;
    if (isSound && Math.abs(atS - this.#pushed!.atS) < 60 * this.#hub.everyMinutes) return;
    const held = await checkpoints.model(newest.id);
    const url = await this.#upload(held.folder, newest, this.#stopped.signal).finally(held.release);
    this.#pushed = { repo: this.#hub.repo, checkpoint: newest.id, atS };
    writeFileAtomic(path.join(folder, FILE), `${JSON.stringify(this.#pushed)}\n`);
    say(`pushed the checkpoint of step ${integer(newest.runStep)} to ${url}`);
  }

  async #upload(folder: string, facts: Omit<CardFacts, 'parameters'>, signal: AbortSignal): Promise<string> {
    const { parameters } = this.#options;
    const job = { ...this.#options.job, publish: this.#publish };
    const { repo } = uploadTarget(this.#hub.repo, process.env);
    const files = publicFilesOf(folder, checkpointCard(folder, job, { ...facts, parameters }, repo));
    const title = `${facts.ending === undefined ? 'Checkpoint' : 'Trained model'} of ${job.name} at step ${facts.runStep}`;
    const request: PushRequest = { repo, files, title, isPublic: this.#hub.public };
    const bytes = files.reduce((sum, each) => sum + ('file' in each ? statSync(each.file).size : 0), 0);
    const notice =
      this.#hasEstimatedStorage || facts.ending !== undefined ? undefined : storageNotice(this.#hub, bytes);
    this.#hasEstimatedStorage = true;
    if (notice !== undefined) this.#options.say(notice);
    const overdue = new AbortController();
    const timeoutMs = Math.min(TIMEOUT.maxMs, TIMEOUT.baseMs + bytes / TIMEOUT.bytesPerMs);
    const timer = setTimeout(() => overdue.abort(), timeoutMs);
    const module = new URL('./push-process', import.meta.url);
    const canceled = AbortSignal.any([signal, overdue.signal]);
    return inBackgroundProcess<string>(module, 'The upload', request, canceled).finally(() => clearTimeout(timer));
  }
}

const pause = (ms: number, signal: AbortSignal): Promise<void> => sleep(ms, undefined, { signal }).catch(() => {});

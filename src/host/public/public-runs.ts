/** Finds the runs that have a public page. However many visitors ask, each view is built once per interval. */

import { createHash } from 'node:crypto';
import { statSync } from 'node:fs';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import { publicRunSchema } from '../../api/schemas/public-run.ts';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { checkpointCard } from '../../coordinator/run/checkpoints/checkpoint-card.ts';
import type { OfferedModel, OpenedOffer } from '../../coordinator/run/publish/offered-checkpoints.ts';
import { publicFilesOf } from '../../coordinator/run/publish/public-files.ts';
import { stepScaleIn } from '../../coordinator/run/views/overview.ts';
import type { RunSource, Runs } from '../../coordinator/run/views/run-source.ts';
import { StoreClosedError } from '../../coordinator/store/database.ts';
import { within } from '../../coordinator/store/retry.ts';
import { involves, refusalsOf } from '../../exchange/combinations/lookup.ts';
import type { HubSettings } from '../../exchange/protocol/run-file/publish.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { tenantOfRun } from '../auth/visitor.ts';
import { TarArchive } from '../downloads/tar-archive.ts';
import { type PageSettings, publicViewOf } from './public-view.ts';

export interface PublicDownload extends Pick<OpenedOffer, 'release' | 'withdrawn'> {
  readonly name: string;
  readonly archive: TarArchive;
}

export interface CachedView {
  readonly json: Uint8Array<ArrayBuffer>;
  readonly gzip: Uint8Array<ArrayBuffer>;
  readonly etag: string;
  /** Undefined if this checkpoint is not offered. */
  open(checkpoint: string): PublicDownload | undefined;
}

export const VIEW_CACHE_MS = 5_000;
/** A run with a long history is read less often, so that reading takes at most this share of the time. */
const BUILDING_SHARE = 0.05;
const MAX_CACHE_MS = 30_000;
const BUILD_TIMEOUT_MS = 8_000;
const MAX_ENTRIES = 1_000;
/** `latest` is an alias in the private API, and must not lead to another run. */
const RUN_NAME = /^(?!latest$)[A-Za-z0-9][A-Za-z0-9._-]{0,95}$/;

interface Entry {
  /** Identifies the version of run.yaml that `publish` was read from. */
  readonly stamp: string;
  readonly publish: Job['publish'];
  /** Whether a mistake in run.yaml has turned the page off. */
  readonly isBroken?: boolean;
  view?: Promise<CachedView | 'none' | 'unavailable'>;
  untilMs: number;
}

export class PublicRuns {
  readonly #runs: Pick<Runs, 'find'>;
  readonly #folder: string;
  readonly #onFault: (error: unknown, place: string) => void;
  readonly #nowMs: () => number;
  readonly #say: (sentence: string) => void;
  readonly #entries = new Map<string, Entry>();
  readonly #failing = new Set<string>();

  constructor(
    runs: Pick<Runs, 'find'>,
    folder: string,
    onFault: (error: unknown, place: string) => void,
    nowMs: () => number = () => performance.now(),
    say: (sentence: string) => void = () => {},
  ) {
    this.#runs = runs;
    this.#folder = folder;
    this.#onFault = onFault;
    this.#nowMs = nowMs;
    this.#say = say;
  }

  /** `none` for a missing run and a private one alike. It never rejects, because an error may name a path. */
  async view(run: string): Promise<CachedView | 'none' | 'unavailable'> {
    const entry = this.#entryOf(run);
    if (entry?.publish?.page === undefined) return 'none';
    const beganMs = this.#nowMs();
    if (entry.view !== undefined && beganMs < entry.untilMs) return entry.view;
    entry.untilMs = Number.POSITIVE_INFINITY;
    entry.view = within(this.#build(run, entry.publish.page, entry.publish.hub), BUILD_TIMEOUT_MS).catch(
      (error: unknown) => {
        if (error instanceof StoreClosedError) return 'unavailable' as const;
        if (!this.#failing.has(run)) this.#onFault(error, `the public page of ${run}`);
        this.#failing.add(run);
        return 'unavailable' as const;
      },
    );
    const view = await entry.view;
    if (view !== 'unavailable') this.#failing.delete(run);
    const nowMs = this.#nowMs();
    entry.untilMs = nowMs + Math.min(MAX_CACHE_MS, Math.max(VIEW_CACHE_MS, (nowMs - beganMs) / BUILDING_SHARE));
    return view;
  }

  /** The settings come from the stored run file: a private run is never opened, and an edit needs no restart. */
  #entryOf(run: string): Entry | undefined {
    if (!RUN_NAME.test(run) || tenantOfRun(run) !== undefined) return undefined;
    const folder = path.join(this.#folder, run);
    const stats = orUndefined(() => statSync(path.join(folder, 'run.yaml'), { throwIfNoEntry: false }));
    if (stats === undefined) return undefined;
    const stamp = `${stats.ino} ${stats.mtimeMs} ${stats.size}`;
    const known = this.#entries.get(run);
    if (known?.stamp === stamp) return known;
    if (this.#entries.size >= MAX_ENTRIES) this.#entries.delete(this.#entries.keys().next().value!);
    const entry = { stamp, ...this.#settingsIn(folder, known), untilMs: 0 };
    this.#entries.set(run, entry);
    return entry;
  }

  #settingsIn(folder: string, before: Entry | undefined): Pick<Entry, 'publish' | 'isBroken'> {
    try {
      return { publish: storedJobOf(folder).publish };
    } catch (error) {
      const isBroken = before?.publish?.page !== undefined || before?.isBroken === true;
      const why = error instanceof HelioError ? `${error.what} ${error.remedy}` : String(error);
      if (isBroken) this.#say(`The public page of ${path.basename(folder)} is off until its run file is valid: ${why}`);
      return { publish: undefined, isBroken };
    }
  }

  async #build(run: string, page: PageSettings, hub: HubSettings | undefined): Promise<CachedView | 'none'> {
    const source = await this.#runs.find(run);
    if (source === undefined || !mayPublish({ ...source.job, publish: { page } })) return 'none';
    const { offered } = source.live ?? {};
    const final = page.checkpoints && offered === undefined ? await finalModelOf(source) : undefined;
    const newest = page.checkpoints ? (final ?? (await offered?.newest())) : undefined;
    const archiveOf = (model: OfferedModel): Pick<PublicDownload, 'name' | 'archive'> => {
      const { state, isLossUnconfirmed } = source.now();
      const mergedSteps = stepScaleIn(source)(model.runStep);
      const facts = {
        ...model,
        mergedSteps,
        parameters: source.parameters,
        ...(final && { ending: state, isLossUnconfirmed }),
      };
      const name = `${source.job.name}-step-${mergedSteps}`;
      // Without the goal, which can be edited: `curl -C -` resumes without checking that the archive is the same.
      const files = publicFilesOf(
        model.folder,
        checkpointCard(model.folder, { ...source.job, publish: undefined }, facts),
      );
      return { name, archive: new TarArchive(name, files) };
    };
    const checkpoint = newest && {
      path: `/v1/public/${run}/checkpoints/${newest.id}`,
      runStep: newest.runStep,
      atS: newest.atS,
      bytes: archiveOf(newest).archive.bytes,
      isFinal: final !== undefined && source.now().state !== 'suspended',
    };
    // Parsing drops any field that the schema does not list.
    const view = publicRunSchema.parse(await publicViewOf(source, page, hub, checkpoint ?? null));
    const json = new TextEncoder().encode(JSON.stringify(view));
    return {
      json,
      gzip: new Uint8Array(gzipSync(json)),
      etag: `W/"${createHash('sha256').update(json).digest('base64url').slice(0, 22)}"`,
      open(id) {
        if (!page.checkpoints) return undefined;
        const opened = id === final?.id ? { ...final, release: () => {} } : offered?.open(id);
        // The files of a run that was removed are gone.
        const laidOut = opened && orUndefined(() => archiveOf(opened));
        if (laidOut === undefined) opened?.release();
        return opened && laidOut && { ...opened, ...laidOut };
      },
    };
  }
}

/** The run file may have been edited since the run was checked. */
const mayPublish = (job: Job): boolean => !refusalsOf(job).some((conflict) => involves(conflict, 'publishing'));

/** The ID has the step, so that a download cannot resume with the model of a run that was continued meanwhile. */
async function finalModelOf(source: RunSource): Promise<OfferedModel | undefined> {
  const { state, work } = source.now();
  // A run that was killed has no summary, and its folder may hold the model of an earlier session.
  const isPaused = state === 'suspended' && work !== undefined;
  if (!isPaused && state !== 'finished' && state !== 'interrupted') return undefined;
  const final = (await source.checkpoints()).find(({ id }) => id === 'final');
  if (final === undefined) return undefined;
  const { atS, runStep, validationLoss } = final;
  return { id: `final-${runStep}`, atS, runStep, validationLoss, folder: source.folder };
}

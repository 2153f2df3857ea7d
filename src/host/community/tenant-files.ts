import { existsSync, realpathSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { inRoots, type Submission, withRootName } from '../../coordinator/config/submitted-run.ts';
import { openBlobs } from '../../coordinator/run-folder/stores.ts';
import { hasOtherTrainingData } from '../../data/preparation/training-files.ts';
import { GLOB } from '../../data/text/corpus-files.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import { portablePath } from '../../util/platform/files.ts';
import type { Cluster } from '../failover/cluster.ts';
import { DataFolders, sizeOfFolder, UPLOAD_LIMITS } from '../new-run/data-folders.ts';
import type { HostNeeds } from '../new-run/host-needs.ts';
import type { HostVerification } from '../new-run/host-verification.ts';
import type { DataEntry, DataList, Draft, DraftRequest, Preview } from '../new-run/schema.ts';
import { Workspace } from '../new-run/workspace.ts';
import { MAX_ISLANDS } from './candidates.ts';
import { FileMirror } from './file-mirror.ts';
import type { JobPlan, JobRecord } from './job-record.ts';
import type { JobStore } from './job-store.ts';
import { whyOverQuota } from './resource-quotas.ts';
import { DEFAULT_QUOTAS, type Tenant } from './tenants.ts';

interface FilesOptions {
  /** Holds one folder per tenant. */
  readonly folder: string;
  readonly runs: string;
  /** Folders that every tenant may read. */
  readonly shared: readonly string[];
  readonly jobs: JobStore;
  /** Refuses a run file that is restricted to an unknown machine group. */
  readonly checkRestriction: (restrictTo: string | undefined) => Promise<void>;
  readonly verification?: HostVerification | undefined;
  readonly cluster: Cluster | undefined;
}

/** How a tenant names the folder of its uploads, at which the paths of its run files start. */
const UPLOADS = '.';
/** The list of uploads names only a tenant's newest jobs. */
const MAX_SEARCHED_JOBS = 1_000;
/** The main thread reads the records of all unfinished jobs every second, and a run file may name thousands of files. */
const MAX_LISTED_UPLOADS = { count: 200, chars: 2 ** 14 } as const;

/** The uploads, or in place of too many their folders, or else the empty name, which stands for all. */
export function boundedUploads(names: readonly string[]): readonly string[] {
  const folders = names.map((name) => name.slice(0, Math.max(0, name.lastIndexOf('/'))));
  const fits = (some: readonly string[]): boolean =>
    some.length <= MAX_LISTED_UPLOADS.count && some.join().length <= MAX_LISTED_UPLOADS.chars;
  return [[...new Set(names)], [...new Set(folders)]].find(fits) ?? [''];
}

const isWithin = (inner: string, outer: string): boolean => `${inner}${path.sep}`.startsWith(outer + path.sep);

/** One tenant's uploads, and their reader. Its run files can read nothing else but the shared folders. */
export class TenantWorkspace extends Workspace {
  readonly folder: string;
  /** Undefined on a single host. */
  readonly mirror: FileMirror | undefined;
  quotas = DEFAULT_QUOTAS;
  readonly #tenant: string;
  readonly #runs: string;
  readonly #jobs: JobStore;
  readonly #checkRestriction: FilesOptions['checkRestriction'];

  constructor(tenant: string, { folder, runs, shared, jobs, checkRestriction, verification, cluster }: FilesOptions) {
    const own = path.join(folder, tenant);
    super(runs, new DataFolders(shared, own, UPLOAD_LIMITS, 'first'), () => undefined, verification);
    this.folder = own;
    this.#tenant = tenant;
    this.#runs = runs;
    this.#jobs = jobs;
    this.#checkRestriction = checkRestriction;
    this.mirror =
      cluster &&
      new FileMirror(cluster.ask, openBlobs(cluster.options.blobs, '', `uploads-${tenant}`, {}), tenant, own);
  }

  override async list(): Promise<DataList> {
    const { entries, uploads } = await super.list();
    const jobs = await this.#jobs.page(this.#tenant, undefined, MAX_SEARCHED_JOBS);
    const reads = jobs.map((job) => ({ job, names: this.#topLevelNamesOf(job) }));
    const described = async (entry: DataEntry): Promise<DataEntry> => {
      if (entry.folder !== uploads?.folder) return { ...entry, folder: withRootName(entry.folder, this.data.roots) };
      return {
        ...entry,
        folder: UPLOADS,
        totalBytes: entry.bytes ?? (await sizeOfFolder(path.join(this.folder, entry.name))).bytes,
        jobs: reads
          .filter(({ names }) => names.has(entry.name) || names.has(''))
          .map(({ job: { id, name } }) => ({ id, name })),
      };
    };
    return {
      entries: await Promise.all(entries.map(described)),
      uploads: uploads && { ...uploads, folder: UPLOADS },
    };
  }

  override async draft(request: DraftRequest, signal: AbortSignal): Promise<Draft> {
    const data = { ...request.data, folder: this.#resolve(request.data.folder) };
    const base = request.base?.startsWith(`${UPLOADS}/`)
      ? this.#resolve(request.base)
      : request.base && inRoots(request.base, this.data.roots);
    const draft = await super.draft({ ...request, data, base, isJob: true }, signal);
    const from = this.storedFrom(draft.from) || UPLOADS;
    return { ...draft, from: path.isAbsolute(from) ? withRootName(from, this.data.roots) : from };
  }

  override async preview(submission: Submission, signal: AbortSignal): Promise<Preview> {
    const file = (await this.reader.call('sweep', [submission.file], signal))?.trials[0]?.text ?? submission.file;
    const { name } = await this.reader.call('checkTenantFile', [file], signal);
    const { preview, needs } = await this.inspect(this.submissionOf(file, this.storedFrom(submission.from)), signal);
    return { ...preview, name, notices: this.#noticesOf(preview, needs) };
  }

  /** Reads a run file's data and base model. @throws HelioError the error with which the job would fail to start */
  async plan(
    file: string,
    from: JobRecord['from'],
    signal: AbortSignal,
  ): Promise<{ plan: JobPlan; totalSteps: number; epochs: number; notices: string[]; whyUnverified: string | null }> {
    const { market = {} } = await this.reader.call('checkTenantFile', [file], signal);
    await this.#checkRestriction(market.restrictTo);
    const { preview, paths, base, placeable, sharing, needs } = await this.inspect(
      this.submissionOf(file, from),
      signal,
    );
    if (preview.order.islands > MAX_ISLANDS)
      throw new HelioError(
        'HELIO-1001',
        `The job asks for ${preview.order.islands} machines, and may rent at most ${MAX_ISLANDS}.`,
        'Lower islands.',
      );
    const relative = (place: string): string => portablePath(path.relative(this.folder, place));
    const plan = {
      order: preview.order,
      base: base === null || !path.isAbsolute(base) ? base : path.basename(base),
      parameters: preview.parameters,
      steps: preview.settings.steps,
      isLengthened: false,
      tokens: preview.targets,
      placeable,
      market,
      sharing,
      needs,
      uploads: boundedUploads(paths.filter((place) => isWithin(place, this.folder)).map(relative)),
    };
    return {
      plan,
      totalSteps: preview.totalSteps!,
      epochs: preview.targets / preview.targetsPerEpoch,
      notices: this.#noticesOf(preview, needs),
      whyUnverified: preview.whyUnverified ?? null,
    };
  }

  #noticesOf({ notices }: Preview, needs: HostNeeds): string[] {
    const overQuota = whyOverQuota(needs, this.quotas);
    return overQuota === undefined ? notices : [overQuota, ...notices];
  }

  /** Converts `from` to the form that is valid on every host. @throws HelioError HELIO-1007 */
  storedFrom(from: string | undefined): JobRecord['from'] {
    if (from === undefined) return null;
    const place = this.#resolve(from);
    if (isWithin(place, this.folder)) return portablePath(path.relative(this.folder, place));
    if (this.data.roots.some((root) => isWithin(place, root))) return place;
    throw new HelioError(
      'HELIO-1007',
      '`from` is not a folder that you may read.',
      'Omit it: paths start at your uploads.',
    );
  }

  #resolve(named: string): string {
    return path.resolve(this.folder, inRoots(named, this.data.roots));
  }

  submissionOf(file: string, from: JobRecord['from']): Submission {
    return { file, name: 'run', from: from === null ? undefined : path.resolve(this.folder, from) };
  }

  /** @throws HelioError if an ended job cannot train on, because its uploads or its machine group have changed */
  async requireResumable({ id, name, plan }: JobRecord): Promise<void> {
    await this.#checkRestriction(plan?.order.restrictTo);
    const refusal = (why: string): HelioError =>
      new HelioError(
        'HELIO-1006',
        `The job "${name}" cannot be extended: ${why}.`,
        'Upload the original again under the same name, or submit a new job.',
      );
    const missing = plan!.uploads.find((upload) => !existsSync(this.#placeOf(upload)));
    if (missing !== undefined) throw refusal(`its upload ${missing} was deleted`);
    if (await hasOtherTrainingData(path.join(this.#runs, id))) throw refusal('its data have been replaced');
  }

  /** The file or folder of an upload, or the folder that a glob searches. */
  #placeOf(upload: string): string {
    const parts = upload.split('/');
    const glob = parts.findIndex((part) => GLOB.test(part));
    return path.join(this.folder, ...(glob < 0 ? parts : parts.slice(0, glob)));
  }

  /** The entries of the upload folder that a job reads. The empty name stands for all. */
  #topLevelNamesOf({ plan }: JobRecord): ReadonlySet<string> {
    const names = plan?.uploads.map((upload) => upload.split('/', 1)[0]!) ?? [];
    return new Set(names.map((name) => (GLOB.test(name) ? '' : name)));
  }

  #reads({ plan }: JobRecord, file: string): boolean {
    const places = plan?.uploads.map((upload) => this.#placeOf(upload)) ?? [];
    return places.some((read) => isWithin(read, file) || isWithin(file, read));
  }

  override async removeUpload(name: string): Promise<void> {
    const unfinished = await this.#jobs.inStages(['queued', 'running'], this.#tenant);
    await this.data.remove(name, (file) => unfinished.find((job) => this.#reads(job, file))?.id);
  }
}

/** The workspaces of all tenants on this host. */
export class TenantFiles {
  readonly #options: FilesOptions;
  readonly #workspaces = new Map<string, TenantWorkspace>();
  /** While this host is the primary, its folders are the originals: each is restored once, and then only copied. */
  #restored: Map<string, Promise<void>> | undefined;

  constructor(options: FilesOptions) {
    makeFolder(options.folder);
    this.#options = { ...options, folder: realpathSync(options.folder) };
  }

  set isPrimary(isPrimary: boolean) {
    this.#restored = isPrimary ? new Map() : undefined;
  }

  /** The tenant's workspace, with its current quota and files. */
  async of({ id, quotas }: Pick<Tenant, 'id' | 'quotas'>): Promise<TenantWorkspace> {
    const workspace = this.#workspaces.get(id) ?? new TenantWorkspace(id, this.#options);
    this.#workspaces.set(id, workspace);
    workspace.quotas = quotas;
    workspace.data.limits = { ...UPLOAD_LIMITS, fileBytes: quotas.storageBytes, totalBytes: quotas.storageBytes };
    const restored = this.#restored?.get(id) ?? workspace.mirror?.pull();
    if (restored !== undefined) this.#restored?.set(id, restored);
    await restored?.catch((error: unknown) => {
      this.#restored?.delete(id);
      throw error;
    });
    return workspace;
  }

  async remove(tenant: Tenant): Promise<void> {
    const workspace = await this.of(tenant);
    this.#workspaces.delete(tenant.id);
    await workspace.close();
    await rm(workspace.folder, { recursive: true, force: true });
    await workspace.mirror?.push();
  }

  async close(): Promise<void> {
    await Promise.all([...this.#workspaces.values()].map((workspace) => workspace.close()));
  }
}

import { statSync } from 'node:fs';
import path from 'node:path';
import type { RunLine } from '../../../api/schemas/runs.ts';
import { HelioError } from '../../../util/errors.ts';
import { isRunFolder, latestRun, listRuns, newestRuns } from '../../run-folder/run-folder.ts';
import { isHosted } from '../../run-folder/run-lock.ts';
import { openEndedRun } from './ended-run.ts';
import { lineOf } from './overview.ts';
import type { RunSource, Runs } from './run-source.ts';
import { withHomes } from './with-homes.ts';

/** Maximum number of open histories. Each holds a file or memory. */
const MAX_OPEN = 16;

interface Opened {
  readonly mark: FileStamp;
  readonly run: Promise<RunSource & { close(): Promise<void> }>;
  /** The cached run is valid until this time, unless the run ends first. */
  keepMs: number;
}

/** Maximum share of time spent rereading a run that another process hosts. A long run takes seconds to read. */
const READING_SHARE = 0.05;
const MIN_CACHE_MS = 2_000;
const keepUntil = (beganMs: number): number => {
  const nowMs = performance.now();
  return nowMs + Math.max(MIN_CACHE_MS, (nowMs - beganMs) / READING_SHARE);
};

/** The runs in a directory, read on demand and cached. */
export class EndedRuns implements Runs {
  readonly #runs: string;
  readonly #isShown: (run: string) => boolean;
  readonly #prepare: (folder: string) => Promise<void>;
  /** LRU cache: the most recently used run is last. */
  readonly #open = new Map<string, Opened>();
  readonly #lines = new Map<string, { readonly mark: FileStamp; readonly line: RunLine; readonly keepMs: number }>();

  /**
   * @param isShown filters out runs that another source lists
   * @param prepare called before a run's folder is read
   */
  constructor(
    runs: string,
    isShown: (run: string) => boolean = () => true,
    prepare: (folder: string) => Promise<void> = async () => {},
  ) {
    this.#prepare = prepare;
    this.#runs = runs;
    this.#isShown = isShown;
  }

  names(): readonly string[] {
    return newestRuns(this.#runs).filter(this.#isShown);
  }

  /** Skips runs that cannot be read, so that one damaged run does not hide the others. */
  async list(): Promise<readonly RunLine[]> {
    const lines: RunLine[] = [];
    for (const name of this.names()) {
      const line = await this.#line(name).catch(() => undefined);
      if (line !== undefined) lines.push(line);
    }
    return lines;
  }

  async #line(name: string): Promise<RunLine> {
    const folder = path.join(this.#runs, name);
    const mark = stampOf(folder);
    const known = this.#lines.get(name);
    if (known !== undefined && isFresh(known, mark)) return known.line;
    const beganMs = performance.now();
    await this.#prepare(folder);
    const run = withHomes(await openEndedRun(folder));
    try {
      const line = await lineOf(run);
      this.#lines.set(name, { mark, line, keepMs: keepUntil(beganMs) });
      return line;
    } finally {
      await run.close();
    }
  }

  /** @throws HelioError if the run's folder cannot be read */
  async find(run: string): Promise<RunSource | undefined> {
    const name = run === 'latest' ? latestRun(this.#runs) : run;
    if (name === undefined || !listRuns(this.#runs).includes(name)) return undefined;
    const folder = path.join(this.#runs, name);
    const mark = stampOf(folder);
    const known = this.#open.get(name);
    const isCached = known !== undefined && isFresh(known, mark);
    this.#open.delete(name);
    if (known !== undefined && !isCached) void close(known);
    const opened = isCached ? known : this.#read(folder, mark);
    this.#open.set(name, opened);
    // Failures are not cached, because the folder may be in the middle of a write.
    opened.run.catch(() => this.#open.get(name) === opened && this.#open.delete(name));
    while (this.#open.size > MAX_OPEN) {
      const [oldest, closing] = this.#open.entries().next().value!;
      this.#open.delete(oldest);
      void close(closing);
    }
    // The run may be removed while it is read, which makes the read fail or return only a part.
    await opened.run.catch(() => {});
    return isRunFolder(folder) ? opened.run : undefined;
  }

  #read(folder: string, mark: FileStamp): Opened {
    const beganMs = performance.now();
    const run = this.#prepare(folder).then(async () => {
      const source = await openEndedRun(folder);
      opened.keepMs = keepUntil(beganMs);
      return withHomes(source);
    });
    const opened: Opened = { mark, run, keepMs: Number.POSITIVE_INFINITY };
    return opened;
  }

  async submit(): Promise<never> {
    throw new HelioError(
      'HELIO-1006',
      'This dashboard is read-only and does not accept runs.',
      'Start a host that does: `heliotrope serve`.',
    );
  }

  async close(): Promise<void> {
    const all = [...this.#open.values()];
    this.#open.clear();
    await Promise.all(all.map(close));
  }
}

/** Grace period for requests that are still reading an evicted run. */
const CLOSE_MS = 30_000;
const close = async ({ run }: Opened): Promise<void> => {
  const opened = await run.catch(() => undefined);
  if (opened !== undefined) setTimeout(() => void opened.close(), CLOSE_MS).unref();
};

/** Modification times and sizes of a run's files. A change invalidates the cache. */
interface FileStamp {
  /** Also includes whether another process hosts the run. */
  readonly summary: string;
  readonly others: string;
}

function stampOf(folder: string): FileStamp {
  const of = (name: string): string => {
    const stats = statSync(path.join(folder, name), { throwIfNoEntry: false });
    return stats === undefined ? '' : `${stats.mtimeMs} ${stats.size}`;
  };
  return { summary: `${isHosted(folder)} ${of('summary.json')}`, others: `${of('run.yaml')}|${of('metrics.jsonl')}` };
}

const isFresh = ({ mark, keepMs }: Pick<Opened, 'mark' | 'keepMs'>, now: FileStamp): boolean =>
  mark.summary === now.summary && (mark.others === now.others || performance.now() < keepMs);

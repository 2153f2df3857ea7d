import { statSync } from 'node:fs';
import path from 'node:path';
import type { RunLine } from '../../report/api-schema.ts';
import { HelioError } from '../../util/errors.ts';
import { latestRun, listRuns, newestRuns } from '../folder/run-folder.ts';
import { isHosted } from '../folder/run-lock.ts';
import { openEndedRun } from './ended-run.ts';
import { lineOf } from './run.ts';
import type { RunSource, Runs } from './run-source.ts';
import { withHomes } from './with-homes.ts';

/** Runs whose histories are open at once: each is a file, or memory. */
const MOST_OPEN = 16;

interface Opened {
  readonly mark: Mark;
  readonly run: Promise<RunSource & { close(): Promise<void> }>;
  /** Until then it is good, unless the run has ended since. */
  keepMs: number;
}

/** A run that another process hosts changes all the time, and a long one takes seconds to read: reading takes at most this share of the time. */
const READING_SHARE = 0.05;
const LEAST_KEPT_MS = 2_000;
const keepUntil = (beganMs: number): number => {
  const nowMs = performance.now();
  return nowMs + Math.max(LEAST_KEPT_MS, (nowMs - beganMs) / READING_SHARE);
};

/** The runs of a folder, read when they are asked for. */
export class EndedRuns implements Runs {
  readonly #runs: string;
  readonly #isShown: (run: string) => boolean;
  /** The one that was asked for last stands last. */
  readonly #open = new Map<string, Opened>();
  readonly #lines = new Map<string, { readonly mark: Mark; readonly line: RunLine; readonly keepMs: number }>();

  /** @param isShown leaves out those that somebody else shows */
  constructor(runs: string, isShown: (run: string) => boolean = () => true) {
    this.#runs = runs;
    this.#isShown = isShown;
  }

  /** The newest first. */
  names(): readonly string[] {
    return newestRuns(this.#runs).filter(this.#isShown);
  }

  /** One that cannot be read is left out: it must not hide the others. */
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
    const mark = markOf(folder);
    const known = this.#lines.get(name);
    if (known !== undefined && isGood(known, mark)) return known.line;
    const beganMs = performance.now();
    const run = withHomes(await openEndedRun(folder));
    try {
      const line = await lineOf(run);
      this.#lines.set(name, { mark, line, keepMs: keepUntil(beganMs) });
      return line;
    } finally {
      await run.close();
    }
  }

  /** @throws HelioError when its folder cannot be read */
  async find(run: string): Promise<RunSource | undefined> {
    const name = run === 'latest' ? latestRun(this.#runs) : run;
    if (name === undefined || !listRuns(this.#runs).includes(name)) return undefined;
    const folder = path.join(this.#runs, name);
    const mark = markOf(folder);
    const known = this.#open.get(name);
    const isKept = known !== undefined && isGood(known, mark);
    this.#open.delete(name);
    if (known !== undefined && !isKept) void close(known);
    const opened = isKept ? known : this.#read(folder, mark);
    this.#open.set(name, opened);
    // What cannot be read now may be whole in a moment.
    opened.run.catch(() => this.#open.get(name) === opened && this.#open.delete(name));
    while (this.#open.size > MOST_OPEN) {
      const [oldest, closing] = this.#open.entries().next().value!;
      this.#open.delete(oldest);
      void close(closing);
    }
    return opened.run;
  }

  #read(folder: string, mark: Mark): Opened {
    const beganMs = performance.now();
    const run = openEndedRun(folder).then((source) => {
      opened.keepMs = keepUntil(beganMs);
      return withHomes(source);
    });
    const opened: Opened = { mark, run, keepMs: Number.POSITIVE_INFINITY };
    return opened;
  }

  async submit(): Promise<never> {
    throw new HelioError(
      'HELIO-1006',
      'These runs are only shown here, and no others are taken.',
      'Start a host that takes some: `heliotrope serve`.',
    );
  }

  async close(): Promise<void> {
    const all = [...this.#open.values()];
    this.#open.clear();
    await Promise.all(all.map(close));
  }
}

/** Whoever still reads from it has a while. */
const CLOSE_MS = 30_000;
const close = async ({ run }: Opened): Promise<void> => {
  const opened = await run.catch(() => undefined);
  if (opened !== undefined) setTimeout(() => void opened.close(), CLOSE_MS).unref();
};

/** What a run was read from: when one of these files changes, it is read anew. */
interface Mark {
  /** And whether another process goes on with it. */
  readonly summary: string;
  readonly others: string;
}

function markOf(folder: string): Mark {
  const of = (name: string): string => {
    const stats = statSync(path.join(folder, name), { throwIfNoEntry: false });
    return stats === undefined ? '' : `${stats.mtimeMs} ${stats.size}`;
  };
  return { summary: `${isHosted(folder)} ${of('summary.json')}`, others: `${of('run.yaml')}|${of('metrics.jsonl')}` };
}

const isGood = ({ mark, keepMs }: Pick<Opened, 'mark' | 'keepMs'>, now: Mark): boolean =>
  mark.summary === now.summary && (mark.others === now.others || performance.now() < keepMs);

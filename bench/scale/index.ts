import { spawnSync } from 'node:child_process';
import path from 'node:path';
import { makeFolder } from '../../src/util/files.ts';
import { publish } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { agreement } from './agreement.ts';
import { jobsOf, ROWS } from './plan.ts';
import { prepare } from './prepare.ts';
import { figuresOf, readResults, writeReport } from './report.ts';

/**
 * The `bench quality` comparison with larger batches and longer runs, in PyTorch on a GPU. All runs of one shape train
 * in parallel, and results are cached. Without a GPU it prepares a folder to copy to a GPU machine. `short` only checks
 * that the PyTorch implementation matches the real islands, which takes minutes on any machine.
 */
export async function scale({ short, json }: { readonly short: boolean; readonly json: string | undefined }) {
  const startedAt = new Date();
  const root = path.resolve(import.meta.dirname, '../..');
  const folder = path.join(root, 'runs/scale');
  const script = path.join(import.meta.dirname, 'islands.py');
  const relative = (file: string): string => path.relative(process.cwd(), file);
  const python = findPyTorch();
  if (short) {
    if (python === undefined) {
      console.error('PyTorch was not found. Install it: npm run pytorch');
      return false;
    }
    const figures = await agreement(path.join(folder, 'short'), python, script);
    if (figures === undefined) return false;
    publish('scale', startedAt, figures, json);
    return figures.every(({ met }) => met);
  }
  makeFolder(folder);
  const results = path.join(folder, 'results.jsonl');
  const done = readResults(results);
  const pending = jobsOf(ROWS)
    .map((job) => ({ ...job, runs: job.runs.filter(({ key }) => !done.has(key)) }))
    .filter(({ runs }) => runs.length > 0);
  if (pending.length > 0) {
    prepare(folder, pending);
    if (python === undefined || spawnSync(python, ['-c', GPU_PROBE]).status !== 0) {
      const why =
        python === undefined
          ? 'PyTorch was not found (`npm run pytorch` installs it).'
          : 'PyTorch found no GPU, and a CPU would take days.';
      console.error(
        `${why}\nCopy ${relative(folder)} and ${relative(script)} to a machine with PyTorch 2 and a GPU, and run\n` +
          `  python3 islands.py scale ${START_DEADLINE_S}\nThen copy scale/results.jsonl back to ${relative(results)} and rerun this command.`,
      );
      return false;
    }
    if (spawnSync(python, [script, folder, String(START_DEADLINE_S)], { stdio: 'inherit' }).status !== 0) return false;
  }
  const found = readResults(results);
  const page = path.join(root, 'bench/results/scale.md');
  writeReport(page, found);
  publish('scale', startedAt, figuresOf(found), json);
  const left = jobsOf(ROWS).filter(({ runs }) => runs.some(({ key }) => !found.has(key))).length;
  console.error(`Tables: ${relative(page)}${left === 0 ? '' : `. ${left} jobs remain; rerun to continue.`}`);
  return true;
}

/** No job starts after eight minutes, to fit a short GPU allocation. Jobs are ordered by priority. */
const START_DEADLINE_S = 480;

const GPU_PROBE = 'import sys, torch; sys.exit(0 if torch.cuda.is_available() else 1)';

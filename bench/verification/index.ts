/**
 * `npm run bench verification`: whether checks of single micro-batches tell honest rounding from shortcuts, whether
 * cheating pays, and what the checks cost. Gradients are real, from the islands' engines and the host's verifier on the
 * CPU. Jobs on GPUs are simulated, calculated or emulated.
 */
import path from 'node:path';
import { FigureCache } from '../common/figure-cache.ts';
import type { Figure } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { countOf, distanceFigure, honestChecks, type MeasuredShortcut, measureShortcuts } from './checks.ts';
import { Gradients } from './gradients.ts';
import { honestPay } from './honest-pay.ts';
import { hostCost, largeCheck } from './host-cost.ts';
import { gpuOverhead, stepOverhead } from './overhead.ts';
import { cheatingGain, DECLARED, detection } from './strategies.ts';
import { CALIBRATION, HONEST, LONG_ROW, TEST } from './studies.ts';
import { CACHE } from './workbench.ts';

const MIN_CHECKS = 1_000;
const SIZES = {
  long: { rowShare: 1, shortcutRows: 30, lives: 400 },
  short: { rowShare: 0.05, shortcutRows: 5, lives: 50 },
} as const;

const firstRows = (count: number): number[] => Array.from({ length: Math.ceil(count) }, (_, i) => i);

export async function verification(options: BenchOptions): Promise<boolean> {
  const python = findPyTorch();
  if (python === undefined) {
    console.error('This benchmark needs PyTorch: run `npm run pytorch`, or set HELIOTROPE_PYTHON.');
    return false;
  }
  console.error(`Measured gradients are kept in ${CACHE}. Delete that folder after changing an engine.`);
  const { short } = options;
  const { rowShare, shortcutRows, lives } = SIZES[short ? 'short' : 'long'];
  const [calibrating, testing] = [new Gradients(CALIBRATION, python), new Gradients(TEST, python)];
  const cache = new FigureCache(path.join(CACHE, 'figures.jsonl'));
  const shortcuts = () => measureShortcuts(testing, firstRows(shortcutRows)).finally(() => testing.release());

  async function calibration(): Promise<readonly Figure[]> {
    const figures: Figure[] = [];
    const longRows = short ? [] : [LONG_ROW];
    for (const island of HONEST.filter(({ rows }) => rows.calibration > 0)) {
      const rows = firstRows(Math.min(island.rows.calibration, short ? 2 : CALIBRATION.rows.length));
      figures.push(distanceFigure(`calibration.${island.id}`, await honestChecks(calibrating, island, rows)));
    }
    const measured = await measureShortcuts(calibrating, firstRows(short ? 4 : 6), longRows);
    await calibrating.release();
    return [...figures, ...shortcutFigures('calibration', measured)];
  }

  async function falseRejections(): Promise<readonly Figure[]> {
    const islands = [];
    for (const island of HONEST.filter(({ rows }) => rows.test > 0))
      islands.push({ ...island, checks: await honestChecks(testing, island, firstRows(rowShare * island.rows.test)) });
    await testing.release();
    const all = islands.flatMap(({ checks }) => checks);
    const value = countOf(all, 'false');
    const met = value === 0 && all.length < MIN_CHECKS ? null : value === 0;
    const note = `of ${all.length} checks on ${TEST.base}; ${countOf(all, 'inconclusive')} are inconclusive`;
    return [
      { id: 'verification.false-rejections', value, unit: '', target: `0 of ≥ ${MIN_CHECKS}`, met, note },
      ...islands.map(({ id, checks }) => distanceFigure(`honest.${id}`, checks)),
    ];
  }

  const cached = (id: string, measure: () => Promise<readonly Figure[]>) => cache.of(`${id} ${short}`, measure);
  const sections: Readonly<Record<string, () => Promise<readonly Figure[]>>> = {
    calibration,
    'false-rejections': falseRejections,
    'honest-pay': () => honestPay(python, short, 10 * lives),
    async detection() {
      const measured = await shortcuts();
      return [...detection(measured, 10 * lives), ...shortcutFigures('shortcut', measured)];
    },
    'cheating-gain': async () => cheatingGain(await shortcuts(), lives),
    'island-overhead': () => cached('gpu', () => gpuOverhead(python, short)),
    'step-overhead': () => cached('step', () => stepOverhead(python, short)),
    'host-cost': async () => hostCost(),
    'check-1.7b': () => cached('check-1.7b', () => largeCheck(python)),
  };
  const all = Object.entries(sections).map(([id, figures]) => ({ id, figures }));
  return runSections('verification', all, options);
}

const shortcutFigures = (prefix: string, measured: readonly MeasuredShortcut[]): readonly Figure[] =>
  measured.map(({ id, judged }) => distanceFigure(`${prefix}.${id}`, judged(DECLARED.bfloat16)));

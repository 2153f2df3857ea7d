/**
 * `npm run bench scaling`: the share of several islands' tokens that one island with a tuned learning rate and batch size
 * needs for the same test loss. Every simulated run is stored, so the same command resumes after an interruption.
 */
import type { Figure } from '../common/figures.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { sourceVersion } from '../sft/cache.ts';
import type { Machine } from './simulated-run.ts';
import { Study } from './study.ts';
import { ADAMW, LONG, LORA, PRETRAINING, PUBLISHED, type Workload } from './workloads.ts';

const LORA_TARGETS = [
  { islands: 2, percent: 90 },
  { islands: 4, percent: 75 },
  { islands: 8, percent: 55 },
];

/** One island stays. Five others crash at random, and are away for half of a run of about two hours. */
const COMING_AND_GOING: readonly Machine[] = [
  { stepMs: 20_000 },
  ...[10_000, 15_000, 20_000, 30_000, 40_000].map((stepMs) => ({
    stepMs,
    failures: { everyMs: 1_200_000, backMs: 1_200_000 },
  })),
];

export function scaling(options: BenchOptions): Promise<boolean> {
  const version = sourceVersion();
  const section = (id: string, workload: Workload, ...parts: readonly ((study: Study) => Promise<Figure>)[]) => ({
    id,
    async figures() {
      const figures: Figure[] = [];
      for (const part of parts) figures.push(await part(new Study(workload, version, options.short)));
      return figures;
    },
  });
  const sections = [
    section(
      'lora',
      LORA,
      ...LORA_TARGETS.map(
        ({ islands, percent }) =>
          (study: Study) =>
            study.ofIslands(`lora.${islands}`, islands, percent),
      ),
    ),
    // A community server runs a submitted job as one island's, which hands over.
    section('elastic', LORA, (study) => study.ofIslands('elastic', 1, 65, COMING_AND_GOING)),
    section('adamw', ADAMW, (study) => study.ofIslands('adamw.4', 4)),
    section('long', LONG, (study) => study.ofIslands('long.4', 4, 72)),
    section(
      'data-parallel',
      LORA,
      ...LORA_TARGETS.map(
        ({ islands }) =>
          (study: Study) =>
            study.ofDataParallel(`data-parallel.${islands}`, islands),
      ),
    ),
    section(
      'pretraining',
      PRETRAINING,
      ...[2, 4, 8].map(
        (islands) => (study: Study) =>
          study.ofIslands(`pretraining.${islands}`, islands, islands === 4 ? 70 : undefined),
      ),
    ),
    section('published', PUBLISHED, (study) => study.ofIslands('published.4', 4, 65)),
  ];
  return runSections('scaling', sections, options);
}

import path from 'node:path';
import { z } from 'zod';
import { taskScoreSchema } from '../../api/schemas/task-scores.ts';
import { workSchema } from '../../api/schemas/work.ts';
import { modelMetricsSchema } from '../../ml/metrics/metrics.ts';
import { readRecord, unlessDamaged, withFields } from '../../util/json-file.ts';
import { runArgument } from '../../util/run-argument.ts';
import { siteQualitySchema } from '../core/validation/site-quality.ts';
import { islandShareSchema, runEnergySchema } from '../features/energy/run-energy.ts';
import type { Summary } from '../report/summary.ts';

/** The displayed fields of `summary.json`. Validated, because the file may be old or from an imported archive. */

const amount = z.number();
const known = amount.nullable();

const summarySchema = z.object({
  status: z.enum(['finished', 'interrupted', 'failed']),
  reason: z.string(),
  best: z.object({ step: z.int() }).optional().catch(undefined),
  diverged: z.object({ keptStep: z.int() }).optional().catch(undefined),
  suspensions: z
    .array(z.object({ island: z.string(), step: z.int(), reason: z.string() }))
    .optional()
    .catch(undefined),
  startedAt: z.string().refine((text) => !Number.isNaN(Date.parse(text))),
  /** End time on the simulated clock. For a real run, the file's modification time is used. */
  simulated: z.object({ endedAt: z.iso.datetime() }).optional(),
  islands: z.int(),
  parameters: z.int(),
  steps: z.int(),
  checkpointStep: z.int().optional().catch(undefined),
  merges: z.int(),
  tokens: z.int(),
  work: workSchema.optional().catch(undefined),
  wallS: amount,
  validationLoss: z.object({ before: known.optional(), after: known }),
  lossMeasuredBy: z
    .object({ host: z.boolean(), islands: z.array(z.string()) })
    .optional()
    .catch(undefined),
  isLossUnconfirmed: z.literal(true).optional().catch(undefined),
  lossNotice: z.string().optional().catch(undefined),
  sitesWarning: z.string().optional().catch(undefined),
  adapterMerge: z
    .object({
      quantization: z.enum(['int8', 'rotated-int8', 'nf4']),
      into: z.enum(['original', 'dequantized']),
      originalLoss: known,
      dequantizedLoss: known,
    })
    .optional()
    .catch(undefined),
  trainingLoss: known.optional(),
  accuracy: z.object({ after: known }).nullish(),
  metrics: modelMetricsSchema.optional().catch(undefined),
  metricsNotice: z.string().optional().catch(undefined),
  tasks: z.array(taskScoreSchema).optional().catch(undefined),
  bytesPerIsland: amount,
  bytesPerIslandInitial: amount.optional(),
  bytesPerIslandDataParallel: amount,
  energy: runEnergySchema.optional().catch(undefined),
  samples: z
    .object({
      before: z.string(),
      after: z.string(),
      ending: z.string().optional(),
      prompt: z.string().optional(),
      expected: z.string().optional(),
      system: z.string().optional(),
    })
    .nullish(),
  islandDetails: z.array(
    z.object({
      island: z.string(),
      steps: z.int(),
      tokens: z.int(),
      computeS: amount,
      waitS: amount,
      exchangeS: amount,
      evaluateS: amount,
      cpuS: amount,
      sentBytes: amount,
      receivedBytes: amount,
      energy: islandShareSchema.optional().catch(undefined),
      measured: siteQualitySchema.optional().catch(undefined),
    }),
  ),
});
export type EndedSummary = z.output<typeof summarySchema>;

/** The fields that every version wrote, and that commands use without a further check. */
const storedSchema = withFields<Summary>(
  z.object({
    status: summarySchema.shape.status,
    steps: amount.optional(),
    wallS: amount.optional(),
    validationLoss: z.object({ after: known.optional() }),
    islandDetails: z.array(z.object({})).optional(),
    weightsSha256: z.record(z.string(), z.string()).optional(),
  }),
);

/** The whole file. @returns undefined if the run has never ended @throws DamagedFileError */
export const readStoredSummary = (folder: string): Summary | undefined =>
  readRecord(
    path.join(folder, 'summary.json'),
    storedSchema,
    `Restore it from a backup, or write it again with \`heliotrope train --resume ${runArgument(folder)}\`.`,
  );

/** Whether the run has finished and reported it. If its summary is damaged, a resume writes that again. */
export const isReportedFinished = (folder: string): boolean =>
  unlessDamaged(() => readStoredSummary(folder))?.status === 'finished';

/** @returns undefined if the file is missing or damaged; the run's records then provide the same information */
export const readSummary = (folder: string): EndedSummary | undefined =>
  summarySchema.safeParse(unlessDamaged(() => readStoredSummary(folder))).data;

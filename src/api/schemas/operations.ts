import { z } from 'zod';
import { count } from './fields.ts';

/** GET /v1/operator/disk: the disk of the runs folder. With several hosts, that of the primary. */
export const diskReportSchema = z.object({
  /** `low` below a tenth of the disk. While it is `full`, no job starts, and `/readyz` answers 503. */
  state: z.enum(['ok', 'low', 'full']),
  /** Zero, like `freeBytes`, if the file system does not report its size. */
  totalBytes: count,
  freeBytes: count,
  uploadBytes: count,
  /** The jobs' models, checkpoints and logs. */
  resultBytes: count,
  /** Models and data sets from the Hub. */
  cacheBytes: count,
  /** Largest first. */
  tenants: z.array(
    z.object({ id: z.string(), name: z.string(), displayName: z.string(), uploadBytes: count, resultBytes: count }),
  ),
});
export type DiskReport = z.output<typeof diskReportSchema>;

/** POST /v1/operator/snapshots: a folder in `.snapshots/` of the runs folder, which is deleted after ten idle minutes. */
export const takenSnapshotSchema = z.object({ name: z.string() });
export type TakenSnapshot = z.output<typeof takenSnapshotSchema>;

import { z } from 'zod';
import { PLAIN_MODES, type PlainMode } from '../../energy/site/mode.ts';

export const mode = z.enum(Object.keys(PLAIN_MODES) as [PlainMode, ...PlainMode[]]);
const island = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/, 'is not a valid island name');
/** POST /v1/runs/{run}/commands: a command for a run or one of its islands. */
export const commandSchema = z.discriminatedUnion('kind', [
  /** Ends the run with a checkpoint and a report. */
  z.strictObject({ kind: z.literal('stop') }),
  /** Suspends training until the run is resumed. The islands wait. */
  z.strictObject({ kind: z.literal('pause') }),
  /** `steps` are added to the run's step limit first. A finished run needs them. */
  z.strictObject({ kind: z.literal('resume'), steps: z.int().min(1).max(1e9).optional() }),
  /** Deletes the run's folder. The run must not be hosted. */
  z.strictObject({ kind: z.literal('remove') }),
  /** Also readmits a suspended island. `key` is a prefix of the public key, needed if several islands request the same name. */
  z.strictObject({ kind: z.literal('admit'), island, letIn: z.boolean(), key: z.string().max(43).optional() }),
  /** Overrides the energy policy of the host machine's island, like `heliotrope pause`, `resume` and `drain`. */
  z.strictObject({ kind: z.literal('island'), island, what: z.enum(['pause', 'resume', 'drain']) }),
  /** Changes the mode in that island's site file, like `heliotrope provide --mode`. */
  z.strictObject({ kind: z.literal('mode'), island, mode: z.enum([...mode.options, 'sun', 'sun-and-battery']) }),
]);
export type RunCommand = z.output<typeof commandSchema>;

export const creditsSchema = z
  .string()
  .regex(/^(?=.*[1-9])\d{1,10}(?:\.\d{1,6})?$/, 'must be a positive amount, such as 20 or 0.5');

/** Where a submitted run gets its islands: the host starts them, or rents them for at most `budget` credits. */
export const placementSchema = z.discriminatedUnion('kind', [
  z.strictObject({ kind: z.literal('local') }),
  z.strictObject({
    kind: z.literal('market'),
    budget: creditsSchema,
  }),
]);
export type Placement = z.output<typeof placementSchema>;

/** POST /v1/runs: submits a run file. The response is sent once islands can join. */
export const submissionSchema = z.strictObject({
  /** The file's YAML text. */
  file: z.string().min(1).max(200_000),
  /** The run's name, if the file has none. */
  name: z.string().regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/),
  /** Base directory on the host for relative paths. If omitted, each of the host's data roots is tried. */
  from: z.string().min(1).max(4_096).optional(),
  /** If omitted, the run waits for invited islands. */
  on: placementSchema.optional(),
});
export const submittedSchema = z.object({
  run: z.string(),
  invitation: z.string(),
  /** Present if keys of the run file have no effect. */
  warnings: z.array(z.string()).optional(),
});

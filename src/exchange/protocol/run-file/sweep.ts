import { z } from 'zod';

export const MAX_TRIALS = 64;

/** The section that turns a run file into several. It never reaches an island: each trial is an ordinary run. */
export const sweepSchema = z
  .strictObject({
    parameters: z
      .record(z.string(), z.array(z.unknown()).min(1).max(MAX_TRIALS))
      .describe(
        `The values to try, by dotted key, such as \`inner.learningRate: [1e-4, 3e-4]\`. Every combination is one trial, up to ${MAX_TRIALS}. For a key whose value is a list, give a list of lists.`,
      ),
    earlyStopping: z
      .boolean()
      .default(true)
      .describe('Stop the trials whose validation loss falls behind, by asynchronous successive halving (ASHA).'),
  })
  .describe('A hyperparameter sweep, which a community server runs as independent jobs under one budget.');

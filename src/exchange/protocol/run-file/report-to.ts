import { z } from 'zod';

const NAMES = ['tensorboard', 'mlflow', 'none'] as const;

const refusalOf = (name: string): string =>
  name === 'wandb'
    ? "cannot be wandb: use tensorboard, and upload its files with W&B's TensorBoard sync (docs/guides/dashboard.md#experiment-trackers)"
    : `cannot be ${name.slice(0, 40)}: use tensorboard, mlflow or none`;

/** Not an enum, whose error in a union could not name a remedy. */
const name = z
  .string()
  .refine((given) => NAMES.some((each) => each === given), { error: ({ input }) => refusalOf(String(input)) })
  .meta({ enum: [...NAMES] });

/** The forms of transformers' `report_to`. The result is a list without duplicates. */
export const reportToSchema = z
  .union([name, z.array(name).max(10), z.null()])
  .transform((given) => (['tensorboard', 'mlflow'] as const).filter((each) => [given].flat().includes(each)))
  .describe(
    'Experiment trackers that the host logs to: tensorboard, mlflow, a list of them, or none. The address of MLflow comes from MLFLOW_TRACKING_URI. Default: none.',
  );

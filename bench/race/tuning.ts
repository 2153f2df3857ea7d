/**
 * Tunes the peers on validation data. tuning.json lists the trials, and the race uses each peer's best. To add or repeat
 * a trial, give it a `validationLoss` of null and run `npm run bench race -- --only tuning`.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { writeFileAtomic } from '../../src/util/files.ts';
import type { Figure } from '../common/figures.ts';
import { type Hyperparameters, type Peer, runPeer } from './peers.ts';
import { type Context, lora, pretraining, readme } from './tasks.ts';

const FILE = path.join(import.meta.dirname, 'tuning.json');
const TASKS = { single: pretraining, torchft: pretraining, peft: lora, trl: readme } as const;

interface Trial {
  readonly peer: keyof typeof TASKS;
  readonly hyperparameters: Hyperparameters;
  readonly validationLoss: number | null;
}

const readTrials = (): readonly Trial[] => JSON.parse(readFileSync(FILE, 'utf8'));

const nameOf = ({ peer, hyperparameters }: Trial): string => [peer, ...Object.values(hyperparameters)].join('-');

/** A peer's best trial, or its first while none is measured. DDP computes the same as the single machine, and has its trials. */
export function tuningOf(peer: Peer): { readonly hyperparameters: Hyperparameters; readonly note: string } {
  const trials = readTrials().filter((trial) => trial.peer === (peer === 'ddp' ? 'single' : peer));
  const measured = trials.filter(({ validationLoss }) => validationLoss !== null);
  const { hyperparameters } = measured.toSorted((a, b) => a.validationLoss! - b.validationLoss!)[0] ?? trials[0]!;
  return { hyperparameters, note: `${measured.length} of the peer's ${trials.length} tuning trials are measured` };
}

/** Measures the open trials whose name matches `row`, and records each as it ends, unless the runs are short. */
export async function tune(context: Context, row: string | undefined): Promise<readonly Figure[]> {
  const isSelected = (trial: Trial): boolean => new RegExp(row ?? '').test(nameOf(trial));
  const figures: Figure[] = [];
  for (const trial of readTrials().filter(isSelected)) {
    const { peer, hyperparameters } = trial;
    let loss = context.short ? null : trial.validationLoss;
    if (loss === null) {
      console.error(`${nameOf(trial)} …`);
      const run = await runPeer(context, await TASKS[peer](context), {
        peer,
        hyperparameters,
        split: 'validation',
        repeat: 0,
      });
      loss = Number(run.loss!.toFixed(4));
      const all = readTrials().map((each) =>
        nameOf(each) === nameOf(trial) ? { ...each, validationLoss: loss } : each,
      );
      if (!context.short) writeFileAtomic(FILE, `${JSON.stringify(all, null, 2)}\n`);
    }
    const note = `validation loss with ${JSON.stringify(hyperparameters)}`;
    figures.push({
      id: `race.tuning.${nameOf(trial)}`,
      value: loss,
      unit: 'nats/token',
      target: null,
      met: null,
      note,
    });
  }
  return figures;
}
